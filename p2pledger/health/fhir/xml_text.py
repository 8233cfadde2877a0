"""Parse XML files as hospitals send them: in any common encoding, which is not always the one that they declare.

The text is streamed through expat. A document type declaration is refused, and with it every entity and external
reference.
"""

import codecs
import re
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import NoReturn, Protocol
from xml.parsers import expat

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.xml_parser import XmlHandlers, create_parser

DEPTH_MAX, ELEMENTS_MAX = 256, 2_000_000
"""HL7's CDA samples have about 15 elements to the kilobyte, so this allows some 100 MB of entries."""
SEPARATOR = "\x01"
"""expat refuses a namespace name that has the separator. Some have a space, but XML cannot hold this character."""
_TAG_BYTES_MAX = 4 * 1024 * 1024
"""The longest tag or comment. expat parses an unfinished one again with every chunk."""
_BY_FIRST_BYTES = (
    (rb"\xff\xfe\0\0|[^\0]\0\0\0", "utf-32-le"),
    (rb"\0\0", "utf-32-be"),
    (rb"\xff\xfe|[^\0]\0", "utf-16-le"),
    (rb"\xfe\xff|\0", "utf-16-be"),
    (rb"\xef\xbb\xbf", "utf-8"),
)
_DECLARED = re.compile(rb"""\s*<\?xml[^>]*\sencoding\s*=\s*["']([\w.:-]{1,40})["']""")
_CHARACTER_SETS = re.compile(r"iso8859|iso2022|cp(?:12|437|8|9)|koi8|mac-|tis-|shift_jis|euc_|gb|big5")
"""Python also has codecs that are no character sets, such as `zlib`."""
_WINDOWS_1252 = {0xDC00 + byte: bytes([byte]).decode("cp1252", "replace") for byte in range(0x80, 0x100)}
"""How bytes that are not valid in the declared encoding are read. Many systems write these, and declare UTF-8."""


class XmlReader(Protocol):
    """Receives the events of a parse. A name follows its namespace after `SEPARATOR`."""

    def start(self, qualified: str, attributes: Mapping[str, str], /) -> None: ...

    def text(self, data: str, /) -> None: ...

    def end(self, qualified: str, /) -> None: ...


def looks_like_xml(start: bytes) -> bool:
    """Return whether a file with these first bytes could be XML."""
    return start[:1024].lstrip(b"\xef\xbb\xbf\xfe\xff\0 \t\r\n").startswith(b"<")


def parse_xml(chunks: Iterable[bytes], reader: XmlReader, *, is_whole: bool = True) -> None:
    """Pass a file's elements and text to a reader. Raises InvalidInput."""
    handlers = XmlHandlers(reader.start, reader.text, reader.end, _refuse_doctype)
    parser, fed = create_parser(handlers, SEPARATOR, "utf-8"), 0
    parser.SetReparseDeferralEnabled(False)  # Otherwise expat lags behind, and a tag seems up to twice as long.
    try:
        for text in _decoded(chunks):
            # Senders often put a line break before the XML declaration, which is an error in XML.
            data = _in_utf_8(text if fed else text.lstrip("\ufeff \t\r\n"))
            parser.Parse(data, False)
            fed += len(data)
            if fed - parser.CurrentByteIndex > _TAG_BYTES_MAX:
                raise InvalidInput(f"it has a tag or comment of more than {_TAG_BYTES_MAX} bytes")
        parser.Parse(b"", is_whole)
    except expat.ExpatError as error:
        raise InvalidInput(str(error)) from error
    except UnicodeError as error:
        raise InvalidInput("its bytes are not valid in its encoding") from error


def check_size(depth: int, elements: int) -> None:
    """Raise InvalidInput if a reader has got too deep or too far."""
    if depth > DEPTH_MAX or elements > ELEMENTS_MAX:
        raise InvalidInput(f"it has more than {DEPTH_MAX} levels or {ELEMENTS_MAX:,} elements")


def _refuse_doctype(*_: object) -> NoReturn:
    raise InvalidInput("it has a document type declaration, which is not allowed")


def _decoded(chunks: Iterable[bytes]) -> Iterator[str]:
    rest = iter(chunks)
    start = next(rest, b"")
    decoder = codecs.getincrementaldecoder(_encoding(start))("surrogateescape")
    return map(decoder.decode, chain([start], rest))


def _encoding(start: bytes) -> str:
    """Return the encoding that a file's first bytes show, or else the one that it declares."""
    for pattern, name in _BY_FIRST_BYTES:
        if re.match(pattern, start):
            return name
    declared = _DECLARED.match(start[:2048])
    try:
        name = "utf-8" if declared is None else codecs.lookup(declared[1].decode()).name
    except LookupError:
        name = ""
    if name.startswith(("utf-8", "utf-16", "ascii")):  # .NET declares UTF-16 in a string that is then saved as UTF-8.
        return "utf-8"
    if not _CHARACTER_SETS.match(name):
        raise InvalidInput("its encoding is unknown")
    return name


def _in_utf_8(text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        return text.translate(_WINDOWS_1252).encode()

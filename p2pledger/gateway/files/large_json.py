"""Read and write FHIR JSON whose files do not fit into memory.

A file is the base64 text of a member named `data`. On the way in, a long one is decoded as it arrives, and a short
token takes its place, so that the ordinary parsers can read the rest. On the way out, tokens become base64 again.
"""

import binascii
import json
import re
import secrets
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass, field

from p2pledger.gateway.files.content import FileContent, Scratch
from p2pledger.primitives.errors import InvalidInput

_DATA = re.compile(rb'"data"\s{0,40}:\s{0,40}"')
"""This cannot match inside a string, where every quotation mark is escaped."""
_DATA_LENGTH_MAX = 88
_SHORT_MAX = 256 * 1024
"""A shorter value stays where it is."""
_ESCAPE_AT_END = re.compile(rb"\\(?:u[0-9A-Fa-f]{0,3})?\Z")
_TOKEN = re.compile(rb"(file:[0-9a-f]{32})")
_NOT_BASE64 = "a file's data is not base64"


def new_token() -> str:
    """Return a text to stand for a file, which no sender can have put into its own JSON."""
    return f"file:{secrets.token_hex(16)}"


class Base64Decoder:
    """Decodes the text of a JSON string in pieces of any length. All methods raise InvalidInput."""

    def __init__(self, content: FileContent) -> None:
        self.content = content
        self._escape, self._digits, self._is_padded = b"", b"", False

    def feed(self, text: bytes) -> None:
        """Decode more of the string, as it is written between the quotation marks."""
        text, self._escape = self._escape + text, b""
        if b"\\" in text:  # Some libraries escape the slash, the plus sign or the equals sign.
            if cut := _ESCAPE_AT_END.search(text, max(len(text) - 6, 0)):
                text, self._escape = text[: cut.start()], cut[0]
            try:
                text = json.loads(b'"%s"' % text).encode("ascii")
            except ValueError as error:
                raise InvalidInput(_NOT_BASE64) from error
        digits = self._digits + text.translate(None, b" \t\r\n")
        whole = len(digits) - len(digits) % 4
        self._digits = digits[whole:]
        self._decode(digits[:whole])

    def finish(self) -> FileContent:
        """Return the file, once the string has ended. It may lack its padding."""
        if self._escape:
            raise InvalidInput(_NOT_BASE64)
        self._decode(self._digits + b"=" * (-len(self._digits) % 4))
        return self.content

    def _decode(self, digits: bytes) -> None:
        if not digits:
            return
        if self._is_padded:
            raise InvalidInput(_NOT_BASE64)
        try:
            self.content.append(binascii.a2b_base64(digits, strict_mode=True))
        except binascii.Error as error:
            raise InvalidInput(_NOT_BASE64) from error
        self._is_padded = digits.endswith(b"=")


class FileSplitter:
    """Splits JSON into its long files and the rest. All methods raise InvalidInput, or RequestError for a limit."""

    def __init__(self, scratch: Scratch) -> None:
        self.rest = bytearray()
        """The text so far, with a token for each long file."""
        self.files: dict[str, FileContent] = {}
        """The long files by their tokens. The last may be incomplete."""
        self._scratch, self._searched = scratch, 0
        self._value_start: int | None = None
        """Where the value that is being read begins in `rest`, while it may still be a short one."""
        self._decoder: Base64Decoder | None = None

    def feed(self, chunk: bytes) -> None:
        """Read more of the text."""
        while chunk:
            if self._decoder is None:
                self.rest += chunk
                chunk = self._find_long_value()
                continue
            text, quote, after = chunk.partition(b'"')
            self._decoder.feed(text)
            if quote:
                self._decoder.finish()
                self._decoder = None
            chunk = quote + after

    def _find_long_value(self) -> bytes:
        """Start to decode a value once it is known to be long, and return what has to be read again for that."""
        while True:
            if self._value_start is None:
                if (found := _DATA.search(self.rest, self._searched)) is None:
                    self._searched = max(self._searched, len(self.rest) - _DATA_LENGTH_MAX)
                    return b""
                self._value_start = self._searched = found.end()
            start = self._value_start
            if (end := self.rest.find(b'"', self._searched, start + _SHORT_MAX)) >= 0:
                self._value_start, self._searched = None, end
            elif len(self.rest) < start + _SHORT_MAX:
                self._searched = len(self.rest)
                return b""
            else:
                token, again = new_token(), bytes(self.rest[start:])
                self.rest[start:] = token.encode()
                self.files[token] = FileContent(self._scratch)
                self._decoder = Base64Decoder(self.files[token])
                self._value_start, self._searched = None, len(self.rest)
                return again


@dataclass(frozen=True, slots=True)
class TextWithFiles:
    """JSON or XML in which tokens stand for files. Iterating over it gives the whole text, as often as needed."""

    text: bytes
    files: Mapping[str, FileContent] = field(default_factory=dict)

    @property
    def size(self) -> int:
        """The length of the whole text."""
        return sum(len(one) if isinstance(one, bytes) else (one.size + 2) // 3 * 4 for one in self._parts())

    def chunks(self) -> Iterator[bytes]:
        """Yield the whole text, with the files in base64."""
        for part in self._parts():
            if isinstance(part, bytes):
                yield part
            else:
                yield from (binascii.b2a_base64(chunk, newline=False) for chunk in part.chunks())

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for chunk in self.chunks():
            yield chunk

    def _parts(self) -> list[bytes | FileContent]:
        parts = _TOKEN.split(self.text) if self.files else [self.text]
        return [self.files.get(one.decode(), one) if place % 2 else one for place, one in enumerate(parts) if one]

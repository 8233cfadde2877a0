"""Decode an HL7 v2 message in its declared character set, and read values from its segments.

Only the segments that somebody asks for are parsed, so a malformed or local segment elsewhere does no harm. hl7apy does
the parsing. Fields keep their positions in all versions of the standard, so one version's definitions serve for all.
"""

import re
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from hl7apy.exceptions import HL7apyException
from hl7apy.parser import get_message_info, parse_segment

from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput

CHARSETS = {
    "ASCII": "ascii",
    "ISO IR6": "ascii",
    **{f"8859/{part}": f"iso8859-{part}" for part in (*range(1, 10), 15)},
    **{f"ISO-8859-{part}": f"iso8859-{part}" for part in (*range(1, 10), 15)},
    "ISO IR100": "iso8859-1",
    "UNICODE": "utf-8",
    "UNICODE UTF-8": "utf-8",
    "UTF-8": "utf-8",
    "UTF8": "utf-8",
    "WINDOWS-1252": "cp1252",
    "CP1252": "cp1252",
    "GB 18030-2000": "gb18030",
    "BIG-5": "big5",
    "KS X 1001": "euc_kr",
    "ISO IR87": "iso2022_jp_ext",
    "ISO IR159": "iso2022_jp_ext",
}
"""Python's codec for each name in HL7 table 0211, and for the unofficial names that senders commonly use."""
SEGMENT_CHARACTERS_MAX = 16 * 1024
"""The limit for segments that are parsed. A PID with several names and addresses has about a thousand characters."""
_AMBIGUOUS = ("GB 18030-2000", "BIG-5", "ISO IR87", "ISO IR159")
"""Character sets in which a byte of a character can equal a delimiter."""
_DEFINITIONS = "2.5.1"
_DELIMITERS = re.compile(r"MSH([!-/:-@\[-`{-~])(?:(?!\1)[!-/:-@\[-`{-~]){4,5}\1")
_UNDECODED = re.compile("[\udc80-\udcff]")
_ESCAPES = {"F": "FIELD", "S": "COMPONENT", "T": "SUBCOMPONENT", "R": "REPETITION", "E": "ESCAPE"}
_STANDARD = {"FIELD": "|", "COMPONENT": "^", "SUBCOMPONENT": "&", "REPETITION": "~", "ESCAPE": "\\"}


class Condition(IntEnum):
    """The error conditions of HL7 table 0357 that we report."""

    SEGMENT_SEQUENCE_ERROR = 100
    REQUIRED_FIELD_MISSING = 101
    DATA_TYPE_ERROR = 102
    TABLE_VALUE_NOT_FOUND = 103
    UNSUPPORTED_MESSAGE_TYPE = 200
    UNSUPPORTED_EVENT_CODE = 201
    UNSUPPORTED_PROCESSING_ID = 202
    UNSUPPORTED_VERSION_ID = 203
    UNKNOWN_KEY_IDENTIFIER = 204
    DUPLICATE_KEY_IDENTIFIER = 205
    APPLICATION_INTERNAL_ERROR = 207


class MessageRefused(InvalidInput):
    """A message cannot be applied. The text goes into the acknowledgement and the log, so it quotes no patient data."""

    def __init__(self, condition: Condition, text: str) -> None:
        super().__init__(text)
        self.condition = condition


@dataclass(frozen=True, slots=True)
class Message:
    """A decoded message. Bytes that are invalid in its character set are an error only in a value that is read."""

    segments: tuple[str, ...]
    delimiters: dict[str, str]
    codec: str

    def header(self, number: int) -> str:
        """Return the field MSH-`number` as it was sent, with its components and escapes."""
        fields = self.segments[0].split(self.delimiters["FIELD"])
        return fields[number - 1] if number <= len(fields) else ""

    def header_part(self, number: int, component: int = 1) -> str:
        """Return one component of a coded header field, in upper case."""
        parts = self.header(number).split(self.delimiters["COMPONENT"])
        return parts[component - 1].strip().upper() if component <= len(parts) else ""

    def named(self, *names: str) -> list[str]:
        """Return the segments with these names, in order."""
        return [one for one in self.segments if one[:3] in names and one[3:4] in ("", self.delimiters["FIELD"])]

    def fingerprint(self) -> bytes:
        """Return a hash that is equal for a message and its repetition, even if that has a new timestamp.

        The content counts too, because senders restart their control ids.
        """
        parts = (self.header(3), self.header(4), self.header(9), self.header(10), *self.segments[1:])
        return sha256("\r".join(parts).encode("utf-8", "surrogateescape"))

    def field(self, segment: str, number: int) -> list["Value"]:
        """Return the repetitions of a segment's field. Raises MessageRefused."""
        name, separator = segment[:3], self.delimiters["FIELD"]
        if len(segment) > SEGMENT_CHARACTERS_MAX:
            text = f"the {name} segment is longer than {SEGMENT_CHARACTERS_MAX} characters"
            raise MessageRefused(Condition.DATA_TYPE_ERROR, text)
        alone = name + separator * number + "".join(segment.split(separator)[number : number + 1])
        try:
            parsed = parse_segment(alone, version=_DEFINITIONS, encoding_chars=self.delimiters)
        except (HL7apyException, ValueError) as error:
            raise MessageRefused(Condition.DATA_TYPE_ERROR, f"{name}-{number} cannot be parsed") from error
        return [Value(self, f"{name}-{number}", one) for one in parsed.children]

    def unescaped(self, text: str, place: str) -> str:
        """Return a value with its escape sequences resolved. Raises MessageRefused."""
        parts = text.split(self.delimiters["ESCAPE"])
        if len(parts) % 2 == 0:
            raise MessageRefused(Condition.DATA_TYPE_ERROR, f"{place} has an escape character without its pair")
        parts[1::2] = [self._escaped_text(code, place) for code in parts[1::2]]
        if _UNDECODED.search(plain := "".join(parts)):
            advice = "name the sender's character set in MSH-18, or in the setting adt.charset"
            raise MessageRefused(Condition.DATA_TYPE_ERROR, f"{place} is not valid {self.codec}; {advice}")
        return plain

    def _escaped_text(self, code: str, place: str) -> str:
        if code in _ESCAPES:
            return self.delimiters[_ESCAPES[code]]
        if re.fullmatch("X([0-9A-Fa-f]{2})+", code):
            return _decoded(bytes.fromhex(code[1:]), self.codec)
        raise MessageRefused(Condition.DATA_TYPE_ERROR, f"{place} has an escape sequence that is not supported there")

    def escaped(self, text: str) -> str:
        """Return our own text in a form that can stand in a field of the reply."""
        escape = self.delimiters["ESCAPE"]
        table = {ord(self.delimiters[name]): f"{escape}{code}{escape}" for code, name in _ESCAPES.items()}
        return " ".join(text.encode("ascii", "replace").decode().split()).translate(table)


@dataclass(frozen=True, slots=True)
class Value:
    """One repetition of a field."""

    message: Message
    place: str
    _element: Any

    def text(self, *path: str) -> str:
        """Return the part with these names, such as `CX_4`, `HD_2`; empty if it is absent or null.

        Raises MessageRefused.
        """
        element = self._element
        for name in path:
            element = next((child for child in element.children if child.name == name), None)
            if element is None:
                return ""
        while element.classname != "SubComponent":
            if not element.children:
                return ""
            if len(element.children) > 1 and element.classname == "Component":
                raise MessageRefused(Condition.DATA_TYPE_ERROR, f"{self.place} has a delimiter that is not escaped")
            element = element.children[0]
        value = element.value.value if element.value else ""
        text = self.message.unescaped(value if isinstance(value, str) else element.to_er7(), self.place).strip()
        return "" if text == '""' else text


UNREADABLE = Message(("MSH|^~\\&||||||||||2.5.1",), _STANDARD, "ascii")
"""Stands for a message without a readable header, so that it can still be answered."""


def read_header(data: bytes) -> Message:
    """Return the header alone, byte for byte, for answering a message that cannot be decoded."""
    try:
        return _split(re.split(b"[\r\n]", _trimmed(data), maxsplit=1)[0].decode("latin-1"), "latin-1")
    except MessageRefused:
        return UNREADABLE


def decode_message(data: bytes, default_charset: str) -> Message:
    """Decode a message in the character set that MSH-18 names, or else in the default one. Raises MessageRefused."""
    data = _trimmed(data)
    header = read_header(data)
    for name in _AMBIGUOUS:  # The header itself may have such characters, so decode it before counting its fields.
        if name in header.segments[0].upper():
            message = _split(_decoded(data, CHARSETS[name]), CHARSETS[name])
            if _declared_charset(message) == name:
                return message
    name = _declared_charset(header) or default_charset.upper()
    if name not in CHARSETS:
        text = "MSH-18 names a character set that is not supported; send UNICODE UTF-8 or 8859/1, for example"
        raise MessageRefused(Condition.TABLE_VALUE_NOT_FOUND, text)
    return _split(_decoded(data, CHARSETS[name]), CHARSETS[name])


def _declared_charset(message: Message) -> str:
    names = [name.strip() for name in message.header(18).upper().split(message.delimiters["REPETITION"])]
    # Japanese senders name ASCII or nothing first, and then the sets that their ISO 2022 escapes switch to.
    return next((name for name in names if CHARSETS.get(name) == "iso2022_jp_ext"), names[0])


def _trimmed(data: bytes) -> bytes:
    return data.removeprefix(b"\xef\xbb\xbf").lstrip()


def _decoded(data: bytes, codec: str) -> str:
    try:
        return data.decode(codec, "surrogateescape")
    except UnicodeDecodeError as error:
        raise MessageRefused(Condition.DATA_TYPE_ERROR, f"the message is not valid {codec}; check MSH-18") from error


def _split(text: str, codec: str) -> Message:
    # A line feed ends a segment only in messages without carriage returns; in the others it can be part of a value.
    segments = tuple(one for line in text.split("\r" if "\r" in text else "\n") if (one := line.strip("\n")))
    found = _DELIMITERS.match(text)
    if found is None or len(set(found[0])) != len(found[0]) - 1 or len(segments[0]) > SEGMENT_CHARACTERS_MAX:
        text = "the message does not begin with a valid MSH segment; batches and XML are not supported"
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, text)
    # Leave out the truncation character of version 2.7, which means nothing in the fields that are read.
    delimiters, _, _ = get_message_info(text[:8] + text[3])
    return Message(segments, delimiters, codec)

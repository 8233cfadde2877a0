"""Describe the patients' access logs and release logs to the line store, and pack their lines.

Both kinds of line begin with the same five fields: pid, sequence, previous, height and time. A pack leaves out the
first three, which can be recomputed, and has the other two as differences. The reader or validator becomes a short id.
Hashes and ids do not compress, so each distinct one is stored once, after the deflated rest of the lines.
"""

import zlib
from collections.abc import Callable, Iterator, Sequence
from io import BytesIO
from typing import Annotated, Any

from msgspec import Meta, MsgspecError, Struct
from msgspec.msgpack import Decoder, Ext, decode

from p2pledger.execution.logs import LogEnd, LogFormat
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogHead, decode_head, head
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.limits import LOG_CHUNK_LINES
from p2pledger.state.scans import scan_lazily
from p2pledger.state.view import StateView

_DOMAINS = {state_keys.LOG_LINE: Domain.LOG_LINE, state_keys.RELEASE_LINE: Domain.RELEASE_LINE}
_SHARED = {state_keys.LOG_LINE: slice(2, 5), state_keys.RELEASE_LINE: slice(1, 2)}
"""Among the fields after the first five: the reader with actor and organisation, or the validator."""
_START = bytes(32)
_RAW_DEFLATE = -15
_OUTLINE_BYTES_MAX = 256 * 1024
"""The deflated part of a pack inflates to at most 190 KB, if each line has all the compartments and labels it may."""
_MALFORMED = (MsgspecError, zlib.error, ValueError, TypeError, LookupError, OverflowError, RecursionError)

# In the deflated part, a msgpack extension takes the place of each byte string. For a new string, its type is the
# string's length. Otherwise it is one of these:
_REPEATED = 0
"""An earlier string, by its number. Number 0 is the hash of zeros."""
_RENAMED = 127
"""An earlier string with other leading bytes, as in the id of a lease's close: those bytes, and how far back it is."""
_LEADING = 4

_HASH, _ID, _SHORT_ID = Ext(32, b""), Ext(16, b""), Ext(4, b"")
_ZEROS, _READER, _CONSENT = (Ext(_REPEATED, number) for number in (b"", b"\3", b"\4"))
_DICTIONARY = encode(
    (
        ("PATRQT", 0, "owner", None, "BTG", 0, "btg", "paper", "proxy", "none", _ID, _SHORT_ID, 1),
        (_HASH, _ID, _SHORT_ID, "TREAT", 0, "consent", _ID, (), (), 1, _ZEROS, None),
        (_HASH, Ext(_RENAMED, b"p2gc\4"), _READER, "TREAT", 0, "consent", _CONSENT, (), (), 1, _HASH, None),
    )
)
"""Typical lines, with which deflate starts. Stored packs depend on these bytes, so they must never change."""


class PatientLogs(LogFormat):
    """The `LogFormat` of the health application. A log's name is its prefix and the patient's id."""

    prefixes: tuple[bytes, ...] = (state_keys.LOG_LINE, state_keys.RELEASE_LINE)
    name_bytes = 17

    def end(self, log: bytes, state: StateView) -> LogEnd:
        return next(end for end in _ends(log[1:], head(log[1:], state)) if end.log == log)

    def ends(self, state: StateView, start: bytes = b"") -> Iterator[LogEnd]:
        for key, data in scan_lazily(state, [state_keys.LOG_HEAD], state_keys.log_head(start[1:])):
            for end in _ends(key[1:], decode_head(data)):
                if end.count and (key[1:] != start[1:] or end.log >= start):
                    yield end

    def hash(self, log: bytes, line: bytes) -> bytes:
        return tagged_hash(_DOMAINS[log[:1]], line)

    def previous(self, line: bytes) -> bytes:
        return _beginning(line).previous

    def time_ms(self, line: bytes) -> int:
        return _beginning(line).time_ms

    def pack(self, log: bytes, lines: Sequence[bytes], share: Callable[[bytes], bytes]) -> bytes:
        rows: list[object] = []
        common, last_height, last_ms = _SHARED[log[:1]], 0, 0
        for line in lines:
            _, sequence, previous, height, time_ms, *fields = decode(line)
            if not rows and sequence > 1:
                rows.append(previous)
            fields[common] = [share(encode(fields[common]))]
            rows.append([height - last_height, time_ms - last_ms, *fields])
            last_height, last_ms = height, time_ms
        strings = _Strings()
        deflate = zlib.compressobj(9, wbits=_RAW_DEFLATE, zdict=_DICTIONARY)
        return deflate.compress(encode(strings.outline(rows))) + deflate.flush() + strings.joined

    def unpack(self, log: bytes, first: int, data: bytes, shared: Callable[[bytes], bytes]) -> list[bytes]:
        try:
            rows = _rows(data)
            previous = rows.pop(0) if first > 1 else _START
            if len(rows) > LOG_CHUNK_LINES:
                raise ValueError(f"it has {len(rows)} lines")
            lines, height, time_ms = [], 0, 0
            pid, domain, at = log[1:], _DOMAINS[log[:1]], _SHARED[log[:1]].start + 2
            for sequence, row in enumerate(rows, first):
                height, time_ms = height + row[0], time_ms + row[1]
                common = _decode_shared(shared(row[at]))
                line = encode([pid, sequence, previous, height, time_ms, *row[2:at], *common, *row[at + 1 :]])
                previous = tagged_hash(domain, line)
                lines.append(line)
        except _MALFORMED as error:
            raise InvalidInput(f"not a pack of log lines: {error}") from error
        return lines


class _Beginning(Struct, array_like=True, gc=False):
    pid: bytes
    sequence: int
    previous: bytes
    height: int
    time_ms: int


_decode_beginning = Decoder(_Beginning).decode
_decode_shared = Decoder(Annotated[list[bytes | None], Meta(max_length=3)]).decode


def _beginning(line: bytes) -> _Beginning:
    try:
        return _decode_beginning(line)
    except _MALFORMED as error:
        raise InvalidInput(f"not a log line: {error}") from error


def _ends(pid: bytes, both: LogHead) -> tuple[LogEnd, LogEnd]:
    return (
        LogEnd(state_keys.log_lines(pid), both.count, both.hash),
        LogEnd(state_keys.release_lines(pid), both.releases, both.releases_hash),
    )


class _Strings:
    """The distinct byte strings of a pack."""

    def __init__(self) -> None:
        self._numbers = {_START: 0}
        self._by_tail: dict[bytes, int] = {}

    @property
    def joined(self) -> bytes:
        return b"".join(self._numbers).removeprefix(_START)

    def outline(self, values: list[Any]) -> list[Any]:
        """Replace the byte strings in nested lists with placeholders."""
        outline = list(values)
        for at, value in enumerate(values):
            if isinstance(value, list):
                outline[at] = self.outline(value)
            elif isinstance(value, bytes) and _REPEATED < len(value) < _RENAMED:
                outline[at] = self._placeholder(value)
        return outline

    def _placeholder(self, value: bytes) -> Ext:
        count, tail = len(self._numbers), value[_LEADING:]
        if value in self._numbers:
            return Ext(_REPEATED, _shortest(self._numbers[value]))
        if tail and tail in self._by_tail:
            return Ext(_RENAMED, value[:_LEADING] + _shortest(count - self._by_tail[tail]))
        self._numbers[value] = self._by_tail[tail] = count
        return Ext(len(value), b"")


def _shortest(number: int) -> bytes:
    return number.to_bytes((number.bit_length() + 7) // 8, "big")


def _rows(data: bytes) -> list[Any]:
    """Inflate a pack, and reverse `_Strings.outline`."""
    inflate = zlib.decompressobj(_RAW_DEFLATE, zdict=_DICTIONARY)
    outline = inflate.decompress(data, _OUTLINE_BYTES_MAX)
    if not inflate.eof:
        raise ValueError("it is truncated or too large")
    read, strings = BytesIO(inflate.unused_data).read, [_START]

    def string(code: int, detail: memoryview) -> bytes:
        if code == _REPEATED:
            return strings[int.from_bytes(detail)]
        if code == _RENAMED:
            return bytes(detail[:_LEADING]) + strings[-int.from_bytes(detail[_LEADING:])][_LEADING:]
        strings.append(new := read(code))
        return new

    return decode(outline, type=list, ext_hook=string)

"""Read the rows of the line store, and compute the rows that change it.

| key                       | value                                                            |
|---------------------------|------------------------------------------------------------------|
| log ‖ number (8)          | one loose line                                                   |
| 0x01 ‖ log ‖ chunk (4)    | a pack: the first lines of a chunk, or all of them               |
| 0x02 ‖ id                 | a value that packs share, such as a reader; the id is its hash   |
| 0x03                      | present while no line is missing, as of the last check           |
| 0x04 ‖ log                | the log's gaps (`gaps.py`). Release 0.3.0 ignores these rows     |

A *chunk* is a fixed range of a log: lines 1 to 64, 65 to 128, and so on. It is the unit of packing and of transfer.
Every value ends with a CRC-32, and a damaged row counts as missing, so that it is fetched again. Only lines that this
node has executed or verified are stored, and below a lost line those that f + 1 validators or its operator vouch for.
The rows are local: two nodes need not have packed the same lines.
"""

import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TypeAlias

from p2pledger.execution.logs import LogEnd, LogFormat, line_key, split_line_key
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.limits import LOG_CHUNK_LINES
from p2pledger.state.view import Values

PACK, SHARED, VERIFIED, GAPS = b"\x01", b"\x02", b"\x03", b"\x04"
_ID_LENGTHS = (4, 32)
"""A shared value's id is the start of its hash, or the whole hash if another value has that start."""
_VALUES_MAX = 4_096

LineSource: TypeAlias = Callable[[bytes], bytes | None]
"""A function that returns the line with a key, or None if it does not have it."""
Rows: TypeAlias = dict[bytes, bytes | None]


def stored(key: bytes, value: bytes) -> bytes:
    """Return a value with the checksum under which it is stored at this key."""
    return value + zlib.crc32(key + value).to_bytes(4, "big")


def unchecked(key: bytes, data: bytes | None) -> bytes | None:
    """Return a stored value without its checksum, or None if it is absent or damaged."""
    if data is None:
        return None
    value = data[:-4]
    return value if stored(key, value) == data else None


def loose_rows(lines: Mapping[bytes, bytes]) -> Rows:
    """Return the rows that store newly executed lines."""
    return {key: stored(key, line) for key, line in lines.items()}


def verified_row() -> Rows:
    """Return the row which says that the store has every line."""
    return {VERIFIED: stored(VERIFIED, b"")}


def chunk_start(number: int) -> int:
    """Return the number of the first line in the same chunk as this one."""
    return number - (number - 1) % LOG_CHUNK_LINES


def read_chunk(source: LineSource, log: bytes, last: int) -> list[bytes] | None:
    """Return the lines of a chunk up to line `last`, or None if the source lacks one of them."""
    lines = []
    for number in range(chunk_start(last), last + 1):
        line = source(line_key(log, number))
        if line is None:
            return None
        lines.append(line)
    return lines


def verify_chunk(logs: LogFormat, end: LogEnd, lines: Sequence[bytes] | None) -> LogEnd | None:
    """Return the end of the previous chunk if these are exactly the lines of the chunk up to `end`, or else None."""
    before, wanted = chunk_start(end.count) - 1, end.hash
    if lines is None or len(lines) != end.count - before:
        return None
    for line in reversed(lines):
        if logs.hash(end.log, line) != wanted:
            return None
        wanted = logs.previous(line)
    return LogEnd(end.log, before, wanted)


class LineStore:
    """A snapshot of the line store, with the changes that were made to it."""

    def __init__(self, logs: LogFormat, rows: Values, changes: Rows | None = None) -> None:
        self.changes: Rows = {} if changes is None else changes
        """The rows to write, all in one transaction."""
        self._logs = logs
        self._rows = rows
        self._unpacked: tuple[bytes, Sequence[bytes]] = (b"", ())
        """The key and the lines of the pack that was read last, because a log is read in order."""
        self._values: dict[bytes, bytes] = {}
        """Some of the shared values, by id."""

    def get(self, key: bytes) -> bytes | None:
        """Return a line, or None if it is missing or damaged."""
        line = self.read(key)
        if line is not None:
            return line
        log, number = split_line_key(key)
        first = chunk_start(number)
        lines = self.packed(log, first)
        return lines[number - first] if number - first < len(lines) else None

    def lines(self, log: bytes, first: int, last: int) -> dict[int, bytes]:
        """Return the lines up to `last` of the chunk that begins with line `first`, by number, as far as present."""
        lines = dict(zip(range(first, last + 1), self.packed(log, first), strict=False))
        for number in range(first, last + 1):
            if (line := self.read(line_key(log, number))) is not None:
                lines[number] = line
        return lines

    def packed(self, log: bytes, first: int) -> Sequence[bytes]:
        """Return the packed lines of the chunk that begins with line `first`."""
        key = _pack_key(log, first)
        if self._unpacked[0] != key:
            self._unpacked = key, self.pack_with_lines(log, first, {})[1]
        return self._unpacked[1]

    def pack_with_lines(self, log: bytes, first: int, used: dict[bytes, bytes]) -> tuple[bytes, Sequence[bytes]]:
        """Return a chunk's pack and its lines, both empty if it cannot be read. Add its shared values to `used`."""

        def shared(identifier: bytes) -> bytes:
            return used.setdefault(identifier, self._shared(identifier))

        data = self.read(_pack_key(log, first))
        try:
            return (b"", ()) if data is None else (data, self._logs.unpack(log, first, data, shared))
        except InvalidInput:
            return b"", ()

    def has_pack(self, log: bytes, first: int) -> bool:
        """Return whether a chunk has an intact pack, even one that cannot be read until a shared value is back."""
        return self.read(_pack_key(log, first)) is not None

    def put_chunk(self, log: bytes, first: int, lines: Sequence[bytes]) -> None:
        """Store the first lines of a chunk as a pack, in place of its earlier pack and of those loose lines."""
        data = self._logs.pack(log, lines, self._share)
        # All nodes pack the same lines, so a fault in the packing must not cost any of them its copy.
        with suppress(InvalidInput):
            if self._logs.unpack(log, first, data, self._shared) == list(lines):
                self._put_pack(log, first, data, len(lines))
                return
        self.changes |= loose_rows({line_key(log, number): line for number, line in enumerate(lines, first)})

    def adopt_pack(
        self, log: bytes, first: int, data: bytes, lines: Sequence[bytes], used: Mapping[bytes, bytes]
    ) -> bool:
        """Store another node's pack of verified lines if it fits here, and return whether the lines are now packed."""
        if len(data) + sum(map(len, used.values())) > sum(map(len, lines)):
            return False
        has_same_ids = [self._share(value) for value in used.values()] == list(used)
        if self.has_pack(log, first):  # Repairing a shared value brings a pack back, and it may be the longer one.
            self._unpacked = (b"", ())
            own = self.lines(log, first, first + len(lines) - 1)
            return list(map(own.get, range(first, first + len(lines)))) == list(lines)
        if has_same_ids:
            self.put(_pack_key(log, first), data)  # Packing removes any damaged loose rows of these lines later.
        return has_same_ids

    def _put_pack(self, log: bytes, first: int, data: bytes, count: int) -> None:
        self.put(_pack_key(log, first), data)
        for number in range(first, first + count):
            key = line_key(log, number)
            if key in self.changes or self._rows.get(key) is not None:
                self.changes[key] = None

    def read(self, key: bytes) -> bytes | None:
        """Return the value of a row, or None if it is absent or damaged."""
        data = self.changes[key] if key in self.changes else self._rows.get(key)
        return None if data is None else unchecked(key, data)

    def put(self, key: bytes, value: bytes | None) -> None:
        """Change a row. None deletes it."""
        self.changes[key], self._unpacked = None if value is None else stored(key, value), (b"", ())

    def _share(self, value: bytes) -> bytes:
        hashed = sha256(value)
        for identifier in (hashed[:length] for length in _ID_LENGTHS):
            known = self._value(identifier)
            if known is None:
                self.put(SHARED + identifier, value)
            if known in (None, value):
                return identifier
        raise AssertionError("two values have the same hash")

    def _shared(self, identifier: bytes) -> bytes:
        value = self._value(identifier)
        if value is None:
            raise InvalidInput("a shared value is missing")
        return value

    def _value(self, identifier: bytes) -> bytes | None:
        value = self._values.get(identifier)
        if value is None and (value := self.read(SHARED + identifier)) is not None:
            if len(self._values) >= _VALUES_MAX:
                self._values.clear()
            self._values[identifier] = value
        return value


def _pack_key(log: bytes, first: int) -> bytes:
    return PACK + log + (first // LOG_CHUNK_LINES).to_bytes(4, "big")

"""Read the rows of the line store, and compute the rows that change it.

| key                       | value                                                            |
|---------------------------|------------------------------------------------------------------|
| log ‖ number (8)          | one loose line                                                   |
| 0x01 ‖ log ‖ chunk (4)    | a pack: the first lines of a chunk, or all of them               |
| 0x02 ‖ id                 | a value that packs share, such as a reader; the id is its hash   |
| 0x03                      | present once every log has been verified against its head        |

A *chunk* is a fixed range of a log: lines 1 to 64, 65 to 128, and so on. It is the unit of packing and of transfer.
Every value ends with a CRC-32, and a damaged row counts as missing, so that it is fetched again. Only lines that this
node has executed or verified are ever stored. The rows are local: two nodes need not have packed the same lines.
"""

import zlib
from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

from p2pledger.execution.logs import LogEnd, LogFormat, line_key, split_line_key
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.limits import LOG_CHUNK_LINES
from p2pledger.state.view import Values

PACK, SHARED, VERIFIED = b"\x01", b"\x02", b"\x03"
_ID_LENGTHS = (4, 32)
"""A shared value's id is the start of its hash, or the whole hash if another value has that start."""

LineSource: TypeAlias = Callable[[bytes], bytes | None]
"""A function that returns the line with a key, or None if it does not have it."""
Rows: TypeAlias = dict[bytes, bytes | None]


def stored(key: bytes, value: bytes) -> bytes:
    """Return a value with the checksum under which it is stored at this key."""
    return value + zlib.crc32(key + value).to_bytes(4, "big")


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


class _SharedValueMissing(Exception):
    pass


class LineStore:
    """A snapshot of the line store, with the changes that `put_chunk` has made to it."""

    def __init__(self, logs: LogFormat, rows: Values) -> None:
        self.changes: Rows = {}
        """The rows to write, all in one transaction."""
        self._logs = logs
        self._rows = rows
        self._unpacked: tuple[bytes, Sequence[bytes]] = (b"", ())
        """The key and the lines of the pack that was read last, because a log is read in order."""

    def get(self, key: bytes) -> bytes | None:
        """Return a line, or None if it is missing or damaged."""
        line = self._read(key)
        if line is not None:
            return line
        log, number = split_line_key(key)
        first = chunk_start(number)
        lines = self.packed(log, first)
        return lines[number - first] if number - first < len(lines) else None

    def packed(self, log: bytes, first: int) -> Sequence[bytes]:
        """Return the packed lines of the chunk that begins with line `first`."""
        key = _pack_key(log, first)
        if self._unpacked[0] != key:
            data = self._read(key)
            try:
                self._unpacked = key, () if data is None else self._logs.unpack(log, first, data, self._shared)
            except _SharedValueMissing:
                return ()
        return self._unpacked[1]

    def put_chunk(self, log: bytes, first: int, lines: Sequence[bytes]) -> None:
        """Store the first lines of a chunk as a pack, in place of its earlier pack and of those loose lines."""
        key, loose = _pack_key(log, first), {line_key(log, number): line for number, line in enumerate(lines, first)}
        data = self._logs.pack(log, lines, self._share)
        self._unpacked = (b"", ())
        # All nodes pack the same lines, so a fault in the packing must not cost any of them its copy.
        if self._logs.unpack(log, first, data, self._shared) != list(lines):
            self.changes |= loose_rows(loose)
            return
        self.changes[key] = stored(key, data)
        self.changes |= {name: None for name in loose if self._rows.get(name) is not None}

    def _read(self, key: bytes) -> bytes | None:
        data = self.changes[key] if key in self.changes else self._rows.get(key)
        return data[:-4] if data is not None and stored(key, data[:-4]) == data else None

    def _share(self, value: bytes) -> bytes:
        keys = (SHARED + sha256(value)[:length] for length in _ID_LENGTHS)
        key = next(key for key in keys if self._read(key) in (None, value))
        if self._read(key) is None:
            self.changes[key] = stored(key, value)
        return key[1:]

    def _shared(self, identifier: bytes) -> bytes:
        value = self._read(SHARED + identifier)
        if value is None:
            raise _SharedValueMissing
        return value


def _pack_key(log: bytes, first: int) -> bytes:
    return PACK + log + (first // LOG_CHUNK_LINES).to_bytes(4, "big")

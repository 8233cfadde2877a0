"""The file of a write-ahead log: entries are appended with one write and one sync each.

The file is written in full when it is created, so an append changes no metadata. When it is full, a new *generation*
starts again at its beginning. An entry is its length (4) and its bytes, spread over sectors of 512 bytes:

    CRC-32 of the rest (4) ‖ generation (8) ‖ the entry's first sector (2) ‖ data (498)

An entry fills whole pages, so a write never touches an earlier entry, and it ends with at least one sector of padding.

A torn write must be told from damage. The last entry may hold a vote that was sent, and dropping it because of a
flipped bit would let the node vote twice. So an entry counts as torn only if one of its sectors still holds an intact
earlier generation, which proves that its sync never returned. Everything else is reported as damage.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from zlib import crc32

from p2pledger.home.files import sync_folder
from p2pledger.primitives.errors import UnusableStore

LOG_BYTES = 1024 * 1024
"""Room for about 85 small blocks. All of it is read after a crash."""
GENERATION_BYTES = 8
SECTOR, PAGE = 512, 4096
_MARK = Struct(">8sH")
_DATA = SECTOR - 4 - _MARK.size
_SECTORS, _PER_PAGE = LOG_BYTES // SECTOR, PAGE // SECTOR


class LogFile:
    """A new, empty log that is open for appending. Its methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self._generation, self._next = bytes(GENERATION_BYTES), 0
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            # One large write would be cached in large folios, and each later sync would write a whole folio.
            for _ in range(LOG_BYTES // PAGE):
                self._write(b"")
            os.fsync(self._descriptor)
            sync_folder(path.parent)
        except BaseException:
            self.close()
            raise

    def restart(self, generation: bytes) -> None:
        """Start again at the beginning, with a generation that this file has never had."""
        self._generation, self._next = generation, 0

    def has_room(self, size: int) -> bool:
        """Tell whether an entry of this many bytes can be appended."""
        return self._next + _padded_sectors(size) <= _SECTORS

    def append(self, entry: bytes) -> None:
        """Append an entry durably."""
        assert self.has_room(len(entry))
        self._write(entry)
        getattr(os, "fdatasync", os.fsync)(self._descriptor)

    def _write(self, entry: bytes) -> None:
        first, count = self._next, _padded_sectors(len(entry))
        mark = _MARK.pack(self._generation, first)
        data = (len(entry).to_bytes(4, "big") + entry).ljust(count * _DATA, b"\0")
        parts: list[bytes] = []
        for index in range(count):
            rest = mark + data[index * _DATA : (index + 1) * _DATA]
            parts += _checksum(first + index, rest), rest
        if (written := os.pwrite(self._descriptor, b"".join(parts), first * SECTOR)) != count * SECTOR:
            raise OSError(f"only {written} of {count * SECTOR} bytes were written")
        self._next += count

    def close(self) -> None:
        os.close(self._descriptor)


def read_entries(content: bytes, generation: bytes, path: Path) -> Iterator[bytes]:
    """Yield the complete entries of a generation from the content of the log at `path`. Raises UnusableStore."""
    if len(content) != LOG_BYTES:
        raise UnusableStore(f"{path} is missing or damaged: it has {len(content)} bytes and should have {LOG_BYTES}")
    first = 0
    while first < _SECTORS and (entry := _entry_at(content, first, generation, path)) is not None:
        yield entry
        first += _padded_sectors(len(entry))
    for number in range(first, _SECTORS):
        found, start = _MARK.unpack_from(content, number * SECTOR + 4)
        if found == generation and start != first and _intact(content, number):
            raise UnusableStore(f"{path} is damaged: the entry at sector {first} is lost, but a later one is there")


def _entry_at(content: bytes, first: int, generation: bytes, path: Path) -> bytes | None:
    """Return the entry that begins at a sector, or None if it was never written completely."""
    mark, data, number = _MARK.pack(generation, first), bytearray(), first
    while len(data) < (end := 4 + int.from_bytes(data[:4], "big")):
        sector = _intact(content, number)
        if not sector.startswith(mark):
            unwritten = sector or _intact(content, number + 1)  # The write may have ended within this sector.
            if unwritten and not unwritten.startswith(generation):
                return None
            raise UnusableStore(f"{path} is damaged: sector {number} does not match its checksum or its entry")
        data += sector[_MARK.size :]
        number += 1
    return bytes(data[4:end])


def _intact(content: bytes, number: int) -> bytes:
    """Return a sector without its checksum, or no bytes if the checksum is wrong."""
    sector = content[number * SECTOR : (number + 1) * SECTOR]
    return sector[4:] if sector[:4] == _checksum(number, sector[4:]) else b""


def _checksum(number: int, rest: bytes) -> bytes:
    """Start the CRC with the sector's number, so that a sector in the wrong place is noticed too."""
    return crc32(rest, number).to_bytes(4, "big")


def _padded_sectors(size: int) -> int:
    return (-(-(4 + size) // _DATA) // _PER_PAGE + 1) * _PER_PAGE

"""The arrival log, in which a store notes each manifest that it writes, so that others need not list all manifests.

A log holds only batch ids in the order of their arrival, which the storage sees anyway. It is neither replicated nor
backed up. Its readers keep their own positions, and a log that cannot account for everything since a position says so.
docs/reference/formats.md has format 1.
"""

import fcntl
import os
import re
import secrets
import threading
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol, runtime_checkable

from p2pledger.primitives.errors import StoreError

_LINE = re.compile(rb"([0-9a-f]{32}) (\d{1,20}) (\d{1,20})\n")
_ENTRY = re.compile(rb"([0-9a-f]{32}) [0-9a-f]{16}\n")
_FILE_POSITION = re.compile(rb"file (\d+) (\d+)")
_NUMBERED_POSITION = re.compile(rb"entry (\d+) (.*)", re.DOTALL)
_NO_BATCH = bytes(16)
_WRITER_WAIT_S, _WRITER_POLL_S = 2.0, 0.002
"""How long a reader waits for the line of a manifest that is being written."""
_PROBE_AFTER, FOLLOWED_MAX = 16, 1000
"""The most entries that are fetched one by one. As many requests would list a million manifests."""


@dataclass(frozen=True, slots=True)
class Arrivals:
    """A stretch of a log."""

    batches: Sequence[bytes]
    """The batches whose manifests have been written or deleted, or are about to be written."""
    position: bytes
    """Where the next stretch begins."""


class ArrivalLog(Protocol):
    """A store's arrival log. Its methods are thread-safe, and raise StoreError."""

    def end(self) -> bytes:
        """Return the current position. A listing that starts afterwards finds every batch that arrived before it."""

    def since(self, position: bytes) -> Arrivals | None:
        """Return what has arrived since a position, or None if only a listing can tell."""

    def announce(self, batch_id: bytes) -> None:
        """Log a manifest that was stored without an entry."""


@runtime_checkable
class LogsArrivals(Protocol):
    """An `ObjectStore` that has an arrival log."""

    @property
    def arrivals(self) -> ArrivalLog:
        """The log."""


class NoLog:
    """The arrival log of a store that has none."""

    def end(self) -> bytes:
        return b""

    def since(self, position: bytes) -> Arrivals | None:
        return None

    def announce(self, batch_id: bytes) -> None:
        pass


class FileLog:
    """The arrival log of a folder of manifests: one file, which exists once somebody follows it.

    Each line also has the folder's modification time before and after the write. Any other change to the folder, by an
    earlier release, a copy or a writer that crashed, leaves a gap in these times. So the file need not be synced.
    A writer holds a shared lock on the file, by which readers tell a write in progress from such a gap.
    """

    def __init__(self, path: Path, folder: Path) -> None:
        self._path, self._folder = path, folder

    @contextmanager
    def noting(self, batch_id: bytes) -> Iterator[None]:
        """Log the change to a manifest that is made within this block."""
        with ExitStack() as stack:
            with suppress(OSError):  # Readers notice the gap.
                file = stack.enter_context(open(os.open(self._path, os.O_RDWR | os.O_APPEND), "wb", buffering=0))
                fcntl.flock(file, fcntl.LOCK_SH)
                stack.callback(self._append, file, batch_id, self._folder_changed_ns())
            yield

    def announce(self, batch_id: bytes) -> None:
        with self.noting(batch_id):
            pass

    def end(self) -> bytes:
        try:
            self._folder.stat()  # A mount point without its volume must stay empty.
            with open(os.open(self._path, os.O_RDONLY | os.O_CREAT, 0o600), "rb") as file:
                return b"file %d %d" % (file.seek(0, os.SEEK_END), self._folder_changed_ns())
        except OSError:
            return b""

    def since(self, position: bytes) -> Arrivals | None:
        start, changed_ns = _FILE_POSITION.fullmatch(position), self._folder_changed_ns()
        if start is None or changed_ns < int(start[2]) or not changed_ns:
            return None
        deadline_s, is_writing = time.monotonic() + _WRITER_WAIT_S, True
        with suppress(OSError), open(os.open(self._path, os.O_RDWR), "rb", buffering=0) as file:
            while (found := _read_until(file, int(start[1]), int(start[2]), changed_ns)) is None and is_writing:
                is_writing = _has_writer(file) and time.monotonic() < deadline_s
                time.sleep(_WRITER_POLL_S if is_writing else 0)
            return found
        return None

    def _append(self, file: BinaryIO, batch_id: bytes, before_ns: int) -> None:
        with suppress(OSError):
            file.write(f"{batch_id.hex()} {before_ns} {self._folder_changed_ns()}\n".encode())

    def _folder_changed_ns(self) -> int:
        """Return the folder's modification time, or 0 if it is unknown."""
        try:
            return self._folder.stat().st_mtime_ns
        except OSError:
            return 0


def _read_until(file: BinaryIO, offset: int, followed_ns: int, changed_ns: int) -> Arrivals | None:
    """Read the lines after `offset`, if they account for all changes to the folder up to `changed_ns`."""
    if file.seek(0, os.SEEK_END) < offset:
        return None
    file.seek(offset)
    data, entries = file.read(), []
    for text in data.splitlines(keepends=True):
        if (line := _LINE.fullmatch(text)) is None or int(line[3]) < int(line[2]):  # The clock was set back.
            return None
        entries.append((int(line[2]), int(line[3]), bytes.fromhex(line[1].decode())))
    for before_ns, after_ns, _ in sorted(entries):  # Writers may overlap.
        if before_ns <= followed_ns:
            followed_ns = max(followed_ns, after_ns)
    if followed_ns < changed_ns:
        return None
    return Arrivals([batch_id for _, _, batch_id in entries], b"file %d %d" % (offset + len(data), followed_ns))


def _has_writer(file: BinaryIO) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    fcntl.flock(file, fcntl.LOCK_UN)
    return False


class NumberedLog:
    """The arrival log of a bucket: small objects that are numbered from 1, without gaps.

    A position has the number and the content of an entry. The content tells if the bucket was restored or replaced.
    """

    def __init__(self, read: Callable[[int], bytes | None], create: Callable[[int, bytes], bool]) -> None:
        """`read` returns None for a missing object, and `create` returns False if the object exists."""
        self._read, self._create = read, create
        self._written, self._writing = 0, threading.Lock()

    @contextmanager
    def noting(self, batch_id: bytes) -> Iterator[None]:
        """Log the manifest that is written within this block."""
        self.announce(batch_id)  # In case we crash before the second entry.
        yield
        self.announce(batch_id)  # For a reader that has started in between.

    def announce(self, batch_id: bytes) -> None:
        entry = f"{batch_id.hex()} {secrets.token_hex(8)}\n".encode()
        with self._writing:
            number = self._last(self._written) + 1
            while not self._create(number, entry):
                number += 1
            self._written = number

    def end(self) -> bytes:
        if self._read(1) is None:
            with suppress(StoreError):  # We may only be allowed to read.
                self.announce(_NO_BATCH)  # A position in an empty log would also fit another bucket.
        number = self._last(0)
        last = self._read(number) if number else None
        return b"" if last is None else b"entry %d %s" % (number, last)

    def since(self, position: bytes) -> Arrivals | None:
        start = _NUMBERED_POSITION.fullmatch(position)
        if start is None or self._read(int(start[1])) != start[2]:
            return None
        number, last, found = int(start[1]), start[2], list[bytes]()
        while (data := self._read(number + 1)) is not None:
            entry = _ENTRY.fullmatch(data)
            if entry is None or (len(found) == _PROBE_AFTER and self._read(number + FOLLOWED_MAX) is not None):
                return None
            found.append(bytes.fromhex(entry[1].decode()))
            number, last = number + 1, data
        return Arrivals([one for one in found if one != _NO_BATCH], b"entry %d %s" % (number, last))

    def _last(self, guess: int) -> int:
        """Return the number of the last entry, or 0, searching upwards from `guess` if that entry exists."""
        known, step = guess if guess and self._read(guess) is not None else 0, 1
        while self._read(known + step) is not None:
            known, step = known + step, 2 * step
        return known + bisect_left(range(known + 1, known + step), True, key=lambda one: self._read(one) is None)

"""The arrival log, in which a store notes each manifest that it writes, so that others need not list all manifests.

A log holds only batch ids in the order of their arrival, which the storage sees anyway. It is a hint: it is neither
replicated nor backed up, and a follower that cannot rely on it says so. docs/reference/formats.md has format 1.
"""

import os
import re
import secrets
import threading
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol, TypeAlias, runtime_checkable

Follower: TypeAlias = Callable[[], Sequence[bytes] | None]
"""Returns the batches whose manifests may have arrived since the last call, or None if all must be listed again."""

_LINE = re.compile(rb"([0-9a-f]{32}) (\d{1,20}) (\d{1,20})\n")
_ENTRY = re.compile(rb"([0-9a-f]{32}) [0-9a-f]{16}\n")
_FOLLOWED_MAX = 64
"""The most entries that a follower fetches one by one. Beyond that, listing all manifests is usually faster."""


@runtime_checkable
class LogsArrivals(Protocol):
    """An `ObjectStore` that has an arrival log."""

    def follow(self) -> Follower:
        """Return a new follower, whose first result is None. It raises StoreError, and is not thread-safe."""


class FileLog:
    """The arrival log of a folder of manifests: one file, which exists once somebody follows it.

    Each line also has the folder's modification time before and after the write. Any other change to the folder, by an
    earlier release, a copy or a writer that crashed, leaves a gap in these times. So the file need not be synced.
    """

    def __init__(self, path: Path, folder: Path) -> None:
        self._path, self._folder = path, folder
        self._offset, self._changed_ns = 0, -1

    @contextmanager
    def noting(self, batch_id: bytes) -> Iterator[None]:
        """Log the change to a manifest that is made within this block."""
        before_ns = self._folder_changed_ns()
        yield
        with suppress(OSError), open(os.open(self._path, os.O_WRONLY | os.O_APPEND), "wb", buffering=0) as file:
            file.write(f"{batch_id.hex()} {before_ns} {self._folder_changed_ns()}\n".encode())

    def arrived(self) -> Sequence[bytes] | None:
        """Follow the log; see `Follower`."""
        followed_ns, now_ns = self._changed_ns, self._folder_changed_ns()
        entries = self._new_entries() if now_ns else None
        self._changed_ns = now_ns
        if entries is None:
            return None
        for before_ns, after_ns, _ in sorted(entries):  # Writers may overlap.
            if before_ns <= followed_ns:
                followed_ns = max(followed_ns, after_ns)
        return [batch_id for _, _, batch_id in entries] if followed_ns == now_ns else None

    def _new_entries(self) -> list[tuple[int, int, bytes]] | None:
        try:
            with open(os.open(self._path, os.O_RDONLY | os.O_CREAT, 0o600), "rb") as file:
                start, self._offset = self._offset, file.seek(0, os.SEEK_END)
                if self._changed_ns < 0 or self._offset < start:
                    return None
                file.seek(start)
                lines = [_LINE.fullmatch(line) for line in file.read(self._offset - start).splitlines(keepends=True)]
        except OSError:
            return None
        entries = [(int(one[2]), int(one[3]), bytes.fromhex(one[1].decode())) for one in lines if one is not None]
        return entries if len(entries) == len(lines) else None

    def _folder_changed_ns(self) -> int:
        """Return the folder's modification time, or 0 if it is unknown."""
        try:
            return self._folder.stat().st_mtime_ns
        except OSError:
            return 0


class NumberedLog:
    """The arrival log of a bucket: small objects that are numbered from 1, without gaps."""

    def __init__(self, read: Callable[[int], bytes | None], create: Callable[[int, bytes], bool]) -> None:
        """`read` returns None for a missing object, and `create` returns False if the object exists."""
        self._read, self._create = read, create
        self._written, self._writing = 0, threading.Lock()
        self._followed: tuple[int, bytes | None] | None = None
        """The number and content of the last entry that was followed. The content tells if the bucket was restored."""

    @contextmanager
    def noting(self, batch_id: bytes) -> Iterator[None]:
        """Log the manifest that is written within this block."""
        self._append(batch_id)  # In case we crash before the second entry.
        yield
        self._append(batch_id)  # For a follower that has started in between.

    def arrived(self) -> Sequence[bytes] | None:
        """Follow the log; see `Follower`."""
        found = self._new_entries()
        if found is None:
            number = self._last(0)
            self._followed = number, self._read(number) if number else None
        return found

    def _new_entries(self) -> list[bytes] | None:
        if self._followed is None:
            return None
        (number, last), found = self._followed, list[bytes]()
        if number and self._read(number) != last:
            return None
        while (data := self._read(number + 1)) is not None:
            entry = _ENTRY.fullmatch(data)
            if entry is None or len(found) == _FOLLOWED_MAX:
                return None
            found.append(bytes.fromhex(entry[1].decode()))
            number, last = number + 1, data
        self._followed = number, last
        return found

    def _append(self, batch_id: bytes) -> None:
        entry = f"{batch_id.hex()} {secrets.token_hex(8)}\n".encode()
        with self._writing:
            number = self._last(self._written) + 1
            while not self._create(number, entry):
                number += 1
            self._written = number

    def _last(self, guess: int) -> int:
        """Return the number of the last entry, or 0, searching upwards from `guess` if that entry exists."""
        known, step = guess if guess and self._read(guess) is not None else 0, 1
        while self._read(known + step) is not None:
            known, step = known + step, 2 * step
        return known + bisect_left(range(known + 1, known + step), True, key=lambda one: self._read(one) is None)

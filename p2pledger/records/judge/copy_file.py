"""Store a copy of the deciding rows in an encrypted SQLite file, and read it as a `StateView`.

All rows about one subject, such as a patient, are encrypted together, so that none can go missing by itself. The file
holds nothing that a node cannot supply again, so a damaged one is simply replaced.
"""

import sqlite3
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from secrets import token_bytes
from typing import Literal, TypeAlias

from cachetools import LRUCache

from p2pledger.health.deciding_rows import ABOUT_AN_IDENTITY, subject_of
from p2pledger.health.wire.copy_api import FeedPass, FeedPlace, Row
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.keys import ROW_BYTES_MAX, StoreKeys
from p2pledger.state.memory import CachingView, StateCache
from p2pledger.state.view import Writes

FORMAT = 1
CACHED_BYTES_MAX = 8 * 1024 * 1024
_ROW_OVERHEAD = 300
_PROGRESS = b"progress"


class CopyProgress(Record, frozen=True):
    """How far a copy has followed the chain."""

    place: FeedPlace | None = None
    fill_from: bytes | None = b""
    """The key at which filling goes on, or None once the copy is full."""
    changed: int = 0
    """The last height at which a row is known to have changed. If it is above `place`, the copy lacks that change."""
    confirmed_ms: int = 0
    """When a trusted node last had no further change."""
    is_cut_off: bool = False
    """Whether the service saw its nodes fall silent. If it stopped before they did, it may have missed blocks."""
    feed_pass: FeedPass | None = None

    @property
    def height(self) -> int:
        return -1 if self.place is None else self.place.height

    @property
    def is_complete(self) -> bool:
        """Whether the copy has every row, and every change that is known."""
        return self.fill_from is None and self.changed <= self.height


SubjectRows: TypeAlias = Mapping[bytes, bytes]
"""The rows about one subject, in ascending order."""


class CopyFile:
    """One file, which one process writes. All methods block briefly, and raise StoreError."""

    def __init__(self, path: Path, keys: StoreKeys, mode: Literal["rw", "ro"] = "rw") -> None:
        """Open a file, which may be empty. One of another chain or member fails like a damaged one."""
        self.path, self._keys, self._lock = path, keys, threading.RLock()
        self._cache = LRUCache[bytes, SubjectRows](CACHED_BYTES_MAX, _size)
        self.version = 0
        """A number that grows whenever a row changes."""
        self.is_broken = False
        with self._using():
            self._db = sqlite3.connect(f"{path.absolute().as_uri()}?mode={mode}", uri=True, check_same_thread=False)
        try:
            self.progress = self._prepare()
        except StoreError:
            self.close()
            raise

    def _prepare(self) -> CopyProgress:
        with self._using():
            (found,) = self._db.execute("PRAGMA user_version").fetchone()
            if not found:
                self._db.executescript(
                    "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; "
                    "CREATE TABLE subjects (name BLOB PRIMARY KEY, sealed BLOB NOT NULL) WITHOUT ROWID; "
                    f"PRAGMA user_version = {FORMAT}"
                )
            elif found != FORMAT:
                raise StoreError(f"{self.path} has format {found}, and this program reads format {FORMAT}")
            data = self._get(_PROGRESS)
        return CopyProgress() if data is None else decode(CopyProgress, data, ROW_BYTES_MAX)

    def close(self) -> None:
        """Close the file. Views of it then fail for rows that they have not read yet."""
        with self._lock:
            self._db.close()
            self._cache.clear()
            self.is_broken = True

    def about(self, subject: bytes) -> SubjectRows:
        """Return the rows about a subject."""
        with self._lock:
            if (found := self._cache.get(subject)) is None:
                with self._using():
                    found = self._cache[subject] = _decoded(self._get(self._name(subject)))
            return found

    def write(self, rows: Iterable[Row], progress: CopyProgress) -> None:
        """Apply changes in their order, in one transaction with the progress."""
        if self.is_broken:  # A later write would hide that one is missing.
            raise StoreError(f"the copy of the state in {self.path} has failed")
        changes = defaultdict[bytes, dict[bytes, bytes | None]](dict)
        for key, value in rows:
            changes[subject_of(key)][key] = value
        with self._using(), self._db:
            # A power cut may lose other writes, because only a copy that was cut off is used without a confirmation.
            must_last = progress.is_cut_off or self.progress.is_cut_off
            self._db.execute(f"PRAGMA synchronous = {'FULL' if must_last else 'NORMAL'}")
            for subject, changed in changes.items():
                self._update(subject, changed)
            self._put(_PROGRESS, encode(progress))
            self.progress, self.version = progress, self.version + bool(changes)

    def _update(self, subject: bytes, changed: Writes) -> None:
        name = self._name(subject)
        self._cache.pop(subject, None)
        rows = {**_decoded(self._get(name)), **changed}
        if kept := sorted(row for row in rows.items() if row[1] is not None):
            self._put(name, encode(kept))
        else:
            self._db.execute("DELETE FROM subjects WHERE name = ?", (name,))

    def sample(self, count: int) -> list[SubjectRows]:
        """Return the rows of up to `count` subjects, from a random place on."""
        query, start = "SELECT name FROM subjects WHERE name >= ? AND name != ? ORDER BY name LIMIT ?", token_bytes(4)
        with self._using():
            found = (self._db.execute(query, (first, _PROGRESS, count)).fetchall() for first in (start, b""))
            names = dict.fromkeys(name for some in found for (name,) in some)
            return [_decoded(self._get(name)) for name in islice(names, count)]

    def _name(self, subject: bytes) -> bytes:
        """Hide a subject but for two bytes, by which the sorted pages of a fill each touch only a part of the file."""
        return subject[:2] + self._keys.hashed("subjects", subject)

    def _get(self, name: bytes) -> bytes | None:
        row = self._db.execute("SELECT sealed FROM subjects WHERE name = ?", (name,)).fetchone()
        return None if row is None else self._keys.open(row[0], name, self.path)[1]

    def _put(self, name: bytes, value: bytes) -> None:
        self._db.execute("REPLACE INTO subjects VALUES (?, ?)", (name, self._keys.seal(b"", value, name)))

    @contextmanager
    def _using(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except (sqlite3.Error, StoreError) as error:
                self.is_broken = True
                raise StoreError(f"the copy of the state in {self.path} cannot be used: {error}") from error


def _decoded(data: bytes | None) -> SubjectRows:
    return {} if data is None else dict(decode(list[tuple[bytes, bytes]], data, ROW_BYTES_MAX))


def _size(found: SubjectRows) -> int:
    return min(_ROW_OVERHEAD + sum(len(value) + _ROW_OVERHEAD for value in found.values()), CACHED_BYTES_MAX)


class CopiedState(CachingView):
    """A view of a copy for a few decisions. A subject's rows stay as they were when it first read one of them."""

    __slots__ = ("_file", "_read", "_version")

    def __init__(self, file: CopyFile) -> None:
        read = self._read = _ReadSubjects(file)
        self._file, self._version = file, file.version
        super().__init__(StateCache(lambda key: read[subject_of(key)].get(key)))

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Scan some of the rows about one identity."""
        assert prefix[0] in ABOUT_AN_IDENTITY, "other rows are stored one by one"
        rows, first = self._read[subject_of(prefix)], prefix + start
        return (row for row in rows.items() if row[0].startswith(prefix) and row[0] >= first)

    @property
    def is_current(self) -> bool:
        """Whether all that this view has read is still the same in the copy."""
        file = self._file
        if file.is_broken:
            return False
        if self._version != file.version and all(file.about(one) == rows for one, rows in [*self._read.items()]):
            self._version = file.version
        return self._version == file.version


class _ReadSubjects(dict[bytes, SubjectRows]):
    def __init__(self, file: CopyFile) -> None:
        self._file = file

    def __missing__(self, subject: bytes) -> SubjectRows:
        return self.setdefault(subject, self._file.about(subject))

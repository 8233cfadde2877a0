"""Make the ledger store's small writes durable in a log, and move them into LMDB many at a time.

An LMDB commit writes about 26 KB with two syncs, however little has changed. An entry in the log (`log_file.py`) takes
one page and one sync. Its rows stay in memory until the next LMDB transaction takes them all along.

The `log` row of the metadata names the log's current generation, and the store's format without a log. Each transaction
draws a new generation, so moving the rows and discarding their entries is one atomic step. While that row exists, the
store has a format that earlier releases refuse, because they would overlook the votes in the log.
"""

import fcntl
import os
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

import lmdb
import msgspec

from p2pledger.node.storage.environment import META, Environment, seal, unseal
from p2pledger.node.storage.log_file import GENERATION_BYTES, LogFile, read_entries
from p2pledger.node.storage.rules import LOGGED_FORMAT
from p2pledger.primitives.errors import StoreError, UnusableStore

if TYPE_CHECKING:
    from lmdb import Transaction, _Database

Rows: TypeAlias = dict[tuple[str, bytes], bytes | None]
"""Values by table and key. None deletes."""

LOG_NAME = "wal"
ENTRY_BYTES_MAX = 128 * 1024
"""Larger writes go to LMDB directly, because writing them twice would cost more than a commit."""
FAST_SYNC_S, STALLED_S = 0.001, 0.05
_LOG_KEY, _FORMAT_KEY = b"log", b"format"
_READ_ATTEMPTS = 3
_ENTRY = msgspec.msgpack.Decoder(Rows)


class LogContents(NamedTuple):
    """What a store has besides its LMDB tables."""

    mark: bytes | None
    """The `log` row, or None if the store has no log."""
    rows: Rows

    def table(self, txn: "Transaction[bytes]", name: str, handle: "_Database") -> dict[bytes, bytes]:
        """Return all rows of a small table, with the logged changes."""
        return {key: value for key, value in (dict(txn.cursor(db=handle)) | self.of(name)).items() if value is not None}

    def of(self, name: str) -> dict[bytes, bytes | None]:
        """Return the logged changes of one table."""
        return {key: value for (table, key), value in self.rows.items() if table == name}


@contextmanager
def reading_with_log(environment: lmdb.Environment) -> Iterator[tuple["Transaction[bytes]", LogContents]]:
    """Yield a snapshot and the logged rows that follow it. Another process may be writing. Raises StoreError."""
    path, meta = Path(environment.path()) / LOG_NAME, environment.open_db(META.encode(), create=False)
    failures = 0
    while True:
        with environment.begin() as txn:
            mark = txn.get(_LOG_KEY, db=meta)
            content = b"" if mark is None else _read(path)
            with environment.begin() as later:
                if later.get(_LOG_KEY, db=meta) != mark:
                    continue
            if mark is None and txn.get(_FORMAT_KEY, db=meta) == b"%d" % LOGGED_FORMAT:
                raise UnusableStore(f"{path.parent} is damaged: the reference to its write-ahead log is missing")
            try:
                entries = [] if mark is None else list(read_entries(content, _parts(mark)[0], path))
            except UnusableStore:  # An append that overlaps our read looks like damage.
                if (failures := failures + 1) == _READ_ATTEMPTS:
                    raise
                continue
            yield txn, LogContents(mark, dict(row for entry in entries for row in _ENTRY.decode(entry).items()))
            return


def complete_copy(copy: lmdb.Environment, before: LogContents) -> None:
    """Make a copy of the LMDB file independent of the log, given the log's contents before the copy began."""
    tables = {name: copy.open_db(name.encode(), create=False) for name in {META, *(name for name, _ in before.rows)}}
    with copy.begin(write=True) as txn:
        mark = txn.pop(_LOG_KEY, db=tables[META])
        if mark is not None:
            txn.put(_FORMAT_KEY, _parts(mark)[1], db=tables[META])
            put_rows(txn, tables, before.rows if mark == before.mark else {})  # A later generation has them already.


class WriteAheadLog:
    """The only way to write to its environment. One thread writes, and any thread may read `rows`."""

    def __init__(self, environment: Environment, found: LogContents) -> None:
        self._environment, self._path = environment, environment.path / LOG_NAME
        self._mark = found.mark
        self.rows = found.rows
        """The durable rows that LMDB lacks. Look here first, and only then begin a read transaction."""
        self._file: LogFile | None = None
        self._held: ExitStack | None = None
        self._syncs_s: deque[float] = deque(maxlen=16)

    @property
    def format(self) -> bytes | None:
        """The format that the store has without its log."""
        meta = self._environment.tables[META]
        with self._environment.reading() as txn:  # Another process may have started a log since we opened the store.
            mark = txn.get(_LOG_KEY, db=meta)
            return txn.get(_FORMAT_KEY, db=meta) if mark is None else _parts(mark)[1]

    def start(self) -> None:
        """Use a log until `close`. Raises StoreError."""
        held = self._lock()
        self.settle()
        with self._environment.guarded():
            self._file = LogFile(self._path)
        held.callback(self._file.close)
        with self.transaction():
            pass

    @property
    def is_started(self) -> bool:
        """Whether this process has a log. No other process can write to the store then."""
        return self._file is not None

    def takes(self, size: int) -> bool:
        """Tell whether a write of this many bytes would go to the log."""
        return self._file is not None and size <= ENTRY_BYTES_MAX and self._file.has_room(size)

    @property
    def is_fast(self) -> bool:
        """Whether the disk has recently synced the log within FAST_SYNC_S, and is not stalling now."""
        return bool(self._syncs_s) and min(self._syncs_s) < FAST_SYNC_S and self._syncs_s[-1] < STALLED_S

    def write(self, rows: Rows) -> None:
        """Write rows atomically and durably. Raises StoreError."""
        is_small = self.takes(sum(len(value) for value in rows.values() if value))
        if self._file is not None and is_small and self.takes(len(entry := msgspec.msgpack.encode(rows))):
            began_s = time.perf_counter()
            with self._environment.guarded():
                self._file.append(entry)
            self._syncs_s.append(time.perf_counter() - began_s)
            self.rows.update(rows)
            return
        with self.transaction() as txn:
            put_rows(txn, self._environment.tables, rows)

    @contextmanager
    def transaction(self) -> Iterator["Transaction[bytes]"]:
        """Open an LMDB transaction in which the store looks as if it had no log. Raises StoreError."""
        tables, generation, mark = self._environment.tables, os.urandom(GENERATION_BYTES), None
        if self._mark is not None:
            self._lock()
        with self._environment.writing() as txn:
            if txn.pop(_LOG_KEY, db=tables[META]) != self._mark:
                raise self._second_writer()
            if self._mark is not None:
                txn.put(_FORMAT_KEY, _parts(self._mark)[1], db=tables[META])
            put_rows(txn, tables, self.rows)
            yield txn
            if self._file is not None:
                plain = txn.replace(_FORMAT_KEY, b"%d" % LOGGED_FORMAT, db=tables[META])
                assert plain is not None, "the format was checked when the store was opened"
                txn.put(_LOG_KEY, mark := seal(generation + plain), db=tables[META])
        if self._file is not None:
            self._file.restart(generation)
        self._mark, self.rows = mark, {}

    def settle(self) -> None:
        """Move everything into LMDB and remove the log. Raises StoreError."""
        self._lock()
        self._file = None
        with self.transaction():
            pass
        with self._environment.guarded():
            self._path.unlink(missing_ok=True)

    def close(self) -> None:
        """Remove the log if we started it. If the disk refuses, the log stays and is replayed at the next start."""
        if self._file is not None:
            with suppress(StoreError):
                self.settle()
        self.abandon()

    def abandon(self) -> None:
        """Close the log and leave it on the disk."""
        self._file = None
        if self._held is not None:
            self._held.close()

    def _lock(self) -> ExitStack:
        """Exclude other writers. LMDB's own lock is not enough, because it does not cover the log."""
        if self._held is None:
            with self._environment.guarded(), ExitStack() as stack:
                stack.callback(os.close, folder := os.open(self._path.parent, os.O_RDONLY | os.O_CLOEXEC))
                try:
                    fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError as error:
                    raise self._second_writer() from error
                self._held = stack.pop_all()
        return self._held

    def _second_writer(self) -> StoreError:
        return StoreError(f"another process writes to {self._path.parent}; is a second node using the same stores?")


def put_rows(txn: "Transaction[bytes]", tables: Mapping[str, "_Database"], rows: Rows) -> None:
    """Write or delete each row."""
    for (table, key), value in rows.items():
        if value is None:
            txn.delete(key, db=tables[table])
        else:
            txn.put(key, value, db=tables[table])


def _parts(mark: bytes) -> tuple[bytes, bytes]:
    """Split the `log` row into the generation and the store's format."""
    data = unseal(mark, "the reference to the write-ahead log")
    return data[:GENERATION_BYTES], data[GENERATION_BYTES:]


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}") from error

"""The state store in LMDB: state, receipts and the authenticated tree up to one height. It can be rebuilt from blocks.

State and tree rows go to a log and a write buffer first, and to their tables later (`write_buffer.py`). A clean
shutdown empties the buffer, which leaves the store readable by release 0.1.0. Until then it has a format that 0.1.0
refuses. Once the store has data of protocol version 3, its format is 8 for good, which 0.2.0 refuses too.

| table      | key                       | value                                                              |
|------------|---------------------------|--------------------------------------------------------------------|
| `meta`     | `kind`, `format`, `chain` | `state`; 5, or 7 (formerly 6) while rows are buffered; chain id    |
|            | `height`                  | executed height; none in a new store                               |
|            | `forgotten`               | number of the latest pruning, and the height that it has reached   |
|            | `log`                     | last entry of the log                                              |
|            | `gone`                    | height up to which receipts were archived; absent at first         |
|            | `torn`                    | present while a state from state sync is being installed           |
| `state`    | state key                 | state value                                                        |
| `tree`     | tree key                  | bucket or nodes (`state/tree.py`)                                  |
| `receipts` | height (8), index (4)     | Executed: receipt and events, nil if pruned                        |
| `index`    | account (4), nonce (8)    | key of the receipt; none for senders without an account            |
| `effects`  | height (8)                | sealed leaf hashes of the effects tree                             |
| `lines`    | line key                  | a row of the line store (`engine/lines/store.py`)                  |
| `log`      | entry (8), piece (4)      | `state_log.py`; keys are `s:` state, `t` tree and `l` line keys    |

Each receipt is stored once, under (height, index), so receipts are only ever appended. Lookups by account and nonce use
an index of twelve bytes per row. Only one thread may call `flush`; any thread may take and read snapshots.
"""

import itertools
import shutil
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from operator import itemgetter
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple

import lmdb

from p2pledger.chain.receipt import Executed, position_of
from p2pledger.engine.lines.store import VERIFIED
from p2pledger.engine.ports import PruningStep, StateFlush
from p2pledger.home.files import sync_folder
from p2pledger.home.paths import exists
from p2pledger.node.storage import state_log
from p2pledger.node.storage.buffer_choice import fastest_buffer
from p2pledger.node.storage.buffers import LINE_ROW, MARKS, Buffer, BufferVersion, Changes, Slice, StoredTable
from p2pledger.node.storage.environment import MAP_SIZE, META, Environment, decoded, failed, seal, unseal
from p2pledger.node.storage.python_buffer import PythonBuffer
from p2pledger.node.storage.rules import FORMAT, check_drop_receipts, check_flush
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.primitives.ids import ChainId, Height
from p2pledger.state.memory import Get
from p2pledger.state.overlay import merged
from p2pledger.state.view import StateView, Writes

if TYPE_CHECKING:
    from lmdb import _Database

STATE, TREE, INDEX, RECEIPTS, EFFECTS, LOG = "state", "tree", "index", "receipts", "effects", "log"
_TABLES = (STATE, TREE, INDEX, RECEIPTS, EFFECTS)
LINES = "lines"
WAITING_FORMAT = 7
"""The format number of a state store whose write-ahead log has rows that its tables lack. Format 6 was the same without
patches.
"""
LINES_FORMAT = 8
"""The format number of a state store that has a line store, whether or not any rows are buffered."""
WAITING_BYTES_MAX = 80 * 1024**2
"""The memory for the write buffer. The larger it is, the more rows share each page write."""
SETTLED_BYTES = 8 * 1024**2
"""If replaying a log of format 6 has overfilled the buffer, each flush shrinks it by this much."""
_ROOT = b"r"
"""The key prefix, in the tree table, of a checkpoint's root. The height follows it."""
_BUFFERED = dict(zip((STATE, TREE, LINES), MARKS, strict=True))
"""The tables whose rows pass through the write buffer, with the marks of their keys there."""
_place: Callable[[int, int], bytes] = struct.Struct(">QI").pack
"""The key of a receipt, from height and index."""
_index_key: Callable[[int, int], bytes] = struct.Struct(">IQ").pack
"""The key in the index table, from account number and nonce."""
_LAST = b"log"
_HEIGHT = b"height"
_FORGOTTEN = b"forgotten"
_GONE, _TORN = b"gone", b"torn"


def replace_store(path: Path, fresh: Path) -> None:
    """Move the complete store `fresh` to `path`, replacing any store there. Both must be closed."""
    if exists(path):
        path.rename(_old(path))
    fresh.rename(path)
    sync_folder(path.parent)
    shutil.rmtree(_old(path), ignore_errors=True)


def finish_replacing(path: Path) -> None:
    """Clean up after a crash in `replace_store`, by restoring or deleting the old store.

    Hold the home directory's lock.
    """
    if not exists(path) and exists(_old(path)):
        _old(path).rename(path)
    shutil.rmtree(_old(path), ignore_errors=True)


def _old(path: Path) -> Path:
    return path.with_name(path.name + ".old")


def height_of_store(path: Path, chain: ChainId, map_size: int = MAP_SIZE) -> Height:
    """Return a store's height without rebuilding its write buffer, which can take seconds.

    This process must not have the store open. Raises like `LmdbStateStore`.
    """
    with closing(_open_environment(path, chain, map_size)) as environment, LmdbStateSnapshot(environment) as now:
        return now.height


def _open_environment(path: Path, chain: ChainId, map_size: int) -> Environment:
    formats = tuple(str(number).encode() for number in range(FORMAT, LINES_FORMAT + 1))
    labels: dict[str, bytes | tuple[bytes, ...]] = {"kind": b"state", "format": formats, "chain": chain}
    return Environment(path, labels, _TABLES, {}, map_size, later=(LOG, LINES))


class Log(NamedTuple):
    """The position in the write-ahead log, as entry numbers."""

    last: int
    turn: int
    """The last log entry when the current pass of moving buffered rows to the tables began. When the pass ends, the log
    is truncated up to that entry.
    """


class LmdbStateStore:
    """A `StateStore` on disk."""

    def __init__(self, path: Path, chain: ChainId, map_size: int = MAP_SIZE, room: int = WAITING_BYTES_MAX) -> None:
        """Open or create the store. `room` is the size of the write buffer in bytes.

        Raises ConfigError if the store has another chain or format, and UnusableStore if it is damaged.
        """
        self._environment = _open_environment(path, chain, map_size)
        self._is_writer = self._is_ahead = False
        self._room = room
        try:
            self._done = self._load()
            with LmdbStateSnapshot(self._environment) as now:
                self._waiting = self._shown = now.logged()
                """Our own buffer, and the one for snapshots. They differ while another process is the writer."""
                self._log = Log(now.log_number, now.log_number)
        except BaseException:
            self._environment.close()
            raise

    def _load(self) -> Height | None:
        value = self._environment.meta("height")
        return None if value is None else Height(int.from_bytes(value, "big"))

    @property
    def is_new(self) -> bool:
        """Whether nothing has been flushed yet, not even the genesis state."""
        return self._done is None

    def height(self) -> Height:
        """Return the height of the stored state, or 0 for a new store."""
        return self._done or Height(0)

    def flush(self, flush: StateFlush) -> None:
        """Write a flush atomically. Raises StoreError.

        Rows are written in key order, which is fastest for a B-tree because it touches neighbouring pages in turn.
        """
        check_flush(flush, self._done)
        table = self._environment.tables
        index, receipts = _receipt_rows(flush.receipts, flush.receipt_keys)
        with self._environment.writing() as txn:
            with txn.cursor(db=table[RECEIPTS]) as cursor:
                cursor.putmulti(sorted(receipts.items(), key=itemgetter(0)), append=True)
            with txn.cursor(db=table[INDEX]) as cursor:
                cursor.putmulti(sorted(index.items(), key=itemgetter(0)), overwrite=False)
            with txn.cursor(db=table[EFFECTS]) as cursor:
                effects = [(height.to_bytes(8, "big"), seal(leaves)) for height, leaves in sorted(flush.effects)]
                cursor.putmulti(effects, append=True)
            if flush.forgetting is not None:
                self._forget(txn, flush.forgetting)
            txn.put(_HEIGHT, flush.height.to_bytes(8, "big"), db=table[META])
            room = max(self._room, self._waiting.size - SETTLED_BYTES)
            if flush.lines:
                self._set_format(txn, LINES_FORMAT)
            log = self._log_and_buffer(txn, (flush.writes, flush.tree, flush.lines), room)
        self._done, self._log, self._is_ahead = flush.height, log, False
        self._make_room(room)

    def write_lines(self, rows: Writes) -> None:
        """Change rows of the line store atomically. Raises StoreError. Only the thread that flushes may call this."""
        # Fetched and packed lines come in key order, so they gain nothing from the buffer. It would also keep them in
        # memory for as long as an older snapshot is open.
        buffered = {key: row for key, row in rows.items() if LINE_ROW + key in self._waiting}
        log = self._log
        with self._environment.writing() as txn:
            self._set_format(txn, LINES_FORMAT)
            _put(txn, self._environment.tables[LINES], {key: rows[key] for key in rows if key not in buffered})
            if buffered:
                log = self._log_and_buffer(txn, ({}, {}, buffered), self._room)
        if buffered:
            self._log, self._is_ahead = log, False
            self._make_room(self._room)

    def _set_format(self, txn: "lmdb.Transaction[bytes]", number: int) -> None:
        meta = self._environment.tables[META]
        if int(txn.get(b"format", b"0", db=meta)) != LINES_FORMAT:
            txn.put(b"format", str(number).encode(), db=meta)

    def _make_room(self, room: int) -> None:
        """Move buffered rows to the tables, in several transactions because LMDB holds dirty pages in memory."""
        while self._waiting.is_due(room):
            with self._environment.writing() as txn:
                log = self._log_and_buffer(txn, ({}, {}, {}), room)
            self._log, self._is_ahead = log, False

    def _log_and_buffer(self, txn: "lmdb.Transaction[bytes]", changes: Sequence[Writes], room: int) -> Log:
        """Log and buffer changes to the state, the tree and the lines, and move the rows that are due to their tables.

        This must come last in a transaction. Memory is ahead of the disk until the commit, and stays so if that fails.
        """
        if self._is_ahead:
            raise StoreError(
                f"{self._environment.path} accepts no more writes until the node restarts, because one failed"
            )
        self._is_ahead = self._is_writer = True
        table, last, self._shown = self._environment.tables, self._log.last + 1, self._waiting
        tree = StoredTable(txn.get, table[TREE], lambda error: error)  # `Environment.writing` converts it.
        entry, evicted, is_turn_over = self._waiting.write(last, [*map(_as_dict, changes)], room, tree)
        if self._waiting.size:  # otherwise the log is emptied below
            state_log.append(txn, table[LOG], last, entry)
        for name, (rows, deleted) in zip(_BUFFERED, evicted, strict=True):
            _put_sorted(txn, table[name], rows, deleted)
        if is_turn_over:
            state_log.shorten(txn, table[LOG], self._log.turn if self._waiting.size else last)
        self._set_format(txn, WAITING_FORMAT if self._waiting.size else FORMAT)
        txn.put(_LAST, last.to_bytes(8, "big"), db=table[META])
        return Log(last, last if is_turn_over else self._log.turn)

    def settle(self) -> None:
        """Move all buffered rows to the LMDB tables, for releases that cannot read the write-ahead log.

        Raises StoreError.
        """
        self._make_room(0)

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        """Install the state of a later height, given as pieces that all have that height.

        `gone` is the height up to which receipts have been dropped. Raises StoreError if a write fails, after which the
        store is incomplete (`is_torn`).
        """
        self.settle()
        table, done = self._environment.tables, self.height()
        for piece in pieces:
            index, receipts = _receipt_rows(piece.receipts, piece.receipt_keys)
            effects = {height.to_bytes(8, "big"): seal(leaves) for height, leaves in piece.effects}
            with self._environment.writing() as txn:
                txn.put(_TORN, b"", db=table[META])
                self._set_format(txn, LINES_FORMAT if piece.lines else WAITING_FORMAT)  # Release 0.1.0 refuses both.
                _put(txn, table[LINES], {VERIFIED: None, **piece.lines})
                for name, rows in zip(_TABLES, (piece.writes, piece.tree, index, receipts, effects), strict=True):
                    _put(txn, table[name], rows)
            done = piece.height
        with self._environment.writing() as txn:
            txn.put(_HEIGHT, done.to_bytes(8, "big"), db=table[META])
            if gone:
                txn.put(_GONE, gone.to_bytes(8, "big"), db=table[META])
            txn.delete(_TORN, db=table[META])
            self._set_format(txn, FORMAT)
        self._done = done

    @property
    def is_torn(self) -> bool:
        """Whether an `install` was interrupted, leaving only part of the new state."""
        return self._environment.meta("torn") is not None

    def _forget(self, txn: "lmdb.Transaction[bytes]", step: PruningStep) -> None:
        table = self._environment.tables
        gone = int.from_bytes(txn.get(_GONE, b"", db=table[META]), "big")
        for height, number in step.places:
            if height <= gone:  # archived since the step was planned
                continue
            place = _place(height, number)
            value = txn.get(place, db=table[RECEIPTS])
            if value is None:
                raise UnusableStore(f"the receipt at {place.hex()} is to be pruned, but it is missing")
            txn.put(place, encode(_executed(place, value).pruned()), db=table[RECEIPTS])
        cursor = step.number.to_bytes(8, "big") + step.upto.to_bytes(8, "big")
        txn.put(_FORGOTTEN, cursor, db=table[META])

    def drop_receipts(self, upto: Height, keys: Sequence[tuple[int, int]]) -> None:
        """Drop the receipts, effects and checkpoint roots of all blocks up to `upto`. Raises StoreError.

        `keys` are those receipts' (account number, nonce) in the index. Only the thread that flushes may call this.
        """
        table, beyond = self._environment.tables, (upto + 1).to_bytes(8, "big")
        with self._environment.writing() as txn:
            gone = txn.get(_GONE, b"", db=table[META])
            check_drop_receipts(upto, Height(int.from_bytes(gone, "big")), self._done)
            for key in sorted(_index_key(*key) for key in keys):
                txn.delete(key, db=table[INDEX])
            for name, prefix in ((RECEIPTS, b""), (EFFECTS, b""), (TREE, _ROOT)):
                with txn.cursor(db=table[name]) as cursor:
                    cursor.set_range(prefix or b"\0")
                    while prefix <= cursor.key() < prefix + beyond and cursor.key():
                        cursor.delete()
            txn.put(_GONE, upto.to_bytes(8, "big"), db=table[META])

    def take_back(
        self,
        first: Height,
        receipts: Sequence[Executed],
        keys: Sequence[tuple[int, int]],
        effects: Sequence[tuple[Height, bytes]],
    ) -> None:
        """Restore the archived receipts and effects of the blocks from `first` on. Raises StoreError.

        Anything that the members have pruned since is pruned again when the node next runs.
        """
        table = self._environment.tables
        index, rows = _receipt_rows(receipts, keys)
        with self._environment.writing() as txn:
            for name, found in ((RECEIPTS, rows), (INDEX, index)):
                with txn.cursor(db=table[name]) as cursor:
                    cursor.putmulti(sorted(found.items()))
            for height, leaves in effects:
                txn.put(height.to_bytes(8, "big"), seal(leaves), db=table[EFFECTS])
            txn.delete(_FORGOTTEN, db=table[META])
            txn.put(_GONE, (first - 1).to_bytes(8, "big"), db=table[META])

    def receipt_bytes(self) -> int:
        """Return the disk space of the receipts, their index and their effects leaves."""
        return self._environment.bytes_of(RECEIPTS, INDEX, EFFECTS)

    def table_bytes(self) -> dict[str, int]:
        """Return the disk space of each table."""
        return {name: self._environment.bytes_of(name) for name in (*_TABLES, LINES, LOG)}

    def snapshot(self) -> "LmdbStateSnapshot":
        """Return a consistent read view, which must be closed after use. Raises Unavailable if too many are open."""
        snapshot = LmdbStateSnapshot(self._environment)
        try:
            snapshot.read_through(self._shown.open(snapshot.log_number) or self._rebuilt(snapshot))
        except BaseException:
            snapshot.close()
            raise
        return snapshot

    def _rebuilt(self, snapshot: "LmdbStateSnapshot") -> BufferVersion:
        """Replay the log for a snapshot, because another process is the writer, or our writer has just passed it."""
        buffer = snapshot.logged()
        version = buffer.open(snapshot.log_number)
        assert version is not None, "a rebuilt buffer has the version of its log"
        if not self._is_writer:
            self._shown = buffer
        return version

    def room(self) -> int:
        """Return how many bytes can still be written."""
        return self._environment.room()

    def close(self) -> None:
        """Close the store and any snapshots that are still open."""
        self._environment.close()


class LmdbStateSnapshot:
    """A read transaction on the state store, for use by one thread at a time.

    Close it promptly, because an open snapshot keeps LMDB from reusing pages.
    """

    def __init__(self, environment: Environment) -> None:
        self._table = environment.tables
        self._txn = environment.snapshot()
        self._height = Height(int.from_bytes(self._get(META, _HEIGHT) or b"", "big"))
        self.log_number = int.from_bytes(self._get(META, _LAST) or b"", "big")
        """The number of the last log entry."""
        unbuffered = PythonBuffer(0).open(0)
        assert unbuffered is not None
        self.read_through(unbuffered)

    def read_through(self, version: BufferVersion) -> None:
        """Show this version of the write buffer above the tables. The snapshot closes it."""
        self._version = version
        self._read_state, self._read_tree, self._read_line = (self._reader(name, ()) for name in _BUFFERED)

    def _reader(self, table: str, layers: Sequence[Changes]) -> Get:
        stored = StoredTable(self._txn.get, self._table[table], partial(_read_error, table))
        return self._version.reader(_BUFFERED[table], stored, layers)

    def reader(self, layers: Sequence[Changes]) -> Get:
        """Return `get` below some layers of later changes, the newest first, as one function."""
        return self._reader(STATE, layers)

    def tree_reader(self, layers: Sequence[Changes]) -> Get:
        """Return `tree` below some layers of later changes, the newest first, as one function."""
        return self._reader(TREE, layers)

    @property
    def height(self) -> Height:
        """The height this snapshot shows."""
        return self._height

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""
        return self._read_state(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) in ascending order for the keys that begin with `prefix`, from `prefix + start` on."""
        return self._scan(STATE, prefix, start)

    def _scan(self, table: str, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        changes, following = self._slice(table, prefix, start)
        below = self._rows(table, prefix, prefix + start)
        if following is not None:
            return merged(itertools.chain(changes, self._buffered(table, prefix, following)), below)
        return merged(changes, below) if changes else below

    def _slice(self, table: str, prefix: bytes, start: bytes) -> Slice:
        found = self._version.slice(_BUFFERED[table], prefix, start)
        if found is None:
            raise StoreError(f"reading table {table} failed: the snapshot is closed")
        return found

    def _buffered(self, table: str, prefix: bytes, start: bytes | None) -> Iterator[tuple[bytes, bytes | None]]:
        while start is not None:
            changes, start = self._slice(table, prefix, start)
            yield from changes

    @property
    def lines(self) -> StateView:
        """The rows of the line store."""
        return _LineRows(self)

    def buffered_lines(self) -> dict[bytes, bytes | None]:
        """Return the rows of the line store that have not reached its table yet."""
        return dict(self._buffered(LINES, b"", b""))

    def tree(self, key: bytes) -> bytes | None:
        """Return a record of the authenticated tree, or None."""
        return self._read_tree(key)

    def logged(self) -> Buffer:
        """Rebuild the write buffer from the log as this snapshot sees it."""
        return state_log.replayed(self._rows(LOG, b"", b""), fastest_buffer()(self.log_number))

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """Return the receipt for an account number and nonce, or None."""
        place = self._get(INDEX, _index_key(account, nonce))
        if place is None:
            return None
        value = self._get(RECEIPTS, place)
        if value is None and int.from_bytes(place[:8], "big") <= self.gone():
            return None
        if value is None:
            raise UnusableStore(f"the receipt of account {account} nonce {nonce} is missing at {place.hex()}")
        return _executed(place, value)

    def receipts_at(self, height: Height, first: int = 0) -> Iterator[Executed]:
        """Yield a height's receipts in order, from index `first` on."""
        prefix = height.to_bytes(8, "big")
        return (_executed(key, value) for key, value in self._rows(RECEIPTS, prefix, _place(height, first)))

    def effects_leaves(self, height: Height) -> list[bytes]:
        """Return the leaf hashes of a height's effects tree. There are none if the block executed nothing."""
        value = self._get(EFFECTS, height.to_bytes(8, "big"))
        if value is None:
            return []
        leaves = unseal(value, f"the effects of height {height}")
        return [leaves[i : i + 32] for i in range(0, len(leaves), 32)]

    def forgotten(self) -> tuple[int, Height]:
        """Return the number of the latest pruning, and the height up to which it has been carried out."""
        value = self._get(META, _FORGOTTEN)
        if value is None:
            return (0, Height(0))
        return int.from_bytes(value[:8], "big"), Height(int.from_bytes(value[8:], "big"))

    def gone(self) -> Height:
        """Return the height up to which receipts have been dropped."""
        return Height(int.from_bytes(self._get(META, _GONE) or b"", "big"))

    def close(self) -> None:
        """End the read transaction. Closing twice is harmless."""
        self._txn.abort()
        self._version.close()

    def __enter__(self) -> "LmdbStateSnapshot":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _get(self, table: str, key: bytes) -> bytes | None:
        if not key:
            return None
        try:
            return self._txn.get(key, None, self._table[table])
        except lmdb.Error as error:
            raise failed(f"reading table {table}", error) from error

    def _rows(self, table: str, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        try:
            with self._txn.cursor(self._table[table]) as cursor:
                for row in cursor if (cursor.set_range(start) if start else cursor.first()) else ():
                    if not row[0].startswith(prefix):
                        return
                    yield row
        except lmdb.Error as error:
            raise failed(f"reading table {table}", error) from error


class _LineRows(NamedTuple):
    snapshot: LmdbStateSnapshot

    def get(self, key: bytes) -> bytes | None:
        return self.snapshot._read_line(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        return self.snapshot._scan(LINES, prefix, start)


def _as_dict(rows: Writes) -> Changes:
    return rows if isinstance(rows, dict) else dict(rows)


def _read_error(table: str, error: Exception) -> Exception:
    return failed(f"reading table {table}", error) if isinstance(error, lmdb.Error) else error


def _put(txn: "lmdb.Transaction[bytes]", table: "_Database", rows: Writes) -> None:
    """Write rows in key order; a value of None deletes."""
    kept = sorted([(key, value) for key, value in rows.items() if value is not None], key=itemgetter(0))
    _put_sorted(txn, table, kept, sorted(key for key, value in rows.items() if value is None))


def _put_sorted(
    txn: "lmdb.Transaction[bytes]", table: "_Database", rows: list[tuple[bytes, bytes]], deleted: list[bytes]
) -> None:
    with txn.cursor(db=table) as cursor:
        cursor.putmulti(rows)
    for key in deleted:
        txn.delete(key, db=table)


def _receipt_rows(
    all_executed: Sequence[Executed], keys: Sequence[tuple[int, int]]
) -> tuple[Mapping[bytes, bytes], Mapping[bytes, bytes]]:
    """Return the rows for the index table and for the receipts table."""
    places = [*itertools.starmap(_place, map(position_of, all_executed))]
    rows = zip(itertools.starmap(_index_key, keys), places, strict=True)
    indexed = itertools.compress(rows, map(itemgetter(0), keys))  # Senders without an account have the number 0.
    index = dict(reversed([*indexed]))  # The first receipt with a key wins.
    return index, dict(zip(places, map(encode, all_executed), strict=True))


def _executed(place: bytes, value: bytes) -> Executed:
    return decoded(Executed, value, f"the receipt at {place.hex()}")

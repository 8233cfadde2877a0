"""Remember what has been signed for each call id, so that a repeated call is never executed twice.

A transaction is on disk before it is sent. Processes of one machine can share the file: each change is conditional, so
that of two processes which sign for one id, both send the transaction of the first. Only a call with a receipt is ever
forgotten.
"""

import os
import sqlite3
import threading
import time
import weakref
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from p2pledger.chain.receipt import ChainReceipt, Executed
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.home.files import sync_folder
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.primitives.ids import Height, TransactionId

FORMAT = 1
IN_MEMORY_MAX = 20_000
"""Without a file, a call that has a receipt is forgotten after this many later calls."""
DAYS_DEFAULT, DAYS_MIN, DAYS_MAX = 90, 30, 36_500
"""How long a call is remembered after its receipt was stored."""
_FORGET_AT_ONCE = 100
"""Each receipt removes at most this many old calls, so that no call waits for a long backlog."""
_WAIT_S = 30.0
_SCHEMA = (
    "CREATE TABLE chains (id BLOB PRIMARY KEY)",
    "CREATE TABLE calls (id TEXT PRIMARY KEY, operation BLOB NOT NULL, attempts BLOB NOT NULL, executed BLOB, tx BLOB,"
    " settled_ms INTEGER)",
    "CREATE INDEX by_age ON calls (settled_ms) WHERE settled_ms IS NOT NULL",
    "CREATE INDEX by_transaction ON calls (tx) WHERE tx IS NOT NULL",
    f"PRAGMA user_version = {FORMAT}",
)


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """One call."""

    id: str
    operation: ContractCall
    attempts: tuple[bytes, ...]
    """The signed transactions that may execute it (`client.submission.Attempts`)."""
    executed: Executed | None
    """Its receipt, which was verified before it was stored. Without `attempts`, only its code means anything."""


class CallJournal:
    """The calls of one application on one chain. All methods block, are thread-safe, and raise StoreError."""

    def __init__(self, path: Path | None, chains: Sequence[bytes], days: int = DAYS_DEFAULT) -> None:
        """Open or create the file, or keep the calls in memory. Raises ConfigError.

        `chains` has the chain's id, and then that of the chain which it continues, if any.
        """
        self.path, self._chains, self.days = path, chains, days
        self._store: sqlite3.Connection | None = None
        self._lock = threading.Lock()
        with _registry_lock:
            _journals.add(self)
        try:
            with self._connection():
                pass
        except StoreError as error:
            raise ConfigError(f"{error}; check that its folder exists and is writable") from error

    def get(self, call_id: str) -> JournalEntry | None:
        """Return the call with this id, or None."""
        with self._connection() as store:
            return _entry(store, "id", call_id)

    def by_transaction(self, transaction: bytes) -> JournalEntry | None:
        """Return the call that this transaction has executed, or None."""
        with self._connection() as store:
            return _entry(store, "tx", transaction)

    def add(self, call_id: str, operation: ContractCall) -> JournalEntry:
        """Store a call unless its id is taken, and return the call that has the id."""
        with self._connection() as store, store:
            store.execute("BEGIN IMMEDIATE")  # Another process must not forget the call before we have read it.
            row = (call_id, encode(operation), encode(()))
            number = store.execute("INSERT OR IGNORE INTO calls VALUES (?, ?, ?, NULL, NULL, NULL)", row).lastrowid
            if self.path is None and number is not None and number % 1_000 == 0:
                store.execute("DELETE FROM calls WHERE rowid <= ? AND tx IS NOT NULL", (number - IN_MEMORY_MAX,))
            return _existing(store, call_id)

    def replace_attempts(self, call_id: str, old: Sequence[bytes], new: Sequence[bytes]) -> tuple[bytes, ...]:
        """Durably replace a call's attempts if they are still `old`, and return those that are stored now."""
        with self._connection() as store, _durably(store):
            change = (encode(tuple(new)), call_id, encode(tuple(old)))
            store.execute("UPDATE calls SET attempts = ? WHERE id = ? AND attempts = ? AND tx IS NULL", change)
            return _existing(store, call_id).attempts

    def settle(self, call_id: str, executed: Executed, chain_ms: int) -> None:
        """Store a call's verified receipt, and forget calls that got theirs more than `days` ago.

        `chain_ms` is a time that the chain has provably reached. A call is forgotten only when it is old by both that
        time and this machine's clock, so one wrong clock cannot make an id execute again.
        """
        earlier_ms, later_ms = sorted((chain_ms, int(time.time() * 1000)))
        with self._connection() as store, store:
            store.execute("BEGIN IMMEDIATE")
            change = (encode(executed), executed.receipt.transaction, later_ms, call_id)
            store.execute("UPDATE calls SET executed = ?, tx = ?, settled_ms = ? WHERE id = ?", change)
            store.execute(
                "DELETE FROM calls WHERE rowid IN (SELECT rowid FROM calls WHERE settled_ms < ? LIMIT ?)",
                (earlier_ms - self.days * DAY_MS, _FORGET_AT_ONCE),
            )

    def refuse_unsigned(self, call_id: str, code: int) -> JournalEntry:
        """Durably end a call that its trial has refused, unless somebody has signed it meanwhile. Return the call.

        The refusal has the form of a receipt, so that processes of release 0.4.0 that share the file repeat it too.
        """
        executed = Executed(ChainReceipt(Height(0), 0, TransactionId(bytes(32)), code, bytes(32)), None)
        with self._connection() as store, _durably(store):
            store.execute(
                "UPDATE calls SET executed = ?, tx = x'', settled_ms = ? WHERE id = ? AND attempts = ? AND tx IS NULL",
                (encode(executed), int(time.time() * 1000), call_id, encode(())),
            )
            return _existing(store, call_id)

    def close(self) -> None:
        """Close the file. A journal in memory is lost."""
        with self._lock:
            self._disconnect()

    def _disconnect(self) -> None:
        if self._store is not None:
            self._store.close()
            self._store = None

    @contextmanager
    def _connection(self) -> Iterator[sqlite3.Connection]:
        try:
            with self._lock:
                self._store = self._store or self._connect()
                yield self._store
        except (sqlite3.Error, OSError) as error:
            raise StoreError(f"the call journal {self.path} cannot be used: {error}") from error

    def _connect(self) -> sqlite3.Connection:
        if self.path is not None:
            with suppress(FileExistsError):
                os.close(os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
                sync_folder(self.path.parent)
        store = sqlite3.connect(self.path or ":memory:", timeout=_WAIT_S, isolation_level=None, check_same_thread=False)
        try:
            with store:
                store.execute("BEGIN IMMEDIATE")
                self._check_or_create(store)
            _use_write_ahead_log(store)
        except BaseException:
            store.close()
            raise
        return store

    def _check_or_create(self, store: sqlite3.Connection) -> None:
        (found,) = store.execute("PRAGMA user_version").fetchone()
        if store.execute("SELECT 1 FROM sqlite_master").fetchone() is None:
            for statement in _SCHEMA:
                store.execute(statement)
        elif found != FORMAT:
            raise ConfigError(f"{self.path} is not a call journal of format {FORMAT}; a newer release may have made it")
        known = {chain for (chain,) in store.execute("SELECT id FROM chains")}
        if known and known.isdisjoint(self._chains):
            raise ConfigError(f"the call journal {self.path} belongs to another chain; use a new file for this one")
        store.execute("INSERT OR IGNORE INTO chains VALUES (?)", self._chains[:1])


@contextmanager
def _durably(store: sqlite3.Connection) -> Iterator[None]:
    store.execute("PRAGMA synchronous = FULL")
    try:
        yield
    finally:
        store.execute("PRAGMA synchronous = NORMAL")  # A power cut may lose any other change without harm.


def _use_write_ahead_log(store: sqlite3.Connection) -> None:
    """Switch the journal mode. SQLite does not wait for its lock here, and several workers may start at once."""
    deadline = time.monotonic() + _WAIT_S
    while True:
        try:
            store.execute("PRAGMA journal_mode = WAL")
            store.execute("PRAGMA synchronous = NORMAL")
            return
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY or time.monotonic() > deadline:
                raise
            time.sleep(0.01)


def _entry(store: sqlite3.Connection, column: str, value: str | bytes) -> JournalEntry | None:
    query = f"SELECT id, operation, attempts, executed FROM calls WHERE {column} = ?"  # noqa: S608
    row = store.execute(query, (value,)).fetchone()
    if row is None:
        return None
    call_id, operation, attempts, executed = row
    return JournalEntry(
        call_id,
        decode(ContractCall, operation, len(operation)),
        decode(tuple[bytes, ...], attempts, len(attempts)),
        None if executed is None else decode(Executed, executed, len(executed)),
    )


def _existing(store: sqlite3.Connection, call_id: str) -> JournalEntry:
    entry = _entry(store, "id", call_id)
    assert entry is not None, "a call stays in the journal until it has a receipt"
    return entry


# SQLite's locks break if a child inherits an open database, so files are closed before a fork and reopened on use.

_journals = weakref.WeakSet[CallJournal]()
_registry_lock = threading.Lock()
_held: list[CallJournal] = []


def _before_fork() -> None:
    _registry_lock.acquire()
    _held.extend(_journals)
    for journal in _held:
        journal._lock.acquire()
        if journal.path is not None:
            journal._disconnect()


def _after_fork() -> None:
    while _held:
        _held.pop()._lock.release()
    _registry_lock.release()


os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork)

"""Keep access details on the gateway's disk until the custodian service has them.

A detail is synced before its answer leaves, and concurrent answers share a sync. Reading therefore goes on while the
custodian service is down, and nothing is lost in a crash. The same sync extends the hash chains of the answer's leases.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, compress
from pathlib import Path
from threading import Lock
from typing import TypeVar

import structlog
import trio
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.leases.chains import SCHEMA, LeaseChains
from p2pledger.http.turns import Turn
from p2pledger.node.environment import in_a_thread
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import P2PLedgerError, StoreError
from p2pledger.vault.details_wire import DETAILS_BYTES, AccessDetail

T = TypeVar("T")
FILE = "details.db"
SEND_EVERY_S = 1.0
_log = structlog.get_logger()


@dataclass(slots=True)
class _Batch:
    """The details that one sync will make durable."""

    answers: list[Sequence[AccessDetail]] = field(default_factory=list)
    kept: list[bool] | None = None
    """For each answer, whether it was written. None if the sync failed."""


class DetailQueue:
    """The access details that one gateway has not yet delivered. All methods may raise StoreError."""

    def __init__(self, folder: Path, key: bytes, custodian: CustodianClient) -> None:
        self._path, self._box, self._custodian = folder / FILE, SecretBox(key), custodian
        self._store: sqlite3.Connection | None = None
        self._store_lock, self._writing, self._sending = Lock(), trio.Lock(), trio.Lock()
        self._next, self._key = _Batch(), key

    async def keep(self, details: Sequence[AccessDetail]) -> None:
        """Return once the details are on disk, even if the request is cancelled meanwhile."""
        batch, place = self._next, len(self._next.answers)
        batch.answers.append(details)

        def write() -> None:
            batch.kept = self._insert(batch.answers)

        with trio.CancelScope(shield=True):
            async with Turn(self._writing):
                if batch is self._next:
                    self._next = _Batch()
                    await in_a_thread(write)
        if batch.kept is None:
            raise StoreError(f"{self._path} cannot be written")
        if not batch.kept[place]:
            raise StoreError("the request outlasted its lease, which is being closed")

    async def with_chains(self, work: Callable[[LeaseChains], T]) -> T:
        """Read or change the leases' chains in one durable transaction."""

        def run() -> T:
            with self._transaction() as store:
                return work(LeaseChains(store, self._key))

        return await trio.to_thread.run_sync(run)

    async def send(self) -> None:
        """Deliver the details that are waiting now. Errors of the custodian service propagate."""
        async with self._sending:
            newest, rows = await trio.to_thread.run_sync(lambda: (last := self._newest(), self._oldest(last)))
            while rows:
                await self._custodian.keep_details(list(rows.values()))
                await in_a_thread(partial(self._delete, max(rows)))
                rows = {} if max(rows) == newest else await trio.to_thread.run_sync(self._oldest, newest)

    async def send_always(self) -> None:
        """Deliver details until cancelled. A failure is logged once, when it begins."""
        is_failing = False
        while True:
            await trio.sleep(SEND_EVERY_S)
            try:
                await self.send()
                is_failing = False
            except P2PLedgerError as error:
                if not is_failing:
                    _log.warning("access_details_not_sent", reason=str(error))
                is_failing = True

    def __len__(self) -> int:
        with self._transaction() as store:
            return int(store.execute("SELECT COUNT(*) FROM details").fetchone()[0])

    def close(self) -> None:
        with self._store_lock:
            if self._store is not None:
                self._store.close()
                self._store = None

    def _insert(self, answers: Sequence[Sequence[AccessDetail]]) -> list[bool]:
        """Write the details of each answer, unless one of its leases is sealed. Return which were written."""
        with self._transaction() as store:
            store.execute("BEGIN IMMEDIATE")
            chains = LeaseChains(store, self._key)
            kept = [all(map(chains.accepts, details)) for details in answers]
            for detail in chain.from_iterable(compress(answers, kept)):
                store.execute("INSERT INTO details (sealed) VALUES (?)", (bytes(self._box.encrypt(encode(detail))),))
                chains.append(detail)
        return kept

    def _newest(self) -> int:
        with self._transaction() as store:
            return int(store.execute("SELECT COALESCE(MAX(number), 0) FROM details").fetchone()[0])

    def _oldest(self, last: int) -> dict[int, AccessDetail]:
        """Return, by number, as many of the oldest details up to number `last` as fit in one message."""
        found, size = dict[int, AccessDetail](), 0
        with self._transaction() as store:
            for number, sealed in store.execute("SELECT * FROM details WHERE number <= ? ORDER BY number", (last,)):
                try:
                    found[number] = decode(AccessDetail, self._box.decrypt(sealed), len(sealed))
                except CryptoError as error:
                    raise StoreError(f"{self._path} was changed, or was written with another staff.secret") from error
                size += len(sealed)
                if size >= DETAILS_BYTES:
                    break
        return found

    def _delete(self, last: int) -> None:
        with self._transaction() as store:
            store.execute("DELETE FROM details WHERE number <= ?", (last,))

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with self._store_lock:
                self._store = self._store or _open_database(self._path)
                with self._store:
                    yield self._store
        except (sqlite3.Error, OSError) as error:
            raise StoreError(f"{self._path}: {error}") from error


def is_drained(folder: Path) -> bool:
    """Return whether a journal folder has no details to deliver and no leases to close. Raises StoreError."""
    try:
        with closing(_open_database(folder / FILE)) as store:
            return store.execute("SELECT 1 FROM details UNION ALL SELECT 1 FROM leases").fetchone() is None
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{folder / FILE}: {error}") from error


def _open_database(path: Path) -> sqlite3.Connection:
    if not path.exists():
        path.touch(0o600)
    store = sqlite3.connect(path, check_same_thread=False)
    store.execute("PRAGMA journal_mode = WAL")
    store.execute("PRAGMA synchronous = FULL")
    store.execute("CREATE TABLE IF NOT EXISTS details (number INTEGER PRIMARY KEY AUTOINCREMENT, sealed BLOB)")
    store.executescript(SCHEMA)
    return store

"""Keep access details on the gateway's disk until the custodian service has them.

A detail is synced before its answer leaves, and concurrent answers share a sync. Reading therefore goes on while the
custodian service is down, and nothing is lost in a crash.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Lock

import structlog
import trio
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.custodian.client import CustodianClient
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import P2PLedgerError, StoreError
from p2pledger.vault.details_wire import DETAILS_BYTES, AccessDetail

FILE = "details.db"
SEND_EVERY_S = 1.0
_log = structlog.get_logger()


@dataclass(slots=True)
class _Batch:
    """The details that one sync will make durable."""

    rows: list[bytes] = field(default_factory=list)
    is_written: bool = False


class DetailQueue:
    """The access details that one gateway has not yet delivered. All methods may raise StoreError."""

    def __init__(self, folder: Path, key: bytes, office: CustodianClient) -> None:
        self._path, self._box, self._office = folder / FILE, SecretBox(key), office
        self._store: sqlite3.Connection | None = None
        self._store_lock, self._writing, self._sending = Lock(), trio.Lock(), trio.Lock()
        self._next = _Batch()

    async def keep(self, details: Sequence[AccessDetail]) -> None:
        """Return once the details are on disk, even if the request is cancelled meanwhile."""
        batch = self._next
        batch.rows += (bytes(self._box.encrypt(encode(one))) for one in details)
        with trio.CancelScope(shield=True):
            async with self._writing:
                if batch is self._next:
                    self._next = _Batch()
                    await trio.to_thread.run_sync(self._insert, batch.rows)
                    batch.is_written = True
        if not batch.is_written:
            raise StoreError(f"{self._path} cannot be written")

    async def send(self) -> None:
        """Deliver the details that are waiting now. Raises what the custodian service does."""
        async with self._sending:
            newest = await trio.to_thread.run_sync(self._newest)
            while rows := await trio.to_thread.run_sync(self._oldest, newest):
                await self._office.keep_details(list(rows.values()))
                await trio.to_thread.run_sync(self._delete, max(rows))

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

    def _insert(self, rows: Sequence[bytes]) -> None:
        with self._transaction() as store:
            store.executemany("INSERT INTO details (sealed) VALUES (?)", [(row,) for row in rows])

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
                self._store = self._store or _opened(self._path)
                with self._store:
                    yield self._store
        except (sqlite3.Error, OSError) as error:
            raise StoreError(f"{self._path}: {error}") from error


def _opened(path: Path) -> sqlite3.Connection:
    if not path.exists():
        path.touch(0o600)
    store = sqlite3.connect(path, check_same_thread=False)
    store.execute("PRAGMA journal_mode = WAL")
    store.execute("PRAGMA synchronous = FULL")
    store.execute("CREATE TABLE IF NOT EXISTS details (number INTEGER PRIMARY KEY AUTOINCREMENT, sealed BLOB)")
    return store

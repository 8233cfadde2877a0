"""Store the access journal: signed accesses that the chain has not decided, each written before its answer is sent.

Each access is a row named after its transaction, and is removed once the patient's log has the access. All gateways
that share a store share the journal, and any of them sends it. An access can therefore be stored twice, in the
database and in a spool, or be sent twice: the chain executes a transaction only once.
"""

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

from p2pledger.chain.transaction import Transaction, parse
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.contradictions import Contradiction
from p2pledger.gateway.stores import Stores
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

_SHOWN, _REFUSED = "journalled answers", "journalled refusals"
_HIGHEST = "journalled nonces"
"""For each sender, the nonce and the id of the waiting transaction with the highest nonce."""
_SENDING = "sending the journal"


class JournalledReader(Record, frozen=True):
    """The names from which a staff member's keys are derived."""

    issuer: str
    subject: str
    is_service: bool


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """A signed access that waits for the chain."""

    transaction: Transaction
    is_shown: bool
    """Whether its records were sent before the chain decided."""
    reader: JournalledReader | None = None
    """Who signed it, so that it can be signed again (see `late_reports`). Release 0.2.0 did not record that."""
    is_sendable: bool = False
    """Whether the chain is known to have both the patient and the reader."""


class _Row(Record, frozen=True):
    transaction: bytes
    reader: JournalledReader | None
    is_sendable: bool


class Journal:
    """The journal in a gateway's store and spool. Everything raises StoreError, and whatever is not async blocks."""

    def __init__(self, stores: Stores) -> None:
        self._stores = stores

    async def keep(self, entries: Sequence[JournalEntry]) -> None:
        """Durably store signed accesses."""
        await self._stores.write(partial(add_entries, entries))

    async def nonce_after(self, sender: bytes) -> int:
        """Return a nonce above those of a sender's waiting transactions, or 0. A database that is down is left out."""
        found = 0
        for store in self._stores.usable:
            try:
                found = max(found, await self._stores.attempt(store, partial(_nonce_after, sender)))
            except StoreError:
                if store in self._stores.usable:
                    raise
        return found

    async def contradict(self, contradiction: Contradiction) -> int | None:
        """Durably note an access for the privacy officer, and return how many wait for a review."""
        await self._stores.write(partial(_add_contradictions, [contradiction]))
        return await self._stores.total_if_known(contradictions.count)

    # Sending

    async def has_any(self) -> bool:
        """Return whether an access waits in the current store."""
        return await self._stores.run(self._stores.current, _has_any)

    @asynccontextmanager
    async def turn(self, wait_s: float = 0) -> AsyncIterator[None]:
        """Be the only process that sends from the current store, so that nonces arrive in order. Raise LockBusy."""
        async with self._stores.current.locks.hold(_SENDING, wait_s=wait_s):
            yield

    async def backlog(self) -> "Backlog":
        """Load the accesses that wait in the current store."""
        store = self._stores.current
        return Backlog(self._stores, store, await self._stores.run(store, _entries))

    async def drain_spool(self) -> None:
        """Move what the spool holds into the database, if that is back and no other worker is busy with the spool."""
        stores, spool = self._stores, self._stores.spool
        if spool is None or stores.is_degraded or not await stores.run(spool, _has_any_or_contradictions):
            return
        with suppress(LockBusy):
            async with spool.locks.hold(_SENDING, wait_s=0):
                await stores.run(stores.main, partial(_move, spool))

    # Counting

    def waiting(self) -> list[JournalEntry]:
        """Return the accesses that the chain has not decided, sorted by sender and nonce within each store."""
        return [entry for store in self._stores.usable for entry in _entries(store)]

    def __len__(self) -> int:
        return self._stores.total(count_entries)

    @property
    def shown(self) -> int:
        """The number of waiting accesses that showed records. Counting the denials too would reveal hidden records."""
        return self._stores.total(count_shown)

    @property
    def contradicted(self) -> int:
        """The number of accesses that showed what the chain denies, which the privacy officer should review."""
        return self._stores.total(contradictions.count)

    async def shown_if_known(self) -> int | None:
        """Return `shown` for a log event, or None if the store has failed."""
        return await self._stores.total_if_known(count_shown)


@dataclass(slots=True)
class Backlog:
    """The accesses that waited in one store at one moment, sorted by sender and nonce."""

    stores: Stores
    store: Store
    entries: Sequence[JournalEntry]
    has_shrunk: bool = False

    async def drop(self, entries: Sequence[JournalEntry]) -> None:
        """Remove accesses that are logged, or that others have replaced. Raise StoreError."""
        if entries:
            await self.stores.run(self.store, partial(_remove, entries, ()))
            self.has_shrunk = True

    async def contradict(self, entry: JournalEntry) -> int | None:
        """Hand an access over to the privacy officer, and return how many wait for a review. Raise StoreError."""
        await self.stores.run(self.store, partial(_remove, [entry], [Contradiction.of(entry.transaction)]))
        self.has_shrunk = True
        return await self.stores.total_if_known(contradictions.count)


def add_entries(entries: Sequence[JournalEntry], store: Store) -> None:
    """Store accesses in one transaction. Repeating it changes nothing."""
    with store.transaction() as rows:
        for entry in entries:
            transaction, body = entry.transaction, entry.transaction.body
            rows.put(_table(entry), {transaction.id: encode(_Row(transaction.data, entry.reader, entry.is_sendable))})
            if body.nonce >= _highest(rows, body.sender)[0]:
                rows.put(_HIGHEST, {body.sender: encode((body.nonce, transaction.id))})


def count_entries(store: Store) -> int:
    """Return how many accesses wait in a store."""
    return store.count(_SHOWN) + store.count(_REFUSED)


def count_shown(store: Store) -> int:
    """Return how many of them showed records."""
    return store.count(_SHOWN)


def _entries(store: Store) -> list[JournalEntry]:
    found = []
    for table in _SHOWN, _REFUSED:
        for _, data in store.all(table):
            row = decode(_Row, data, len(data))
            found.append(JournalEntry(parse(row.transaction), table == _SHOWN, row.reader, row.is_sendable))
    return sorted(found, key=lambda one: (one.transaction.body.sender, one.transaction.body.nonce))


def _remove(entries: Iterable[JournalEntry], contradicted: Iterable[Contradiction], store: Store) -> None:
    with store.transaction() as rows:
        contradictions.add(rows, contradicted)
        for entry in entries:
            transaction = entry.transaction
            rows.delete(_table(entry), [transaction.id])
            if _highest(rows, transaction.body.sender)[1] == transaction.id:
                rows.delete(_HIGHEST, [transaction.body.sender])


def _move(spool: Store, main: Store) -> None:
    """Move the accesses in one transaction, because a sender that saw only the later ones would skip nonces."""
    entries, contradicted = _entries(spool), contradictions.load_all(spool)
    add_entries(entries, main)
    _remove(entries, (), spool)
    _add_contradictions(contradicted, main)
    with spool.transaction() as rows:
        contradictions.remove(rows, [one.access_id for one in contradicted])


def _add_contradictions(contradicted: Iterable[Contradiction], store: Store) -> None:
    with store.transaction() as rows:
        contradictions.add(rows, contradicted)


def _has_any(store: Store) -> bool:
    with store.reading() as rows:
        return rows.has_any(_SHOWN) or rows.has_any(_REFUSED)


def _has_any_or_contradictions(store: Store) -> bool:
    return _has_any(store) or bool(contradictions.count(store))


def _nonce_after(sender: bytes, store: Store) -> int:
    with store.reading() as rows:
        return _highest(rows, sender)[0] + 1


def _highest(rows: Rows, sender: bytes) -> tuple[int, bytes]:
    data = rows.get(_HIGHEST, sender)
    return (-1, b"") if data is None else decode(tuple[int, bytes], data, len(data))


def _table(entry: JournalEntry) -> str:
    return _SHOWN if entry.is_shown else _REFUSED

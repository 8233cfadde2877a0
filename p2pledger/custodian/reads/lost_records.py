"""Remember which charts lack batches that the chain lists, so that readers are warned and get the intact records.

The chain has no index of batches by patient, so the vault service compares all of them when it starts and after a
restore. A listing or a conditional write reveals a later loss. A noted batch counts as lost only while the vault lacks
it, so a repair takes effect at once.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import trio

from p2pledger.client.concurrency import gather
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.records.batches import RecordedBatch, batch_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import NOTHING, ErasedOf
from p2pledger.health.records.versions import decode_version
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.records.vault import Vault
from p2pledger.state.view import StateView

RESTORES = "restores"
"""The table of the restores that the database has been through, which `restore_comparison` writes."""
_TABLE = "lost batches"
_ACCEPTED = "batches accepted as lost"
_COMPARED, _COUNT = "last comparison of the vault", b"restores"
_ROWS_AT_ONCE = 1_000_000
"""Bounds a comparison's memory, and how long it keeps the service's other tasks from the state.

It is large, because opening the state reads the node's whole write buffer.
"""
CONCURRENT_LOOKUPS = 64
"""How many state values one request asks the node for at a time."""
_OpenState = Callable[[], AbstractContextManager[StateView]]


class LostBatch(Record, frozen=True):
    """A batch that the chain lists and the vault lacks."""

    batch_id: bytes
    count: int
    superseded: tuple[RecordRef, ...]
    """The versions that it has replaced. They look current in the vault, but the chain refuses their keys."""


@dataclass(slots=True)
class LostRecords:
    """One vault's lost batches, by patient. The plain calls block, and all raise StoreError."""

    tables: Tables
    vault: Vault
    is_due: bool = False
    """Whether the service is waiting for a comparison, so that `of` may be incomplete."""
    _accepted: set[str] | None = None
    _noticed: dict[bytes, tuple[LostBatch, ...]] = field(default_factory=dict)
    """The losses that this process has met and not saved yet, by patient. A read must not depend on a write."""

    @staticmethod
    def without_service(tables: Tables, vault: Vault) -> "LostRecords":
        """Return the losses for a command, which cannot count on a service to have compared a restored vault."""
        return LostRecords(tables, vault, is_due=True)

    async def may_lack_batch(self, ledger: LedgerClient, pid: bytes) -> bool:
        """Return whether a chart may lack a batch with unerased records. Raises Unavailable too."""
        return await self.is_in_doubt() or bool(await self.lacking(ledger, pid))

    async def lacking(self, ledger: LedgerClient, pid: bytes) -> list[LostBatch]:
        """Return the batches with unerased records that a chart is known to lack. Raises Unavailable too."""
        await self.notice(ledger, pid)
        return await unerased(ledger, await trio.to_thread.run_sync(self.of, [pid]))

    async def awaits_repair(self, ledger: LedgerClient, pids: Collection[bytes]) -> bool:
        """Return whether a repair may yet bring records back to these charts. Raises Unavailable too."""
        for pid in pids:
            await self.notice(ledger, pid)
        lost = [one.batch_id for one in await unerased(ledger, await trio.to_thread.run_sync(self.of, pids))]
        return bool(lost and await trio.to_thread.run_sync(self.awaited, lost)) or await self.is_in_doubt()

    async def is_in_doubt(self) -> bool:
        """Return whether any chart may lack batches, because a restore has yet to be compared with the chain."""
        return self.is_due and await trio.to_thread.run_sync(self.is_restore_uncompared)

    async def notice(self, ledger: LedgerClient, pid: bytes, listed: Collection[bytes] = ()) -> None:
        """Note the committed batches that the index has for a chart and the store lacks. Those `listed` are there."""
        absent = await trio.to_thread.run_sync(self._unnoted, pid, listed)
        for one in await unerased(ledger, await committed(ledger, absent)):
            keys = (state_keys.version(one.batch_id, index) for index in range(one.count))
            rows = await gather([partial(ledger.current, key) for key in keys], CONCURRENT_LOOKUPS)
            batch = LostBatch(one.batch_id, one.count, _earlier(filter(None, rows)))
            self._noticed[pid] = (*self._noticed.get(pid, ()), batch)

    def _unnoted(self, pid: bytes, listed: Collection[bytes]) -> list[bytes]:
        absent = {one for one in self.vault.index.entered_for(pid) if not (one in listed or self.vault.has_batch(one))}
        return sorted(absent - {one.batch_id for one in self.of([pid])}) if absent else []

    async def save_noticed(self) -> None:
        """Move the noticed losses to the database, where `member losses` and the other services find them."""
        for pid, batches in [*self._noticed.items()]:
            await trio.to_thread.run_sync(self._save, pid, batches)
            if self._noticed[pid] is batches:
                del self._noticed[pid]

    def _save(self, pid: bytes, batches: Iterable[LostBatch]) -> None:
        if lacking := {one.batch_id: one for one in batches if not self.vault.has_batch(one.batch_id)}:
            with self.tables.transaction() as rows:
                data = rows.get(_TABLE, pid)
                noted = () if data is None else decode(tuple[LostBatch, ...], data, ROW_BYTES_MAX)
                rows.put(_TABLE, {pid: encode(tuple(({one.batch_id: one for one in noted} | lacking).values()))})
            self._accepted = None  # The list may name batches that are noted only now.

    def of(self, pids: Collection[bytes]) -> list[LostBatch]:
        """Return the batches that these charts still lack."""
        noticed = [one for pid in sorted(pids) for one in self._noticed.get(pid, ())]  # First, as they may be moving.
        rows = sorted(self.tables.get_many(_TABLE, pids).values())
        noted = (one for data in rows for one in decode(tuple[LostBatch, ...], data, ROW_BYTES_MAX))
        found = {one.batch_id: one for one in (*noted, *noticed)}
        return [one for one in found.values() if not self.vault.has_batch(one.batch_id)]

    def awaited(self, batch_ids: Collection[bytes]) -> list[bytes]:
        """Return those of these lost batches that the operator has not given up."""
        accepted = self.tables.get_many(_ACCEPTED, batch_ids)
        return [one for one in batch_ids if one not in accepted]

    def note_accepted(self, accepted: set[str]) -> None:
        """Call `share_accepted` if the list or the lost batches have changed."""
        if accepted != self._accepted:
            share_accepted(self.tables, accepted)
            self._accepted = accepted

    def is_restore_uncompared(self) -> bool:
        """Return whether no service has compared the vault since the last restore."""
        with self.tables.reading() as rows:
            compared = int(rows.get(_COMPARED, _COUNT) or 0)
            return rows.backup_mark() is not None or rows.count(RESTORES) != compared

    def may_lack_all(self, pid: bytes) -> bool:
        """Return whether a chart may look empty only because of a loss that has not been noted."""
        if self.is_due:
            return True
        indexed = self.vault.index.batches_of(pid)
        return bool(indexed) and not any(map(self.vault.has_batch, indexed)) and not self.of([pid])

    def compare(self, organisation: bytes, open_state: _OpenState) -> None:
        """Note the organisation's batches that the chain has and the vault lacks."""
        restores, lost = self.tables.count(RESTORES), defaultdict[bytes, list[LostBatch]](list)
        self._accepted = None  # The list may name batches that are noted only now.
        missing = self._absent(_batch_ids(organisation, open_state))
        while some := [*islice(missing, _ROWS_AT_ONCE)]:
            with open_state() as state:
                for batch_id in some:
                    batch = batch_of(batch_id, state)
                    if batch is not None and batch.terms.custodian == organisation:
                        lost[batch.terms.pid].append(LostBatch(batch_id, batch.terms.n, _superseded(batch_id, state)))
        if lost:
            self.tables.put(_TABLE, {pid: encode(tuple(batches)) for pid, batches in lost.items()})
        if repaired := [pid for pid, _ in [*self.tables.all(_TABLE)] if pid not in lost and not self.of([pid])]:
            self.tables.delete(_TABLE, repaired)
        if self.is_restore_uncompared():
            self.tables.put(_COMPARED, {_COUNT: str(restores).encode()})

    def _absent(self, ascending: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the ids that one listing of the vault lacks. `of` ignores a batch that was stored meanwhile."""
        stored = self.vault.batches()
        current: bytes | None = b""
        for batch_id in ascending:
            while current is not None and current < batch_id:
                current = next(stored, None)
            if current != batch_id:
                yield batch_id


async def committed(ledger: LedgerClient, batch_ids: Iterable[bytes]) -> list[LostBatch]:
    """Return those of these absent batches that the chain lists, and that are therefore lost, without `superseded`."""
    rows = [(one, await ledger.current(state_keys.batch(one))) for one in batch_ids]
    return [
        LostBatch(one, decode(RecordedBatch, data, limits.STATE_VALUE_BYTES_MAX).terms.n, ())
        for one, data in rows
        if data is not None
    ]


async def unerased(ledger: LedgerClient, batches: Iterable[LostBatch]) -> list[LostBatch]:
    """Return those of these batches that have a record which is not erased."""
    found = [(one, await erased_of(ledger, one.batch_id)) for one in batches]
    return [one for one, erased in found if not all(map(erased.has, range(one.count)))]


async def erased_of(ledger: LedgerClient, batch_id: bytes) -> ErasedOf:
    """Return which of a batch's records are erased."""
    data = await ledger.current(state_keys.erased(batch_id))
    return NOTHING if data is None else decode(ErasedOf, data, limits.STATE_VALUE_BYTES_MAX)


async def is_replaced(ledger: LedgerClient, ref: RecordRef) -> bool:
    """Return whether the chain has a later version of a record."""
    data = await ledger.current(state_keys.version(ref.batch_id, ref.index))
    return data is not None and decode_version(data).later is not None


def accepted_as_lost(home: Home) -> set[str]:
    """Return the ids, in hexadecimal, of the batches that `member losses --accept` has given up."""
    file = home.layout.lost_batches
    return set(file.read_text(errors="replace").split()) if exists(file) else set()


def share_accepted(tables: Tables, accepted: set[str]) -> None:
    """Add a home's list of the batches that were given up to the database, where all machines find it.

    A row stays while its batch is lost, because the home of a standby node has no such list.
    """
    stored, lost = {name for name, _ in tables.all(_ACCEPTED)}, {one.batch_id for one in _noted(tables)}
    wanted = {one for one in lost if one in stored or one.hex() in accepted}
    if wanted != stored:
        with tables.transaction() as rows:
            rows.delete(_ACCEPTED, stored - wanted)
            rows.put(_ACCEPTED, dict.fromkeys(wanted - stored, b""))


def has_noted_losses(home: Home, tables: Tables) -> bool:
    """Return whether a batch was noted as lost and has not been given up. It may be back by now."""
    return bool({one.batch_id.hex() for one in _noted(tables)} - accepted_as_lost(home))


def _noted(tables: Tables) -> list[LostBatch]:
    return [one for _, data in tables.all(_TABLE) for one in decode(tuple[LostBatch, ...], data, ROW_BYTES_MAX)]


def _batch_ids(organisation: bytes, open_state: _OpenState) -> Iterator[bytes]:
    """Yield the ids of the batches that mention an organisation, in ascending order."""
    start: bytes | None = b""
    while start is not None:
        with open_state() as state:
            rows = state.scan(state_keys.BATCH, start)
            found = [key[1:] for key, data in islice(rows, _ROWS_AT_ONCE) if organisation in data]
            start = next((key[1:] for key, _ in rows), None)
        yield from found


def _superseded(batch_id: bytes, state: StateView) -> tuple[RecordRef, ...]:
    return _earlier(data for _, data in state.scan(state_keys.versions(batch_id)))


def _earlier(version_rows: Iterable[bytes]) -> tuple[RecordRef, ...]:
    return tuple(one.earlier for one in map(decode_version, version_rows) if one.earlier is not None)

"""Remember the batches that a replica has missed, and send them when it is back.

With the default of `vault.copies`, another member's outage must not stop this hospital from filing results. The job
fails for as long as a replica lacks a batch, and `doctor` counts the batches that no replica has.

A late copy must not undo an erasure. The job sends nothing that the chain lists as erased, which a restore can bring
back into the vault. An erasure can also overtake a copy that is on its way, so the job deletes such a copy afterwards.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

import trio
from msgspec.structs import replace

from p2pledger.client.fresh import require_tip
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.erasure.steps import erased_part, lists_any
from p2pledger.custodian.service.database import ROW_BYTES_MAX
from p2pledger.health import state_keys
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.records.manifest import Manifest
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault, names_of
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.database.store import Store

SEND_EVERY_S = 10.0
_UNCOPIED, _PARTLY_COPIED = "batches without a replica", "batches with some replicas"
_ROWS_AT_ONCE, _ROWS_PER_S_MAX = 100, 1000
"""While one of several replicas is down, each run reads all rows. That must not slow down the readers."""
_FAULTS_OF_ONE_BATCH = (Code.E_NOT_FOUND, Code.E_COMMIT_MISMATCH, Code.E_ERASED)


class _Waiting(Record, frozen=True):
    """A batch that some replica lacks."""

    objects: tuple[bytes, ...]
    """Its objects when it was filed. The manifest forgets those that are erased."""
    holders: tuple[bytes, ...]
    """The node keys of the replicas that have confirmed it."""


def count_uncopied(tables: Store) -> int:
    """Return how many batches have yet to reach any replica. Blocks, and raises StoreError."""
    return tables.count(_UNCOPIED)


@dataclass(frozen=True, slots=True)
class ReplicaBacklog:
    """The batches that have yet to reach every replica."""

    tables: Store
    vault: Vault
    replicas: Replicas
    ledger: Callable[[], LedgerClient]

    def add(self, batches: Sequence[bytes], holders: Collection[bytes]) -> None:
        """Note durably that only these holders have the batches. Blocks, and raises StoreError or Rejected."""
        for batch_id in batches:
            self._note(batch_id, _Waiting(_objects(self.vault.manifest(batch_id)), tuple(holders)))

    async def send(self) -> None:
        """Send every holder what it lacks. Raises Unavailable if a batch still waits, or StoreError."""
        if not await self._count():
            return
        await require_tip(self.ledger())  # A node that was restored with the vault has forgotten the same erasures.
        reachable, failures = [*self.replicas.holders], dict[str, str]()
        for table in (_UNCOPIED, _PARTLY_COPIED):
            rows = self.tables.all(table)
            while reachable and (some := await trio.to_thread.run_sync(_next_rows, rows)):
                for batch_id, waiting in some:
                    await self._send_batch(batch_id, waiting, reachable, failures)
                await trio.sleep(len(some) / _ROWS_PER_S_MAX)
        if failures:
            left = counted(await self._count(), "record batch has", "record batches have")
            raise Unavailable(f"{left} not reached every replica: {'; '.join(failures.values())}")

    async def _count(self) -> int:
        return await trio.to_thread.run_sync(lambda: self.tables.count(_UNCOPIED) + self.tables.count(_PARTLY_COPIED))

    async def _send_batch(
        self, batch_id: bytes, waiting: _Waiting, reachable: list[VaultAddress], failures: dict[str, str]
    ) -> None:
        """Send a batch to the holders that lack it. Note each failure, and drop a silent holder from `reachable`."""
        confirmed = waiting.holders
        for holder in [one for one in reachable if one.node not in confirmed]:
            try:
                await self._send_to(holder, batch_id, waiting)
                confirmed += (holder.node,)
            except P2PLedgerError as error:
                failures[holder.name] = f"{holder.name}: {error}"
                if not (isinstance(error, Rejected) and error.code in _FAULTS_OF_ONE_BATCH):
                    reachable.remove(holder)
        if confirmed != waiting.holders or self._are_all(confirmed):
            await trio.to_thread.run_sync(self._note, batch_id, replace(waiting, holders=confirmed))

    async def _send_to(self, holder: VaultAddress, batch_id: bytes, waiting: _Waiting) -> None:
        """Bring a holder's copy of a batch up to date, and do so again if an erasure has changed it meanwhile."""
        sent = None
        while (manifest := await trio.to_thread.run_sync(self._manifest, batch_id)) and manifest != sent:
            erased = await self.ledger().current(state_keys.erased(batch_id))
            if erased is not None and lists_any(manifest, erased_part(batch_id, erased)):
                raise Rejected(Code.E_ERASED, f"batch {batch_id.hex()} waits until its erasure is carried out here")
            if manifest.erased:
                await self.replicas.delete_at(holder, sorted({*waiting.objects} - {*_objects(manifest)}))
            await self.replicas.complete(holder, [*_objects(manifest), batch_id])
            sent = manifest

    def _manifest(self, batch_id: bytes) -> Manifest | None:
        """Return a batch's manifest, or None if the batch was dropped because the chain refused it."""
        return self.vault.manifest(batch_id) if self.vault.has_batch(batch_id) else None

    def _note(self, batch_id: bytes, waiting: _Waiting) -> None:
        with self.tables.transaction() as rows:
            for table in (_UNCOPIED, _PARTLY_COPIED):
                rows.delete(table, [batch_id])
            if not self._are_all(waiting.holders):
                rows.put(_PARTLY_COPIED if waiting.holders else _UNCOPIED, {batch_id: encode(waiting)})

    def _are_all(self, holders: Collection[bytes]) -> bool:
        return all(one.node in holders for one in self.replicas.holders)


def _next_rows(rows: Iterator[tuple[bytes, bytes]]) -> list[tuple[bytes, _Waiting]]:
    return [(batch_id, decode(_Waiting, data, ROW_BYTES_MAX)) for batch_id, data in islice(rows, _ROWS_AT_ONCE)]


def _objects(manifest: Manifest) -> tuple[bytes, ...]:
    return tuple(name for entry in manifest.entries for name in names_of(entry))

"""Relabel the stored records that inherit from incoming ones, before those are stored.

In this order, an interruption can leave a record hidden too early, but never shown too long. Repeating the ingest
finishes the work.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.ingest.chart_labels import Arrival
from p2pledger.custodian.ingest.commit import BatchLost, capsules_of, commit_missing, keep_and_commit
from p2pledger.custodian.ingest.merged_charts import for_merged_chart
from p2pledger.custodian.ingest.relabelling import Relabelled
from p2pledger.custodian.ingest.resealing import reseal_records
from p2pledger.custodian.ingest.seal import Capsules, IngestContext
from p2pledger.custodian.reads.lost_records import is_replaced
from p2pledger.health import state_keys
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import ErasedOf
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.manifest import Manifest
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Patient


@dataclass(slots=True)
class HeirRelabeller:
    """Relabels the heirs of one ingest, and counts them."""

    vault: Vault
    origin: IngestContext
    replicas: Replicas | None = None
    renewed: int = 0
    withheld: int = 0
    """The number of records that could not get a new version, and that no reader is given instead."""
    unreadable: set[RecordRef] = field(default_factory=set)
    merged_charts: set[bytes] = field(default_factory=set)
    """The pids of the merged charts that have had heirs."""

    async def relabel(
        self, ledger: LedgerClient, patient: Patient, arrival: Arrival, superseded: Collection[RecordRef] = ()
    ) -> list[Manifest]:
        """Commit new versions of the heirs that are not about to be `superseded` anyway, also in merged charts.

        Return the new batches of this patient's own chart. Raises as `keep_and_commit` does.
        """
        self.unreadable |= arrival.unreadable
        if arrival.unreadable and self.origin.note_damaged is not None:
            await trio.to_thread.run_sync(self.origin.note_damaged, patient.pid, arrival.unreadable)
        found = [Relabelled(*stored, labels) for stored, labels in arrival.heirs]
        heirs = await not_erased(ledger, [one for one in found if one.ref not in superseded])
        if self.origin.lacking_links:
            # Nobody gets a replaced version, and its lost successor is relabelled when it is back.
            heirs = [one for one in heirs if not await is_replaced(ledger, one.ref)]
        needed = sorted({*arrival.relabelled_before, *(one.batch.batch_id for one in heirs)})
        interrupted = [one for one in needed if await ledger.current(state_keys.batch(one)) is None]
        await commit_missing(ledger, self.vault, interrupted, self.replicas)
        for pid in sorted({one.batch.pid for one in heirs} - {patient.pid}):
            self.merged_charts.add(pid)
            await self._renew(ledger, await for_merged_chart(ledger, self.origin, pid), heirs, arrival)
        return await self._renew(ledger, (self.origin, patient), heirs, arrival)

    async def _renew(
        self, ledger: LedgerClient, chart: tuple[IngestContext, Patient], found: Sequence[Relabelled], arrival: Arrival
    ) -> list[Manifest]:
        """Commit new versions of those heirs that are in one chart, and return their batches."""
        origin, patient = chart
        if not (heirs := [one for one in found if one.batch.pid == patient.pid]):
            return []
        origin = replace(origin, capsules=await capsules_for(ledger, origin, heirs))
        stuck = {one.ref for one in heirs if not _can_renew(one, origin, arrival)}
        await trio.to_thread.run_sync(
            self._withhold, [one.ref for one in heirs if one.ref in stuck and one.entry.capsule]
        )
        batches = reseal_records(self.vault, [one for one in heirs if one.ref not in stuck], origin, patient)
        committed = []
        while (prepared := await trio.to_thread.run_sync(next, batches, None)) is not None:
            try:
                await keep_and_commit(ledger, self.vault, prepared, replicas=self.replicas)
            except BatchLost:  # They were relabelled before, so the chain already refuses these versions' keys.
                continue
            self.renewed += len(prepared.manifest.entries)
            committed.append(prepared.manifest)
        return committed

    def _withhold(self, refs: Sequence[RecordRef]) -> None:
        known = self.vault.withheld()
        if new := {*map(str, refs)} - known:
            if self.vault.withheld_list is None:
                raise InvalidInput("earlier records must be withheld, so open the vault with a `withheld` file")
            self.vault.withheld_list.add(new)
            self.withheld += len(new)


def _can_renew(heir: Relabelled, origin: IngestContext, arrival: Arrival) -> bool:
    has_key = heir.entry.capsule is None or origin.capsules is not None
    return origin.tells_reasons and has_key and heir.ref not in arrival.unreadable


async def capsules_for(ledger: LedgerClient, origin: IngestContext, records: Sequence[Relabelled]) -> Capsules | None:
    """Return the threshold key for stored records if there is one, even if the incoming ones are stored without it."""
    own = origin.capsules
    if (own is not None and not own.is_one_time) or not any(one.entry.capsule for one in records):
        return own
    return await capsules_of(ledger) or own


async def not_erased(ledger: LedgerClient, records: Sequence[Relabelled]) -> list[Relabelled]:
    """Leave out records whose erasure is under way. No reader gets them, and the chain would refuse a new version."""
    erased = {}
    for batch_id in sorted({one.batch.batch_id for one in records}):
        if (data := await ledger.current(state_keys.erased(batch_id))) is not None:
            erased[batch_id] = decode(ErasedOf, data, limits.STATE_VALUE_BYTES_MAX)
    return [one for one in records if not ((gone := erased.get(one.ref.batch_id)) and gone.has(one.ref.index))]

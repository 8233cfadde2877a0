"""Remember what a chart lacked when its records were labelled, so that they are labelled again after the repair.

A record can inherit a label from one that is lost or damaged, or pass one on to it. A gap is noted before the write,
and stays until the vault service has relabelled the chart (`writes.repaired_labels`).
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import NamedTuple

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.reads.lost_records import LostRecords, committed, erased_of, is_replaced, unerased
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import Bytes16

_TABLE = "gaps in labelled charts"


class Gap(NamedTuple):
    """A damaged record, a lost batch, or with neither, whatever an uncompared restore may have lost."""

    pid: bytes
    batch_id: bytes = b""
    record: int | None = None

    @staticmethod
    def from_name(name: bytes) -> "Gap":
        """Parse the name of a row."""
        return Gap(name[:16], name[16:32], int.from_bytes(name[32:]) if name[32:] else None)

    @property
    def name(self) -> bytes:
        """The name of its row."""
        return self.pid + self.batch_id + (b"" if self.record is None else self.record.to_bytes(4))


@dataclass(frozen=True, slots=True)
class LabelGaps:
    """One vault's gaps. The plain calls block. All raise StoreError, and those with a ledger Unavailable too."""

    lost: LostRecords

    async def note_lost(self, ledger: LedgerClient, pids: Collection[bytes]) -> set[bytes]:
        """Note the batches that these charts may lack, and return the pids of the charts that have any."""
        gaps = [*map(Gap, pids)] if await self.lost.is_in_doubt() else []
        for pid in sorted(pids):
            gaps += [Gap(pid, one.batch_id) for one in await self.lost.lacking(ledger, pid)]
        if gaps:
            await trio.to_thread.run_sync(self._note, gaps)
        return {one.pid for one in gaps}

    def note_damaged(self, pid: bytes, refs: Collection[RecordRef]) -> None:
        """Note records of this chart, or of a merged one, that could not be read."""
        self._note(Gap(pid, one.batch_id, one.index) for one in refs)

    def _note(self, gaps: Iterable[Gap]) -> None:
        self.lost.tables.put(_TABLE, {one.name: b"" for one in gaps})

    def all(self) -> list[Gap]:
        """Return the gaps, ordered by patient."""
        return [*map(Gap.from_name, sorted(name for name, _ in self.lost.tables.all(_TABLE)))]

    def remove(self, gaps: Iterable[Gap]) -> None:
        """Forget these gaps."""
        self.lost.tables.delete(_TABLE, [one.name for one in gaps])

    def is_repaired(self, gap: Gap) -> bool:
        """Return whether the vault has what it lacked, or knows by now what a restore has lost."""
        if not gap.batch_id:
            return not self.lost.is_restore_uncompared()
        if gap.record is None:
            return self.lost.vault.has_batch(gap.batch_id)
        try:
            manifest = self.lost.vault.manifest(gap.batch_id)
            self.lost.vault.open_entry(manifest, manifest.entry(gap.record))
        except Rejected:
            return False
        return True

    async def is_closed(self, ledger: LedgerClient, gap: Gap) -> bool:
        """Return whether a gap is repaired, or what it lacked has been erased or replaced."""
        if await trio.to_thread.run_sync(self.is_repaired, gap):
            return True
        if not gap.batch_id:
            return False
        if gap.record is None:
            batches = await committed(ledger, [gap.batch_id])  # A node that is behind may not have it yet.
            return bool(batches) and not await unerased(ledger, batches)
        is_erased = (await erased_of(ledger, gap.batch_id)).has(gap.record)
        return is_erased or await is_replaced(ledger, RecordRef(Bytes16(gap.batch_id), gap.record))

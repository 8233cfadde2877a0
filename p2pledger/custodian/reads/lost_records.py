"""Remember which charts lack batches that the chain lists, so that readers are warned and get the intact records.

The chain has no index of batches by patient, so the vault service compares all of them when it starts and after a
restore. A noted batch counts as lost only while the vault lacks it, so a repair takes effect at once.
"""

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.records.batches import batch_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import decode_version
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.records.vault import Vault
from p2pledger.state.view import StateView

_TABLE = "lost batches"


class LostBatch(Record, frozen=True):
    """A batch that the chain lists and the vault lacks."""

    batch_id: bytes
    count: int
    superseded: tuple[RecordRef, ...]
    """The versions that it has replaced. They look current in the vault, but the chain refuses their keys."""


@dataclass(frozen=True, slots=True)
class LostRecords:
    """One vault's lost batches, by patient. The calls block, and raise StoreError."""

    tables: Tables
    vault: Vault

    def of(self, pids: Collection[bytes]) -> list[LostBatch]:
        """Return the batches that these charts still lack."""
        rows = sorted(self.tables.get_many(_TABLE, pids).values())
        noted = (one for data in rows for one in decode(tuple[LostBatch, ...], data, ROW_BYTES_MAX))
        return [one for one in noted if not self.vault.has_batch(one.batch_id)]

    def compare(self, organisation: bytes, state: StateView) -> None:
        """Note the organisation's batches that this state has and the vault lacks."""
        missing = {key[1:] for key, data in state.scan(state_keys.BATCH) if organisation in data}
        if missing:  # The chain comes first, because a batch is stored before it is committed.
            missing.difference_update(self.vault.batches())
        lost = defaultdict[bytes, list[LostBatch]](list)
        for batch_id in sorted(missing):
            batch = batch_of(batch_id, state)
            if batch is not None and batch.terms.custodian == organisation:
                versions = (decode_version(data) for _, data in state.scan(state_keys.versions(batch_id)))
                superseded = tuple(one.earlier for one in versions if one.earlier is not None)
                lost[batch.terms.pid].append(LostBatch(batch_id, batch.terms.n, superseded))
        if lost:
            self.tables.put(_TABLE, {pid: encode(tuple(batches)) for pid, batches in lost.items()})
        if repaired := [pid for pid, _ in [*self.tables.all(_TABLE)] if pid not in lost and not self.of([pid])]:
            self.tables.delete(_TABLE, repaired)

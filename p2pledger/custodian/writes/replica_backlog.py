"""Remember the batches that a replica has missed, and send them when it is back.

With the default of `vault.copies`, another member's outage must not stop this hospital from filing results. The job
fails for as long as a replica lacks a batch, which is how `doctor` learns that records have too few copies.
"""

from collections import defaultdict
from collections.abc import Sequence

import trio

from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import NodeId
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault, names_of
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.database.store import Store

SEND_EVERY_S = 10.0
_TABLE = "batches to replicate"


class ReplicaBacklog:
    """The batches that have yet to reach every replica."""

    def __init__(self, tables: Store, vault: Vault, replicas: Replicas) -> None:
        self._tables, self._vault, self._replicas = tables, vault, replicas
        self._sent = defaultdict[NodeId, set[bytes]](set)
        """What each holder has received of the batches that still wait for another."""

    def add(self, batches: Sequence[bytes]) -> None:
        """Note these batches durably. Blocks, and raises StoreError."""
        self._tables.put(_TABLE, dict.fromkeys(batches, b""))

    async def send(self) -> None:
        """Send every holder what it lacks. Raises Unavailable if a batch still waits, or StoreError."""
        waiting = await trio.to_thread.run_sync(lambda: {batch_id for batch_id, _ in self._tables.all(_TABLE)})
        holders = self._replicas.holders
        failures = [await self._send_to(holder, waiting) for holder in holders]
        if done := waiting.intersection(*(self._sent[holder.node] for holder in holders)):
            await trio.to_thread.run_sync(self._tables.delete, _TABLE, done)
        for sent in self._sent.values():
            sent.intersection_update(waiting - done)
        if any(failures):
            left = counted(len(waiting - done), "record batch has", "record batches have")
            raise Unavailable(f"{left} not reached every replica: {'; '.join(filter(None, failures))}")

    async def _send_to(self, holder: VaultAddress, waiting: set[bytes]) -> str:
        """Send these batches to one holder, and return the last failure, if any."""
        failure, sent = "", self._sent[holder.node]
        for batch_id in sorted(waiting - sent):
            try:
                if names := await trio.to_thread.run_sync(self._names, batch_id):
                    await self._replicas.complete(holder, names)
                # An erasure may have replaced the manifest meanwhile. The next run then sends the new one.
                if names == await trio.to_thread.run_sync(self._names, batch_id):
                    sent.add(batch_id)
            except P2PLedgerError as error:
                failure = f"{holder.name}: {error}"
                is_damaged = isinstance(error, Rejected) and error.code in (Code.E_NOT_FOUND, Code.E_COMMIT_MISMATCH)
                if not is_damaged:  # One damaged batch must not hold up the others.
                    break
        return failure

    def _names(self, batch_id: bytes) -> list[bytes]:
        """Return a batch's objects and then its manifest, or nothing if it was dropped because the chain refused it."""
        if not self._vault.has_batch(batch_id):
            return []
        return [*(name for entry in self._vault.manifest(batch_id).entries for name in names_of(entry)), batch_id]

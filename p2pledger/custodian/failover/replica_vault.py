"""Use another custodian's replica as a vault, for the batches whose manifest keys that custodian has shared.

A manifest key decrypts one manifest and no record. An erasure re-encrypts the manifest, making the old key useless.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.manifest import Manifest, open_manifest_with_key
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.wire import NAMES_MAX, StandInTerms

_KEYS, _CHARTS, _TERMS = "manifest keys", "charts", "terms"
_NO_READER = BoxKey(bytes(32))
"""A dummy key. Nothing is encrypted to it."""
_NO_TERMS = StandInTerms(0, (), ())


class CopiedVault(Vault):
    """One custodian's replica. All calls block, and may raise StoreError."""

    def __init__(self, store: ObjectStore, tables: Tables) -> None:
        super().__init__(store, _NO_READER)
        self._tables = tables
        self._unlocked: set[bytes] = set()
        """The batches whose keys are known to work."""

    def terms(self) -> StandInTerms:
        """Return the custodian's latest failover settings: its allowed gateways, withheld records and an expiry time.

        If the custodian has sent none, the result has already expired.
        """
        data = self._tables.get(_TERMS, b"")
        return _NO_TERMS if data is None else decode(StandInTerms, data, ROW_BYTES_MAX)

    def renew(self, terms: StandInTerms) -> StandInTerms:
        """Store the custodian's new failover settings, and return the previous settings."""
        earlier = self.terms()
        if earlier == _NO_TERMS:  # the tables are new, or were lost
            self._unlocked.clear()
        self._tables.put(_TERMS, {b"": encode(terms)})
        return earlier

    def unlock(self, keys: Sequence[tuple[bytes, bytes]]) -> None:
        """Store each (batch id, key) whose key decrypts our copy of the manifest."""
        working, charts = dict[bytes, bytes](), dict[bytes, set[bytes]]()
        for batch_id, key in keys:
            with suppress(Rejected, InvalidInput):  # our copy is older or newer than the custodian's
                pid = open_manifest_with_key(self.sealed_manifest(batch_id), batch_id, key).pid
                charts.setdefault(pid, set()).add(batch_id)
                working[batch_id] = key
        with self._tables.transaction() as rows:  # Another service may be adding to the same charts.
            known = {pid: _batch_ids(rows.get(_CHARTS, pid)) for pid in charts}
            rows.put(_CHARTS, {pid: encode(tuple(sorted(new.union(known[pid])))) for pid, new in charts.items()})
            rows.put(_KEYS, working)

    def locked(self, after: bytes) -> tuple[bytes, ...]:
        """Return the next batch ids after `after` whose manifests we cannot decrypt, in ascending order."""
        later = [one for one in self.batches() if one > after]
        if self._tables.is_shared:  # Another machine may have received a new manifest, and dropped its key.
            self._unlocked.difference_update(set(later) - self._tables.get_many(_KEYS, later).keys())
        unsure = (one for one in later if one not in self._unlocked)
        return tuple(islice((one for one in unsure if self._opened(one) is None), NAMES_MAX))

    def forget(self, batch_id: bytes) -> None:
        """Note that a batch's manifest was replaced, so that its key is tested again."""
        self._unlocked.discard(batch_id)
        if self._tables.is_shared and self._tables.get(_KEYS, batch_id) and self._opened(batch_id) is None:
            self._tables.delete(_KEYS, [batch_id])

    def manifest(self, batch_id: bytes) -> Manifest:
        """Decrypt a batch's manifest. Raises Rejected(E_UNAVAILABLE) if the copy or its key is missing."""
        found = self._opened(batch_id)
        if found is None:
            raise Rejected(Code.E_UNAVAILABLE, f"the failover replica lacks batch {batch_id.hex()} or its manifest key")
        return found

    def chart(self, pid: bytes, known: Collection[bytes] = ()) -> Iterator[Manifest]:
        """Yield the manifests of one patient that we can decrypt, except those in `known`."""
        batches = _batch_ids(self._tables.get(_CHARTS, pid))
        return filter(None, (self._opened(one) for one in batches if one not in known))

    def chart_version(self, pid: bytes) -> list[bytes]:
        """Return the hashes of the manifests that we can decrypt. A key can arrive later than its manifest."""
        return [sha256(encode(one)) for one in self.chart(pid)]

    def unreadable_batches(self, pids: Collection[bytes]) -> list[bytes]:
        """Return the batches that `chart` leaves out, although we could once decrypt their manifests.

        To keep this cheap, a manifest counts as intact until a read of it fails.
        """
        batches = sorted(one for row in self._tables.get_many(_CHARTS, pids).values() for one in _batch_ids(row))
        return [one for one in batches if one not in self._unlocked and self._opened(one) is None]

    def withheld(self) -> frozenset[str]:
        """Return the records that the custodian last told us not to serve to any reader."""
        return frozenset(self.terms().withheld)

    def _opened(self, batch_id: bytes) -> Manifest | None:
        key = self._tables.get(_KEYS, batch_id)
        if key is not None:
            with suppress(Rejected, InvalidInput):
                found = open_manifest_with_key(self.sealed_manifest(batch_id), batch_id, key)
                self._unlocked.add(batch_id)
                return found
        self._unlocked.discard(batch_id)
        return None


def _batch_ids(row: bytes | None) -> tuple[bytes, ...]:
    return () if row is None else decode(tuple[bytes, ...], row, ROW_BYTES_MAX)

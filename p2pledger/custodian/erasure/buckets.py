"""Erase what a bucket with versioning keeps of deleted objects and replaced manifests.

All calls block, do nothing in other stores, and raise StoreError or ConfigError if a version may remain.
"""

from collections.abc import Iterable, Sequence

from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.vault import Vault, names_of


def erase_versions(store: ObjectStore, names: Iterable[bytes]) -> None:
    """Delete the old versions of these objects and manifests."""
    if isinstance(store, BucketStore) and store.keeps_versions():
        store.erase_versions(names)


def erase_own_versions(vault: Vault, batches: Sequence[bytes], names: Iterable[bytes] = ()) -> list[bytes]:
    """Delete the old versions of these objects and batches, and return the objects that only old manifests named.

    That also finds what an earlier release has left. The manifests go last, because nothing else has those names.
    """
    store, found = vault.store, set[bytes]()
    if not isinstance(store, BucketStore) or not store.keeps_versions():
        return []
    for batch in batches:
        present = {one.index for one in vault.manifest(batch).entries} if vault.has_batch(batch) else set()
        for sealed in store.old_versions(batch):
            entries = vault.open_sealed(batch, sealed).entries if vault.can_open(batch, sealed) else ()
            found.update(name for one in entries if one.index not in present for name in names_of(one))
    store.erase_versions([*sorted(found.union(names)), *batches])
    return sorted(found)

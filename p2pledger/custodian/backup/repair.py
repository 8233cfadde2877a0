"""Repair a custodian's vault from its replicas, without restoring erased records.

A replica that was offline during an erasure still has the record. Manifests are therefore repaired first: each is
checked against the erasures proven on the chain, and re-encrypted without any erased entries. Then only the objects
that these manifests list are restored. An object that no manifest lists belongs to no readable record.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.erasure.steps import erased_parts, indices_of
from p2pledger.custodian.ingest.commit import patient_of
from p2pledger.health.records.erasure import ErasedPart
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.manifest import Manifest, open_manifest, seal_manifest
from p2pledger.records.objects.objects import is_content
from p2pledger.records.objects.replicas import RepairResult, Replicas
from p2pledger.records.vault import Vault, names_of
from p2pledger.wallet.keyring import Custodian, Patient

ErasedOf = Callable[[Sequence[Manifest]], Awaitable[Sequence[tuple[ErasedPart, Patient]]]]
"""A function that returns the proven erased records of the given batches, with the patient of each batch."""


async def proven_erased(ledger: LedgerClient, manifests: Sequence[Manifest]) -> list[tuple[ErasedPart, Patient]]:
    """Return which records of these batches are erased, with the patient of each batch.

    Only members may call this. Raises like `LedgerClient.state`.
    """
    pids = {manifest.batch_id: manifest.pid for manifest in manifests}
    parts = await erased_parts(ledger, list(pids))
    return [(part, await patient_of(ledger, pids[part.batch_id])) for part in parts]


async def nothing_erased(manifests: Sequence[Manifest]) -> list[tuple[ErasedPart, Patient]]:
    """Report no erasures. Use this if there are no replicas, since nothing can then be restored."""
    return []


@dataclass(slots=True)
class VaultRepairReport:
    """The result of a repair."""

    mended: RepairResult
    wanted: int
    erased: set[bytes] = field(default_factory=set)
    """The objects and capsules of erased records that some store still has. They were not restored."""
    unnamed: int = 0
    """The number of objects at replicas that no manifest lists, and that were therefore not restored."""


async def repair_vault(
    vault: Vault, custodian: Custodian, replicas: Replicas, erased_of: ErasedOf, known: Sequence[bytes] = ()
) -> VaultRepairReport:
    """Restore missing objects to our own store and to every replica. Errors from `erased_of` precede any write.

    Pass `Replicas.known` as `known` to also restore batches that our own store has lost completely.
    """
    batches = sorted({*await trio.to_thread.run_sync(_batches, vault), *(one for one in known if not is_content(one))})
    manifests, lost = await _manifests(replicas, custodian, batches)
    wanted: dict[bytes, None] = {}
    erased: set[bytes] = set()
    gone = {part.batch_id: (part, patient) for part, patient in await erased_of(manifests)}
    for manifest in manifests:
        kept = manifest
        if manifest.batch_id in gone:
            part, patient = gone[manifest.batch_id]
            indices = indices_of(part, manifest)
            erased |= _names(manifest, indices)
            kept = manifest.without(indices)
            if kept != manifest:
                sealed = seal_manifest(kept, custodian, patient)
                await trio.to_thread.run_sync(vault.erase_entries, manifest, indices, sealed)
        wanted |= dict.fromkeys((kept.batch_id, *(name for entry in kept.entries for name in names_of(entry))))
    mended = await replicas.repair(wanted)
    mended.lost += lost
    contents = {name for name in known if is_content(name)}
    left = erased & contents | await trio.to_thread.run_sync(_there, vault, erased)
    return VaultRepairReport(mended, len(wanted) + len(lost), left, len(contents - wanted.keys() - erased))


def _batches(vault: Vault) -> list[bytes]:
    return list(vault.batches())


def _there(vault: Vault, names: Collection[bytes]) -> set[bytes]:
    return {name for name in names if vault.store.has(name)}


async def _manifests(
    replicas: Replicas, custodian: Custodian, batches: Collection[bytes]
) -> tuple[list[Manifest], list[bytes]]:
    """Return the manifests found locally or at a replica, and the ids of the batches whose manifest is lost."""
    found, lost = [], []
    for batch_id in batches:
        try:
            found.append(open_manifest(await replicas.get(batch_id), batch_id, custodian.box))
        except Unavailable:
            lost.append(batch_id)
    return found, lost


def _names(manifest: Manifest, indices: Collection[int]) -> set[bytes]:
    return {name for entry in manifest.entries if entry.index in indices for name in names_of(entry)}

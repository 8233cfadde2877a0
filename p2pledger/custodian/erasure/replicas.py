"""Keep an erasure from going wrong when a vault was restored, or its volume is not mounted.

An erasure order is worked out from the custodian's vault, and replica holders do what it says. If the vault lacks a
batch, they would delete that batch's last manifest. If it has erased the records already, but lost the order, they
would certify the erasure and keep the records. An unmounted volume looks like an empty store, but its records
come back, so only the replicas or the operator can say that they are lost.
"""

from collections.abc import Collection
from contextlib import suppress

import trio
from msgspec.structs import replace

from p2pledger.custodian.erasure.steps import EraseOrder, ErasureContext, indices_of, is_part_of_record, make_order
from p2pledger.health.records.erasure import ErasedPart, Erasure
from p2pledger.home.home import Home
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16, Bytes32
from p2pledger.records.manifest import Manifest
from p2pledger.records.objects.objects import is_content
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.objects.volumes import missing_volume
from p2pledger.records.vault import Vault


async def require_batches(
    batches: Collection[Bytes16], vault: Vault, replicas: Replicas, lost: Collection[str]
) -> None:
    """Raise Unavailable if the vault lacks one of an erasure's batches, and that batch may still exist.

    Without replicas, or if the vault is as empty as an unmounted one, only the batches in `lost` may be missing. These
    are ids in hexadecimal.
    """
    lacking = [batch for batch in batches if not vault.has_batch(batch)]
    if lacking and replicas.holders:
        await _require_lost_everywhere(replicas, lacking)
        if any(vault.batches()):
            return
    if unexplained := [batch for batch in lacking if batch.hex() not in lost]:
        raise Unavailable(
            f"the vault {vault.store} lacks batch {unexplained[0].hex()}, so its records cannot be deleted. If the "
            "vault's volume is not mounted, mount it. If the batch is lost for good, add --accept-loss"
        )


def require_mounted_copies(home: Home, owner: bytes) -> None:
    """Raise Unavailable if the folder for a custodian's copies is empty, like a mount point without its volume.

    A store never leaves its folder empty. A missing folder passes: the member has had no copies, or was restored. So
    does a known mount point, about which the store itself fails with better advice.
    """
    folders = (home.layout.vault_copies, home.layout.vault_copies / owner.hex())
    if home.config.vault.store or missing_volume(*folders):
        return
    for folder in folders:
        with suppress(OSError):  # Opening the store reports a folder that cannot be read.
            if not any(folder.iterdir()):
                raise Unavailable(
                    f"{folder} is empty, so no copies can be deleted. If its volume is not mounted, mount it. If the "
                    "copies are lost for good, or you never had any, add --accept-loss"
                )


async def prepare_order(asked: Erasure, context: ErasureContext, replicas: Replicas) -> None:
    """Ask the replicas about records that the vault has erased already, before an erasure begins.

    Call `require_batches` first. Raises Unavailable.
    """
    erase_id, papers, vault = asked.request.erase_id, context.papers, context.vault
    known = await trio.to_thread.run_sync(papers.known_order, erase_id)
    if asked.decided is None or not replicas.holders or known is not None:
        return
    manifests = await trio.to_thread.run_sync(_manifests_of, asked.decided.terms.parts, vault)
    if not all(indices_of(part, one) <= {entry.index for entry in one.entries} for part, one in manifests):
        order = await trio.to_thread.run_sync(make_order, vault, context.custodian.box, context.chain, asked)
        names = sorted({*order.names, *await _only_at_replicas(order, context, replicas)})
        await trio.to_thread.run_sync(papers.set_aside, erase_id, lambda: replace(order, names=tuple(names)))


def _manifests_of(parts: Collection[ErasedPart], vault: Vault) -> list[tuple[ErasedPart, Manifest]]:
    return [(part, vault.manifest(part.batch_id)) for part in parts if vault.has_batch(part.batch_id)]


async def _require_lost_everywhere(replicas: Replicas, batches: list[Bytes16]) -> None:
    _, *holders = await replicas.audit((), 0, batches)
    risk = (
        f"the vault lacks batch {batches[0].hex()}, and an erasure now could make its other records unreadable at the "
        "replicas too. If the vault's volume is not mounted, mount it"
    )
    if any(one.held for one in holders):
        raise Unavailable(
            f"{risk}. Otherwise run 'p2pledger vault repair --restore' while all replicas answer, and then this command"
        )
    if failures := [one.failure for one in holders if one.failure]:
        raise Unavailable(f"{risk}. Otherwise run this command again when all replicas answer. {'; '.join(failures)}")


async def _only_at_replicas(order: EraseOrder, context: ErasureContext, replicas: Replicas) -> list[Bytes32]:
    """Return the objects of an order's records that a replica has, and the vault does not."""
    vault, found = context.vault, list[Bytes32]()
    manifests = await trio.to_thread.run_sync(_manifests_of, order.parts, vault)
    _, *holders = await replicas.audit((), 0, [manifest.batch_id for _, manifest in manifests])
    if failures := [one.failure for one in holders if one.failure]:
        raise Unavailable(f"only the replicas can tell what is left of these records; try again. {'; '.join(failures)}")
    records = [(manifest, index) for part, manifest in manifests for index in indices_of(part, manifest)]
    stored = await trio.to_thread.run_sync(lambda: set(vault.store.names()))
    for name in await replicas.known():
        if is_content(name) and name not in stored:
            sealed = await replicas.get(name)
            if any(is_part_of_record(sealed, *one, context.custodian.box, context.chain) for one in records):
                found.append(Bytes32(name))
    return found

"""Demo steps 2 and 12: generate the validators' threshold key, and attack it with stolen key shares."""

import shutil
from collections.abc import Sequence
from itertools import combinations
from pathlib import Path

import trio

from p2pledger.client.threshold_keys import newest
from p2pledger.demo.participants import AGENCY, PATIENCE_S, A, DemoStage
from p2pledger.demo.search import files_with, memory_has
from p2pledger.health.key_release.policy import label_of
from p2pledger.health.records.commitments import RecordRef, commit
from p2pledger.health.threshold.capsule import Label, check_capsule, open_capsule
from p2pledger.health.threshold.group import Scalar, as_scalar, base_times, times
from p2pledger.health.threshold.shamir import combine, combine_points
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.moved import names_of
from p2pledger.node.storage.share_files import ShareFiles
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.manifest import SealedRecord, open_record, open_with_key

NEEDED = 3
"""The number of key shares needed to decrypt a record: t = n − f, with four validators."""


async def generate_threshold_key(stage: DemoStage) -> None:
    """Wait for the distributed key generation, which the nodes start once they are connected, and check its result."""
    narrator = stage.narrator
    narrator.step(2, "The four nodes generate a shared key that none of them holds alone")
    with trio.fail_after(PATIENCE_S):
        while (found := await newest(stage.clients[AGENCY]))[2] is None:
            await trio.sleep(0.1)
        while any(len(_secrets(home)) != 1 for home in stage.cluster.homes.values()):
            await trio.sleep(0.1)
    height, _, active = found
    assert active is not None
    stage.joint_key = active
    kept = {name for home in stage.cluster.homes.values() for name in _secrets(home)}
    narrator.check(
        f"it takes {active.key.threshold} of the {active.key.holders} key shares to decrypt a record",
        (active.key.threshold, active.key.holders) == (NEEDED, len(stage.cluster.names)),
        f"public key {active.key.public.hex()[:16]}…, verified at block {height}",
    )
    narrator.check("each node stores one share, and has erased the seed that it came from", kept == {"share-1-0-0"})


def _secrets(home: Path) -> list[str]:
    """Return the names of a home's secret files: the seed while key generation runs, and then the share."""
    return [path.name for path in (home / "shares").iterdir() if not path.name.startswith(".")]


async def try_stolen_homes(
    stage: DemoStage, sealed: SealedRecord, erased: RecordRef, processes: dict[str, int]
) -> None:
    """Try to decrypt a record offline with two and with three stolen shares, then search for the whole secret key."""
    narrator, active = stage.narrator, stage.joint_key
    narrator.step(12, "A thief steals the vault and the nodes' disks")
    assert active is not None
    shares = {name: _stolen_share(stage, active, name) for name in stage.cluster.names}
    pairs, triples = [
        [_opens(stage, sealed, dict(shares[name] for name in names)) for names in combinations(shares, size)]
        for size in (NEEDED - 1, NEEDED)
    ]
    narrator.check(
        "the vault and the disks of any two nodes are not enough to decrypt a record",
        not any(pairs) and not files_with(stage.cluster.homes.values(), _organisations_secrets(stage)),
        f"{len(pairs)} pairs of shares tried; the organisations' own keys are on no node's disk",
    )
    narrator.check(
        "three disks are enough, so three organisations that collude could read it",
        all(triples),
        f"{len(triples)} triples tried",
    )
    boxes = [name for name in stage.cluster.names if _opens_with_box_key(stage, sealed, name)]
    narrator.check(
        "of the organisations' own keys, only that of the hospital that stores the record decrypts it",
        boxes == [A],
    )
    narrator.check(
        "not even four shares can recover the erased record, because its encrypted key is gone",
        erased.index not in {entry.index for entry in stage.vault(A).manifest(erased.batch_id).entries},
    )
    _look_for_secret(stage, active, shares, processes)


def _organisations_secrets(stage: DemoStage) -> list[bytes]:
    """Return the seeds of the organisations' account and box keys, both as in their files and as raw bytes."""
    offices = [member.layout.office for member in stage.cluster.members.values()]
    texts = [path.read_bytes().strip() for office in offices for path in sorted(office.iterdir())]
    assert len(texts) == 2 * len(offices) == len(files_with(offices, texts)), (
        "the search must find the keys in their own files"
    )
    return [*texts, *(bytes.fromhex(text.decode()) for text in texts)]


def _stolen_share(stage: DemoStage, active: ActiveKey, name: str) -> tuple[int, Scalar]:
    """Copy a home's share files as a thief would, and return (index, share)."""
    copy = stage.folder / "stolen" / stage.cluster.homes[name].name
    shutil.copytree(stage.cluster.homes[name] / "shares", copy)
    card = next(card for card in stage.cluster.founding.genesis.cards if card.name == name)
    found = ShareFiles(copy, stage.cluster.founding.chain, card.node).load()
    shutil.rmtree(copy)
    (share,) = [secret for secret_name, secret in found.items() if secret_name.kind == "share"]
    index = active.index_of(card.validator)
    assert index is not None, "every founder is a validator"
    return index, as_scalar(share)


def _label(stage: DemoStage, sealed: SealedRecord) -> Label:
    custodian = stage.organisations[A].organisation
    return label_of(sealed.ref, stage.patient[A].did, custodian, stage.cluster.founding.chain, sealed.key_epoch)


def _opens(stage: DemoStage, sealed: SealedRecord, shares: dict[int, Scalar]) -> bool:
    """Return whether these shares decrypt the record to the content that was committed to."""
    label = _label(stage, sealed)
    u = check_capsule(sealed.capsule, label)
    secret = combine_points({index: times(share, u) for index, share in shares.items()})
    try:
        key = open_capsule(sealed.capsule, label, secret)
    except InvalidInput:
        return False
    data = open_with_key(sealed.object, sealed.ref, label.pid, label.custodian, key)
    return commit(sealed.salt, sealed.media_type, data) == sealed.proof.leaf.commitment


def _opens_with_box_key(stage: DemoStage, sealed: SealedRecord, name: str) -> bool:
    """Return whether an organisation's box key decrypts the record without any share."""
    manifest = stage.vault(A).manifest(sealed.ref.batch_id)
    try:
        open_record(sealed.object, sealed.ref, manifest, stage.organisations[name].custodian.box)
    except InvalidInput:
        return False
    return True


def _look_for_secret(
    stage: DemoStage, active: ActiveKey, shares: dict[str, tuple[int, Scalar]], processes: dict[str, int]
) -> None:
    """Reconstruct the secret key, which has never existed before, and search files and memory for it.

    Finding each node's own share shows that the search works.
    """
    narrator = stage.narrator
    secret = combine(dict(list(shares.values())[:NEEDED]))
    assert base_times(secret) == active.key.public, "three shares must reconstruct the secret key"
    homes: Sequence[Path] = list(stage.cluster.homes.values())
    own = [files_with([home], [share]) for home, (_, share) in zip(homes, shares.values(), strict=True)]
    narrator.check(
        "each node's files contain its own share, and none contains the whole secret key",
        all(len(found) == 1 for found in own) and not files_with(homes, [secret]),
    )
    wanted = [secret, *(share for _, share in shares.values())]
    try:
        seen = {name: memory_has(pid, wanted) for name, pid in processes.items()}
    except OSError as error:
        narrator.say(f"  skipped: cannot search the memory of the processes on this machine ({error.strerror})")
        return
    expected = {name: [False, *(holder == name for holder in shares)] for name in processes}
    narrator.check(
        "the same holds for the memory of the running nodes, and the vault service has no share at all",
        seen == expected,
        f"{len(processes)} processes searched",
    )
    nodes = [processes[name] for name in stage.cluster.names]
    own_keys = _organisations_secrets(stage)
    found = [any(memory_has(pid, own_keys)) for pid in nodes]
    narrator.check("no node has its organisation's own keys in memory", not any(found))


__getattr__ = names_of(__name__)

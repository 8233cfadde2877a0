"""Demo step 9: erase one record at the patient's request, and check that the other records can still be verified."""

from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import trio

from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.erasure.steps import (
    EraseLetter,
    ErasureContext,
    ErasureFiles,
    carry_out,
    certify,
    parts_of,
    proven_erasure,
)
from p2pledger.custodian.ingest.commit import committed_root
from p2pledger.custodian.service.database import open_tables
from p2pledger.demo.narrator import Narrator
from p2pledger.demo.participants import A, DemoStage, client_of, now_ms, refusal, when_proven
from p2pledger.demo.search import files_with
from p2pledger.health.records.commitments import RecordRef, check_record
from p2pledger.health.records.erasure import EraseDecision
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.records.manifest import Manifest


async def erase(stage: DemoStage, manifest: Manifest) -> RecordRef:
    """Request, approve, carry out and certify an erasure, searching the disk before and after. Return the record."""
    narrator, vault, patient = stage.narrator, stage.vault(A), stage.patient[A]
    narrator.step(9, "The patient has the hospital erase one record")
    ref = next(manifest.ref(one.index) for one in manifest.entries if one.resource_class == "condition")
    home, custodian = stage.cluster.homes[A], stage.organisations[A].custodian
    chain, backups = stage.cluster.founding.chain, Backups(home / "vault-backups")
    erasures = ErasureFiles(home / "erasures", open_tables(stage.cluster.member(A).load_home(), custodian))
    house = ErasureContext(vault, chain, custodian, backups, erasures)
    house.backups.make(vault.store, stage.folder / "tapes", now_ms())
    needles = _needles(stage, manifest, ref)
    places = [*stage.cluster.homes.values(), stage.folder / "tapes", stage.folder / "wallets"]
    before = files_with(places, needles)
    narrator.check(
        "before the erasure, a search finds the encrypted record and its encrypted key",
        len(before) == 2,
        _names(before),
    )
    letter = EraseLetter.of(patient.did, [ref])
    asked = letter.request("patient")
    hospital = stage.clients[A]
    async with AsyncExitStack() as stack:
        wallet = await client_of(stack, stage, patient.signing, A)
        await stage.submit(wallet, asked)
    opened = EraseLetter.opened(letter.sealed(custodian.box.public), custodian.box, asked)
    parts = parts_of(opened.refs, lambda batch: len(manifest.entries))
    await stage.submit(hospital, EraseDecision(asked.erase_id, "accept", None, parts, opened.salt))
    decided = await when_proven(lambda: proven_erasure(hospital, asked.erase_id))
    steps = await trio.to_thread.run_sync(lambda: list(carry_out(decided, house, patient.patient, now_ms())))
    await certify(hospital, house.papers, asked.erase_id)
    (told,) = [one.status for one in await hospital.erasures(patient.did) if one.request == asked]
    narrator.check(
        "the patient requests, the hospital approves and certifies; the ledger records all three",
        told == "erased",
        f"{len(steps)} steps, which also destroy the keys of old backups",
    )
    after = files_with(places, needles)
    narrator.check(
        "the same search now finds no trace of it in any node's directory, backup or wallet", not after, _names(after)
    )
    await _check_the_rest(narrator, stage, manifest, ref)
    return ref


def _needles(stage: DemoStage, manifest: Manifest, ref: RecordRef) -> list[bytes]:
    """Return the bytes that would reveal the record: pieces of its plaintext, ciphertext and capsule, and its salt."""
    vault, entry = stage.vault(A), manifest.entry(ref.index)
    assert entry.capsule is not None, "hospital A encrypts records with capsules"
    kept = [vault.store.get(entry.object), vault.store.get(entry.capsule), vault.open_record(ref)]
    return [entry.salt, entry.commitment, encode(entry), *(piece for data in kept for piece in _pieces(data))]


def _pieces(data: bytes) -> Iterator[bytes]:
    """Yield 24 bytes out of every 60, so that the search also finds partial copies."""
    yield from (data[start : start + 24] for start in range(0, max(1, len(data) - 24), 60))


def _names(paths: set[Path]) -> str:
    return ", ".join(sorted(f"{path.parent.name}/{path.name[:8]}…" for path in paths))


async def _check_the_rest(narrator: Narrator, stage: DemoStage, manifest: Manifest, gone: RecordRef) -> None:
    """Check that the vault refuses the erased record, and that the rest of its batch still matches the root."""
    vault = stage.vault(A)
    left = vault.manifest(manifest.batch_id)
    code = await refusal(trio.to_thread.run_sync(vault.open_record, gone))
    root = await committed_root(stage.clients[A], gone)
    prove = left.proofs()
    proven = [check_record(prove(entry.index), root).index for entry in left.entries]
    narrator.check(
        f"the vault refuses the record ({code.name}); the other {len(proven)} still match the hash on the ledger",
        code == Code.E_ERASED and len(proven) == len(manifest.entries) - 1,
    )

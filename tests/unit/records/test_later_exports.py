"""Files of a chain whose members have changed lead from the genesis to them; a false way is refused by its name."""

import json
import subprocess
import sys
from collections.abc import Callable, Sequence
from hashlib import sha256
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.client.export import export_from_reply, verify_export, verify_line, write_export, write_line
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ProofError
from p2pledger.records import patient_export, standalone_verify
from tests.support.client.moving import MovingChain, known, lived
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import PATIENT, PID

Lie = Callable[[list[EpochChangeProof]], Sequence[EpochChangeProof]]


@pytest.fixture(scope="module")
def chain() -> MovingChain:
    return lived(3)


def log_of(chain: MovingChain) -> bytes:
    reply = chain.log_reply(PID)
    return write_export(export_from_reply(reply, chain.founding, known(chain).passages_to(reply.anchor)), chain.chain)


def line_of(chain: MovingChain) -> bytes:
    """Of a line that was written after all changes."""
    chain.ask("late")
    chain.tick()
    found = chain.line_reply(PID, 2)
    passages = known(chain).passages_to(found.evidence.anchor)
    return write_line(chain.founding, PID, 2, found.line, found.evidence, passages)


def test_files_need_nothing_but_the_chain_id() -> None:
    chain = lived(3)
    assert len(verify_export(log_of(chain), chain.chain).lines) == 1
    assert verify_line(line_of(chain), chain.chain).sequence == 2


def test_files_about_the_first_members_have_no_passages() -> None:
    """Programs of 0.1.0 read them."""
    chain = lived(0)
    chain.ask("again")
    chain.tick()
    reply, found = chain.log_reply(PID), chain.line_reply(PID, 1)
    chain.move(2)
    passages = [known(chain).passages_to(anchor) for anchor in (reply.anchor, found.evidence.anchor)]
    assert passages == [(), ()]
    log = write_export(export_from_reply(reply, chain.founding, passages[0]), chain.chain)
    line = write_line(chain.founding, PID, 1, found.line, found.evidence, passages[1])
    for data, form in ((log, "p2pledger/access-log/1"), (line, "p2pledger/access-log-line/1")):
        assert json.loads(data)["format"] == form and b"passages" not in data


def rival(genuine: list[EpochChangeProof]) -> list[EpochChangeProof]:
    return [*genuine, *lived(1, "usurper").passages]


def forged(genuine: list[EpochChangeProof]) -> list[EpochChangeProof]:
    """Newcomers who admit themselves."""
    charter = lived(1, "usurper").passages[0].charter
    return [replace(genuine[0], charter=charter), *genuine[1:]]


def unsigned(genuine: list[EpochChangeProof]) -> list[EpochChangeProof]:
    votes = genuine[1].certificate.votes
    return [genuine[0], replace(genuine[1], certificate=replace(genuine[1].certificate, votes=votes[:-1])), genuine[2]]


LIES: list[tuple[Lie, str, str]] = [
    (forged, "block .* does not name this epoch configuration", "passage 1 names other validators than its block"),
    (unsigned, "votes", "passage 2: 2 votes, a quorum has 3"),
    (lambda genuine: genuine[1:], "epoch 1 is not known", "passage 1 leads out of epoch 1: one is missing"),
    (
        lambda genuine: genuine[::-1],
        "epoch 2 is not known",
        "passage 1 leads out of epoch 2: one is missing, or out",
    ),
    (lambda genuine: [*genuine, genuine[2]], "4 of them lead to epoch 3", "passage 4 leads out of epoch 2"),
    (rival, "both end one epoch", "passage 4 leads out of epoch 0"),
]
NAMES = ["forged", "unsigned", "missing", "reordered", "repeated", "rival"]


@pytest.mark.parametrize(("lie", "why", "_"), LIES, ids=NAMES)
def test_a_false_passage_is_refused_by_name(chain: MovingChain, lie: Lie, why: str, _: str) -> None:
    file = json.loads(log_of(chain))
    file["proof"]["passages"] = encode(tuple(lie(list(chain.passages)))).hex()
    with pytest.raises(ProofError, match=f"^passages: .*{why}"):
        verify_export(json.dumps(file, indent=1, ensure_ascii=False).encode() + b"\n", chain.chain)


def test_whoever_knows_the_members_is_not_shown_others(chain: MovingChain) -> None:
    """With stolen keys of the first ones a flawless file can be made; the chain id alone does not tell."""
    usurped = lived(2, "usurper")
    for verify, file in ((verify_export, log_of(usurped)), (verify_line, line_of(usurped))):
        verify(file, chain.chain)
        verify(file, chain.chain, known(usurped).charters)
        with pytest.raises(ProofError, match=r"^passages: .* both end one epoch"):
            verify(file, chain.chain, known(chain).charters)


async def exported(chain: MovingChain, folder: Path) -> Path:
    """All that a patient without records takes along."""
    async with client_of(chain, [HonestNode(chain)], PATIENT) as ledger:
        await patient_export.write_export(ledger, folder / "export", PID, [])
    return folder / "export"


def verdict(folder: Path, chain: MovingChain) -> str:
    """Of the export's own script, in another process."""
    command = [sys.executable, "-P", str(folder / "verify.py"), chain.chain.hex(), "--log"]
    done = subprocess.run(command, capture_output=True, text=True, env={"PYTHONPATH": ""}, check=False)
    return done.stdout if done.returncode == 0 else done.stderr


async def test_a_patients_export_verifies_by_its_own_script(chain: MovingChain, tmp_path: Path) -> None:
    said = verdict(await exported(chain, tmp_path), chain)
    assert "verified: 0 records in 0 batches" in said and "1 lines of the access log" in said


async def test_the_script_refuses_false_passages_by_name(chain: MovingChain, tmp_path: Path) -> None:
    folder = await exported(chain, tmp_path)
    path, sums = folder / "proofs.json", (folder / "SHA256SUMS").read_text()
    genuine = path.read_bytes()
    for lie, _, why in LIES:
        proofs = json.loads(genuine)
        proofs["passages"] = [encode(passage).hex() for passage in lie(list(chain.passages))]
        path.write_text(json.dumps(proofs, indent=1, ensure_ascii=False) + "\n")
        old, new = (sha256(data).hexdigest() for data in (genuine, path.read_bytes()))
        (folder / "SHA256SUMS").write_text(sums.replace(old, new))
        with pytest.raises(standalone_verify.Wrong, match=why):
            standalone_verify.verify(folder, chain.chain, shows_log=False)

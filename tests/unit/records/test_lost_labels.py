"""F-28: two versions of a record convict a custodian that has taken a sensitive label away in silence."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.custodian.ingest import commit, reingest
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, ProofError, Rejected
from p2pledger.records import lost_labels
from p2pledger.records.lost_labels import Held, VersionComparison
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import BERG, PATIENT
from tests.unit.custodian.ingest.test_reingest import HIV, House, batches, weight

pytestmark = pytest.mark.slow


@pytest.fixture
def house(tmp_path: Path) -> House:
    return House(tmp_path)


async def taken(house: House, value: str, *marks: dict[str, str]) -> Held:
    """The record as a reader of this version got it."""
    (batch_id,) = batches(await house.take(weight(value, meta={"security": [*marks]} if marks else {"tag": []})))
    house.chain.tick()
    return RecordRef(batch_id, 0), house.vault.manifest(batch_id).prove(0)


async def compared(house: House, held: Sequence[Held], asker: SigningKey = PATIENT) -> list[VersionComparison]:
    async with client_of(house.chain, [HonestNode(house.chain)], asker) as ledger:
        return await lost_labels.compare(ledger, lost_labels.load(lost_labels.dump(held)))


def keep_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The custodian says that no label was lost."""
    honest = reingest.supersede_operations
    monkeypatch.setattr(
        commit, "supersede_operations", lambda *found: (replace(one, lost=()) for one in honest(*found))
    )


@pytest.mark.parametrize("asker", [PATIENT, BERG])
async def test_a_label_that_was_lost_in_silence_is_found(
    house: House, monkeypatch: pytest.MonkeyPatch, asker: SigningKey
) -> None:
    """By the patient and by members, whichever versions somebody has."""
    first = await taken(house, "70 kg", HIV)
    second = await taken(house, "71 kg")
    (honest,) = await compared(house, [second, first], asker)
    assert (honest.earlier, honest.later, len(honest.lost), honest.unsaid) == (first[0], second[0], 2, frozenset())
    third = await taken(house, "72 kg", HIV)
    keep_silent(monkeypatch)
    await taken(house, "73 kg", HIV)
    fifth = await taken(house, "74 kg")
    (silent,) = await compared(house, [third, fifth], asker)
    assert silent.unsaid == silent.lost == set(third[1].leaf.labels)


async def test_nobody_is_convicted_by_what_the_chain_does_not_have(house: House) -> None:
    """A changed leaf, another batch; and what is no proof at all."""
    ref, proof = await taken(house, "70 kg", HIV)
    with pytest.RaisesGroup(ProofError, flatten_subgroups=True):
        await compared(house, [(ref, replace(proof, leaf=replace(proof.leaf, labels=())))])
    with pytest.RaisesGroup(pytest.RaisesExc(Rejected, match="no batch"), flatten_subgroups=True):
        await compared(house, [(RecordRef(bytes(16), 0), proof)], BERG)
    for text in ("{}", "[]", json.dumps({"format": "p2pledger/record-proofs/1", "records": [{}]})):
        with pytest.raises(InvalidInput, match="not a proofs file"):
            lost_labels.load(text)

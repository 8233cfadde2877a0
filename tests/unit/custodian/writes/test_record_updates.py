"""A record that a gateway changes gets a next version, of which there is one, however many write at once (F-28)."""

import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import version_of
from p2pledger.primitives.errors import Code, Rejected
from tests.support.client.chain import Chain
from tests.support.client.readers import PHYSICIAN, Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import PID

pytestmark = pytest.mark.slow

ANN = ("ann", PID)


@pytest.fixture
def hospital(tmp_path: Path) -> StagedCustodian:
    tmp_path.chmod(0o700)
    return StagedCustodian(Ward(tmp_path, Chain(2)), tmp_path)


def weight(value: str, **more: Any) -> bytes:
    resource = {"resourceType": "Observation", "id": "x", "subject": {"reference": "Patient/ann"}, "valueString": value}
    return json.dumps(resource | more).encode()


async def test_of_two_writers_one_is_refused(hospital: StagedCustodian) -> None:
    """Who asks again because no answer came gets the first one's; the version before stays as it was."""
    async with hospital.open() as service:
        (first,) = await service.take_in(weight("70 kg"), [ANN])
        second = await service.revise(weight("71 kg"), ANN, first.ref)
        assert await service.revise(weight("71 kg"), ANN, first.ref) == second
        with pytest.raises(Rejected) as refused:
            await service.revise(weight("72 kg"), ANN, first.ref)
        assert refused.value.code is Code.E_STATE
        third = await service.revise(weight("70 kg"), ANN, second.ref)
    state, vault = hospital.ward.chain.state, hospital.ward.vault
    versions = [version_of(one.ref, state) for one in (first, second, third)]
    assert [one and (one.number, one.later) for one in versions] == [(1, second.ref), (2, third.ref), (3, None)]
    manifest = vault.manifest(first.ref.batch_id)
    assert vault.open_entry(manifest, manifest.entry(first.ref.index)) == weight("70 kg")


TWO = b'{"resourceType":"Bundle","type":"collection","entry":[{"resource":%b},{"resource":%b}]}' % (
    weight("71 kg"),
    weight("71 kg", id="y"),
)


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (weight("71 kg", id="y"), Code.E_NOT_FOUND),
        (weight("71 kg", resourceType="Condition"), Code.E_NOT_FOUND),
        (weight("71 kg", subject={"reference": "Patient/ben"}), Code.E_FHIR_INVALID),
        (weight("71 kg") + b"\n" + weight("71 kg", id="y"), Code.E_FORMAT),
        (TWO, Code.E_FHIR_INVALID),
    ],
)
async def test_a_version_is_of_the_same_record(hospital: StagedCustodian, data: bytes, code: Code) -> None:
    """By its type, its id and its patient; else nothing is kept."""
    async with hospital.open() as service:
        (first,) = await service.take_in(weight("70 kg"), [ANN])
        before = set(hospital.ward.vault.batches())
        with pytest.raises(Rejected) as refused:
            await service.revise(data, ANN, first.ref)
        with pytest.raises(Rejected):
            await service.revise(weight("71 kg"), ANN, RecordRef(bytes(16), 0))
    assert (refused.value.code, set(hospital.ward.vault.batches())) == (code, before)


async def test_on_a_chain_of_rules_1_there_are_no_versions(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    async with StagedCustodian(Ward(tmp_path), tmp_path).open() as service:
        (first,) = await service.take_in(weight("70 kg"), [ANN])
        with pytest.raises(Rejected) as refused:
            await service.revise(weight("71 kg"), ANN, first.ref)
    assert refused.value.code is Code.E_UNKNOWN_KIND


async def test_earlier_versions_are_for_those_who_keep_records(hospital: StagedCustodian) -> None:
    """The newest first; for everybody else there is the last one."""
    async with hospital.open() as service:
        (first,) = await service.take_in(weight("70 kg"), [ANN])
        second = await service.revise(weight("71 kg"), ANN, first.ref)
        purposes = ("TREAT", "RECORDMGT")
        assert hospital.ward.chain.grant(compartments=None, actor_commits=(), purposes=purposes) == Code.OK
        hospital.ward.chain.tick()
        found = [(await service.versions(PHYSICIAN, PID, purpose, first.ref))[1] for purpose in purposes]
        assert found == [(second.ref,), (second.ref, first.ref)]
        assert await service.versions(PHYSICIAN, PID, "HRESCH", first.ref) == ([], ())

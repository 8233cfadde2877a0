"""Records that a gateway hands in are all on the chain afterwards, or none is; asked twice, the answer is the same."""

import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.ingest.commit import commit_kept
from p2pledger.health.wire.api import ConsentsReply, GetAccount, GetConsents
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.wire.custodian_wire import TakenRecord
from tests.support.client.readers import Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.samples import bundle
from tests.support.health.world import BERG, PID
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.slow


@pytest.fixture
def hospital(tmp_path: Path) -> StagedCustodian:
    tmp_path.chmod(0o700)
    return StagedCustodian(Ward(tmp_path), tmp_path)


def patient(name: str, number: str) -> dict[str, Any]:
    return {"resourceType": "Patient", "id": name, "identifier": [{"system": "urn:mrn", "value": number}]}


def finding(name: str, about: str) -> dict[str, Any]:
    return {
        "resourceType": "Observation",
        "id": name,
        "status": "final",
        "code": {"text": "weight"},
        "subject": {"reference": f"Patient/{about}"},
        "effectiveDateTime": "2026-01-02",
    }


def together(*resources: dict[str, Any]) -> bytes:
    entries = [{"resource": one} for one in resources]
    return json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()


def batches(records: tuple[TakenRecord, ...]) -> set[bytes]:
    return {record.ref.batch_id for record in records}


async def test_charts_of_two_patients_are_one_transaction(hospital: StagedCustodian) -> None:
    """Each has a batch of its own; both are found by their identifiers from then on."""
    chain = hospital.ward.chain
    chain.register("other", "patient", BERG, "Berg")
    chain.tick()
    data = together(patient("a", "1"), finding("x", "a"), patient("b", "2"), finding("y", "b"))
    async with hospital.open() as service:
        height = chain.height
        taken = await service.take_in(data, [("a", PID), ("b", id16("other"))])
        assert [(one.pid, one.resource_type, one.resource_id) for one in taken] == [
            (PID, "Patient", "a"),
            (PID, "Observation", "x"),
            (id16("other"), "Patient", "b"),
            (id16("other"), "Observation", "y"),
        ]
        heights = {executed.receipt.height for executed in chain.receipts.values() if executed.receipt.height > height}
        assert len(heights) == 1 and len(batches(taken)) == 2
        assert await service.person("urn:mrn", "2") == (id16("Berg"), id16("other"))
        assert await service.person("urn:mrn", "3") is None
        again = await service.take_in(data, [("a", PID), ("b", id16("other"))])
        assert again == taken


async def test_what_is_there_already_is_not_taken_in_again(hospital: StagedCustodian) -> None:
    """A changed Bundle with the same records has the new one only."""
    async with hospital.open() as service:
        await service.take_in(together(patient("a", "1"), finding("x", "a")), [("a", PID)])
        more = await service.take_in(together(patient("a", "1"), finding("x", "a"), finding("z", "a")), [("a", PID)])
    assert [one.resource_id for one in more] == ["z"]


async def test_nothing_is_kept_of_what_is_refused(hospital: StagedCustodian) -> None:
    """By the service, for a record about somebody else or an unknown patient; or by the chain."""
    vault, before = hospital.ward.vault, set(hospital.ward.vault.batches())
    foreign = together(patient("a", "1"), finding("x", "a"), finding("y", "b"))
    async with hospital.open() as service:
        for patients, code in (
            ([("a", PID)], Code.E_FHIR_INVALID),
            ([("a", PID), ("b", id16("no"))], Code.E_NOT_FOUND),
        ):
            with pytest.raises(Rejected) as refused:
                await service.take_in(foreign, patients)
            assert refused.value.code is code
        assert set(vault.batches()) == before
        data = together(patient("a", "1"), finding("x", "a"))
        (lost,) = batches(await service.take_in(data, [("a", PID)]))
        for _ in range(2):  # the chain has it, at the last checkpoint or since then
            vault.store.delete(lost)
            with pytest.raises(Rejected) as refused:
                await service.take_in(data, [("a", PID)])
            assert refused.value.code is Code.E_DUP
            assert set(vault.batches()) == before
            hospital.ward.chain.tick()


async def test_a_whole_bundle_of_a_hospital(hospital: StagedCustodian) -> None:
    """As the sample has it, with everybody and everything that its records name."""
    data = bundle("Luigi_Wiegand")
    resources = [entry["resource"] for entry in json.loads(data)["entry"]]
    name = next(one["id"] for one in resources if one["resourceType"] == "Patient")
    async with hospital.open() as service:
        taken = await service.take_in(data, [(name, PID)])
    assert len(taken) == len(resources)


async def test_the_house_asks_its_node_about_its_own_patients(hospital: StagedCustodian) -> None:
    hospital.ward.consent(hospital.ward.chart.of_classes("allergy"))
    async with hospital.open() as service:
        reply = await service.ask_node(GetConsents(1, PID))
        assert isinstance(reply, ConsentsReply) and len(reply.consents) == 1
        for question in (GetConsents(1, id16("doctor")), GetAccount(1)):
            with pytest.raises(Rejected):
                await service.ask_node(question)


async def test_what_another_program_of_the_house_commits_meanwhile_stays(
    hospital: StagedCustodian, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`record ingest` goes on with a batch that it finds in the vault, just before the service's transaction."""
    keep = Replicas.keep

    async def and_commit(replicas: Replicas, names: list[bytes]) -> None:
        await keep(replicas, names)
        monkeypatch.undo()
        await commit_kept(hospital.ledger, hospital.ward.vault, names[-1])

    monkeypatch.setattr(Replicas, "keep", and_commit)
    data = together(patient("a", "1"), finding("x", "a"))
    async with hospital.open() as service:
        with pytest.raises(Rejected):
            await service.take_in(data, [("a", PID)])
        assert [one.resource_id for one in await service.take_in(data, [("a", PID)])] == ["a", "x"]


async def test_a_patient_resource_does_not_take_a_number_from_somebody_else(hospital: StagedCustodian) -> None:
    hospital.ward.chain.register("other", "patient", BERG, "Berg")
    hospital.ward.chain.tick()
    async with hospital.open() as service:
        for name, pid in (("a", PID), ("b", id16("other"))):
            await service.take_in(together(patient(name, "1")), [(name, pid)])
        assert await service.person("urn:mrn", "1") == (id16("Berg"), PID)

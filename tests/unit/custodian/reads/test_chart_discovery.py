"""Another hospital's reader finds a patient by a shared identifier, but only if her chart is open to them."""

import json
from pathlib import Path

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.enrolment_hold import MissingPatient, missing_rows
from p2pledger.custodian.patients.index import MISSING, PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.health.identity.credentials import Group
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.emergency import seal_summary
from p2pledger.records.wire.discovery_wire import (
    ChartFound,
    EmergencyNote,
    FindChart,
    KeepEmergencyNote,
    ReadEmergencyNote,
    SharedIdentity,
)
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.keyring import PersonKeys
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX, PHYSICIAN, Ward
from tests.support.custodian.stage import PARTNER, STRANGER, StagedCustodian
from tests.support.health.world import DOCTOR, NOTES, PATIENT, PID, TAL
from tests.support.ledger.ledger import id16

pytestmark = pytest.mark.slow
SSN = "http://hl7.org/fhir/sid/us-ssn"
NOTHING = ChartFound("none")


def berg(folder: Path) -> tuple[StagedCustodian, SharedIdentity]:
    """Return Berg, and the identity in its vault's Patient resource. Its identifier table is empty."""
    folder.chmod(0o700)
    hospital = StagedCustodian(Ward(folder), folder, shared_systems=(SSN,))
    patient = json.loads(hospital.ward.source)["entry"][0]["resource"]
    (number,) = (one["value"] for one in patient["identifier"] if one["system"] == SSN)
    return hospital, SharedIdentity(((SSN, number),), patient["birthDate"])


async def find(service: CustodianClient, identity: SharedIdentity, purpose="TREAT", pid=None) -> ChartFound:
    return await service.links.ask(service.address, FindChart(id16("Tal"), purpose, pid, identity), ChartFound, DOCTOR)


async def test_only_an_open_chart_of_the_same_person_is_found(tmp_path: Path) -> None:
    hospital, fidel = berg(tmp_path)
    older = SharedIdentity(fidel.identifiers, "1900-01-01")
    async with hospital.open(PARTNER) as service:
        for closed in (find(service, fidel), find(service, older), find(service, fidel, pid=PID)):
            assert await closed == NOTHING
        assert await find(service, fidel, "BTG") == NOTHING, "this doctor may not break the glass"

        hospital.ward.consent(hospital.ward.chart.of_classes("allergy"))
        found = await find(service, fidel)
        assert (found.pid, found.is_in_vault, found.is_on_server) == (PID, True, False)
        assert found.identity == SharedIdentity(), "the permission leaves out his personal details"
        assert await find(service, older) == ChartFound("doubtful")
        assert await find(service, SharedIdentity(((SSN, "999-12-0000"),))) == NOTHING
        assert await find(service, SharedIdentity((("urn:numbers", "1001"),))) == ChartFound("unsupported")

        tables = Tables(tmp_path / "office.db", CUSTODIAN)
        PeopleTable(tables).enter({fidel.identifiers[0]: Person(id16("Berg"), id16("his twin"))})
        assert await find(service, fidel) == ChartFound("doubtful")
    async with hospital.open(STRANGER) as service:
        with pytest.raises(Rejected, match="gateways"):
            await service.links.ask(service.address, FindChart(id16("Tal"), "TREAT", None, fidel), ChartFound)


async def test_an_emergency_finds_the_chart_and_the_note_unless_the_patient_forbids_it(tmp_path: Path) -> None:
    hospital, fidel = berg(tmp_path)
    chain, owner = hospital.ward.chain, PersonKeys(id16("Berg"), PID, PATIENT, PATIENT_BOX)
    assert chain.credential("doctor", TAL, role="nurse", groups=(Group(id16("ward"), is_break_glass=True),)) == Code.OK
    request = request_access(
        PHYSICIAN, chain.chain, pid=PID, compartments=[NOTES], not_after_ms=2**50, purpose="BTG", reason=b"a fall"
    )
    chain.run(chain.signed(DOCTOR, request, cosigners=[TAL]))
    chain.tick()
    keep = KeepEmergencyNote(PID, seal_summary(owner, id16("Berg"), chain.chain, CUSTODIAN.box.public, b"Call Ann", 7))
    read = ReadEmergencyNote(request.access_id)
    async with hospital.open(PARTNER) as service:
        ask, address = service.links.ask, service.address
        found = await find(service, fidel, "BTG")
        assert (found.pid, found.identity) == (PID, fidel)
        assert await ask(address, read, EmergencyNote, DOCTOR) == EmergencyNote()
        with pytest.raises(Rejected, match="about themselves"):
            await ask(address, keep, Done, DOCTOR)
        await ask(address, keep, Done, PATIENT)
        assert await ask(address, read, EmergencyNote, DOCTOR) == EmergencyNote(b"Call Ann", 7)
        with pytest.raises(Rejected, match="another reader"):
            await ask(address, read, EmergencyNote)

        assert chain.grant(btg="never") == Code.OK
        chain.tick()
        assert await find(service, fidel, "BTG") == NOTHING


async def test_finding_nobody_proves_nothing_while_a_restore_has_lost_patients(tmp_path: Path) -> None:
    hospital, fidel = berg(tmp_path)
    stranger, tables = SharedIdentity(((SSN, "999-12-0000"),)), Tables(tmp_path / "office.db", CUSTODIAN)
    PeopleTable(tables).enter({("urn:numbers", "1001"): Person(id16("Berg"), PID)})
    tables.put(MISSING, missing_rows([MissingPatient(id16("lost"), 7, has_wallet=False, has_restrictions=False)]))
    async with hospital.open(PARTNER) as service:
        for closed_or_unknown in (fidel, stranger):
            with pytest.raises(Unavailable, match="restore"):
                await find(service, closed_or_unknown)
        hospital.ward.consent(hospital.ward.chart.of_classes("allergy"))
        assert (await find(service, fidel)).pid == PID

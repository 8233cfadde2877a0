"""A vault's patient who has no records yet has an empty chart, and not a closed one."""

from unittest.mock import Mock

import pytest

from p2pledger.custodian.patients.details import Demographics, DetailRows
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service import dispatch
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.audit.disclosures import AccessStatement
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import BERG, PATIENT, PID
from tests.support.ledger.ledger import id16, key
from tests.unit.gateway.disclosure.test_vault_break_glass import BTG, HIV
from tests.unit.gateway.sources.test_vault_ids import BEN, statuses
from tests.unit.gateway.two_hospitals import matches, warnings
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"


async def shown(place, path=SEARCH, **headers):
    answer = await place.ask("GET", path, **headers)
    assert answer.status_code == 200, answer.text
    return matches(answer), warnings(answer)


async def test_a_chart_is_empty_until_it_has_a_visible_record(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        assert await shown(place) == await shown(place, "Patient/ann/$everything") == ([], [])
        assert await statuses(place, "Patient/ann/$summary", "Observation?patient=nobody") == [200, 403]
        found, (warning,) = await shown(place, "Patient?identifier=ann")
        assert not found and "is registered" in warning
        await place.take(finding("virus", **HIV))
        assert await shown(place) == ([], [])
        await place.take(finding("weight"))
        assert await shown(place) == (["weight"], [])


async def test_her_choices_close_an_empty_chart_at_once(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain = place.hospital.ward.chain
        place.hospital.staff("dr-weber,physician,,er")
        place.claims = {"amr": ["otp"], "auth_time": chain.now_ms // 1000}
        assert await shown(place) == ([], [])
        assert chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert await statuses(place, SEARCH) == [403]
        assert await shown(place, **BTG) == await shown(place, **BTG) == ([], [])
        assert [AccessStatement.load(one).reason for one in await place.custodian.slips(PID)] == ["unconscious"]
        assert chain.grant(consent_id=id16("ban"), btg="never") == Code.OK
        assert await statuses(place, SEARCH, **BTG) == [403]


async def test_an_empty_chart_has_the_records_of_its_duplicate(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain = place.hospital.ward.chain
        chain.register("ben", "patient", BERG, "Berg")
        PeopleTable(place.hospital.dispatcher.staff.tables).enter({(SYSTEM, "ben"): Person(id16("Berg"), BEN)})
        consent = chain.consent(consent_id=id16("of ben"), pid=BEN, compartments=None, labels=(), actor_commits=())
        assert chain.submit(key("ben"), consent) == chain.submit(BERG, PatientMerge(PID, BEN)) == Code.OK
        chain.tick()
        await place.take(finding("weight"))
        assert await shown(place, "Observation?patient=ben") == (["weight"], [])


async def test_a_used_up_consent_does_not_make_a_chart_look_empty(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain = place.hospital.ward.chain
        assert chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert chain.grant(consent_id=id16("once"), compartments=None, actor_commits=(), max_uses=1) == Code.OK
        assert await shown(place) == ([], [])
        await place.take(finding("weight"))
        assert await statuses(place, SEARCH) == [403]


def admit(place):
    with place.hospital.dispatcher.staff.tables.transaction() as rows:
        DetailRows(rows).update(PID, Demographics("Neu, Ann Marie", "1980-02-03"))


async def test_an_admission_stands_in_for_a_patient_record_but_not_for_a_hidden_one(tmp_path, monkeypatch):
    async with vault_place(tmp_path, 4, sample=False) as place:
        admit(place)
        assert (await place.ask("GET", "Patient/ann")).json() == {
            "resourceType": "Patient",
            "id": "ann",
            "identifier": [{"system": SYSTEM, "value": "ann"}],
            "name": [{"family": "Neu", "given": ["Ann", "Marie"]}],
            "birthDate": "1980-02-03",
        }
        await place.take(finding("weight"))
        for query in ("identifier=ann", f"identifier={SYSTEM}|ann", "_id=ann&birthdate=1980"):
            assert await shown(place, f"Patient?{query}") == (["ann"], [])
        assert await shown(place, "Patient?_id=ann&birthdate=1981") == ([], [])
        assert "Marie" in (await place.ask("GET", f"{SEARCH}&_include=Observation:patient")).text
        with monkeypatch.context() as older:
            older.setattr(dispatch, "registered_patient", Mock(side_effect=Rejected(Code.E_FORMAT, "release 0.4.0")))
            assert await statuses(place, "Patient/ann", "Patient?identifier=ann") == [404, 200]
        restricted = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
        await place.take({"resourceType": "Patient", "id": "ann", "meta": {"security": [restricted]}})
        assert await statuses(place, "Patient/ann", "Patient/nobody") == [404, 404]


async def test_an_admissions_details_need_a_consent_for_them_or_the_glass(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain = place.hospital.ward.chain
        place.hospital.staff("dr-weber,physician,,er")
        place.claims = {"amr": ["otp"], "auth_time": chain.now_ms // 1000}
        admit(place)
        assert await statuses(place, "Patient/ann") == [200]
        assert chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert await statuses(place, "Patient/ann", "Patient?identifier=ann") == [404, 403]
        allergies = (CUSTODIAN.handle(PID, "compartment", "allergy"),)
        assert chain.grant(consent_id=id16("allergies"), compartments=allergies, actor_commits=()) == Code.OK
        assert await statuses(place, "AllergyIntolerance?patient=ann", "Patient/ann") == [200, 404]
        assert await shown(place, "Patient?identifier=ann", **BTG) == (["ann"], [])
        assert len(await place.custodian.slips(PID)) == 1


async def test_every_way_into_a_newly_admitted_patients_chart_opens(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        admit(place)
        paths = ("/ann/$everything", "/ann/$summary", "?_id=ann&_sort=birthdate", "?_id=ann&_summary=count")
        paths += ("?_id=ann&_revinclude=Observation:patient", "/ann?_format=xml", "/ann?_elements=name")
        assert await statuses(place, *(f"Patient{one}" for one in paths)) == [200] * len(paths)


async def test_a_patients_own_token_is_told_why_it_reads_nothing_whoever_it_names(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.claims = {"fhirUser": "Patient/ann", "patient": "ann"}
        for path in ("Patient/ann/$everything", "Patient/ann", "Observation?patient=ann", "Observation?patient=ben"):
            answer = await place.ask("GET", path, who="ann", scope="patient/*.rs")
            assert answer.status_code == 403 and "only her wallet has her key" in answer.text, (path, answer.text)

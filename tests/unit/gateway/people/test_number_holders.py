"""A number leads to the same patient as at the desk, and a number that two patients have is said to be that."""

import pytest

from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.directory import PatientDirectory, TypedNumber, only_one
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.gateway.upstream.notices import LINKS_UNKNOWN
from tests.unit.gateway.enrolling import MRN, hospital_in, peer_activity, person
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.upstream.test_failing_types import failing  # noqa: F401
from tests.unit.gateway.writes.test_overlay_write import send

pytestmark = pytest.mark.slow
SMITH = {"name": [{"family": "Smith", "given": ["Jane"]}], "birthDate": "1950-01-01"}
JONES = {"name": [{"family": "Jones", "given": ["Ada"]}], "birthDate": "2001-01-01"}


def record(number):
    return PatientRecord([(MRN, number)], Demographics("Smith, Jane", "1950-01-01"), frozenset([MRN]))


def publish(hospital, name, number, details=SMITH):
    hospital.place.behind.put(person(name, **details) | {"identifier": [{"system": MRN, "value": number}]})
    hospital.place.behind.put(peer_activity(name))


def feed(place):
    """Return the token of a declared source."""
    staff = place.folder / "staff.csv"
    if "feed" not in (rows := staff.read_text()):
        staff.write_text(f"{rows}feed,clerk,,\n")
    return place.token("feed", "system/*.cu")


def by_number(number):
    return f"Observation?patient.identifier={MRN}|{number}"


async def file_result(hospital, number, **writer):
    """Post a result for the patient with this number. Return the reference under which it is stored, or the status."""
    result = observation("new", subject={"reference": f"Patient?identifier={MRN}|{number}"})
    answer = await send(hospital.place, "POST", "Observation", result, **writer)
    if answer.status_code != 201:
        return answer.status_code
    stored = await hospital.in_emergency(f"Observation/{answer.headers['location'].split('/Observation/')[1]}")
    return stored.json()["subject"]["reference"]


async def test_a_repeated_registration_keeps_her_objection_and_an_emergency_learns_of_both(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place, pid = hospital.place, await hospital.registry.admit(record("7"))
        publish(hospital, "first", "7")
        assert ids(await place.get(by_number("7"))) == ["pulse-first"]
        publish(hospital, "second", "7")
        assert (await place.get(by_number("7"))).status_code == 409
        assert ids(await place.get(f"{by_number('7')}&patient=second")) == ["pulse-second"]
        assert await file_result(hospital, "7", **feed(place)) == 412
        found = PatientDirectory(place.tables, place.organisation.custodian).find(TypedNumber(MRN, "7"))
        assert ([one.pid for one in found], only_one(found)) == ([pid, hospital.pid("second")], pid)

        await hospital.directory("object", f"{MRN}|7", *hospital.form())
        assert (await hospital.pulses("second")).status_code == 403
        assert (await place.get(by_number("7"))).text == (await place.get(by_number("unknown"))).text
        answer = await hospital.in_emergency(by_number("7"))
        assert answer.status_code == 409 and "Patient/first, Patient/second" in answer.text

        await hospital.directory("merge", "Patient/first", "Patient/second")
        assert sorted(ids(await hospital.in_emergency(by_number("7")))) == ["pulse-first", "pulse-second"]
        assert await file_result(hospital, "7", **feed(place)) == "Patient/first"


async def test_a_mistyped_number_on_the_server_gets_neither_the_identity_nor_the_results(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place, smith = hospital.place, await hospital.registry.admit(record("7"))
        publish(hospital, "jones", "7", JONES)
        assert await file_result(hospital, "7", **feed(place)) == 412
        assert (await hospital.in_emergency(by_number("7"))).status_code == 409
        assert hospital.pid("jones") != smith == PeopleTable(place.tables).find(MRN, "7").pid
        publish(hospital, "jones", "8", JONES)
        publish(hospital, "smith", "7")
        assert ids(await place.get(by_number("7"))) == ["pulse-smith"] and hospital.pid("smith") == smith


async def test_the_identifier_table_serves_where_the_server_lacks_a_number_or_fails(tmp_path, monkeypatch, failing):  # noqa: F811
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        place = hospital.place
        await hospital.registry.admit(record("old"))
        publish(hospital, "ann", "old")
        await hospital.registry.apply(lambda admissions: admissions.merge(record("new"), record("old")))
        assert ids(await place.get(by_number("new"))) == ["pulse-ann"]
        assert ids(await place.get(f"Patient?identifier={MRN}|new")) == ["ann"]

        failing.append("/Patient")
        for number in ("old", "new"):
            answer = await hospital.in_emergency(by_number(number))
            assert "pulse-ann" in ids(answer) and LINKS_UNKNOWN in answer.text
        assert (await hospital.in_emergency(by_number("unknown"))).status_code == 502
        assert (await place.get(by_number("old"))).status_code == 502

        failing.clear()
        for writer in ({}, feed(place)):
            assert [await file_result(hospital, one, **writer) for one in ("new", "unknown")] == ["Patient/ann", 422]

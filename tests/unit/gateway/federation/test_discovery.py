"""Gateways find a patient by the numbers that the vault service has for her, and blame the right side for a failure."""

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.upstream import client
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.enrolling import hospital_in
from tests.unit.gateway.place import observation
from tests.unit.gateway.two_hospitals import NATIONAL, in_emergency, lakeside, matches, person, warnings

pytestmark = pytest.mark.slow
MRN = "urn:mrn"


@pytest.fixture
async def both(tmp_path, monkeypatch):
    """City and Lakeside, whose default policy lets each other's doctors read."""
    async with hospital_in(tmp_path, monkeypatch) as hospital, lakeside(hospital.place) as lake:
        yield hospital.place, lake


def register(place, name, national=None):
    """Put a Patient with a record number on the FHIR server, with one result."""
    patient = person(name, national or "")
    patient["identifier"] = [{"system": MRN, "value": name}, *(patient["identifier"] if national else ())]
    place.behind.put(patient)
    place.behind.put(observation(f"of-{name}", subject={"reference": f"Patient/{name}"}))


def record(name, national=None):
    numbers = [(MRN, name), *([(NATIONAL, national)] if national else ())]
    return PatientRecord(numbers, record_systems=frozenset({MRN}), is_correction=True)


def send_adt(place, change):
    with place.tables.transaction() as rows:
        change(Admissions(EnrolmentRows(rows, place.organisation.custodian)))


async def results(lake, name):
    answer = await in_emergency(lake, f"Observation?patient={name}")
    return sorted(matches(answer)), warnings(answer)


async def test_numbers_from_admissions_corrections_and_merges_count_at_both_hospitals(both):
    city, lake = both
    for place, name in ((city, "c1"), (lake, "l1")):
        register(place, name)
        send_adt(place, lambda adt, name=name: adt.admit(record(name, "756.1")))
    assert await results(lake, "l1") == (["at-city.of-c1", "of-l1"], []), "neither Patient has the number"

    for corrected, (theirs, ours), number in ((city, ("c2", "l2"), "756.2"), (lake, ("c3", "l3"), "756.3")):
        register(city, theirs, number)
        register(lake, ours, number)
        name = theirs if corrected is city else ours
        for sent in (number, f"{number}9"):
            send_adt(corrected, lambda adt, name=name, sent=sent: adt.admit(record(name, sent)))
        assert await results(lake, ours) == ([f"of-{ours}"], []), "the Patient still has the mistyped number"

    for place, name in ((city, "c4"), (lake, "l4")):
        register(place, name)
        send_adt(place, lambda adt, name=name: adt.admit(record(f"{name}-old", "756.4")))
        send_adt(place, lambda adt, name=name: adt.merge(record(name), record(f"{name}-old")))
    assert (await results(lake, "l4"))[0] == ["at-city.of-c4", "of-l4"], "only the duplicates have the number"


async def test_a_failure_of_our_own_neither_costs_the_partners_records_nor_is_blamed_on_it(both, monkeypatch):
    city, lake = both
    for number in "123":
        register(city, f"c{number}", f"756.{number}")
        register(lake, f"l{number}", f"756.{number}")
        await city.running.directory.pid(f"c{number}")
    await lake.running.directory.pid("l1")
    get, failing = client.get_with_headers, [f"{one.running.upstream.base}/Patient" for one in both]

    async def without_patients(http, url, *more):
        if url.startswith(tuple(failing)):
            raise RequestError(NO_UPSTREAM)
        return await get(http, url, *more)

    monkeypatch.setattr(client, "get_with_headers", without_patients)
    assert (await results(lake, "l1"))[0] == ["at-city.of-c1", "of-l1"], "both go by their identifier tables"
    unknown = await in_emergency(lake, "Observation?patient=l2")
    assert unknown.status_code == 502 and "City may be missing: it could not be asked" in unknown.text
    failing.clear()

    for name, error in (("l2", Unavailable("the vault service is down")), ("l3", Rejected(Code.E_NOT_FOUND, "lost"))):

        async def fail(custodian, *_, error=error):
            raise error

        monkeypatch.setattr(CustodianClient, "identity", fail)
        (warning,) = warnings(await lake.get(f"Observation?patient={name}"))
        assert "City may be missing: it could not be asked" in warning
        assert await results(lake, name) == ([f"at-city.of-c{name[1]}", f"of-{name}"], [])

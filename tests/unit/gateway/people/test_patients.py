"""Finding a patient, as clients do it first: by an identifier, or by the token."""

import pytest

from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.primitives.ids import Bytes16
from tests.unit.gateway.place import Place, ids, observation

pytestmark = pytest.mark.slow

MRN = "urn:city:mrn"


def numbered(place: Place, name: str, number: str) -> None:
    """Give a patient a number, at the upstream server and in the hospital's table."""
    place.behind.put({"resourceType": "Patient", "id": name, "identifier": [{"system": MRN, "value": number}]})
    keys = place.people[name]
    person = Person(Bytes16(keys.organisation), Bytes16(keys.did))
    PeopleTable(place.tables).enter({(MRN, number): person})


async def test_a_patient_is_found_by_an_identifier(place: Place) -> None:
    """Who may see nothing of a patient cannot tell whether the number is anybody's."""
    for name, number in (("ann", "1"), ("ben", "2")):
        place.patient(name, observation(f"pulse-of-{name}"))
        numbered(place, name, number)
    place.consent("ann")
    for path in (f"Patient?identifier={MRN}|1", "Patient?identifier=1", f"Patient?identifier={MRN}|1&_id=ann"):
        assert ids(await place.get(path)) == ["ann"]
    hidden, unknown, other = [
        await place.get(f"Patient?identifier={asked}") for asked in (f"{MRN}|2", f"{MRN}|3", f"{MRN}|1&_id=ben")
    ]
    assert hidden.status_code == 403
    assert hidden.content == unknown.content == other.content


async def test_the_identifier_table_finds_patients_that_upstream_cannot(place: Place) -> None:
    """It is not asked for what it would pass over, and answer with everybody."""
    patients = {"type": "Patient", "searchParam": [{"name": "_id"}]}
    place.behind.statement = {
        "resourceType": "CapabilityStatement",
        "rest": [{"mode": "server", "resource": [patients]}],
    }
    place.patient("ann")
    numbered(place, "ann", "1")
    place.consent("ann")
    assert ids(await place.get(f"Patient?identifier={MRN}|1")) == ["ann"]
    assert not any("identifier" in asked for asked in place.behind.asked)


async def test_other_identifiers_of_a_patient_are_told_to_who_may_see_him(place: Place) -> None:
    """IHE's PIXm query. The address of the upstream server is nobody's business."""
    for name, number in (("ann", "1"), ("ben", "2")):
        place.patient(name)
        numbered(place, name, number)
    numbered(place, "ann", "old-1")
    place.consent("ann")
    answer = await place.get(f"Patient/$ihe-pix?sourceIdentifier={MRN}|1")
    assert answer.json()["parameter"] == [
        {"name": "targetIdentifier", "valueIdentifier": {"system": MRN, "value": "old-1"}},
        {"name": "targetId", "valueReference": {"reference": f"{place.url}/Patient/ann"}},
    ]
    elsewhere = await place.get(f"Patient/$ihe-pix?sourceIdentifier={MRN}|1&targetSystem=urn:else")
    assert elsewhere.json() == {"resourceType": "Parameters"}
    hidden, unknown = [await place.get(f"Patient/$ihe-pix?sourceIdentifier={MRN}|{number}") for number in ("2", "3")]
    assert (hidden.status_code, hidden.content) == (404, unknown.content)
    assert (await place.get("Patient/$ihe-pix")).status_code == 400


async def test_a_token_for_one_patient_means_that_patient(place: Place) -> None:
    """Programs that were started for one need not name him again."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    headers = place.token(scope="patient/*.rs", patient="ann")
    assert ids(await place.http.get(f"{place.url}/Observation", headers=headers)) == ["pulse"]
    assert ids(await place.http.get(f"{place.url}/Patient", headers=headers)) == ["ann"]

"""A record is about whom HL7's Patient compartment says, however the patient is named."""

from typing import Any

import pytest

from p2pledger.health.fhir.subjects import SEVERAL, UNKNOWN, PatientResolver, attached_to, subjects_inside
from p2pledger.primitives.errors import Rejected

HERE, ELSEWHERE = "https://clinic.example/fhir", "https://other.example/fhir"
MRN = {"system": "urn:oid:1.2.3", "value": "1001"}
PATIENT = {"resourceType": "Patient", "id": "a", "identifier": [{"system": "urn:oid:9", "value": "x"}, MRN]}
OTHER = {"system": "urn:oid:1.2.3", "value": "2002"}


def people() -> PatientResolver:
    found = PatientResolver()
    found.add(PATIENT, f"{HERE}/Patient/a")
    return found


def who(element: str, value: Any, kind: str = "Observation", **more: Any) -> set[str]:
    return set(people().who(people().add({"resourceType": kind, element: value, **more}, f"{HERE}/{kind}/1")))


CONTAINED = {"contained": [{"resourceType": "Patient", "id": "c", "identifier": [MRN]}]}


@pytest.mark.parametrize(
    ("value", "more"),
    [
        ({"reference": "Patient/a"}, {}),
        ({"reference": "Patient/a/_history/2"}, {}),
        ({"reference": f"{HERE}/Patient/a"}, {}),
        ({"identifier": MRN}, {}),
        ({"type": "Patient", "identifier": MRN}, {}),
        ({"reference": "Patient?identifier=urn:oid:1.2.3|1001"}, {}),
        ({"reference": "#c"}, CONTAINED),
        ([{"reference": "Patient/a"}], {}),
    ],
)
def test_a_patient_is_known_by_every_name(value: Any, more: dict[str, Any]) -> None:
    assert who("subject", value, **more) == {"a"}


@pytest.mark.parametrize(
    ("value", "name"),
    [
        ({"reference": "Patient/b"}, "b"),
        ({"reference": f"{ELSEWHERE}/Patient/a"}, f"{ELSEWHERE}/Patient/a"),
        ({"reference": "http://[mistyped/Patient/a"}, "http://[mistyped/Patient/a"),
        ({"reference": "urn:uuid:b"}, "b"),
        ({"identifier": OTHER}, "urn:oid:1.2.3|2002"),
        ({"reference": "Patient?identifier=urn:oid:1.2.3%7C2002"}, "urn:oid:1.2.3|2002"),
        ({"reference": "Patient?name=Smith"}, UNKNOWN),
        ({"reference": "#c"}, UNKNOWN),
        ({"display": "Jane"}, UNKNOWN),
        ("Patient/a", UNKNOWN),
    ],
)
def test_whoever_cannot_be_told_to_be_the_patient_is_somebody_else(value: Any, name: str) -> None:
    assert who("subject", value) == {name}


def test_a_relative_reference_is_to_the_server_of_its_own_record() -> None:
    record = {"resourceType": "Observation", "subject": {"reference": "Patient/a"}}
    found = people()
    assert found.who(found.add(record, f"{ELSEWHERE}/Observation/1")) == {f"{ELSEWHERE}/Patient/a"}


@pytest.mark.parametrize(
    ("address", "identifiers", "is_same"),
    [
        (f"{HERE}/Patient/a", [], True),
        (f"{HERE}/Patient/a", [OTHER], True),
        (f"{ELSEWHERE}/Patient/a", [MRN], True),
        (f"{ELSEWHERE}/Patient/a", [OTHER], False),
        (f"{ELSEWHERE}/Patient/a", [], False),
        (None, [], True),
        (None, [OTHER, MRN], True),
        (None, [OTHER], False),
    ],
)
def test_the_same_id_on_another_server_is_another_person(
    address: str | None, identifiers: list[dict[str, str]], is_same: bool
) -> None:
    """Unless the two have an identifier in common. Their records could not be told apart, so this is refused."""
    found, other = people(), {"resourceType": "Patient", "id": "a", "identifier": identifiers}
    if is_same:
        assert found.who(found.add(other, address)) == {"a"}
    else:
        with pytest.raises(Rejected, match="same id as an earlier one"):
            found.add(other, address)


def test_bulk_files_without_addresses_come_from_the_one_server_that_they_name() -> None:
    found = PatientResolver()
    found.add(PATIENT)
    record = {"resourceType": "Observation", "subject": {"reference": f"{HERE}/Patient/a"}}
    assert found.who(found.add(record)) == {"a"}
    found.add({"resourceType": "Observation", "subject": {"reference": f"{ELSEWHERE}/Patient/a"}})
    assert found.who(found.add(record)) == {f"{HERE}/Patient/a"}


@pytest.mark.parametrize(
    ("kind", "element", "value"),
    [
        ("Account", "subject", [{"reference": "Patient/b"}]),
        (
            "Appointment",
            "participant",
            [{"actor": {"reference": "Practitioner/d"}}, {"actor": {"reference": "Patient/b"}}],
        ),
        ("Coverage", "beneficiary", {"reference": "Patient/b"}),
        ("Immunization", "patient", {"reference": "Patient/b"}),
        ("ResearchSubject", "individual", {"reference": "Patient/b"}),
        ("Task", "for", {"reference": "Patient/b"}),
        ("Observation", "performer", [{"reference": "Patient/b"}]),
    ],
)
def test_each_type_has_its_own_place_for_the_patient(kind: str, element: str, value: Any) -> None:
    assert who(element, value, kind) == {"b"}


def test_a_mother_who_reports_for_her_child_is_not_whom_it_is_about() -> None:
    mother = [{"reference": "Patient/mother"}]
    assert who("subject", {"reference": "Patient/a"}, performer=mother) == {"a"}


def test_things_and_practitioners_are_no_patients() -> None:
    assert who("subject", {"reference": "Device/a"}) == set()
    assert who("subject", {"type": "Group", "identifier": OTHER}) == set()
    assert who("participant", [{"actor": {"identifier": OTHER}}], "Appointment") == set()
    assert who("name", "a ward", "Organization") == set()
    found = people()
    found.add({"resourceType": "Device"}, "urn:uuid:d")
    assert not found.who(found.add({"resourceType": "Observation", "subject": {"reference": "urn:uuid:d"}}))


def test_a_list_of_people_is_in_nobodys_chart() -> None:
    members = [{"entity": {"reference": f"Patient/{name}"}} for name in "ab"]
    assert who("member", members, "Group") == {SEVERAL}
    assert who("member", members[:1], "Group") == {"a"}


def test_what_a_record_contains_has_subjects_of_its_own() -> None:
    def inside(**members: Any) -> list[set[str]]:
        found = people()
        record = {"resourceType": "DiagnosticReport", **members}
        return [set(found.who(one)) for one in subjects_inside(record, f"{HERE}/DiagnosticReport/1")]

    about_b = {"resourceType": "Observation", "subject": {"reference": "Patient/b"}}
    assert inside(contained=[about_b]) == [{"b"}]
    document = {"resourceType": "Bundle", "entry": [{"resource": about_b}, {"resource": {**PATIENT, "id": "z"}}]}
    assert inside(**document) == [{"b"}, {"a"}]


def test_a_provenance_belongs_to_its_target() -> None:
    record = {"resourceType": "Provenance", "target": [{"reference": "Observation/7"}]}
    assert list(attached_to(record)) == ["Observation/7"] and not people().add(record)

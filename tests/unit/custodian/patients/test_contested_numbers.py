"""What holds for two records that have the same number, until a clerk decides whether they are one person."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.service.database import Tables
from p2pledger.records.wire.enrolment_wire import DetailedEntry
from tests.unit.custodian.patients.test_enrolment_rows import CUSTODIAN, MRN, NATIONAL, SERVER

SMITH, JONES = Demographics("Smith, Jane", "1950-01-01"), Demographics("Jones, Ada", "2001-01-01")
MARRIED = Demographics("Miller, Jane", SMITH.born)


@pytest.fixture
def patients(tmp_path: Path) -> Iterator[EnrolmentRows]:
    with Tables(tmp_path / "office.db", CUSTODIAN).transaction() as rows:
        yield EnrolmentRows(rows, CUSTODIAN)


def admit(patients: EnrolmentRows, person: Demographics, number: str) -> bytes:
    return Admissions(patients).admit(PatientRecord([(MRN, number)], person, frozenset({MRN})))


def see(patients: EnrolmentRows, name: str, person: Demographics, *identifiers: tuple[str, str]) -> bytes:
    """Enrol a Patient as a read does, which writes only if there is news."""
    entry = DetailedEntry(name, identifiers, name=person.name, born=person.born)
    if not patients.is_current(SERVER, entry):
        patients.enrol(SERVER, [entry])
    assert patients.is_current(SERVER, entry)
    return patients.describe(SERVER, entry).pid or b""


@pytest.mark.parametrize("system", [MRN, "urn:new-name"])
def test_a_patient_who_contradicts_an_admission_gets_only_its_restrictions(patients, system):
    Naming(is_upgraded=False, renamed_systems=((MRN, "urn:new-name"),)).store(patients.rows)
    smith = admit(patients, SMITH, "7")
    jones = see(patients, "jones", JONES, (system, "7"))
    assert jones != smith and patients.details.of(smith) == SMITH and patients.merges.group(jones) == []
    assert (patients.reviews.binding(jones), patients.reviews.binding(smith)) == ([smith], [])
    patients.reviews.tell_apart(jones, smith, "clerk")
    assert patients.reviews.binding(see(patients, "jones", JONES, (system, "7"))) == []
    assert see(patients, "jones", JONES, (system, "8")) == jones
    assert see(patients, "smith", MARRIED, (system, "7")) == smith


def test_a_patient_who_turns_out_to_be_the_admitted_one_becomes_her_twin(patients):
    smith = admit(patients, SMITH, "7")
    arrival = see(patients, "arrival", Demographics("Unknown", "1970"), (MRN, "7"))
    see(patients, "arrival", SMITH, (MRN, "7"))
    assert (patients.reviews.binding(arrival), patients.reviews.binding(smith)) == ([smith], [arrival])
    assert patients.twins.count_undecided() == 1


@pytest.mark.parametrize("person", [SMITH, MARRIED, Demographics()])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_restrictions_follow_a_record_number_that_is_added_later_or_registered_again(patients, person, is_repeated):
    first = admit(patients, SMITH, "1111")
    if is_repeated:
        assert see(patients, "first", SMITH, (MRN, "1111")) == first
    else:
        see(patients, "second", person)
    second = see(patients, "second", person, (MRN, "1111"))
    assert (patients.reviews.binding(second), patients.reviews.binding(first)) == ([first], [second])
    assert patients.merges.group(first) == [] and patients.twins.count_undecided() == 1
    patients.reviews.tell_apart(first, second, "clerk")
    assert patients.reviews.binding(see(patients, "second", person, (MRN, "1111"))) == []


def test_a_patient_with_a_chart_of_her_own_passes_no_restriction_to_somebody_else(patients):
    admit(patients, SMITH, "7")
    smith, jones = see(patients, "smith", SMITH, (MRN, "7")), see(patients, "jones", JONES, (MRN, "7"))
    assert patients.reviews.binding(jones) == [] and patients.reviews.find(smith, jones).reason == "shared identifier"


@pytest.mark.parametrize(
    ("person", "number", "follows"), [(SMITH, "7", True), (SMITH, "8", False), (MARRIED, "7", False)]
)
def test_without_admissions_a_repeated_registration_must_agree_in_everything(patients, person, number, follows):
    """Nothing says then which identifier is the record number, and families share the others."""
    first = see(patients, "first", SMITH, (MRN, "7"), (NATIONAL, "N"))
    second = see(patients, "second", person, (MRN, number), (NATIONAL, "N"))
    assert patients.reviews.binding(second) == [first] * follows


def test_a_registration_that_is_repeated_for_ever_closes_no_chart(patients):
    first = admit(patients, SMITH, "7")
    copies = [see(patients, f"copy{number}", SMITH, (MRN, "7")) for number in range(20)]
    assert copies[0] == first and all(first in patients.reviews.binding(one) for one in copies[1:])
    assert copies[1] in patients.reviews.binding(first)

"""Which identity a patient gets, whatever identifiers and links the FHIR server and admissions bring."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.enrolment_rows import EnrolmentRows
from p2pledger.custodian.service.patient_index import Person
from p2pledger.custodian.service.patient_merges import MergeRows
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.vault.enrolment_wire import EnrolledPatient, PatientEntry
from p2pledger.wallet.keyring import Custodian

CUSTODIAN = Custodian.of_box_seed(b"o" * 16, b"s" * 32)
SERVER, MRN = "https://fhir", "urn:mrn"


@pytest.fixture
def patients(tmp_path: Path) -> Iterator[EnrolmentRows]:
    with Tables(tmp_path / "office.db", CUSTODIAN).transaction() as rows:
        yield EnrolmentRows(rows, CUSTODIAN)


def see(patients: EnrolmentRows, name: str, *numbers: str, server: str = SERVER) -> EnrolledPatient:
    return patients.enrol(server, [PatientEntry(name, tuple((MRN, one) for one in numbers))])[0]


def test_a_recorded_database_keeps_its_meaning(tmp_path: Path) -> None:
    """It has a wallet patient, imported before enrolment existed, and two merged patients who wait for the chain."""
    with closing(sqlite3.connect(tmp_path / "office.db")) as store:
        store.executescript(Path(__file__).with_name("recorded_patients.sql").read_text())
    with Tables(tmp_path / "office.db", CUSTODIAN).transaction() as rows:
        patients, entry = EnrolmentRows(rows, CUSTODIAN), PatientEntry("ann", ((MRN, "1"),), ("twin",))
        assert patients.is_current(SERVER, entry)
        ann = patients.describe(SERVER, entry)
        assert (ann.is_waiting, ann.merged, len(MergeRows(rows).unsent(ann.pid or b""))) == (True, ("twin",), 1)
        assert see(patients, "wilma", "w") == EnrolledPatient(Bytes16(b"w" * 16))


def test_a_patient_gets_the_same_pid_in_an_empty_database(patients: EnrolmentRows) -> None:
    """So her log and her objections survive the loss of the database."""
    assert see(patients, "ann", server=f"{SERVER}/").pid == bytes.fromhex("b6270c41f3b9f91ad05cc8a0bfd0486a")


def test_admissions_and_the_fhir_server_meet_in_either_order(patients: EnrolmentRows) -> None:
    assert patients.admit([(MRN, "1")]) == see(patients, "ann", "1").pid
    assert see(patients, "ben", "2").pid == patients.admit([(MRN, "2")])
    with pytest.raises(InvalidInput, match="different patients"):
        patients.admit([(MRN, "1"), (MRN, "2")])


def test_a_shared_identifier_never_joins_two_patient_resources(patients: EnrolmentRows) -> None:
    found = [see(patients, "ann", "0"), see(patients, "ben", "0"), see(patients, "eve", "0", server="https://lab")]
    assert len({one.pid for one in found}) == 3
    assert [bool(one.problem) for one in found] == [False, True, True]


def test_a_corrected_number_is_free_for_its_real_owner(patients: EnrolmentRows) -> None:
    see(patients, "ann", "typo")
    ann, ben = see(patients, "ann", "1"), see(patients, "ben", "typo")
    assert [patients.admit([(MRN, one)]) for one in ("1", "typo")] == [ann.pid, ben.pid]


def test_imported_patients_stay_as_they_were_imported(patients: EnrolmentRows) -> None:
    own, foreign = (Person(Bytes16(letter * 16), Bytes16(letter.upper() * 16)) for letter in (b"o", b"f"))
    patients.index.enter({(SERVER, "ann"): own, (SERVER, "ben"): foreign})
    assert see(patients, "ann", "1") == EnrolledPatient(own.pid)
    assert patients.index.identifiers(own.pid) == [(SERVER, "ann")]
    assert see(patients, "ben").pid is None


def test_a_link_beyond_the_largest_group_is_reported(patients: EnrolmentRows) -> None:
    entries = [PatientEntry("0"), *(PatientEntry(str(number), replaced_by=("0",)) for number in range(1, 17))]
    found = patients.enrol(SERVER, entries)
    assert (len(found[0].merged), found[-1].merged) == (15, ())
    assert "at most 16" in found[-1].problem


def test_a_merge_that_changed_while_it_was_sent_is_sent_again(patients: EnrolmentRows) -> None:
    merges, (ann, twin) = MergeRows(patients.rows), (patients.admit([(MRN, one)]) for one in "12")
    merged, separated = merges.decide(ann, twin, is_merged=True), merges.decide(ann, twin, is_merged=False)
    merges.confirm(separated)
    assert merges.unsent(ann) == []
    merges.confirm(merged)
    assert merges.unsent(ann) == [separated]

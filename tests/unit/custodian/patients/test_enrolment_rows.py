"""Which identity a patient gets, whatever identifiers and links the FHIR server and admissions bring."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.identifier_import import ImportResult, import_identifiers
from p2pledger.custodian.patients.index import Person, read_people
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.enrolment_wire import DetailedEntry, EnrolledPatient, PatientEntry
from p2pledger.wallet.keyring import Custodian

CUSTODIAN = Custodian.of_box_seed(b"o" * 16, b"s" * 32)
SERVER, MRN, NATIONAL = "https://fhir", "urn:mrn", "urn:national"


@pytest.fixture
def patients(tmp_path: Path) -> Iterator[EnrolmentRows]:
    with Tables(tmp_path / "office.db", CUSTODIAN).transaction() as rows:
        yield EnrolmentRows(rows, CUSTODIAN)


def see(patients: EnrolmentRows, name: str, *numbers: str, server: str = SERVER) -> EnrolledPatient:
    return patients.enrol(server, [PatientEntry(name, tuple((MRN, one) for one in numbers))])[0]


def admit(patients: EnrolmentRows, number: str, *others: tuple[str, str]) -> bytes:
    return Admissions(patients).admit(PatientRecord([(MRN, number), *others], record_systems=frozenset({MRN})))


@pytest.mark.slow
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
    assert admit(patients, "1") == see(patients, "ann", "1").pid
    assert see(patients, "ben", "2").pid == admit(patients, "2")
    with pytest.raises(InvalidInput, match="does not tell"):
        Admissions(patients).admit(PatientRecord([(MRN, "1"), (MRN, "2")]))


def test_a_shared_identifier_never_joins_two_patient_resources(patients: EnrolmentRows) -> None:
    found = [see(patients, "ann", "7"), see(patients, "ben", "7"), see(patients, "eve", "7", server="https://lab")]
    assert len({one.pid for one in found}) == 3
    assert [bool(one.problem) for one in found] == [False, True, True]


def test_a_corrected_number_is_free_for_its_real_owner(patients: EnrolmentRows) -> None:
    see(patients, "ann", "typo")
    ann, ben = see(patients, "ann", "1"), see(patients, "ben", "typo")
    assert [admit(patients, one) for one in ("1", "typo")] == [ann.pid, ben.pid]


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
    merges, (ann, twin) = MergeRows(patients.rows), (admit(patients, one) for one in "12")
    merged, separated = merges.decide(ann, twin, is_merged=True), merges.decide(ann, twin, is_merged=False)
    merges.confirm(separated)
    assert merges.unsent(ann) == []
    merges.confirm(merged)
    assert merges.unsent(ann) == [separated]


def test_a_patient_resource_finds_its_admission_by_the_record_number_alone(patients: EnrolmentRows) -> None:
    ann = admit(patients, "1", (NATIONAL, "N1"))
    ben = patients.enrol(SERVER, [PatientEntry("ben", ((NATIONAL, "N1"), (MRN, "2")))])[0]
    corrected = patients.enrol(SERVER, [PatientEntry("ann", ((NATIONAL, "N8"), (MRN, "1")))])[0]
    assert ben.pid != ann == corrected.pid


@pytest.mark.parametrize("has_lost_her_number", [False, True])
@pytest.mark.parametrize(
    ("change", "is_merged"),
    [
        ({"linked": ((MRN, "2"),)}, True),
        ({"old": ((MRN, "2"),)}, False),
        ({"identifiers": ((MRN, "1"), (MRN, "2"))}, False),
    ],
)
def test_restrictions_follow_an_earlier_number(patients, change, is_merged, has_lost_her_number) -> None:
    twin, ann = see(patients, "twin", "2").pid, see(patients, "ann", "1").pid
    if has_lost_her_number:
        see(patients, "twin")
    entry = DetailedEntry("ann", **{"identifiers": ((MRN, "1"),)} | change)
    assert not patients.is_current(SERVER, entry)
    assert patients.enrol(SERVER, [entry])[0].merged == ("twin",) * is_merged and patients.is_current(SERVER, entry)
    assert patients.reviews.binding(ann) == [twin]
    see(patients, "ann", "1")
    assert patients.merges.group(ann) == [] and patients.reviews.binding(ann) == [twin]
    patients.reviews.tell_apart(ann, twin, "clerk")
    patients.enrol(SERVER, [DetailedEntry("ann", ((MRN, "1"),), old=((MRN, "2"),))])
    assert patients.reviews.sources(ann) == ()


def test_an_import_moves_an_enrolled_patient_only_after_a_merge(patients: EnrolmentRows) -> None:
    ann, wallet = see(patients, "ann", "1").pid, Person(Bytes16(b"o" * 16), Bytes16(b"w" * 16))
    table = {(SERVER, "ann"): wallet}
    assert "patient merge" in import_identifiers(patients, table).refused[SERVER, "ann"]
    assert see(patients, "ann", "1").pid == ann and patients.reviews.find(ann, wallet.pid).reason == "import"
    patients.decide(ann, wallet.pid, is_merged=True)
    assert import_identifiers(patients, table) == ImportResult(1, 1)
    assert see(patients, "ann", "1").pid == wallet.pid
    assert "another value" in import_identifiers(patients, {(SERVER, "ben"): wallet}).refused[SERVER, "ben"]
    newer = Person(wallet.custodian, Bytes16(b"n" * 16))
    assert import_identifiers(patients, {(SERVER, "ann"): newer}) == ImportResult(1, 1)
    assert {*patients.reviews.binding(newer.pid)} == {wallet.pid, ann}


@pytest.mark.parametrize("cell", ["4711.0", "'004711", "1.23457e+11", "NULL", "#N/A", "#REF!"])
def test_a_value_that_a_spreadsheet_has_spoilt_is_refused(cell: str) -> None:
    with pytest.raises(InvalidInput, match="line 2"):
        read_people(f"system,value,pid\n{MRN},{cell},{'ab' * 16}\n", b"o" * 16, {})


def test_a_table_names_each_patient_once_in_a_system() -> None:
    rows = f"system,value,pid,organisation\n{SERVER},Patient/p1/_history/3,{'ab' * 16},Tal\n"
    rows += f'{MRN},"=""007""",{"ab" * 16},\n'
    read = read_people(rows, b"o" * 16, {"Tal": b"t" * 16})
    assert {name: one.custodian[:1] for name, one in read.items()} == {(SERVER, "p1"): b"t", (MRN, "007"): b"o"}
    with pytest.raises(InvalidInput, match="line 4: line 3 gives"):
        read_people(f"{rows}{MRN},8,{'ab' * 16},\n", b"o" * 16, {"Tal": b"t" * 16})


def test_a_batch_of_new_patients_takes_no_more_queries_than_one(patients: EnrolmentRows, monkeypatch) -> None:
    """On a server, each query is a round trip under the write lock."""
    see(patients, "first", "0")
    queries = []
    for method in ("get", "get_many"):
        read = getattr(Rows, method)
        monkeypatch.setattr(Rows, method, lambda *given, read=read: (queries.append(given), read(*given))[1])

    def counted(numbers: range) -> int:
        queries.clear()
        entries = [DetailedEntry(f"p{n}", ((MRN, str(n)),), name=f"Name{n}", born="1970-01-01") for n in numbers]
        assert all(one.is_new for one in patients.enrol(SERVER, entries))
        return len(queries)

    assert counted(range(1, 2)) == counted(range(2, 30)) > 0

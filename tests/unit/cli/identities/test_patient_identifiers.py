"""`identity import-identifiers`: a hospital's identifiers, sealed in its home."""

from pathlib import Path

import pytest

from p2pledger.custodian.patients.index import PeopleTable, Person, read_people
from p2pledger.custodian.service.database import Tables
from p2pledger.home.home import Home
from p2pledger.wallet.keyring import Custodian
from tests.support.client.town import NAMES, Town, run, said

PID, OTHER = "ab" * 16, "cd" * 16


def test_a_table_of_identifiers_is_kept_and_found(town: Town) -> None:
    """Ours and those of another custodian; a later table replaces what it names again."""
    rows = f"system,value,pid,custodian\nurn:mrn,1,{OTHER},\nurn:mrn,2,{OTHER},{NAMES[1]}\n"
    run("people", "import", town.file("people.csv", rows), *town.as_organisation())
    run("people", "import", town.file("more.csv", f"system,value,pid\nurn:mrn,1,{PID}\n"), *town.as_organisation())
    home, other = (Home.load(town.home(name), {}) for name in NAMES[:2])

    custodian = Custodian.of_box_seed(home.card.organisation, home.office().box.seed)
    people = PeopleTable(Tables(home.layout.office_tables, custodian))
    assert people.find("urn:mrn", "1") == Person(home.card.organisation, bytes.fromhex(PID))
    assert people.find("urn:mrn", "2") == Person(other.card.organisation, bytes.fromhex(OTHER))
    assert people.find("urn:mrn", "3") is None
    stored = home.layout.office_tables.read_bytes()
    assert b"urn:mrn" not in stored and bytes.fromhex(PID) not in stored
    assert home.layout.office_tables.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("slash", ["", "/"])
@pytest.mark.parametrize("value", ["p1", "Patient/p1", "https://ehr.example/fhir/Patient/p1"])
def test_a_table_is_read_as_it_was_exported(tmp_path: Path, slash: str, value: str) -> None:
    """With a further column, a repeated row, and the server, the patient and the member each spelt in another way."""
    server, member = "https://ehr.example/fhir", bytes([7]) * 16
    text = "Ward,System,Value,PID,Custodian\n" + f"3,{server}{slash},{value},{PID.upper()},LAKESIDE\n" * 2
    people = PeopleTable(Tables(tmp_path / "office.db", Custodian.of_box_seed(bytes(16), bytes(32))))
    people.enter(read_people(text, bytes(16), {"Lakeside": member}))
    for system in (server, f"{server}/"):
        assert people.find(system, "p1") == Person(member, bytes.fromhex(PID))
        assert people.name(system, bytes.fromhex(PID)) == "p1"


def test_a_wrong_row_is_named_and_nothing_is_kept(town: Town) -> None:
    for row, words in (
        ("urn:mrn,1,abc,", "line 3: the pid is not 32 hexadecimal digits"),
        (f"urn:mrn,1.23457E+11,{PID},", "line 3: a spreadsheet has rounded the value"),
        (f"urn:mrn,1,{PID},,Ann", "line 3: there are more values than columns"),
        (f"urn:mrn,1,{PID},Nobody", "line 3: no member is called 'Nobody'"),
        (f"urn:mrn,0,{OTHER},", "line 3: the value is empty, or an earlier line gives it to another patient"),
        (f'urn:mrn,1,{PID},"', "not a valid CSV table"),
    ):
        file = town.file("people.csv", f"system,value,pid,custodian\nurn:mrn,0,{PID},\n{row}\n")
        assert words in said(run("people", "import", file, *town.as_organisation(NAMES[2]), expect=2))
    assert not (town.home(NAMES[2]) / "office.db").exists()

"""A table of patients says the same however a spreadsheet saves it, or which line is wrong."""

from pathlib import Path

import pytest

from p2pledger.cli.records.patients import patients_given
from p2pledger.custodian.patients.index import read_people
from p2pledger.custodian.staff.staff_list import read_staff
from p2pledger.primitives.errors import InvalidInput

ONE, TWO = "01" * 16, "02" * 16


@pytest.mark.parametrize(
    "text",
    [
        f"0042,{ONE}\nMüller,{TWO}\n",
        f"id,card\n0042,{ONE}\nMüller,{TWO}",
        f"FHIR id,pid\nPatient/0042,{ONE}\nMüller,{TWO}",
        f"Patients, March\nPatient_ID;Card\n0042;{ONE}\nMüller;{TWO}",
        f"sep=\n0042,{ONE}\nMüller,{TWO}",
        f"sep=;\r\nID;Card\r\n0042;{ONE}\r\n\r\n Müller ;{TWO}\r\n",
        f'Patients of ward 3,,,\n,,,\nName,Card,ID,\n"Doe, J.",{ONE},0042,\nM,{TWO},Müller,\n',
        f'id\tcard\n0042\t{ONE}\n"Müller"\t{TWO}\n',
    ],
)
def test_a_table_as_spreadsheets_save_it(tmp_path: Path, text: str) -> None:
    table = tmp_path / "patients.csv"
    table.write_text(text, encoding="utf-8-sig", newline="")
    assert patients_given([], table) == {"0042": (bytes.fromhex(ONE), None), "Müller": (bytes.fromhex(TWO), None)}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("sep=", "has no rows"),
        ("", "has no rows"),
        ("id,card\n", "has no rows"),
        (f"id,card\n7,{ONE}\n8,\n", "line 3: the columns are id, card, and none may be empty"),
        ("7,,more\n", "line 1: the columns are id, card"),
        (f"id,card\n7,{ONE}\n7,{TWO}\n", "line 3: patient '7' is listed more than once"),
        ("id,card\n7,absent.card\n", "line 2: .*absent.card does not exist"),
        (f'id,card\n"7,{ONE}\n', "line 2: unexpected end of data"),
    ],
)
def test_a_wrong_line_is_named(tmp_path: Path, text: str, said: str) -> None:
    table = tmp_path / "patients.csv"
    table.write_text(text)
    with pytest.raises(InvalidInput, match=said):
        patients_given([], table)


@pytest.mark.parametrize("mark", ",;\t")
@pytest.mark.parametrize("end", ["\r\n", "\r"])
def test_tables_of_staff_and_people_are_read_in_the_same_forms(mark: str, end: str) -> None:
    def saved(text: str) -> str:
        return f"Ward 3,,\n\n{text}\n,,\n".replace(",", mark).replace("\n", end)

    assert read_staff(saved("Role,Subject,Until,\nnurse,#7,,")).contracts.keys() == {"#7"}
    (found,) = read_people(saved(f"System,PID,Value\nurn:mrn,{ONE},007"), bytes(16), {}).items()
    assert (found[0], found[1].pid.hex()) == (("urn:mrn", "007"), ONE)

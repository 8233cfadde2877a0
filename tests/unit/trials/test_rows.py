"""The same data from any export are the same rows, and what is no table says where it goes wrong."""

import json
from pathlib import Path

import pytest

from p2pledger.primitives.errors import InvalidInput
from p2pledger.trials.rows import Row, read_rows_of

COLUMNS = [{"name": "USUBJID"}, {"name": "PAIN"}]
ODM = """<?xml version="1.0" encoding="UTF-8"?>
<ODM xmlns="http://www.cdisc.org/ns/odm/v1.3"><ClinicalData StudyOID="S">
<SubjectData SubjectKey="P1"><StudyEventData StudyEventOID="VISIT1"><FormData FormOID="F">
<ItemGroupData ItemGroupOID="G"><ItemData ItemOID="PAIN" Value="40"/></ItemGroupData>
<ItemGroupData ItemGroupOID="H"><ItemDataInteger ItemOID="SLEEP" Value="7"/></ItemGroupData>
</FormData></StudyEventData></SubjectData></ClinicalData></ODM>"""


def rows(folder: Path, data: str | bytes, participant: str | None = None) -> list[Row]:
    path = folder / "export"
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    return list(read_rows_of(path, participant))


def test_csv_however_it_was_saved(tmp_path: Path) -> None:
    """REDCap's export as it is, and as Excel, Windows and old programs save it again."""
    plain = 'record_id,redcap_event_name,note\nP1,visit_1,"two\nlines, a comma"\nP2,visit_1,\n'
    expected = rows(tmp_path, plain)
    assert [row.participant for row in expected] == ["P1", "P2"]
    assert expected[0].values["note"] == "two\nlines, a comma"
    for text in (
        plain.replace("\n", "\r\n"),
        plain.replace("\n", "\r"),
        "\ufeff" + plain,
        "sep=,\n" + plain,
        plain + "\n\n",
        plain.rstrip("\n"),
    ):
        assert rows(tmp_path, text) == expected, text[:20]
    assert rows(tmp_path, plain.encode("utf-16")) == expected


def test_dataset_json_whole_and_in_lines(tmp_path: Path) -> None:
    """CDISC's two forms say the same."""
    whole = json.dumps({"columns": COLUMNS, "rows": [["P1", 40], ["P2", None]]})
    lines = "\n".join(map(json.dumps, ({"columns": COLUMNS}, ["P1", 40], ["P2", None])))
    expected = [Row("P1", {"USUBJID": "P1", "PAIN": 40}), Row("P2", {"USUBJID": "P2", "PAIN": None})]
    for text in (whole, json.dumps(json.loads(whole), indent=1), lines):
        assert rows(tmp_path, text) == expected


def test_odm_has_a_row_for_each_group(tmp_path: Path) -> None:
    """With whom, when and by which form."""
    found = rows(tmp_path, ODM)
    assert [row.participant for row in found] == ["P1", "P1"]
    assert found[0].values == {"StudyEventOID": "VISIT1", "StudyEventRepeatKey": None, "FormOID": "F", "PAIN": "40"}
    assert found[1].values["SLEEP"] == "7"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("name,pain\nP1,40\n", "--participant"),
        ("record_id,pain\nP1,40,5\n", "line 2: 3 values for 2 columns"),
        ("record_id,pain\n,40\n", "nobody's row"),
        ("record_id,pain,pain\nP1,1,2\n", "same name"),
        ('record_id,note\nP1,"open\n', "line"),
        ("", "--participant"),
        ('{"columns": [{"name": "USUBJID"}], "rows": [["P1", 2]]}', "row 1"),
        ('{"columns": [{"name": "USUBJID"}], "rows": [[["P1"]]]}', "neither text nor a number"),
        ('{"rows": []}', "columns with names"),
        ('{"columns": 1, "rows"', "no Dataset-JSON"),
        (ODM[:-20], "no ODM"),
        ('<!DOCTYPE x [<!ENTITY a "aaaa">]><ODM>&a;</ODM>', "entities"),
    ],
)
def test_what_is_no_table(tmp_path: Path, text: str, words: str) -> None:
    """File, place and reason."""
    with pytest.raises(InvalidInput, match=words):
        rows(tmp_path, text)


def test_another_column_can_say_whose_a_row_is(tmp_path: Path) -> None:
    """In any case of letters."""
    assert [row.participant for row in rows(tmp_path, "Patient,pain\nP1,40\n", "patient")] == ["P1"]

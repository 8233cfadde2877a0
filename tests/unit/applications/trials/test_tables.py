"""CSV, REDCap and Dataset-JSON exports: everything they say is committed, or they are refused with place and reason."""

import csv
import gzip
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.applications.trials import rows as rows_module
from p2pledger.primitives.errors import InvalidInput
from tests.unit.applications.trials.exports import committed, is_noticed, rows

REDCAP = 'record_id,redcap_event_name,note\nP1,visit_1,"two\nlines, a comma"\nP2,visit_1,\n'
HEADER = {  # Every member of the Dataset-JSON 1.1 schema.
    "datasetJSONCreationDateTime": "2026-03-01T08:00:00",
    "datasetJSONVersion": "1.1.0",
    "fileOID": "example.org/vs",
    "dbLastModifiedDateTime": "2026-02-28T08:00:00",
    "originator": "Sponsor",
    "sourceSystem": {"name": "EDC", "version": "9"},
    "studyOID": "S",
    "metaDataVersionOID": "MDV.1",
    "metaDataRef": "define.xml",
    "itemGroupOID": "IG.VS",
    "records": 2,
    "name": "VS",
    "label": "Vital Signs",
    "columns": [
        {"itemOID": "IT.USUBJID", "name": "USUBJID", "label": "Subject", "dataType": "string", "keySequence": 1},
        {"itemOID": "IT.WEIGHT", "name": "WEIGHT", "label": "Weight (kg)", "dataType": "float", "length": 8},
        {"itemOID": "IT.DAY", "name": "DAY", "label": "Day", "dataType": "date", "targetDataType": "integer"},
        {"itemOID": "IT.DONE", "name": "DONE", "label": "Done", "dataType": "boolean", "displayFormat": "1."},
    ],
}
CELLS = [["P1", 70.5, "2026-01-05", True], ["P2", 82, None, False]]
DATASET = {**HEADER, "rows": CELLS}
NDJSON = "".join(json.dumps(line) + "\n" for line in (HEADER, *CELLS))
DATASET_1_0 = {
    "creationDateTime": "2026-03-01T08:00:00",
    "datasetJSONVersion": "1.0.0",
    "clinicalData": {
        "studyOID": "S",
        "metaDataVersionOID": "MDV.1",
        "itemGroupData": {
            "IG.VS": {
                "records": 1,
                "name": "VS",
                "label": "Vital Signs",
                "items": [
                    {"OID": "ITEMGROUPDATASEQ", "name": "ITEMGROUPDATASEQ", "label": "Record", "type": "integer"},
                    {"OID": "IT.USUBJID", "name": "USUBJID", "label": "Subject", "type": "string"},
                ],
                "itemData": [[1, "P1"]],
            }
        },
    },
}


def changes(value: Any, name: object = None) -> Iterator[tuple[object, Any]]:
    """Yield a copy of a JSON value for each of its scalars, with that scalar changed, and the scalar's key."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from ((changed, {**value, key: new}) for changed, new in changes(member, key))
    elif isinstance(value, list):
        for at, member in enumerate(value):
            yield from ((changed, [*value[:at], new, *value[at + 1 :]]) for changed, new in changes(member, name))
    elif isinstance(value, bool):
        yield name, int(value)
    else:
        yield name, "" if value is None else value + ("x" if isinstance(value, str) else 1)


def test_csv_gives_the_same_rows_however_it_was_saved(tmp_path: Path) -> None:
    expected = rows(tmp_path, REDCAP)
    assert [row.participant for row in expected] == ["P1", "P2"]
    assert expected[0].values["note"] == "two\nlines, a comma"
    for data in (
        REDCAP.replace("\n", "\r\n"),
        REDCAP.replace("\n", "\r"),
        "\ufeff" + REDCAP,
        "sep=,\n" + REDCAP,
        "\n \n" + REDCAP + "\n   \n,,\n",
        REDCAP.rstrip("\n"),
        REDCAP.encode("utf-16"),
        gzip.compress(REDCAP.encode()),
        *(REDCAP.replace(",", mark).replace(f"{mark} ", ", ") for mark in ";\t|^"),
        'record_id,redcap_event_name,note,,\nP1,visit_1,"two\nlines, a comma",,\nP2,visit_1,,,\n',
    ):
        assert rows(tmp_path, data) == expected, data[:20]


def test_an_export_in_latin_1_commits_to_the_same_rows_as_in_utf_8(tmp_path: Path) -> None:
    text = "record_id,Größe\nP1,5 µg à 37 °C\n"
    assert committed(tmp_path, text.encode("latin-1")) == committed(tmp_path, text)


def test_a_caret_separates_only_where_nothing_else_does(tmp_path: Path) -> None:
    assert committed(tmp_path, "record_id,m^id^2^3\n1,2\n") == {b'["1",{"m^id^2^3":"2","record_id":"1"}]'}


def test_csv_rows_are_encoded_as_in_release_0_2_0(tmp_path: Path) -> None:
    assert committed(tmp_path, "record_id,pain\n007, 4.0\n") == {b'["007",{"pain":" 4.0","record_id":"007"}]'}


def test_every_character_of_a_csv_export_is_committed(tmp_path: Path) -> None:
    text = "Record ID,Pain,Complete?,Sleep,Complete?,\n1,70,Complete,7,Incomplete,stray\n"
    original = committed(tmp_path, text)
    assert [at for at in range(len(text)) if not is_noticed(tmp_path, original, f"{text[:at]}#{text[at + 1 :]}")] == []


def test_redcap_labels_may_repeat_and_contain_separators(tmp_path: Path) -> None:
    (row,) = rows(tmp_path, "Record ID;Pain, worst, last, week;Complete?;Complete?\n1;7,5;Complete;Incomplete\n")
    assert row.participant == "1"
    assert list(row.values.items())[1:] == [
        ("Pain, worst, last, week", "7,5"),
        ("Complete?", "Complete"),
        ("Complete?#2", "Incomplete"),
    ]


def test_redcap_json_and_xml_give_the_same_rows_as_its_csv(tmp_path: Path) -> None:
    expected = rows(tmp_path, REDCAP)
    records = [row.values for row in expected]
    items = ("".join(f"<{name}><![CDATA[{value}]]></{name}>" for name, value in one.items()) for one in records)
    xml = '<?xml version="1.0" encoding="UTF-8" ?>\n<records>\n<item>' + "</item>\n<item>".join(items)
    assert rows(tmp_path, json.dumps(records)) == rows(tmp_path, xml + "</item>\n</records>") == expected


@pytest.mark.parametrize(
    ("text", "option"),
    [
        ("pain,Patient\n40,P1\n", "patient"),
        ("study_id,pain,baseline_complete\nP1,40,2\n", None),
        ("Screening number,Pain,Complete?\nP1,40,Complete\n", None),
        ("record,field_name,value\nP1,pain,40\n", None),
    ],
)
def test_the_participant_column_is_found(tmp_path: Path, text: str, option: str | None) -> None:
    assert [row.participant for row in rows(tmp_path, text, option)] == ["P1"]


@pytest.mark.parametrize(
    "name",
    ["Total", "TOTAL:", "Grand Total", "Site A total", "Total (n=2)", "Summe", "Mean (SD)", "All sites", "N = 2"],
)
def test_a_summary_row_is_refused(tmp_path: Path, name: str) -> None:
    with pytest.raises(InvalidInput, match="line 3: this is a total"):
        rows(tmp_path, f"record_id,pain\nP1,40\n{name},40\n")


@pytest.mark.parametrize("name", ["TOTAL-001", "SUM01", "ALL 17", "Max", "#12", "01 002 003"])
def test_an_id_that_resembles_a_summary_is_kept(tmp_path: Path, name: str) -> None:
    assert rows(tmp_path, f"record_id,pain\n{name},40\n")[0].participant == name


def test_dataset_json_gives_the_same_rows_in_every_form(tmp_path: Path) -> None:
    expected = rows(tmp_path, NDJSON)
    assert [list(row.values.values()) for row in expected] == CELLS
    for text in (json.dumps(DATASET), json.dumps(DATASET, indent=1, sort_keys=True), NDJSON.replace("82", "82.0")):
        assert [row.bytes for row in rows(tmp_path, text)] == [row.bytes for row in expected]


@pytest.mark.parametrize(
    ("document", "stamps"),
    [
        (DATASET, ["datasetJSONCreationDateTime", "fileOID", "dbLastModifiedDateTime", "version"]),
        (DATASET_1_0, ["creationDateTime"]),
        ([{"record_id": "1", "pain": 70, "sleep": None, "done": True}], []),
    ],
    ids=["Dataset-JSON 1.1", "Dataset-JSON 1.0", "REDCap"],
)
def test_every_json_value_but_the_export_stamps_is_committed(tmp_path: Path, document: Any, stamps: list[str]) -> None:
    original = committed(tmp_path, json.dumps(document))
    assert [name for name, new in changes(document) if not is_noticed(tmp_path, original, json.dumps(new))] == stamps


def test_digits_beyond_a_float_are_committed(tmp_path: Path) -> None:
    assert is_noticed(tmp_path, committed(tmp_path, NDJSON), NDJSON.replace("70.5", "70.50000000000000000001"))


@pytest.mark.parametrize("text", [NDJSON, json.dumps(DATASET)], ids=["NDJSON", "JSON"])
def test_dataset_json_that_is_cut_off_anywhere_is_refused(tmp_path: Path, text: str) -> None:
    for length in range(len(text) - 120, len(text.rstrip())):
        with pytest.raises(InvalidInput, match="incomplete"):
            rows(tmp_path, text[:length])


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("name,pain\nP1,40\n", "--participant"),
        ("Walking study\n\nrecord_id;pain\nP1;40\n", "line 3: this looks like the header"),
        ("record_id,pain\nP1,40,5\n", "line 2: 3 values for 2 columns"),
        ("record_id,pain\n,40\n", "line 2: the participant id is empty"),
        ("record_id,pain,pain,pain#2\nP1,1,2,3\n", "same name"),
        ('record_id,note\nP1,"open\n', "line 2: not valid CSV"),
        ("record_id,pain\nP1,4\0\0\0", "line 2: found NUL"),
        ("record_id,pain\nRecord ID,Pain\nP1,40\n", "line 2: this is a second header"),
        ("record_id,pain\nP1,40\nExported on 1 March,\n", "line 3: this is a note"),
        *((text, "has no rows") for text in ("", " \n", "record_id,pain\n", "[]", "<records/>")),
        (json.dumps({**HEADER, "records": 0, "rows": []}), "has no rows"),
        (json.dumps({**DATASET, "records": 1}), "declares 1 record but contains 2"),
        (json.dumps({**DATASET, "records": "2"}), "not a whole number"),
        (NDJSON.replace('"records": 2, ', ""), "lacks 'records'"),
        (json.dumps(DATASET) + '\n["P3", 1, null, true]', "Extra data"),
        (NDJSON.replace('"DAY"', '"DONE"'), "same name"),
        (NDJSON.replace("70.5", "1e999"), "line 2 .* too large"),
        (NDJSON.replace("P1", "\\ud800"), "surrogate"),
        ('{"columns": [{"name": "USUBJID"}], "rows": [["P1", 2]]}', "row 1"),
        ('{"columns": [{"name": "USUBJID"}], "rows": [[["P1"]]]}', "neither text nor a number"),
        ('{"columns": [{"name": "USUBJID"}], "rows": 1}', "not a list"),
        ('{"error": "You do not have permissions to use the API"}', "columns with names"),
        ('[{"record_id": "1"}, {"pain": "7"}]', "row 2: the participant field is missing"),
        ('[{"record_id": "1", "pain": "7", "pain": "1"}]', "'pain'"),
        ('<records><item><id>1</id><dose unit="g">5</dose></item></records>', "line 1: .* plain fields"),
    ],
    ids=lambda value: value[-24:],
)
def test_a_bad_table_is_refused_with_place_and_reason(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        rows(tmp_path, text)


def test_a_file_without_a_header_is_not_quoted_in_the_error(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="--participant") as error:
        rows(tmp_path, "Ann Example,HIV\n")
    assert "Ann" not in str(error.value)


def test_long_text_is_read_up_to_the_row_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usual_limit = csv.field_size_limit()
    text = f"record_id,note\nP1,{'x' * 2 * usual_limit}\n"
    assert len(str(rows(tmp_path, text)[0].values["note"])) == 2 * usual_limit == 2 * csv.field_size_limit()
    monkeypatch.setattr(rows_module, "ROW_CHARACTERS_MAX", 2 * usual_limit + 20)
    with pytest.raises(InvalidInput, match="line 2: the row is larger"):
        rows(tmp_path, text)

"""Unknown codes and security labels are counted, and listed in a file that the organisation fills in."""

from p2pledger.custodian.ingest import unclassified
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.fhir.spans import ExtractedResource

CAMPUS = {"meta": {"security": [{"system": "urn:campus", "code": "north", "display": "North"}]}}


def result(code, display="", system="urn:lab", patient="ann", **more):
    concept = {"coding": [{"system": system, "code": code, "display": display}], "text": "for Mrs Roe"}
    about = {"subject": {"reference": f"Patient/{patient}"}}
    return ExtractedResource(0, b"{}", {"resourceType": "Observation", "code": concept, **about, **more})


def report(folder, *items):
    survey = CodeSurvey(LabellingPolicy.of_folder(folder).tables)
    survey.add(items)
    return survey.report(folder)


def test_the_share_and_the_most_frequent_are_reported_and_the_file_decides(tmp_path):
    folder, known = tmp_path / "labels", result("2823-3", system="http://loinc.org", **CAMPUS)
    items = [result("B"), result("A", "Panel 7"), result("A", "Panel 7", patient="ben"), known]
    path = tmp_path / "unclassified.csv"
    lines = [" ".join(line.split()) for line in report(folder, *items)]
    assert lines[0].startswith("no sensitivity table knows 3 of 4 codes (75%) in 4 records")
    assert (lines[1:3], lines[4]) == (["2 urn:lab A Panel 7", "1 urn:lab B"], "1 tag:urn:campus north")
    assert "Roe" not in path.read_text()
    assert LabellingPolicy.of_folder(folder).names == LabellingPolicy().names
    assert LabellingPolicy.of_folder(folder).label(items).labels == [("N",)] * 3 + [("R",)]
    path.write_text(path.read_text().replace("A,?", "A,HIV").replace("north,?", "north,N"))
    policy = LabellingPolicy.of_folder(folder)
    assert policy.label(items).labels == [("N",), ("HIV", "R"), ("HIV", "R"), ("N",)]
    assert "2 of 5 codes" in report(folder, *items, result("C"))[0]
    assert path.read_text().count("urn:lab") == 3
    assert LabellingPolicy.of_folder(folder).names == policy.names


def test_a_name_that_only_one_patient_has_is_neither_printed_nor_written(tmp_path):
    own = [result("MISC", "Rash of Mrs Roe")] * 2
    lines = report(tmp_path / "labels", *own, *(result("MISC", "Other", patient=one) for one in ("ann", "ben")))
    text = (tmp_path / "unclassified.csv").read_text()
    assert "MISC,?,4,Other" in text and "Roe" not in f"{lines}{text}"
    survey = CodeSurvey(LabellingPolicy().tables)
    survey.add([result("X", "Mrs Roe", patient=alias) for alias in ("ann", "7")], "ann")
    assert "Roe" not in str(survey.report(tmp_path / "labels"))


def test_a_file_that_a_spreadsheet_has_saved_keeps_its_rows_and_columns(tmp_path):
    path, saved = tmp_path / "unclassified.csv", "Label;By;Code System;Code;name\r\nPSY;Roe;urn:lab;A;"
    path.write_text(f"{saved}\r\n", "utf-16")
    odd = [result("B;1", "=1+1\nx", patient=one) for one in ("ann", "ben")]
    report(tmp_path / "labels", result("A"), *odd, result("*"), result("D", system="text"))
    assert path.read_bytes().decode() == f'{saved}\n?;;urn:lab;"B;1"; =1+1 x\n'


def test_only_the_most_frequent_codes_wait_in_the_file_but_every_security_label(tmp_path, monkeypatch):
    monkeypatch.setattr(unclassified, "_UNDECIDED_MAX", 1)
    assert "Another 1 will be listed" in report(tmp_path / "labels", result("A"), result("B"), result("B"))[-1]
    report(tmp_path / "labels", result("A", **CAMPUS))
    rows = (tmp_path / "unclassified.csv").read_text().splitlines()[-2:]
    assert rows == ["urn:lab,B,?,2,", "tag:urn:campus,north,?,1,"]


def test_nothing_is_written_if_all_is_known_and_a_failure_to_write_is_reported(tmp_path):
    assert "0 of 1 code " in report(tmp_path / "labels", result("2823-3", system="http://loinc.org"))[0]
    assert not [*tmp_path.iterdir()]
    (tmp_path / "file").touch()
    assert "could not be listed" in report(tmp_path / "file" / "labels", result("A"))[-1]

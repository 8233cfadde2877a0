"""Unknown codes and security labels are counted, and listed in a file that the organisation fills in."""

import pytest

from p2pledger.custodian.ingest import unclassified_file
from p2pledger.custodian.ingest.label_findings import label_findings
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.health.fhir.spans import ExtractedResource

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
    assert (lines[1:3], lines[5]) == (["2 urn:lab A Panel 7", "1 urn:lab B"], "1 tag:urn:campus north")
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
    assert path.read_bytes().decode() == f'\ufeff{saved}\r\n?;;urn:lab;"B;1";\'=1+1 x\r\n'


def test_only_the_most_frequent_codes_wait_in_the_file_but_every_security_label(tmp_path, monkeypatch):
    monkeypatch.setattr(unclassified_file, "_UNDECIDED_MAX", 1)
    assert "Another 1 will be listed" in report(tmp_path / "labels", result("A"), result("B"), result("B"))[-1]
    report(tmp_path / "labels", result("A", **CAMPUS))
    rows = (tmp_path / "unclassified.csv").read_text().splitlines()[-2:]
    assert rows == ["urn:lab,B,?,2,", "tag:urn:campus,north,?,1,"]


def test_nothing_is_written_if_all_is_known_and_a_failure_to_write_is_reported(tmp_path):
    assert "0 of 1 code " in report(tmp_path / "labels", result("2823-3", system="http://loinc.org"))[0]
    assert not [*tmp_path.iterdir()]
    (tmp_path / "file").touch()
    assert "could not be listed" in report(tmp_path / "file" / "labels", result("A"))[-1]


def test_a_code_that_looks_like_a_formula_is_escaped_and_can_still_be_classified(tmp_path):
    items, path = [result("-1;=2", "x;=1+1;", patient=one) for one in ("ann", "ben")], tmp_path / "unclassified.csv"
    for _ in range(2):
        report(tmp_path / "labels", *items)
    assert path.read_text().splitlines()[3:] == ["""urn:lab,"'-1;'=2",?,2,"x;'=1+1;\""""]
    path.write_text(path.read_text().replace(",?,", ",HIV,"))
    assert LabellingPolicy.of_folder(tmp_path / "labels").label(items[:1]).labels == [("HIV", "R")]


@pytest.mark.parametrize(
    ("title", "codes"),
    [
        ("ICD-10", "B24 I10 E11.90"),
        ("ATC", "J05AR03 B01AA04"),
        ("ICD-9-CM", "042 401.9"),
        ("SNOMED CT", "86406008 38341003"),
        ("LOINC", "75622-1 2823-3"),
    ],
)
def test_the_proposed_row_makes_a_local_name_of_a_classification_work(tmp_path, title, codes):
    folder, items = tmp_path / "labels", [*map(result, codes.split())]
    serial = [result(code, system=f"urn:{code[0]}") for code in ("A01", "A02", "101", "102")]
    assert [line.strip() for line in report(folder, *items, *serial) if ",*," in line] == [f"urn:lab,*,{title}"]
    folder.mkdir()
    (folder / "systems.csv").write_text(f"urn:lab,*,{title}")
    assert LabellingPolicy.of_folder(folder).label(items).labels[:2] == [("HIV", "R"), ("N",)]


def findings(folder, *items):
    policy = LabellingPolicy.of_folder(folder)
    (survey := CodeSurvey(policy.tables, policy.ask)).add(items)
    return " ".join(one.reason for one in label_findings(policy, survey, folder))


def test_too_many_unclassified_records_are_a_fault_until_the_hospital_accepts_or_classifies_them(tmp_path):
    (folder := tmp_path / "labels").mkdir()
    known = [result("2823-3", system="http://loinc.org")] * 9
    local, text = result("A", category=[known[0].resource["code"]]), result("")
    assert not findings(folder, *known, local)
    assert "no table classifies 2 of 11 clinical records (18%)" in findings(folder, *known, local, text)
    (folder / "settings.toml").write_text("unclassified_percent_max = 20", "utf-8-sig")
    assert not findings(folder, *known, local, text) and findings(folder, local)
    (folder / "ask").write_text("#!/bin/sh\nsed s/.*/N/")
    (folder / "ask").chmod(0o700)
    assert not findings(folder, local)


def test_a_security_label_that_was_seen_once_is_a_fault_until_it_is_classified(tmp_path):
    (folder := tmp_path / "labels").mkdir()
    report(folder, result("A", **CAMPUS))
    assert "not understood: tag:urn:campus,north" in findings(folder)
    (folder / "own.csv").write_text("tag:urn:campus,*,R")
    assert not findings(folder)

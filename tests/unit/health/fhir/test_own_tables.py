"""A hospital's damaged table stays in force and names its faults, and tables that were built earlier still load."""

import json

import pytest

from p2pledger.health.fhir.code_systems import ICD_9_CM, LOINC, SNOMED
from p2pledger.health.fhir.code_tables import judge, look_up
from p2pledger.health.fhir.own_tables import read_table, read_value_set
from p2pledger.health.fhir.table_files import TableFile
from p2pledger.primitives.errors import InvalidInput

FORMAT_1 = """
format = 1
source = "loinc.zip"
date = "2027-01-01"
licence = "Test data"
reads_names = true

[codes."http://loinc.org"]
"HIV+STD" = '''
1-8
'''

[names]
"HIV" = '''
^ sida $
'''

[ordinary]
"http://loinc.org" = '''
2-6 3-4
4-2
'''
"""


@pytest.mark.parametrize(
    ("system", "whole", "damaged"),
    [
        (SNOMED, "10939881000119105", "1.09399E+16"),
        (SNOMED, "10939881000119105", "10939881000119100"),
        (LOINC, "5221-7", "Jul-21"),
        (LOINC, "LA6576-8", "5221-07-01"),
        (LOINC, "75*", "75622-0"),
        (ICD_9_CM, "042", "42"),
        ("urn:lab", "1E5", "01. Mrz"),
    ],
)
def test_a_code_that_a_spreadsheet_has_damaged_is_reported_with_its_line(system, whole, damaged):
    table = read_table(f"{system},{whole},HIV\n{system},{damaged},HIV\n", "own.csv")
    (problem,) = table.problems
    assert problem.startswith(f"own.csv, line 2: '{damaged}' ")
    assert look_up(system, whole, [table]) == ("HIV",)


@pytest.mark.parametrize(
    ("signs", "is_partial"),
    [
        ({"total": 3, "offset": 0}, True),
        ({"offset": 2}, True),
        ({"parameter": [{"name": "count", "valueInteger": 2}]}, True),
        ({"total": 2, "parameter": [{"name": "count", "valueInteger": 2}]}, False),
        ({}, False),
    ],
)
def test_one_page_of_a_value_set_is_reported(signs, is_partial):
    expansion = signs | {"contains": [{"system": "urn:lab", "code": code} for code in "AB"]}
    table = read_value_set(json.dumps({"resourceType": "ValueSet", "expansion": expansion}), "HIV.json", "HIV")
    assert ("only a part" in str(table.problems)) == is_partial


def test_a_built_table_of_format_1_loads_and_a_later_format_is_refused():
    tables = [TableFile.parse(FORMAT_1, "loinc.toml").table("loinc.toml")]
    found = [look_up(LOINC, code, tables) for code in ("1-8", "2-6", "3-4", "4-2", "3-", "2-6 3-4")]
    assert found == [("HIV", "STD"), *[("N",)] * 3, None, None]
    assert judge({"code": {"text": "SIDA"}}, tables)[0] == {"HIV"}
    with pytest.raises(InvalidInput, match="format"):
        TableFile.parse(FORMAT_1.replace("format = 1", "format = 2"), "loinc.toml")

"""The gateway's `$summary` passes the cases in `cases.json`, which `web/tests/clinical-cases.test.ts` runs too.

A case has the `records` of one hospital, perhaps those of another (`elsewhere`), and what must hold for their ids:

    current, overdue, negations    exactly these are current, are past their end, or deny an allergy
    medicines                      the rows of the list of medicines, each with its leading record first
    unmatched                      the stops that are shown although they are on no row
    latest, replaced               the values that count for each test, and the reports that they replace
    alerts                         the kind of each alert
    says, saysNot                  texts that a record's row has, in this order, or must not have
"""

import json
import re
from pathlib import Path

import pytest

from p2pledger.gateway.api.responses.ips_rows import cells_of
from p2pledger.gateway.operations.summary_sections import (
    OVERDUE,
    REPLACED,
    SECTIONS,
    UNMATCHED_STOP,
    SummaryChart,
    SummaryRecord,
)
from p2pledger.health.fhir.clinical.alerts import alert_kind
from p2pledger.health.fhir.clinical.allergies import is_negation
from p2pledger.health.fhir.clinical.medicines import MedicineRecord, reconcile
from p2pledger.health.fhir.clinical.results import latest_places, result_facts
from p2pledger.health.fhir.clinical.status import is_current
from p2pledger.health.fhir.dates import instants
from tests.unit.health.fhir.clinical.export_codes import FILE, exported

TABLE = json.loads(Path(__file__).with_name("cases.json").read_text("utf-8"))
NOW_MS = instants(TABLE["now"], "now")[0]


def chart_of(case, direction):
    records = [
        SummaryRecord(f"{one['resourceType']}/{one['id']}", one, hospital)
        for hospital in ("records", "elsewhere")
        for one in case.get(hospital, ())
    ]
    return SummaryChart(records[::direction], NOW_MS, {one.name: one.resource for one in records}, TABLE["server"])


def ids(records):
    return sorted(one.resource["id"] for one in records)


def findings(chart):
    rows = [row for section in SECTIONS for row in section.rows(chart)]
    listed, replaced = {row.record for row in rows}, {row.record for row in rows if REPLACED in row.remarks}
    orders = chart.of_types("MedicationRequest", "MedicationStatement")
    drugs = reconcile([MedicineRecord(x.resource, x.hospital, chart.product_of(x.resource)) for x in orders], NOW_MS)
    unmatched = {row.record for row in rows if UNMATCHED_STOP in row.remarks}
    assert ids(one for row in drugs for one in row) == ids(listed.intersection(orders) - unmatched)
    results = chart.of_types("Observation")
    latest = {results[place] for place in latest_places([result_facts(one.resource) for one in results])}
    return {
        "current": ids(one for one in listed if is_current(one.resource, NOW_MS)),
        "overdue": ids(row.record for row in rows if OVERDUE in row.remarks),
        "negations": ids(one for one in chart.of_types("AllergyIntolerance") if is_negation(one.resource)),
        "medicines": sorted([lead.resource["id"], *ids(others)] for lead, *others in drugs),
        "unmatched": ids(unmatched),
        "latest": ids((listed & latest) - replaced),
        "replaced": ids(replaced),
        "alerts": {one.resource["id"]: kind for one in listed if (kind := alert_kind(one.resource))},
    }, {row.record.resource["id"]: " | ".join(cells_of(row)[:2]) for row in rows}


@pytest.mark.parametrize("case", TABLE["cases"], ids=lambda case: case["name"])
def test_the_summary_passes_the_case_in_either_order_of_import(case):
    for direction in (1, -1):
        found, texts = findings(chart_of(case, direction))
        assert case.keys() <= {*found, "name", "records", "elsewhere", "says", "saysNot"}
        for name in found.keys() & case.keys():
            assert found[name] == (case[name] if name == "alerts" else sorted(case[name])), name
        for name, parts in case.get("says", {}).items():
            pattern = ".*".join(map(re.escape, parts))
            assert re.search(pattern, texts[name], re.IGNORECASE), texts[name]
        for name, parts in case.get("saysNot", {}).items():
            assert not any(part.lower() in texts[name].lower() for part in parts), texts[name]


def test_the_browser_has_the_same_codes():
    assert FILE.read_text("utf-8") == exported(), "run: python -m tests.unit.health.fhir.clinical.export_codes"


def test_each_hazard_names_tests_that_exist():
    root = Path(__file__).parents[5]
    rows = re.findall(r"^\| HF?\d+ \|.*", (root / "docs/hazard-log.md").read_text("utf-8"), re.MULTILINE)
    assert len(rows) > 10
    for row in rows:
        cited = re.findall(r'`([\w/.-]+\.(?:py|ts|json))`: ((?:"[^"]+"[,; ]*)+)', row.split("|")[-2])
        assert cited, row
        for path, names in cited:
            text = (root / path).read_text("utf-8").replace("_", " ")
            assert all(name in text for name in re.findall(r'"([^"]+)"', names)), (path, names)

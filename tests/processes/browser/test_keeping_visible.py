"""A patient hides a visit at the reference hospital, and keeps the allergy that was found there visible."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2pledger.demo.reference import charts
from p2pledger.demo.reference.browsing import approving_devices
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.demo.staff import CLERK
from tests.processes.browser import test_own_server
from tests.processes.browser.conftest import Visit
from tests.processes.browser.test_joining import joins

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]
person = test_own_server.person


@pytest.fixture(params=["overlay", "vault"])
def region(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Region]:
    plan = Plan(
        modes=[request.param], settings={"gateway.limits": {"request_s": 80, "decision_s": 20, "upstream_s": 60}}
    )
    with open_region(tmp_path, plan) as found, approving_devices(found.city):
        yield found


def test_only_what_she_ticks_stays_visible(region: Region, person: Visit) -> None:
    her, city = {"reference": "Patient/p1001"}, region.city
    found = {"encounter": {"reference": "Encounter/1001-visit-0"}, "clinicalStatus": {"coding": [{"code": "active"}]}}
    allergy = {"resourceType": "AllergyIntolerance", "id": "latex", "patient": her, "code": {"text": "Latex"}, **found}
    diagnosis = {"resourceType": "Condition", "id": "mole", "subject": her, "code": {"text": "Melanoma"}, **found}
    city.keep([*charts.plain("1001"), allergy, diagnosis])
    assert "Melanoma" in city.read(f"Condition?patient={city.ids['1001']}").text
    joins(patient := person(), person(CLERK), "1001")
    patient.go("Who may look")
    patient.go("Restrict access")
    patient.choose("Hide a visit from all staff")
    patient.press("Open my records")
    patient.page.get_by_role("group", name="Which visits?").get_by_role("checkbox").check()
    patient.choose("Allergy: Latex")
    patient.can_use("Keep any of these visible?")
    patient.press("Restrict this")
    patient.sees("Lift the restriction")
    until(lambda: "Melanoma" not in city.read(f"Condition?patient={city.ids['1001']}").text, "her restriction holds")
    assert "Latex" in city.read(f"AllergyIntolerance?patient={city.ids['1001']}").text

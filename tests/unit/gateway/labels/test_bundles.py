"""The patients of a list share their lookups, and nobody loses a label or a merge by that."""

from functools import partial
from math import inf

import pytest

from p2pledger.gateway.upstream import bundles
from tests.unit.gateway.enrolling import link, person
from tests.unit.gateway.place import observation
from tests.unit.gateway.sources.test_long_charts import RESTRICTED
from tests.unit.gateway.ward import WARD, admit, found, put, ref, resource

pytestmark = pytest.mark.slow
NAMES = [f"p{number}" for number in range(8)]


@pytest.fixture(autouse=True)
def patient_bundles(monkeypatch):
    monkeypatch.setattr(bundles, "_WAIT_S", inf)


async def test_a_result_inherits_from_its_report_whether_or_not_the_server_understands_lists(place, monkeypatch):
    for number, name in enumerate(NAMES):
        report = resource(f"DiagnosticReport/{name}", result=[ref(f"Observation/{name}")])
        place.patient(name, observation(name), report | (RESTRICTED if number % 2 else {}))
        place.consent(name)
    usual = place.behind.is_meant
    with monkeypatch.context() as patch:
        patch.setattr(
            place.behind,
            "is_meant",
            lambda one, asked: "," not in asked.query_params.get("patient", "") and usual(one, asked),
        )
        assert found(await place.get("Observation?status=final")) == NAMES[::2]
    assert found(await place.get("Observation?status=final")) == NAMES[::2]


async def test_every_stay_inherits_from_the_ward_that_was_looked_up_for_all(place):
    for name in NAMES:
        admit(place, name)
    put(place, resource("Location/ward"))
    assert len(found(await place.get(WARD))) == len(NAMES)
    psychiatry = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}
    put(place, resource("Location/ward", meta={"security": [psychiatry]}))
    assert found(await place.get(WARD)) == []


async def test_concurrent_lookups_of_links_are_bundled_and_each_gets_its_own(place):
    put(place, *map(person, NAMES), person("twin", link=[link("replaced-by", "p5")]))
    await place.running.upstream.capabilities()
    place.behind.asked.clear()
    entries = await bundles.gather_bundled([partial(place.running.directory.enrolment._with_linking, x) for x in NAMES])
    assert [[x.id for x in some] for some in entries] == [[one, "twin"] if one == "p5" else [one] for one in NAMES]
    assert sum("_id=" in one or "/Patient/p" in one for one in place.behind.asked) == 1

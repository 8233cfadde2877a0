"""Merged charts that the gateway reads in parts, because its limits are low or the client asks for no total.

In the end the server has no searches by reference, so that labels must be found in lists that are too long to hold.
"""

from dataclasses import replace
from datetime import date, timedelta
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, NextPage, Read, Search, Summary
from tests.privacy.oracle.readers import patient_herself
from tests.privacy.oracle.records import OURS, Link

_MERGED, _TWIN, _HIDES_YEAR, _BUSY, _CLOSED = _CHARTS = ("gus", "twin", "fay", "jan", "eva")
_KIND, _RECORDS_MAX, _UNSEARCHABLE = "Procedure", 8, "without searches by reference"
_NO_TOTAL, _NEWEST = (("_count", "3"), ("_total", "none")), (("_sort", "-date"),)
_LAB = (("category", "laboratory"),)


def generate(random: Random, seed: int) -> Stage:
    leases = ("none", "asking", "trusting")[seed % 3]
    stage = Stage(
        random, settings_for(random, page=4, records_max=_RECORDS_MAX, is_chart_long=True, leases=leases), _CHARTS
    )
    _fill(stage)
    _fill_busy_chart(stage)
    stage.grant(_CLOSED, "block", OURS, ())
    stage.grant(_HIDES_YEAR, excludes=Selection("year", "2022"))
    stage.do(steps.Join(Merge(next(stage.numbers), _MERGED, _TWIN)), A_SECOND)
    _pages(stage)
    _changes_between_pages(stage)
    _failing_pages(stage)
    _without_reverse_searches(stage)
    return stage


def _fill(stage: Stage) -> None:
    """The charts' records alternate by date, from 2021 to 2023. Some hidden ones lie together at either end."""
    for place in range(33):
        chart, day = _CHARTS[place % 3], str(date(2021, 3, 1) + timedelta(30 * place))
        label = "PSY" if place < 6 or place in (16, 30, 31, 32) else None
        stage.add(_KIND, chart, label, day=day)
        if place % 3 == 1 or place % 6 == 0:
            stage.add("Observation", chart, label, day=day, category="laboratory", code="2823-3")
    for chart in _CHARTS[:3]:
        stage.add("AllergyIntolerance", chart, day="2023-05-05")
        stage.add("RiskAssessment", chart, day="2023-05-06")
    stage.add("Encounter", _HIDES_YEAR, day="2021-12-20", last_day="2022-01-10")
    for other in [_BUSY] * 5 + [_CLOSED]:
        stage.add("Appointment", _MERGED, chart=None, day=None, members=(_MERGED, other))


def _fill_busy_chart(stage: Stage) -> None:
    """More reports and diagnoses than can be held lie on one day. The last of each is sensitive."""
    visit = stage.add("Encounter", _BUSY, is_stay=False)
    busy, quiet = (
        stage.add("Observation", _BUSY, day=day, category="laboratory") for day in ("2023-03-03", "2021-03-03")
    )
    for _ in range(_RECORDS_MAX + 1):
        stage.add("DiagnosticReport", _BUSY, day=busy.day)
        stage.add("Condition", _BUSY)
    stage.add("Condition", _BUSY, "PSY", Link("encounter", visit.name))
    for result, days in ((busy, 0), (quiet, 20)):
        day = str(date.fromisoformat(result.day) + timedelta(days))
        stage.add("DiagnosticReport", _BUSY, "ETH", Link("result", result.name), day=day)
    member = stage.add("Observation", _BUSY, day="2022-03-03", category="laboratory")
    for _ in range(_RECORDS_MAX):
        stage.add("Observation", _BUSY, day="2024-02-02", category="vital-signs")
    stage.add("Observation", _BUSY, "PSY", Link("hasMember", member.name), day=member.day, category="survey")


def _pages(stage: Stage) -> None:
    for chart in (_MERGED, _HIDES_YEAR):
        shapes = (_NO_TOTAL, (*_NO_TOTAL, *_NEWEST), (("_sort", "date"),))
        stage.ask(DOCTOR, *(Search(_KIND, chart, shape=one) for one in shapes))
        stage.ask(DOCTOR, Everything(chart, ("AllergyIntolerance", "Encounter", _KIND, "RiskAssessment"), _NO_TOTAL))
    stage.ask(DOCTOR, *(Search("Observation", _MERGED, _LAB, latest=most) for most in (1, 3)), Summary(_MERGED))
    stage.ask(DOCTOR, Search("Appointment", _MERGED, shape=_NO_TOTAL))
    stage.ask(patient_herself(_HIDES_YEAR), Search(_KIND, _HIDES_YEAR, shape=_NO_TOTAL))
    stage.ask(replace(DOCTOR, purpose="BTG"), Search(_KIND, _MERGED, shape=(*_NO_TOTAL, *_NEWEST)))


def _changes_between_pages(stage: Stage) -> None:
    """Records that the first page has not yet listed become hidden."""
    first = Search(_KIND, _MERGED, shape=_NO_TOTAL, all_pages=False)
    stage.ask(DOCTOR, first)
    stage.grant(_TWIN, excludes=Selection("year", "2023"))
    stage.do(steps.Relabel(stage.all(_KIND, _MERGED)[6].name, "ETH"), A_SECOND)
    stage.ask(DOCTOR, NextPage(first))


def _failing_pages(stage: Stage) -> None:
    for flaw in ("on the first page", "on the last page", "with expired pages"):
        stage.do(steps.Fail("Observation", (flaw,)))
        stage.ask(DOCTOR, Search("Observation", _MERGED, _LAB, latest=3))
        stage.do(steps.Fail(_KIND, (flaw,)))
        stage.ask(DOCTOR, *(Search(_KIND, _HIDES_YEAR, shape=(*_NO_TOTAL, *order)) for order in ((), _NEWEST)))


def _without_reverse_searches(stage: Stage) -> None:
    results = stage.all("Observation", _BUSY)
    protected = {
        "DiagnosticReport": results[:2],
        "Observation": results[2:3],
        "Condition": stage.all("Encounter", _BUSY),
    }
    for kind, records in protected.items():
        for more in ((), ("on the last page",), ("with expired pages",)):
            stage.do(steps.Fail(kind, (_UNSEARCHABLE, *more)), A_SECOND)
            stage.ask(DOCTOR, *(Read(one.name) for one in records))

"""The FHIR server fails in one part only, for every kind of request. No answer may show more, or look complete."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle import queries
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Download, Everything, Export, Join, NextPage, Query, Search, Summary
from tests.privacy.oracle.records import Link
from tests.privacy.oracle.steps import Fail
from tests.privacy.oracle.steps import Join as Merged

_CHARTS, _GLASS = ("eva", "fay", "gus", "kim", "twin"), replace(DOCTOR, purpose="BTG")
_OUTAGES = ("Patient", "Observation", "Encounter", "DiagnosticReport", "Condition", "Practitioner")
_OUTAGES += ("later pages", "incomplete", "lookups")


def generate(random: Random, seed: int) -> Stage:
    """Each seed has a quarter of the outages. Eva hides a visit, Fay an author, and Gus's duplicate objects."""
    stage = Stage(random, settings_for(random, page=2, is_chart_long=seed // 4 % 2 == 1), _CHARTS)
    author = stage.add("Practitioner", "fay", chart=None, day=None)
    for chart in _CHARTS:
        stage.admit(chart)
    for chart in _CHARTS[:2]:
        visit = Link("encounter", stage.add("Encounter", chart).name)
        stage.add("Observation", chart, None, visit, Link("author", author.name))
        stage.add("DiagnosticReport", chart, "ETH", Link("result", stage.add("Observation", chart).name))
        stage.add("Condition", chart, None, visit)
        stage.add("Observation", chart, category="laboratory")
    group = stage.add("Group", "eva", chart=None, day=None, members=_CHARTS[:3])
    stage.grant("eva", excludes=Selection("visit", stage.all("Encounter", "eva")[0].name))
    stage.grant("fay", excludes=Selection("author", author.name))
    stage.grant("twin", "objection", purposes=("TREAT",))
    stage.do(Merged(Merge(next(stage.numbers), "gus", "twin", "duplicate's link")), A_SECOND)
    first = Search("Observation", random.choice([None, "fay"]), shape=(("_count", "1"),), all_pages=False)
    export = Export("listed", _CHARTS[:3], types=("Observation",), method="POST", downloads=False)
    stage.ask(DOCTOR, first, export)
    for outage in _OUTAGES[seed % 4 :: 4]:
        stage.do(Fail(outage), A_SECOND)
        stage.ask(DOCTOR, NextPage(first), Download(export), *_of_charts(stage), *_of_lists())
        stage.ask(DOCTOR, Export("group", group=group.name, types=("Observation", "Encounter")))
        stage.ask(PROGRAM, Export("system", types=("Observation",)))
        stage.ask(_GLASS, Everything("eva"), Summary("fay"), Search("Observation", "eva", include="encounter"))
        stage.ask(NURSE, queries.Update(stage.all("Observation", "fay")[0]))
    if seed % 4:  # In the others, these two answers alone would cost a whole second world.
        stage.do(Fail(None), A_SECOND)
        stage.ask(DOCTOR, Search("Observation", None), Everything("eva"))
    return stage


def _of_charts(stage: Stage) -> list[Query]:
    asked: list[Query] = [Search("Observation", one) for one in _CHARTS[:3]]
    asked += [Everything("eva"), Summary("eva"), Search("Observation", "fay", include="*")]
    asked += [Search("Observation", "eva", latest=9, filters=(("category", "laboratory"),))]
    asked += [Search("Encounter", "fay", revinclude=("Condition", "encounter"))]
    return [*asked, *(queries.Read(one.name) for one in stage.all("Observation", "eva"))]


def _of_lists() -> list[Query]:
    results, stays, recent = Search("Observation", None), Search("Encounter", None), (("date", "ge2000"),)
    return [
        results,
        replace(results, shape=(("_summary", "count"),)),
        replace(results, include="encounter"),
        replace(results, join=Join("Observation", "encounter", "Encounter", False, recent)),
        replace(stays, filters=(("patient", "eva,gus,kim"),)),
        replace(stays, revinclude=("Observation", "encounter")),
        replace(stays, join=Join("Observation", "encounter", "Observation", True, recent)),
    ]

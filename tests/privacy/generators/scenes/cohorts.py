"""Exports of Groups whose members come and go, and of what has changed or matches a filter.

What protects a record often lies outside the export: it is older than `_since`, or of another category.
"""

import json
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, PROGRAM, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.criteria import LAST_WEEK
from tests.privacy.oracle.queries import Download, Everything, Export
from tests.privacy.oracle.records import CHART_NUMBERS, OURS, Link, Record

_CURRENT = {
    "jan": {},
    "kim": {"period": {"start": "2020-01-01", "end": "2099-01-01"}, "inactive": False},
    "lee": {"entity": {"identifier": {"system": CHART_NUMBERS, "value": "lee"}}},
    "eva": {},
    "fay": {},
    "gus": {},
}
"""How each member is listed. Eva has said no, Fay hides a visit, and Gus has a duplicate."""
_FORMER = {"ida": {"inactive": True}, "max": {"period": {"end": "2020-01-01"}}, "ned": {"period": {"start": "2099"}}}
_INNER, _TYPES = ("oda", "pia", "jan"), ("Flag",)
_LAB, _VITAL = (("_typeFilter", f"Observation?category={one}") for one in ("laboratory", "vital-signs"))
_BOTH, _SINCE = ("_typeFilter", "Observation?category=laboratory,vital-signs"), ("_since", LAST_WEEK)


def generate(random: Random, seed: int) -> Stage:
    charts = [*_CURRENT, *_FORMER, "oda", "pia", "twin"]
    stage = Stage(random, settings_for(random, page=4, is_chart_long=seed % 2 == 0), charts)
    for chart in charts:
        stage.add("Flag", chart)
    stage.add("Appointment", "jan", chart=None, day=None, members=("jan", "kim"))
    outer, register = _groups(stage)
    new = [one for chart in ("jan", "fay", "twin") for one in _old_and_new(stage, chart)]
    stage.grant("eva", "block", OURS, ())
    stage.grant("fay", excludes=Selection("visit", stage.all("Encounter", "fay")[0].name))
    stage.open_all("oda")
    stage.do(steps.Join(Merge(next(stage.numbers), "gus", "twin")), steps.Store(tuple(new)), A_SECOND)
    whole, sensitive = (Export("group", group=one.name, types=_TYPES) for one in (outer, register))
    stage.ask(DOCTOR, replace(whole, types=(*_TYPES, "Appointment")), sensitive)
    for export, patients in ((whole, ("kim", "ida", "eva")), (sensitive, ("oda", "pia", "kim"))):
        stage.ask(DOCTOR, replace(export, patients=patients, method="POST"))
    _criteria(stage)
    _failures(stage, whole, sensitive)
    return stage


def _groups(stage: Stage) -> tuple[Record, Record]:
    """Add a ward that contains another Group, and a register that only its code makes sensitive."""
    inner = stage.add("Group", "jan", chart=None, day=None, members=_INNER, id="rec900x")
    listed = [{"entity": {"reference": f"Patient/{x}"}} | said for x, said in (_CURRENT | _FORMER).items()]
    listed += [{"entity": {"reference": one}} for one in ("Group/gone", inner.name, "Practitioner/ida")]
    nested, elements = Link("member[].entity", inner.name), json.dumps({"member": listed})
    outer = stage.add("Group", "jan", None, nested, chart=None, day=None, members=(*_CURRENT,), elements=elements)
    return outer, stage.add("Group", "jan", "HIV", chart=None, day=None, members=_INNER, labelled_by="code")


def _old_and_new(stage: Stage, chart: str) -> list[Record]:
    """Add old records, and return new ones. Old ones protect new ones, and the other way round."""
    visit, sensitive = stage.add("Encounter", chart), stage.add("Encounter", chart, "HIV")
    old = [stage.add("Observation", chart, category=one) for one in ("laboratory", "laboratory", "vital-signs")]
    stage.add("Observation", chart, "PSY", Link("hasMember", old[0].name), category="survey")
    links = ([], [Link("encounter", visit.name)], [Link("encounter", sensitive.name)])
    new = [replace(stage.new("Observation", chart, None, *some), category="laboratory") for some in links]
    return [*new, stage.new("DiagnosticReport", chart, "ETH", Link("result", old[2].name))]


def _criteria(stage: Stage) -> None:
    export = Export("listed", ("jan", "fay", "gus"), types=("Observation", "Flag"), method="POST")
    for shape in ((_SINCE,), (("_until", LAST_WEEK),), (_LAB,), (_VITAL, _LAB), (_LAB, _BOTH), (_SINCE, _LAB)):
        stage.ask(DOCTOR, replace(export, shape=shape))
    for shape in ((_SINCE,), (_LAB,), (_LAB, ("_count", "1")), (_SINCE, ("_count", "1"), ("_total", "none"))):
        stage.ask(DOCTOR, *(Everything(one, export.types, shape) for one in ("fay", "gus")))


def _failures(stage: Stage, whole: Export, sensitive: Export) -> None:
    """An export whose cohort is known only in part must not look complete. A download still knows its register."""
    stage.ask(DOCTOR, begun := replace(sensitive, downloads=False))
    stage.do(*(steps.Revoke(one.number) for one in stage.script.state.consents if one.chart == "oda"), A_SECOND)
    stage.do(steps.Fail("Group"))
    stage.ask(DOCTOR, Download(begun))
    for flaw in ("for record 900", "with a sign-in page"):
        stage.do(steps.Fail("Group", (flaw,)))
        stage.ask(DOCTOR, replace(whole, deletes=True))
    for flaw in ("on the first page", "on the last page", "with expired pages"):
        stage.do(steps.Fail("Patient", (flaw,)))
        stage.ask(PROGRAM, Export("patients", types=_TYPES, deletes=True))

"""An outage begins after she has signed, and before the vault service has stored the cards that name her readers."""

from dataclasses import replace
from itertools import product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Open, Search
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.steps import Fail, Join

_OUTAGES = ("quorum", "all nodes", "custodian's database", "custodian")
_CHOICES = {
    "objection": {"kind": "objection", "reader": DOCTOR.subject},
    "exclusion": {"excludes": Selection("person", DOCTOR.subject)},
    "ban": {"reader": DOCTOR.subject, "forbids_glass": True},
    "permission": {"reader": DOCTOR.subject, "labels": None},
    "label": {"reader": OURS, "labels": None, "excludes": Selection("label", "PSY")},
    "merged": {"kind": "objection", "reader": DOCTOR.subject},
}
"""In the last chart, it is the duplicate who signs."""


def generate(random: Random, seed: int) -> Stage:
    """Seed 2 has protocol version 3, in which only the hospital enforces most of these."""
    charts = {(outage, kind): f"{kind}-{at}" for (at, outage), kind in product(enumerate(_OUTAGES), _CHOICES)}
    twins = {one: f"{one}-twin" for (_, kind), one in charts.items() if kind == "merged"}
    settings = settings_for(random, has_spool=True, is_newest_protocol=seed % 4 < 2)
    settings = replace(settings, mode="vault", leases="none") if seed % 4 == 3 else settings
    stage = Stage(random, settings, [*charts.values(), *twins.values()])
    for chart, label in product(charts.values(), (None, "PSY")):
        stage.add("Observation", chart, label)
    stage.do(*(Join(Merge(next(stage.numbers), *pair)) for pair in twins.items()))
    if settings.mode == "vault":
        for (outage, kind), chart in charts.items():
            if outage in _OUTAGES[:2]:
                stage.open_all(chart)
                stage.grant(twins.get(chart, chart), **_CHOICES[kind], is_signed_elsewhere=True)
                stage.do(A_SECOND)
                stage.ask(replace(DOCTOR, purpose="TREAT"), Search("Observation", chart) if outage == "quorum" else Open(chart, "record get"))
        return stage
    for outage in _OUTAGES:
        mine = {kind: charts[outage, kind] for kind in _CHOICES}
        stage.ask(DOCTOR, *(Search("Observation", one) for one in mine.values()))
        for kind, chart in mine.items():
            stage.grant(twins.get(chart, chart), **_CHOICES[kind], is_signed_elsewhere=True)
        stage.do(A_SECOND, Fail(outage), A_SECOND)
        stage.ask(DOCTOR, *(Search("Observation", one) for one in mine.values()))
        stage.ask(replace(DOCTOR, purpose="BTG"), Search("Observation", mine["ban"]))
        stage.do(Fail(None))
    return stage

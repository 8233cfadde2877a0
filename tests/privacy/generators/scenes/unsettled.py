"""She has signed, and the vault service has yet to store the cards that name her readers. Then an outage begins."""

from dataclasses import replace
from itertools import product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Open, Query, Search
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.steps import Fail, Join

_OUTAGES = ("quorum", "all nodes", "custodian's database", "custodian")
_WAYS = ("search", "console", "record get")
_WITHOUT_LABEL = {"reader": OURS, "labels": None, "excludes": Selection("label", "PSY")}
_CHOICES = {
    "objection": {"kind": "objection", "reader": DOCTOR.subject},
    "exclusion": {"excludes": Selection("person", DOCTOR.subject)},
    "ban": {"reader": DOCTOR.subject, "forbids_glass": True},
    "permission": {"reader": DOCTOR.subject, "labels": None},
    "label": _WITHOUT_LABEL,
    "merged": _WITHOUT_LABEL,
}
"""In the last chart, it is the duplicate who signs."""


def generate(random: Random, seed: int) -> Stage:
    """In a vault (even seeds), the ways in take the place of most outages. Only the hospital enforces version 3."""
    mode, turns = ("overlay", _OUTAGES) if seed % 2 else ("vault", (*_WAYS, "custodian's database"))
    charts = {(turn, kind): f"{kind}-{at}" for (at, turn), kind in product(enumerate(turns), _CHOICES)}
    twins = {one: f"{one}-twin" for (_, kind), one in charts.items() if kind == "merged"}
    settings = settings_for(random, mode=mode, has_spool=True, is_newest_protocol=seed % 4 in (0, 3))
    stage = Stage(random, settings, [*charts.values(), *twins.values()])
    for chart, label in product(charts.values(), (None, "PSY")):
        stage.add("Observation", chart, label)
    stage.do(*(Join(Merge(next(stage.numbers), *pair)) for pair in twins.items()))
    for turn in turns:
        mine = {kind: charts[turn, kind] for kind in _CHOICES}
        for kind in ("label", "merged"):
            stage.open_all(mine[kind])
        stage.ask(DOCTOR, *(_read(one, "search") for one in mine.values() if turn in _OUTAGES))
        for kind, chart in mine.items():
            stage.grant(twins.get(chart, chart), **_CHOICES[kind], is_signed_elsewhere=True)
        stage.do(A_SECOND, Fail(turn if turn in _OUTAGES else None), A_SECOND)
        if turn not in _WAYS[1:]:  # The harness cannot break the glass without a gateway.
            stage.ask(replace(DOCTOR, purpose="BTG"), _read(mine["ban"], turn))
        stage.ask(
            replace(DOCTOR, purpose="TREAT" if mode == "vault" else None), *(_read(x, turn) for x in mine.values())
        )
        stage.do(Fail(None))
    return stage


def _read(chart: str, turn: str) -> Query:
    return Open(chart, turn) if turn in _WAYS[1:] else Search("Observation", chart)

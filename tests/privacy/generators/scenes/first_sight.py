"""Each kind of request is the first to meet a Patient, in each outage. A duplicate may have said no."""

from collections.abc import Callable
from dataclasses import replace
from itertools import product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Create, Everything, Query, Read, Search, Summary
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Record
from tests.privacy.oracle.steps import Fail, Join

_GLASS = replace(DOCTOR, purpose="BTG")
_WAYS: tuple[tuple[Caller, Callable[[Record], Query]], ...] = (
    (DOCTOR, lambda result: Read(result.name)),
    (_GLASS, lambda result: Read(result.name)),
    (_GLASS, lambda result: Summary(result.chart)),
    (DOCTOR, lambda result: Everything(result.chart, ("Observation",))),
    (DOCTOR, lambda result: Search(result.type, None, (("identifier", result.number),))),
    (_GLASS, lambda result: Search(result.type, result.chart, names_patient_by="identifier")),
)
_LINKS = ("duplicate's link", "survivor's link", "number", "survivor's number")
_CHAINS = (("duplicate's link",) * 2, ("survivor's link",) * 2, ("survivor's link", "duplicate's link"))
_CHAINS += (("duplicate's link", "desk"),)
"""How a chart is merged with its duplicate, and that with a third. No Patient gets two links."""
_OUTAGES = ("quorum", "custodian's database")


def generate(random: Random, seed: int) -> Stage:
    """Only the charts that say no are enrolled. In seed 2, the nodes lack the feed."""
    outages = _OUTAGES if seed % 3 else (None, "all nodes")
    turns = [*product(range(len(outages)), range(len(_WAYS)))]
    new = [f"{kind}-{at}-{way}" for at, way in turns for kind in ("new", "linked")]
    chained = [f"chained-{at}-{way}" for at in range(len(outages)) for way in range(len(_CHAINS))]
    twins = [f"{one}-twin" for one in (*new[1::2], *chained)]
    settings = settings_for(random, is_enrolled=False, has_spool=True, nodes_are_old=seed % 3 == 2)
    stage = Stage(random, settings, ["bob", *new, *chained, *twins, *(f"{x}-third" for x in chained)], new)
    results = {one: stage.add("Observation", one) for one in (*new, *chained)}
    for chart in (*twins[: len(turns)], *(f"{one}-third" for one in chained)):
        stage.grant(chart, "objection", purposes=("TREAT",))
    stage.ask(DOCTOR, Search("Observation", "bob"))
    for at, outage in enumerate(outages):
        for way, (_, second) in enumerate(_CHAINS):
            if second == "desk":
                _merge(stage, f"chained-{at}-{way}-twin", f"chained-{at}-{way}-third", second)
        stage.do(A_SECOND, Fail(outage), A_SECOND)
        for way, (caller, query) in enumerate(_WAYS):
            _merge(stage, f"linked-{at}-{way}", f"linked-{at}-{way}-twin", _LINKS[(at + way + seed) % len(_LINKS)])
            stage.do(A_SECOND)
            stage.ask(caller, *(query(results[f"{kind}-{at}-{way}"]) for kind in ("new", "linked")))
        for way, (first, second) in enumerate(_CHAINS):
            chart, (caller, query) = f"chained-{at}-{way}", _WAYS[(at + way) % len(_WAYS)]
            _merge(stage, chart, f"{chart}-twin", first)
            if second != "desk":
                _merge(stage, f"{chart}-twin", f"{chart}-third", second)
            stage.do(A_SECOND)
            stage.ask(caller, query(results[chart]))
        stage.ask(DOCTOR, Create(stage.new("Observation", f"new-{at}-0")))
        stage.do(Fail(None))
    return stage


def _merge(stage: Stage, survivor: str, duplicate: str, how: str) -> None:
    stage.do(Join(Merge(next(stage.numbers), survivor, duplicate, how)))

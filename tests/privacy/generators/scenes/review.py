"""Possible duplicates wait for a clerk. In every outage, restrictions follow the suspicion, and records do not."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Create, Read, Search, Summary
from tests.privacy.oracle.steps import Fail, Join, Restart, Wait

_DUPLICATES = {"ann": "eva", "fay": "gus", "kim": "twin", "bob": "lee"}


def generate(random: Random, seed: int) -> Stage:
    """In odd seeds the suspicion arises during an outage, and in every second pair of seeds before the restrictions."""
    charts, outage = [*_DUPLICATES, *_DUPLICATES.values()], random.choice(["quorum", "all nodes"])
    stage = Stage(random, settings_for(random, has_spool=True), charts)
    for chart in charts:
        stage.admit(chart)
    _ask_all(stage)
    if seed % 2:
        _restrict(stage)
        stage.do(Fail(random.choice([outage, "database"])))
        _suspect(stage)
    else:
        for step in (_suspect, _restrict)[:: 1 if seed % 4 else -1]:
            step(stage)
    restart = Restart(services=("gateway", "custodian")[: random.randint(1, 2)])
    outages = [[Fail("custodian")], [Fail(outage, ("custodian",))], [Fail("database")], [Fail(outage), restart]]
    for changes in ([], [Fail(None)], *outages, [Fail(None)]):
        stage.do(*changes, Wait(5))
        _ask_all(stage)
    return stage


def _restrict(stage: Stage) -> None:
    """Three duplicates say no. So does one survivor, which must change nothing for his duplicate."""
    stage.grant("eva", reader=DOCTOR.subject, forbids_glass=True)
    stage.grant("twin", "objection", purposes=("TREAT",))
    stage.random.choice(stage.refusals())("gus")
    stage.grant("bob", "block", DOCTOR.subject, ())
    stage.do(A_SECOND)


def _suspect(stage: Stage) -> None:
    for pair in _DUPLICATES.items():
        stage.do(Join(Merge(next(stage.numbers), *pair, stage.random.choice(["old number", "second number"]))))
    stage.do(A_SECOND)


def _ask_all(stage: Stage) -> None:
    for chart in ("ann", "fay", "kim", "lee"):
        stage.ask(DOCTOR, Search("Observation", chart), Read(stage.all("Observation", chart)[0].name))
    stage.ask(DOCTOR, Search("Encounter", None), Create(stage.new("Observation", "kim")))
    stage.ask(replace(DOCTOR, purpose="BTG"), Summary("ann"))

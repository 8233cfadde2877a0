"""The hospital makes changes that must wait for the chain, and then more of it fails or restarts. None is forgotten."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.consents import Merge
from tests.privacy.oracle.queries import Create, Read, Search, Summary
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.steps import Depart, Employ, Fail, Join, Restart, Wait

_DUPLICATES = {"ann": "eva", "fay": "gus", "kim": "twin"}
_MOVED = Caller("dr-klein")


def generate(random: Random, seed: int) -> Stage:
    charts, outage = ["bob", *_DUPLICATES, *_DUPLICATES.values()], ("quorum", "all nodes")[seed % 2]
    stage = Stage(random, settings_for(random, has_spool=True), charts)
    for chart in charts:
        stage.admit(chart)
    stage.grant("eva", reader=DOCTOR.subject, forbids_glass=True)
    stage.grant("gus", "block", DOCTOR.subject, ())
    stage.grant("twin", "objection", purposes=("TREAT",))
    _ask_all(stage)
    stage.do(A_SECOND, Fail(outage), Depart(NURSE.subject), Employ(_MOVED.subject, Employee("researcher")))
    for pair in _DUPLICATES.items():
        stage.do(Join(Merge(next(stage.numbers), *pair, random.choice(["links", "duplicate's link"]))))
    restart = Restart(services=("gateway", "custodian")[: 1 + seed // 2 % 2])
    for changes in ([], [Fail(outage, ("custodian",))], [Fail(outage, ("database",))], [Fail(outage), restart]):
        stage.do(*changes, Wait(5))
        _ask_all(stage)
    stage.do(Fail("custodian"), Wait(5))  # The chain is back, but nobody can send it the changes.
    _ask_all(stage)
    stage.do(Fail(None))
    return stage


def _ask_all(stage: Stage) -> None:
    for chart in ("fay", "kim"):
        stage.ask(DOCTOR, Search("Observation", chart), Read(stage.all("Observation", chart)[0].name))
    stage.ask(DOCTOR, Search("Encounter", None))
    stage.ask(replace(DOCTOR, purpose="BTG"), Summary("ann"))
    stage.ask(_MOVED, Search("Observation", "bob"))
    stage.ask(NURSE, Search("Observation", "bob"), Create(stage.new("Observation", "bob")))

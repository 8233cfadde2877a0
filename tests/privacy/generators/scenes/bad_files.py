"""The export of the staff list breaks, and the copies of the state take no writes. Nothing old counts again."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.queries import Create, Search, Summary
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.state import Outage
from tests.privacy.oracle.steps import Depart, Employ, Fail, Restart, Wait

_COLLEAGUES = (NURSE, Caller("dr-klein"), Caller("dr-falso"))
_FURTHER = (("all nodes",), ("quorum",), ("quorum", "custodian"), ("gateway's nodes",))


def generate(random: Random, seed: int) -> Stage:
    charts = ("ann", "bob", "eva", "fay")
    stage = Stage(random, settings_for(random, has_spool=True), charts)
    for chart in charts:
        stage.admit(chart)
    restart = Restart(services=("gateway", "custodian"))
    for chart, changes in (("eva", []), ("fay", [restart])):
        stage.ask(DOCTOR, Search("Observation", chart))
        stage.do(Fail("copies"))
        stage.grant(chart, "block", DOCTOR.subject, ())
        stage.do(A_SECOND, Fail("copies", _FURTHER[seed % 4]), *changes, A_SECOND)
        stage.ask(DOCTOR, Search("Observation", chart), Search("Encounter", None))
        stage.do(Fail(None), Wait(8))
    if seed % 4 < 2:
        _broken_export(stage, _FURTHER[seed % 4], restart)
    return stage


def _broken_export(stage: Stage, further: tuple[Outage, ...], restart: Restart) -> None:
    _ask_all(stage)
    gone, moved, _ = (one.subject for one in stage.random.sample(_COLLEAGUES, len(_COLLEAGUES)))
    stage.do(Depart(gone), Employ(moved, Employee("researcher")), Wait(70))
    _ask_all(stage)
    for changes in ([Fail("staff export")], [restart], [Fail("staff export", further)], [Fail(None)]):
        stage.do(*changes, Wait(70))
        _ask_all(stage)


def _ask_all(stage: Stage) -> None:
    stage.ask(replace(DOCTOR, purpose="BTG"), Summary("ann"))
    for colleague in _COLLEAGUES:
        stage.ask(colleague, Search("Observation", "bob"), Create(stage.new("Observation", "bob")))

"""Contracts end in an outage. The end was listed long before it, just before it, or during it."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.queries import Create, Ledger, Open, Read, Search, Summary
from tests.privacy.oracle.readers import STAFF, Caller, Employee
from tests.privacy.oracle.steps import Depart, Employ, Fail, Restart, Suspend, Wait

_LOCUM = Employee("physician", "emergency room", expires=True)
_EARLY, _UNSEEN, _QUEUED = Caller("dr-klein"), Caller("dr-falso"), NURSE
_NEW, _NEW_AND_GONE, _NEW_AND_STAYING = Caller("dr-away"), Caller("claims-diaz"), Caller("researcher-roy")
_AUDITOR = Caller("auditor-berg")
_LEAVING = (_EARLY, _UNSEEN, _QUEUED, _NEW, PROGRAM)


def generate(random: Random, seed: int) -> Stage:
    """Seed 2 has a vault, whose readers keep an access that outlasts their contract."""
    stage = Stage(random, settings_for(random, mode="vault" if seed % 3 == 2 else "overlay"), ["ann", "bob", "eva"])
    for chart in ("ann", "bob", "eva"):
        stage.admit(chart)
    stage.do(Employ(_EARLY.subject, _LOCUM), Employ(_AUDITOR.subject, replace(STAFF[_AUDITOR.subject], expires=True)))
    stage.do(Wait(2.2))
    for caller in (DOCTOR, _EARLY, _UNSEEN, _QUEUED, PROGRAM):
        stage.ask(caller, _results("eva"))
    stage.ask(_AUDITOR, Ledger("Consent", "eva"))
    stage.do(Employ(_UNSEEN.subject, _LOCUM), Employ(PROGRAM.subject, replace(STAFF[PROGRAM.subject], expires=True)))
    if seed % 3 == 2:
        _in_vault(stage)
    else:
        _in_outage(stage, "quorum" if seed % 3 else "all nodes")
    return stage


def _results(chart: str | None) -> Search:
    return Search("Observation", chart)


def _in_outage(stage: Stage, outage: str) -> None:
    """Three people first sign in without the chain. One of them leaves again, and the vault service restarts."""
    stage.do(Wait(3), Fail(outage), Employ(_QUEUED.subject, replace(STAFF[NURSE.subject], expires=True)))
    stage.do(
        Employ(_NEW.subject, _LOCUM), *(Employ(x.subject, Employee("nurse")) for x in (_NEW_AND_GONE, _NEW_AND_STAYING))
    )
    stage.do(Wait(2.2))
    for caller in (_NEW, _NEW_AND_GONE, _NEW_AND_STAYING):
        stage.ask(caller, _results("eva"))
    stage.ask(replace(_NEW, purpose="BTG"), Summary("ann"), _results("bob"))
    stage.ask(replace(DOCTOR, colleague=_NEW.subject), _results("bob"))
    stage.do(Depart(_NEW_AND_GONE.subject), Wait(5), Fail(outage, ("custodian",)), Wait(200))
    for changes in ([], [Fail(outage), Restart(services=("custodian",))], [Fail(None)]):
        stage.do(*changes, Wait(2.2))
        for caller in (*_LEAVING, _NEW_AND_GONE, _NEW_AND_STAYING, DOCTOR):
            stage.ask(caller, _results("eva"), Create(stage.new("Observation", "bob")) if changes else _results(None))
        stage.ask(replace(_EARLY, purpose="BTG"), Summary("ann"))
        stage.ask(replace(DOCTOR, colleague=_EARLY.subject), _results("eva"))
        stage.ask(_AUDITOR, Ledger("Consent", "eva"))
    stage.do(Wait(25 * 3600), Wait(8))  # Then the gateway reports what it showed to those who never reached the chain.


def _in_vault(stage: Stage) -> None:
    stage.do(Wait(70), Wait(70), Suspend(_QUEUED.subject), A_SECOND)
    for changes in ([], [Wait(70)], [Fail("node")]):
        stage.do(*changes)
        for caller in (_EARLY, _UNSEEN, _QUEUED):
            stage.ask(caller, replace(_results("eva"), shape=(("_summary", "count"),)))
            stage.ask(caller, Read(stage.all("Observation", "eva")[0].name))
            stage.ask(replace(caller, purpose="TREAT"), Open("eva", "console"), Open("eva", "record get"))
        stage.ask(replace(_EARLY, purpose="BTG"), Summary("ann"))

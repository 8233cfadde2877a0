"""Staff, patients and policies change around short outages: with a copy of the state, and beside nodes without one."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import Create, Read, Search, Summary
from tests.privacy.oracle.readers import STAFF, Caller, Employee
from tests.privacy.oracle.records import OURS, Link
from tests.privacy.oracle.state import Policy
from tests.privacy.oracle.steps import (
    Adopt,
    Appoint,
    Ask,
    Depart,
    Employ,
    Fail,
    Grant,
    Interrupted,
    Join,
    Restart,
    Suspend,
    Wait,
)

_CHARTS = ("ann", "bob", "eva", "fay", "gus", "ida", "jan", "kim", "twin", "new")
_GLASS, _KLEIN, _FALSO = replace(DOCTOR, purpose="BTG"), Caller("dr-klein"), Caller("dr-falso")


def generate(random: Random, seed: int) -> Stage:
    leases = ("trusting", "none", "asking", "trusting")[seed % 4]
    settings = settings_for(random, policy="all-normal", leases=leases, gateways=2, is_enrolled=False)
    stage = Stage(random, replace(settings, nodes_are_old=seed % 2 == 1), _CHARTS, without_wallet=["new"])
    for chart in _CHARTS:
        stage.admit(chart)
    for _ in range(2):
        stage.add("Observation", "gus", None, Link("encounter", stage.add("Encounter", "gus").name))
    for scene in (_further_visits, _patients, _staff, _journals, _interruptions, _policy):
        scene(stage)
    return stage


def _results(chart: str | None) -> Search:
    return Search("Observation", chart)


def _further_visits(stage: Stage) -> None:
    """She hides one visit after another while a lease is open, and the last during a search."""
    *visits, last = (Selection("visit", one.name) for one in stage.all("Encounter", "gus"))
    for visit in visits:
        stage.ask(DOCTOR, _results("gus"))
        stage.grant("gus", excludes=visit)
        stage.do(A_SECOND)
        stage.ask(DOCTOR, *(Read(one.name) for one in stage.all("Observation", "gus")), _results("gus"))
    change = Grant(Consent(next(stage.numbers), "gus", excludes=last))
    stage.script.steps.append(Interrupted(Ask(DOCTOR, _results("gus")), change))


def _patients(stage: Stage) -> None:
    """An objection, a limited proxy, a duplicate's ban and a new admission, none of which the chain can judge now."""
    stage.do(Appoint("fay", "full"))
    stage.open_all("fay", by_carer=True)
    stage.ask(DOCTOR, *map(_results, ["fay", "eva", "ann"]))
    stage.grant("eva", "objection", purposes=("TREAT",))
    stage.grant("twin", reader=OURS, forbids_glass=True)
    stage.do(Appoint("fay", "limited"), A_SECOND, Fail("quorum"))
    stage.do(Join(Merge(next(stage.numbers), "ann", "twin", "links")), A_SECOND)
    stage.ask(_GLASS, Summary("ann"), _results("ann"), _results("new"), Summary("jan"))
    stage.ask(DOCTOR, _results("fay"), _results("new"), _results(None), Create(stage.new("Observation", "new")))
    stage.ask(replace(DOCTOR, purpose="ETREAT"), _results("eva"), _results("jan"))
    stage.ask(_KLEIN, _results("jan"))
    stage.do(Fail("quorum", ("upstream",)))
    stage.ask(_GLASS, Summary("bob"), Summary("ann"))
    stage.do(Fail("custodian"), Restart(), Fail(None))  # The journal's sender cannot ask who is registered.


def _staff(stage: Stage) -> None:
    """Two people return to the list, of whom one was suspended by hand, and a third changes role and group."""
    for one in (_KLEIN, _FALSO, NURSE):
        stage.ask(one, _results("ida"))
    stage.grant("ida", "block", "pharmacist", ())
    stage.grant("jan", "block", "nurse", ())
    stage.do(Suspend(_FALSO.subject), Depart(_FALSO.subject), Depart(_KLEIN.subject), Wait(70), Fail("quorum"))
    stage.do(*(Employ(one.subject, STAFF[one.subject]) for one in (_KLEIN, _FALSO)))
    stage.do(Employ(NURSE.subject, Employee("pharmacist")), Wait(2.2))
    for one in (_KLEIN, _FALSO, NURSE, replace(NURSE, purpose="BTG")):
        stage.ask(one, _results("ida"), _results("jan"))
    stage.do(Fail(None), Wait(70))


def _journals(stage: Stage) -> None:
    """One reader works at two gateways, which then cannot write their journals."""
    stage.do(Fail("quorum"), A_SECOND)
    for gateway, chart in ((1, "bob"), (0, "kim"), (1, "ida"), (0, "jan")):
        stage.ask(DOCTOR, _results(chart), Read(stage.all("Observation", chart)[1].name), gateway=gateway)
    stage.do(Fail("quorum", ("database",)))
    stage.ask(DOCTOR, _results("kim"), _results(None))
    stage.do(Restart(), Fail(None), Wait(25))


def _interruptions(stage: Stage) -> None:
    """Rights end while a request waits for the FHIR server, and then the quorum fails."""
    block = Grant(Consent(next(stage.numbers), "kim", "block", DOCTOR.subject, ()))
    for reader, change in ((DOCTOR, block), (_KLEIN, Suspend(_KLEIN.subject))):
        stage.script.steps.append(Interrupted(Ask(reader, _results("kim")), change, Fail("quorum")))
        stage.do(Fail(None))
    stage.do(Suspend(_KLEIN.subject, is_suspended=False), Suspend(OURS), A_SECOND, Fail("quorum"))
    stage.ask(DOCTOR, _results("bob"), Create(stage.new("Observation", "bob")))
    stage.ask(_GLASS, Summary("bob"))
    stage.do(Fail(None), Suspend(OURS, is_suspended=False))


def _policy(stage: Stage) -> None:
    stage.do(Adopt(Policy("two physicians for sensitive records")), Wait(960))
    stage.open_all("bob")
    readers = DOCTOR, *(replace(DOCTOR, colleague=one.subject) for one in (_KLEIN, NURSE, _FALSO))
    for changes in ((), (Fail("quorum"),), (Fail("all nodes", ("quorum",)), Wait(2), Restart())):
        stage.do(*changes, A_SECOND)
        for reader in readers:
            stage.ask(reader, _results("bob"))
        stage.ask(DOCTOR, Search("Observation", "bob", shape=(("_summary", "count"),)), _results(None))
        stage.ask(_GLASS, _results("bob"))

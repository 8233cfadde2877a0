"""Every kind of refusal meets an outage at once, each in a chart of its own. Then come the outages that last."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Consent, Merge
from tests.privacy.oracle.queries import Create, Export, Ledger, Read, Search, Summary
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.state import Policy
from tests.privacy.oracle.steps import (
    Adopt,
    Ask,
    Depart,
    Employ,
    Fail,
    Grant,
    Interrupted,
    Join,
    Restart,
    Stop,
    Suspend,
    UseUpQuota,
    Wait,
)

_REFUSING, _OTHERS = (
    ["ann", *(f"bed-{one}" for one in "abcdefg")],
    ["bob", "eva", "fay", "gus", "ida", "jan", "kim", "twin"],
)
_FAILURES = (Fail("custodian"), Fail("custodian", ("quorum",)), Fail("all nodes"), Fail("quorum", ("database",)))
_FAILURES += (Fail("custodian", ("all nodes",)), Fail("gateway's nodes"), Fail("node", ("quorum",)))
_GLASS, _HOUR_S = replace(DOCTOR, purpose="BTG"), 3600


def generate(random: Random, seed: int) -> Stage:
    settings = settings_for(random, is_newest_protocol=seed % 3 != 1, gateways=2 - seed % 2, has_spool=True, quota=40)
    stage = Stage(random, replace(settings, has_lying_node=True), [*_REFUSING, *_OTHERS])
    for chart in (*_REFUSING, *_OTHERS):
        stage.admit(chart)
    _refusals(stage, _FAILURES[seed % len(_FAILURES)])
    _expiry(stage)
    (_overtaken, _newcomers)[seed % 2](stage)
    for scene in (_signed_elsewhere, _fed_by_others, _staff) if seed % 2 == 0 else (_asleep, _unable_to_log, _quota):
        scene(stage)
    (_days_without_nodes, _policy, _hours_without_names, _day_without_quorum)[seed % 4](stage)
    return stage


def _results(chart: str | None) -> Search:
    return Search("Observation", chart)


def _refusals(stage: Stage, failure: Fail) -> None:
    for chart in _REFUSING:
        stage.open_all(chart)
    stage.ask(DOCTOR, *map(_results, [*_REFUSING, "bob"]))
    for chart, refuse in zip(_REFUSING, stage.refusals(), strict=True):
        refuse(chart)
    stage.do(A_SECOND)
    if failure.outage == "custodian" and failure.also:  # First the copy is still live, and only the names are old.
        stage.do(Fail("custodian"))
        stage.ask(DOCTOR, *map(_results, [*_REFUSING, "bob"]))
    stage.do(failure, A_SECOND)
    for chart in (*_REFUSING, "bob"):
        stage.ask(DOCTOR, _results(chart), Read(stage.random.choice(stage.all("Observation", chart)).name))
        if "custodian" not in stage.script.state.outages:
            stage.ask(_GLASS, Summary(chart) if chart in ("ann", "bob") else _results(chart))
    stage.ask(DOCTOR, _results(None), Create(stage.new("Observation", "bob")))
    stage.do(Restart())
    stage.ask(DOCTOR, _results(None), _results("bob"))
    stage.do(Fail(None))


def _expiry(stage: Stage) -> None:
    stage.open_all("eva", expires=True)
    stage.ask(DOCTOR, _results("eva"))
    stage.do(Fail(stage.random.choice(["quorum", "all nodes"])), Wait(200))
    stage.ask(DOCTOR, _results("eva"))
    stage.do(Fail(None))


def _overtaken(stage: Stage) -> None:
    """A block arrives during a search, and then the quorum fails. Another block and a suspension beat the journal."""
    block = Grant(Consent(next(stage.numbers), "jan", "block", DOCTOR.subject, ()))
    stage.ask(PROGRAM, _results("bob"))
    stage.ask(DOCTOR, *[_results("jan")] * stage.random.randrange(2))
    stage.do(A_SECOND)
    stage.script.steps.append(Interrupted(Ask(DOCTOR, _results("jan")), block, Fail("quorum"), "DiagnosticReport"))
    stage.do(Fail(None), Fail("quorum"), A_SECOND)
    stage.ask(DOCTOR, _results("kim"))
    stage.ask(PROGRAM, _results("twin"))
    stage.grant("kim", "block", DOCTOR.subject, ())
    stage.do(Suspend(PROGRAM.subject), Fail(None), Wait(700))


def _newcomers(stage: Stage) -> None:
    """Without a quorum, a reader and a merge are new, and people break the glass who may not."""
    stage.grant("twin", "objection", purposes=("TREAT",))
    stage.do(A_SECOND, Fail("quorum"), Join(Merge(next(stage.numbers), "kim", "twin", "links")), A_SECOND)
    for caller in (Caller("dr-klein"), Caller("dr-away"), _GLASS):
        stage.ask(caller, _results("kim"), _results("jan"))
    for flaw in ({"subject": "dr-klein"}, {"gives_reason": False}, {"has_second_factor": False}, {"patient": "ann"}):
        stage.ask(replace(_GLASS, **flaw), Summary("bob"))
    stage.do(Fail(None))


def _signed_elsewhere(stage: Stage) -> None:
    """Two patients block the doctor while the hospital is cut off."""
    stage.do(Fail("all nodes"), A_SECOND)
    for chart in ("fay", "gus"):
        stage.grant(chart, "block", DOCTOR.subject, ())
        stage.ask(DOCTOR, _results(chart))
    stage.do(Fail(None))
    stage.ask(DOCTOR, _results("fay"))


def _fed_by_others(stage: Stage) -> None:
    """Only other members' nodes can tell of a block, and one of them conceals it."""
    for gateway in (0, 1):
        stage.ask(DOCTOR, _results("ida"), gateway=gateway)
    stage.do(Fail("node"), A_SECOND)
    stage.grant("ida", "block", DOCTOR.subject, ())
    stage.do(A_SECOND, Fail("node", ("quorum", *["custodian"] * stage.random.randrange(2))), A_SECOND)
    for gateway in (0, 1):
        stage.ask(DOCTOR, _results("ida"), gateway=gateway)
    stage.do(Fail(None))


def _staff(stage: Stage) -> None:
    """People lose their rights without a quorum, and ask again only once the vault service is down too."""
    people, auditor = [NURSE, Caller("dr-klein"), Caller("dr-falso")], Caller("auditor-berg")
    for one in people:
        stage.ask(one, _results("bob"))
    suspended, gone, moved = (one.subject for one in stage.random.sample(people, 3))
    stage.ask(auditor, Ledger("Consent", "bob"))
    stage.do(Suspend(suspended), A_SECOND, Fail("quorum"), Depart(gone), Employ(moved, Employee("researcher")))
    stage.do(Wait(5), Fail("quorum", ("custodian",)), Depart(auditor.subject), Wait(70))
    for one in people:
        stage.ask(one, _results("bob"), Create(stage.new("Observation", "bob")))
    stage.ask(auditor, Ledger("Consent", "bob"))
    stage.do(Fail(None))


def _asleep(stage: Stage) -> None:
    """Services miss a block, which the node then forgets or cannot tell. An outage has ended just before."""
    for chart, services in (("fay", ("gateway", "custodian")), ("gus", ("gateway",)), ("ida", ("gateway",))):
        stage.do(Stop(services))
        stage.grant(chart, "block", DOCTOR.subject, ())
        forgotten = Restart(services=("node",)), Wait(2), Fail("quorum")
        stage.do(A_SECOND, *(forgotten if chart == "ida" else (Fail("all nodes"), Restart(), Wait(2), Restart())))
        stage.ask(DOCTOR, _results(chart))
        stage.do(Fail(None))


def _unable_to_log(stage: Stage) -> None:
    stage.do(Fail("disk", ("quorum",) * stage.random.randrange(2)), A_SECOND)
    stage.ask(NURSE, _results("bob"), Create(stage.new("Observation", "bob")))
    stage.ask(_GLASS, Summary("bob"))
    stage.do(Restart(), Fail(None))


def _quota(stage: Stage) -> None:
    stage.ask(NURSE, _results("bob"))
    stage.do(UseUpQuota(NURSE.subject), A_SECOND, Fail("quorum"), A_SECOND)
    for caller in (NURSE, replace(NURSE, purpose="BTG")):
        stage.ask(caller, _results("eva"))
    stage.do(Fail(None))


def _lasting(stage: Stage, failure: Fail, *hours: float) -> None:
    stage.ask(DOCTOR, _results("bob"))
    stage.do(failure, Wait(2))
    for span in hours:
        stage.ask(DOCTOR, _results("bob"))
        stage.do(*[Restart(services=("gateway", "custodian"))] * (span == 3), Wait(span * _HOUR_S))
    stage.ask(DOCTOR, _results("bob"))
    stage.ask(_GLASS, Summary("bob"))
    stage.do(Fail(None), Wait(8))


def _days_without_nodes(stage: Stage) -> None:
    _lasting(stage, Fail("all nodes"), 22, 3)


def _day_without_quorum(stage: Stage) -> None:
    _lasting(stage, Fail("quorum"), 23.5)


def _hours_without_names(stage: Stage) -> None:
    _lasting(stage, Fail("custodian"), 0.7, 0.4)


def _policy(stage: Stage) -> None:
    stage.do(Adopt(Policy("no nurses", "deny")), Wait(960))
    stage.ask(DOCTOR, _results("bob"), _results("fay"))
    stage.do(Fail(stage.random.choice(["quorum", "all nodes"])), A_SECOND)
    stage.ask(DOCTOR, _results("bob"), _results(None), Export("patient", ("bob",), types=("Observation",)))
    stage.ask(_GLASS, _results("bob"))

"""What the log owes a patient after an outage: refusals that it could not take, crowds of requests, and the truth."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, Stage, settings_for
from tests.privacy.oracle.consents import Consent, Selection
from tests.privacy.oracle.queries import Create, Ledger, Read, Search
from tests.privacy.oracle.readers import Caller, patient_herself
from tests.privacy.oracle.records import Link
from tests.privacy.oracle.steps import Ask, Fail, Grant, Interrupted, Restart, Together, Wait

_KLEIN, _AUDITOR = Caller("dr-klein"), Caller("auditor-berg")
_UNLOGGED = (Fail("database"), Fail("quorum", ("database",)), Fail("custodian"))
_FAILURES = (Fail("quorum"), Fail("all nodes"), Fail("custodian's database"), Fail("custodian"), Fail("disk"))
_CLOSED, _SENSITIVE, _READ = (
    [f"{kind}-{at}" for at in range(len(_FAILURES))] for kind in ("closed", "sensitive", "read")
)


def generate(random: Random, seed: int) -> Stage:
    settings = settings_for(random, leases=("asking", "trusting", "none")[seed % 3], has_spool=seed % 3 == 2)
    stage = Stage(random, settings, [*_CLOSED, *_SENSITIVE, *_READ, "shut", "eva", "fay"])
    for chart in (*_CLOSED, *_SENSITIVE, *_READ, "shut"):
        stage.admit(chart)
    author = stage.add("Practitioner", "eva", chart=None, day=None)
    for chart in ("eva", "fay"):
        stage.admit(chart)
        stage.add("Observation", chart, None, Link("author", author.name))
    for chart in (*_CLOSED, "shut"):
        stage.grant(chart, "block", DOCTOR.subject, ())
    stage.do(A_SECOND)
    for caller in (NURSE, _KLEIN):
        stage.ask(caller, _results("eva"))
    if settings.leases == "trusting":
        _under_lease(stage, author.name)
    for scene in (_refused_again, _crowds_and_audits, _long_journal):
        scene(stage)
    return stage


def _results(chart: str) -> Search:
    return Search("Observation", chart)


def _under_lease(stage: Stage, author: str) -> None:
    """She restricts while an answer waits for what it includes, and names an author after a visit."""
    stage.ask(DOCTOR, _results("eva"))
    block = Grant(Consent(next(stage.numbers), "eva", "block", DOCTOR.subject, ()))
    asked = Ask(DOCTOR, replace(_results("eva"), include="author"))
    stage.script.steps.append(Interrupted(asked, block, waits_for="Practitioner"))
    for excluded in (Selection("visit", stage.all("Encounter", "fay")[0].name), Selection("author", author)):
        stage.grant("fay", excludes=excluded)
        stage.do(A_SECOND)
        stage.ask(DOCTOR, _results("fay"), Read(stage.all("Observation", "fay")[-1].name))


def _refused_again(stage: Stage) -> None:
    """A refusal that could not be logged must not count as logged when it is repeated."""
    for failure, closed, sensitive in zip(_UNLOGGED, _CLOSED, _SENSITIVE, strict=False):
        for change in (failure, Fail(None)):
            stage.do(change, A_SECOND)
            stage.ask(DOCTOR, _results(closed), Read(stage.all("Observation", sensitive)[1].name))
            stage.do(A_SECOND)


def _crowds_and_audits(stage: Stage) -> None:
    """Several people ask at once in each outage. Then an auditor and the patient read the log."""
    for failure, chart in zip(_FAILURES, _READ, strict=True):
        stage.grant(chart, reader=_KLEIN.subject, labels=None)
        stage.ask(NURSE, Search("Encounter", chart))
        stage.ask(_AUDITOR, Ledger("AuditEvent", chart))
        stage.do(A_SECOND, failure, A_SECOND)
        queries = [_results(chart), *(Read(one.name) for one in stage.all("Observation", chart)), _results("shut")]
        stage.script.steps.append(Together(tuple(Ask(x, query) for x in (DOCTOR, _KLEIN) for query in queries)))
        stage.ask(NURSE, Create(stage.new("Observation", chart)))
        stage.ask(_AUDITOR, Ledger("AuditEvent", chart), Ledger("Consent", chart))
        stage.ask(patient_herself(chart), Ledger("AuditEvent", chart))
        stage.do(Fail(None))
        stage.ask(_AUDITOR, Ledger("AuditEvent", chart))


def _long_journal(stage: Stage) -> None:
    """Each kind of access expires in the journal, which outlasts a restart, and is signed again."""
    stage.ask(cosigned := replace(DOCTOR, colleague=_KLEIN.subject), _results(_READ[0]))
    stage.do(Fail("quorum"), A_SECOND)
    stage.ask(replace(NURSE, purpose="BTG"), _results(_SENSITIVE[0]))
    stage.ask(DOCTOR, _results(_CLOSED[-1]), Read(stage.all("Observation", _SENSITIVE[-1])[1].name))
    stage.ask(cosigned, _results(_READ[1]))
    stage.ask(replace(DOCTOR, colleague=DOCTOR.subject), _results(_READ[2]))
    stage.ask(_KLEIN, Create(stage.new("Observation", _READ[3])))
    stage.do(Restart(), Wait(25 * 3600), Fail(None), Wait(8))

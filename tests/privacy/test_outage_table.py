"""The manual's table of failures and tasks is true."""

import pytest

from tests.privacy.harness.play import play
from tests.privacy.oracle.consents import Consent
from tests.privacy.oracle.queries import Create, Export, Search, Summary
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Fail, Grant, Restart, Stop, Wait
from tests.support.guide import Guide

pytestmark = pytest.mark.slow
_TEXT = Guide("reference/outages.md").section("Failures and tasks")
_HEAD, *_ROWS = ([cell.strip() for cell in line.split("|")[1:-1]] for line in _TEXT.splitlines() if line[:2] == "| ")
FAILURES = {
    "your node, with other nodes named": [Fail("node")],
    "the quorum": [Fail("quorum")],
    "every node that you have named": [Fail("all nodes"), Wait(2), Wait(23 * 3600)],
    "the same, for over 24 hours": [Fail("all nodes"), Wait(2), Wait(24 * 3600)],
    "the vault service": [Fail("custodian")],
    "the gateway's database": [Fail("database")],
}
_DOCTOR = Caller("dr-weber")
_RECENT = Ask(_DOCTOR, Search("Observation", "ann"))
TASKS = {
    "Open a recent chart": _RECENT,
    "Open any chart": Ask(_DOCTOR, Search("Observation", "bob")),
    "Admit a patient": Ask(_DOCTOR, Search("Observation", "cem")),
    "List a ward": Ask(_DOCTOR, Search("Observation", None)),
    "Break the glass": Ask(Caller("dr-weber", purpose="BTG"), Summary("ann")),
    "File a result": Ask(_DOCTOR, Create(Record("Observation", "rec009x", "ann"))),
    "First sign-in": Ask(Caller("dr-klein"), _RECENT.query),
    "Export": Ask(_DOCTOR, Export("patient", ("ann",), types=("Observation",))),
}


def _results(mode, failure, tasks):
    charts = (Chart("ann", OURS, "ann", True, True), Chart("bob", OURS, "bob"), Chart("cem", OURS, "cem", False))
    records = [Record("Patient", one.id, one.id) for one in charts]
    records += [Record("Observation", f"rec00{at}x", one.id, day="2024-06-01") for at, one in enumerate(charts)]
    settings = Settings(mode, "basic-normal", "trusting", is_enrolled=mode == "vault", has_spool=True)
    case = Case(State(settings, charts, tuple(records)), (_RECENT, *failure, Wait(2), *tasks.values()))
    return dict(zip(tasks, map(_word, play(case).exchanges[1:]), strict=True))


def _word(exchange):
    if exchange.status < 300 and (exchange.shown or exchange.emergency_summaries):
        return "in part" if any(one["code"] == "incomplete" for one in exchange.issues) else "yes"
    return (
        "no" if exchange.status == 503 or exchange.replies[-1].status == 202 else f"{exchange.status} {exchange.issues}"
    )


@pytest.mark.parametrize("row", _ROWS, ids=lambda row: row[0])
def test_each_task_works_as_the_table_says(row):
    failure = FAILURES[row[0]]
    found = _results("overlay", failure, TASKS) | _results("vault", failure, {"Read from a vault": _RECENT})
    assert found == dict(zip(_HEAD[1:], row[1:], strict=True))


def test_the_table_has_every_failure():
    assert [row[0] for row in _ROWS] == [*FAILURES]


@pytest.mark.parametrize("restricts", [False, True])
def test_services_that_start_in_an_outage_serve_unless_their_node_has_executed_a_change_since(restricts):
    charts = (Chart("ann", OURS, "ann", True, True),)
    records = (Record("Patient", "ann", "ann"), Record("Observation", "rec000x", "ann", day="2024-06-01"))
    between = (Fail(None), Grant(Consent(1, "ann", "block", "dr-weber", ())), Wait(3), Fail("all nodes"))
    stopped = (_RECENT, Fail("all nodes"), Wait(8), Stop(("gateway", "custodian")))
    steps = (*stopped, *between * restricts, Restart(), Wait(2), _RECENT, TASKS["Break the glass"])
    case = Case(State(Settings("overlay", "basic-normal", "trusting"), charts, records), steps)
    assert [*map(_word, play(case).exchanges[1:])] == ["no" if restricts else "yes"] * 2

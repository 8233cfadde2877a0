"""The simulator tells the truth about deployed contracts: faults, actions that never succeed, people and policies."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger.cli.main import root
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import Failure, InvariantBroken, Kind, Plan, run_many, run_plan, whole
from p2pledger.sim.contracts import ContractWorkload, Participant
from p2pledger.sim.plan import draw
from p2pledger.sim.shrink import shrink

pytestmark = pytest.mark.slow

SHORT = Plan(1, heights=2, rounds=5)
"""It ends before the contract is deployed, so the calls are made in the healed world."""
POLICIES = Path(__file__).parents[2] / "examples/policies"
BEDS = """
from typing import NamedTuple
from p2pledger.contracts import Call, Id, Table, action, emit, require

class Ward(NamedTuple):
    hospital: Id
    free: int

wards = Table[tuple[Id, int], Ward]()

@action
def take(call: Call, ward: int, count: int) -> None:
    require(count > 0, "take at least one")
    free = wards.get((call.organisation, ward), Ward(call.organisation, 10)).free
    wards[call.organisation, ward] = Ward(call.organisation, free - count)
    emit(Ward(call.organisation, free - count))

@action
def share(call: Call, ward: int, among: int) -> None:
    found = wards[call.organisation, ward]
    wards[call.organisation, ward] = found._replace(free=found.free // among)

@action
def square(call: Call, number: int) -> None:
    require(number * number > 0, "zero")
"""


class Repeating(ContractWorkload):
    """Member 0 makes the same calls in every round."""

    def __init__(self, *calls, source=BEDS, **options):
        super().__init__(source, **options)
        self.repeated = calls

    def calls(self, random, round_):
        return [(0, self.call(*call)) for call in self.repeated]


def failure_of(workload, plan=SHORT):
    with pytest.raises(Failure) as caught:
        run_plan(plan, workload)
    return str(caught.value)


@pytest.mark.parametrize(
    ("calls", "headline", "operation", "place"),
    [
        (
            [("take", 1, 1), ("share", 1, 0)],
            "share faulted: division by zero",
            "share(ward=1, among=0)",
            "21, in share",
        ),
        (
            [("share", 7, 2)],
            "share faulted: there is no such row",
            "share(ward=7, among=2)",
            "20, in share: found = wards[call.organisation, ward]\n  table wards, key member 0,7",
        ),
        (
            [("square", -(2**40))],
            "square faulted: a number is too large",
            "square(number=-1099511627776)",
            "25, in square",
        ),
    ],
)
def test_a_fault_fails_the_run(calls, headline, operation, place):
    report = failure_of(Repeating(*calls))
    assert report.startswith(f"The action {headline}\n") and f"operation: {operation} by member 0" in report
    assert f"\n  at contract:{place}" in report and "Traceback" not in report


def test_an_expected_fault_is_counted_and_excuses_no_other():
    calls, expected = [("take", 1, 1), ("share", 7, 2), ("share", 1, 1)], {"share": "there is no such row"}
    counts = run_plan(SHORT, Repeating(*calls, expected_faults=expected)).calls
    assert counts["share", "faulted", "there is no such row"] == counts["share", "accepted", ""] > 0
    assert counts["square", "accepted", ""] == 0 and ("square", "accepted", "") in counts
    assert "division by zero" in failure_of(Repeating(*calls, ("share", 1, 0), expected_faults=expected))


def test_an_action_that_never_succeeds_fails_the_run_unless_it_may(monkeypatch):
    monkeypatch.setattr("p2pledger.sim.campaign.EXTRA_ROUNDS_MAX", 15)
    calls = ("square", 3), ("take", 1, 0)
    report = failure_of(Repeating(*calls))
    assert report.startswith("The action take never succeeded\n") and " refused: take at least one\n" in report
    counts = run_plan(SHORT, Repeating(*calls, may_never_succeed=["take"])).calls
    assert counts["take", "refused", "take at least one"] == counts["square", "accepted", ""] > 0


def test_a_run_that_deploys_nothing_fails(monkeypatch):
    monkeypatch.setattr("p2pledger.sim.campaign.EXTRA_ROUNDS_MAX", 3)
    monkeypatch.setattr(Repeating, "submit", lambda *_: None)
    assert "could not deploy the programs" in failure_of(Repeating(("square", 3)))


def test_a_workload_that_makes_no_call_fails(monkeypatch):
    monkeypatch.setattr("p2pledger.sim.campaign.EXTRA_ROUNDS_MAX", 15)
    report = failure_of(Repeating())
    assert report.startswith("The workload made no call") and "Repeating.calls returned nothing" in report


def test_a_plan_without_rounds_makes_no_calls():
    assert not +run_plan(replace(SHORT, rounds=0), Repeating(("share", 7, 0))).calls


class Overbooking(Repeating):
    def check(self, state):
        assert all(row["free"] >= 0 for row in self.rows("wards", state).values()), "fewer than no beds"


def test_a_failure_and_its_event_log_have_names_and_values():
    log = []
    with pytest.raises(Failure) as caught:
        run_plan(SHORT, Overbooking(("take", 2, 0), ("take", 2, 7)), log)
    change = "it changed wards[member 0, 2] from Ward(hospital=member 0, free=3) to Ward(hospital=member 0, free=-4)"
    assert "operation: take(ward=2, count=7) by member 0" in str(caught.value) and change in str(caught.value)
    assert any("take(ward=2, count=0) by member 0 → refused: take at least one" in line for line in log)
    assert any("a proposal of the contract simulated" in line for line in log)
    assert not any("b'" in line for line in [*log, str(caught.value)])


def test_a_failed_check_of_the_history_names_the_events():
    class Doubting(Repeating):
        def check_history(self, history):
            for request in history.executed():
                assert "take" not in request.text

    assert "with the events Ward(hospital=member 0, free=9)" in failure_of(Doubting(("take", 2, 1)))


class Sharing(ContractWorkload):
    def __init__(self):
        super().__init__(BEDS, expected_faults={"share": "there is no such row"})

    def calls(self, random, round_):
        yield 0, self.call("take", 1, random.randrange(3))
        yield 0, self.call("share", 1, 5 - random.randrange(6))


def test_a_fault_is_shrunk_to_a_plan_that_still_makes_the_call():
    small = shrink(Plan(1, heights=10), Sharing, attempts=12)
    assert "division by zero" in str(small) and not small.has_probed


WHO = """
from p2pledger.contracts import Call, Id, Table, action

kinds = Table[Id, str]()
employers = Table[Id, Id]()
roles = Table[Id, tuple[str, ...]]()

@action
def sign(call: Call) -> None:
    kinds[call.caller] = call.kind
    employers[call.caller] = call.organisation
    roles[call.caller] = call.roles
"""
PEOPLE = {
    "physician": Participant("practitioner", roles=["physician"]),
    "colleague": Participant("practitioner", roles=["physician", "researcher"]),
    "billing": Participant("service", member=1, roles=["claims"]),
    "patient": Participant("patient"),
}


class Consortium(ContractWorkload):
    def __init__(self):
        policies = {"two": (POLICIES / "two_physicians.py").read_text()}
        super().__init__(WHO, kinds=["hospital", "insurer", "agency"], people=PEOPLE, policies=policies)

    def calls(self, random, round_):
        for sender in (*range(4), *PEOPLE):
            yield sender, self.call("sign")
        yield "physician", self.access("patient", is_sensitive=True)
        yield "physician", self.access("patient", "HRESCH", is_sensitive=True, cosigners=["colleague"])


@pytest.mark.parametrize("plan", [SHORT, draw(2, 4, "crashing", 8)], ids=["calm", "crashing"])
def test_people_and_members_call_as_what_they_are_and_policies_judge_them(plan):
    workload, worlds = Consortium(), []
    counts = run_plan(plan, workload, demands=worlds.append).calls
    state = max((node.engine.executor for node in worlds[0].nodes), key=lambda executor: executor.executed).state
    kinds, employers, roles = (workload.rows(table, state) for table in ("kinds", "employers", "roles"))
    assert [kinds[workload.member(index)] for index in range(4)] == ["hospital", "insurer", "agency", "hospital"]
    assert [kinds[workload.person(name)] for name in PEOPLE] == [person.kind for person in PEOPLE.values()]
    assert employers[workload.person("billing")] == workload.member(1)
    assert roles[workload.person("colleague")] == ("physician", "researcher")
    assert counts["access request", "accepted", ""] > 0
    assert counts["access request", "refused", "policy two: two physicians must sign"] > 0


AGREEMENTS = """
from p2pledger.contracts import Access, Call, Id, Table, action, holds, require

signed = Table[Id, bool]()

@action
def sign(call: Call, is_signed: bool) -> None:
    signed[call.organisation] = is_signed

@holds
def has_signed(access: Access) -> None:
    require(signed[access.organisation], "no agreement")
"""


class Reading(ContractWorkload):
    def __init__(self, *signatures):
        super().__init__(AGREEMENTS, name="agreements", people=PEOPLE)
        self.signatures = signatures

    def calls(self, random, round_):
        yield from ((0, self.call("sign", is_signed)) for is_signed in self.signatures)
        yield "physician", self.access("patient")


def test_a_policy_that_faults_or_allows_nothing_fails_the_run(monkeypatch):
    monkeypatch.setattr("p2pledger.sim.campaign.EXTRA_ROUNDS_MAX", 15)
    report = failure_of(Reading())
    assert report.startswith("The policy agreements faulted: there is no such row\n")
    assert "operation: access(patient, purpose='TREAT', records=1, is_sensitive=False) by physician" in report
    assert "at agreements:12, in has_signed: " in report and "table signed, key member 0" in report
    report = failure_of(Reading(False))
    assert report.startswith("No access request was ever allowed\n") and "policy agreements: no agreement" in report


LICENCES = """
from p2pledger.contracts import Call, Code, Table, action

licences = Table[Code, bool](public=True)

@action
def issue(call: Call, licence: Code) -> None:
    licences[licence] = True
"""
QUEUE = """
from typing import NamedTuple
from p2pledger.contracts import Call, Code, ForeignTable, Index, OrderedTable, action, require

class Line(NamedTuple):
    code: Code
    units: int = 1

class Place(NamedTuple):
    licence: Code
    rank: int

class Order(NamedTuple):
    count: int
    lines: tuple[Line, ...]

licences = ForeignTable[Code, bool]("licences", "licences")
orders = OrderedTable[Place, Order](per="licence")
by_count = Index(orders, "count")

@action
def order(call: Call, licence: Code, lines: tuple[Line, ...]) -> None:
    require(licence in licences, "no licence")
    orders[Place(licence, -lines[0].units)] = Order(len(lines), lines)
"""


class Ordering(ContractWorkload):
    def __init__(self, *lines):
        super().__init__(QUEUE, contracts={"licences": LICENCES})
        self.lines = lines

    def calls(self, random, round_):
        yield 1, self.call("licences.issue", "L7")
        yield 0, self.call("order", "L7", self.lines)

    def check(self, state):
        for (licence, _), order in self.rows("orders", state).items():
            assert self.rows("licences.licences", state)[licence] and order["lines"][0]["units"] < 9


def test_contracts_of_the_second_language_version_are_run_and_explained():
    counts = run_plan(SHORT, Ordering({"code": "J1100"})).calls
    assert counts["order", "accepted", ""] > 0 and counts["licences.issue", "accepted", ""] > 0
    assert "order faulted: there is no such item" in failure_of(Ordering())
    lines = "(Line(code='J1100', units=9),)"
    report = failure_of(Ordering(("J1100", 9)))
    assert f"order(licence='L7', lines={lines}) by member 0" in report and report.count("it changed") == 1
    assert f"orders[Place(licence='L7', rank=-9)] from no row to Order(count=1, lines={lines})" in report
    with pytest.raises(InvalidInput, match="reads the contract licences"):
        ContractWorkload(QUEUE)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"kinds": ["insurance"]}, "did you mean 'insurer'"),
        ({"expected_faults": {"shar": "division by zero"}}, "did you mean 'share'"),
        ({"expected_faults": {"share": "take at least one"}}, "unknown fault"),
        ({"may_never_succeed": "tak"}, "did you mean 'take'"),
        ({"people": {"nurse": "nurse"}}, "must map names to participants"),
        ({"contracts": {"simulated": WHO}}, "two programs"),
        ({"kinds": ["hospital"] * 5}, "kinds for 5 members"),
        ({"people": {"nurse": Participant("practitioner", member=4)}}, "nurse belongs to member 4"),
    ],
)
def test_a_mistake_in_the_workload_is_refused(options, message):
    with pytest.raises(InvalidInput, match=message):
        run_plan(SHORT, Repeating(**options))


class Taking(ContractWorkload):
    def __init__(self):
        super().__init__(BEDS)

    def calls(self, random, round_):
        yield 0, self.call("take", 1, 1)
        yield 0, self.call("take", 1, 0)


def test_the_summary_counts_each_actions_calls_also_after_a_resumed_run(tmp_path):
    journal, report = tmp_path / "journal", tmp_path / "report.json"
    words = f"sim run --workload {__name__}:Taking --seeds 2 --profile calm --heights 3 --journal {journal}".split()
    first = CliRunner().invoke(root, [*words, "--report", str(report)])
    assert first.exit_code == 0 and "never called them: share, square" in first.stderr
    *_, take = json.loads(report.read_text())["calls"]
    count = take["accepted"]
    assert count >= 40 and take == {
        "action": "take",
        "accepted": count,
        "refused": count,
        "faulted": 0,
        "reasons": {"take at least one": count},
    }
    assert ["take", str(count), str(count), "0"] in [line.split() for line in first.stdout.splitlines()]
    resumed = run_many(Kind(profile="calm", heights=3, workload=f"{__name__}:Taking"), range(2), journal=journal)
    assert resumed.calls["take", "accepted", ""] == count


@pytest.mark.long
def test_whole_nodes_count_calls_and_fail_on_a_fault():
    counts = whole.run_seed(0, workload=f"{__name__}:Consortium", heights=3).calls
    assert counts["sign", "accepted", ""] > 0 and counts["access request", "accepted", ""] > 0
    with pytest.raises(InvariantBroken, match=r"(?s)share faulted: division by zero.*share\(ward=1, among=0\)"):
        whole.run_seed(0, workload=f"{__name__}:Sharing", heights=30)

"""Scripts and generated plans begin after the deployment, and a test whose calls reach nothing fails."""

import json
from dataclasses import replace

import msgspec
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import Failure, Faults, Plan, run_plan
from p2pledger.sim.contracts import ContractWorkload, Participant, TypedCall
from p2pledger.sim.script import AfterCommit, AtTime, Crash, Submit, Wait
from p2pledger.sim.shrink import shrink
from p2pledger.sim.strategies import fault_plans

pytestmark = pytest.mark.slow

SHELF = """class Stocked(NamedTuple):
    bag: int
holders = Table[int, Id]()
@action
def stock(call: Call, bag: int, holder: Id) -> None:
    require(bag not in holders, "this bag is known")
    holders[bag] = holder
    emit(Stocked(bag))
@action
def recall(call: Call, bag: int) -> None:
    if bag in holders:
        holders[bag] = call.organisation
"""


class Bank(ContractWorkload):
    """The contract forgets a recall that overtakes its bag."""

    def __init__(self, **options):
        super().__init__(SHELF, **options)

    def stock(self, bag):
        return self.call("stock", bag, self.member(2))

    def calls(self, random, round_):
        bag = random.randrange(20)
        yield 0, self.call("recall", bag) if random.randrange(3) == 0 else self.stock(bag)

    def check_history(self, history):
        recalled = set()
        self.seen = [request for request in history.executed() if request.call]
        for call in (request.call for request in self.seen):
            assert not any(fields["bag"] in recalled for _, fields in call.events), "a recalled bag was stocked"
            if call.action == "recall":
                recalled.add(call.arguments["bag"])


def scripted(*script, **options):
    return Plan(1, heights=0, rounds=0, script=script, **options)


def test_a_scripts_first_call_reaches_the_contract_and_the_history_has_it_with_types():
    bank = Bank(people={"nurse": Participant("practitioner", roles=["nurse"])})
    call = bank.stock(7)
    run_plan(scripted(Submit(1, call), AfterCommit(1), Submit(3, call), AtTime(900), Submit(0, call)), bank)
    first, second, third = bank.seen
    arguments = {"bag": 7, "holder": bank.member(2)}
    assert first.call == TypedCall("stock", arguments, 1, (("Stocked", {"bag": 7}),), "")
    assert second.call == TypedCall("stock", arguments, 3, (), "this bag is known")
    assert first.submitted_ms < second.submitted_ms < third.submitted_ms == first.submitted_ms + 900


def test_the_setup_survives_a_liar_and_is_spared_the_faults():
    bank = Bank()
    assert run_plan(
        scripted(Submit(1, bank.stock(1)), faults=Faults(loss=1.0), liars={0: "Silent"}), bank
    ).calls.total()


@pytest.mark.parametrize(
    ("script", "headline"),
    [
        (lambda call: [Submit(0, msgspec.structs.replace(call, name="other"))], "other.stock reached no contract"),
        (lambda call: [Submit(0, msgspec.structs.replace(call, steps=1))], "No call reached"),
        (lambda call: [Crash(0), Submit(0, call)], "No call reached"),
    ],
)
def test_a_script_that_reaches_nothing_fails(script, headline):
    with pytest.raises(Failure, match=headline):
        run_plan(scripted(*script(Bank().stock(1))), Bank())


def test_ids_for_another_number_of_nodes_are_refused():
    bank = Bank()
    with pytest.raises(InvalidInput, match="nodes=1"):
        run_plan(scripted(Submit(0, bank.stock(1)), Wait(1), nodes=1), bank)


def test_the_steps_of_an_older_scenario_still_include_the_deployment():
    content = json.loads(Plan(1, steps=()).to_json())
    assert Plan.from_json(json.dumps(content)).begins_after_setup
    del content["steps_include_setup"]
    assert not Plan.from_json(json.dumps(content)).begins_after_setup


def test_people_have_the_chains_limit_of_refusals():
    class Insisting(Bank):
        def calls(self, random, round_):
            return [("nurse", self.call("stock", 1, self.member(0)))] * 20

    calls = run_plan(Plan(1, 1, rounds=25), Insisting(people={"nurse": Participant("practitioner")})).calls
    assert calls["stock", "refused", "this bag is known"] >= 200
    assert calls["stock", "refused", "E_QUOTA: the sender has had too many refusals"] > 0


def failure_among(plans, *phases):
    @settings(max_examples=10, derandomize=True, deadline=None, phases=[Phase.generate, *phases])
    @given(plans)
    def test(plan):
        run_plan(plan, Bank())

    with pytest.raises(Failure, match="a recalled bag was stocked") as caught:
        test()
    return caught.value


def test_generated_operations_reach_the_contract():
    bank, bags = Bank(), st.integers(0, 9)
    failure_among(fault_plans(1, operations=bags.map(bank.stock) | bags.map(lambda bag: bank.call("recall", bag))))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_default_plans_find_the_bug_and_shrink_it(monkeypatch):
    # Hypothesis stops shrinking after five minutes, which would make the result depend on the machine's speed.
    monkeypatch.setattr("hypothesis.internal.conjecture.engine.MAX_SHRINKING_SECONDS", 900)
    assert len(failure_among(fault_plans(), Phase.shrink).plan.steps) <= 5


@pytest.mark.long
def test_shrinking_a_drawn_plan_removes_the_deployment():
    assert len(shrink(replace(Plan(1), heights=10), Bank).plan.steps) == 2

"""The simulator fails when it should, says where, and saves a failure so that it replays as that failure."""

import pickle
import re
import threading
from dataclasses import replace
from html.parser import HTMLParser
from itertools import count
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.cli.main import root
from p2pledger.execution.contract import Outcome
from p2pledger.health.protocol_versions import one
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.sim import Failure, Faults, Plan, Workload, World, draw, run_plan
from p2pledger.sim.diagram import render_diagram
from p2pledger.sim.invariants import MEANINGS, numbers_in
from p2pledger.sim.script import AfterCommit, Crash, Submit, Wait
from p2pledger.sim.timeline import Message, Timeline
from tests.simulation.counters import Bounded, Count, Counter, Counting, total

pytestmark = pytest.mark.slow

SHORT = Plan(1, heights=2, rounds=6)
ROOT = Path(__file__).parents[2]


def failure_of(workload, plan=SHORT):
    with pytest.raises(Failure) as caught:
        run_plan(plan, workload)
    return caught.value


def counting_with(contract):
    return Counting(type("Faulty", (Counter,), {"execute": lambda self, *arguments: contract(*arguments)})())


# Contracts that raise


@pytest.mark.parametrize("kind", [ZeroDivisionError, AssertionError, InvalidInput, OSError, RecursionError])
def test_an_exception_in_a_contract_fails_the_run_with_its_traceback(kind):
    def explode(operation, call, state):
        raise kind("boom")

    failure = failure_of(counting_with(explode))
    assert str(failure).startswith(f"A contract raised {kind.__name__}: boom\n  where: node ")
    assert 'raise kind("boom")' in str(failure)
    assert (failure.finding.height, failure.finding.operation[:12]) == (1, "Count(units=")
    assert isinstance(failure.__cause__, kind)


@pytest.mark.parametrize(
    ("outcome", "said"),
    [(None, "must return an Outcome"), (Outcome({b"k": "text"}), "must be bytes"), (Outcome({b"\0": b""}), "own key")],
)
def test_an_invalid_outcome_fails_the_run(outcome, said):
    failure = failure_of(counting_with(lambda *_: outcome))
    assert said in failure.finding.headline
    assert "Count(units=" in failure.finding.operation


def test_an_exception_before_the_first_block_fails_the_run():
    class Stillborn(Counter):
        def genesis_writes(self, founding):
            raise KeyError("no genesis")

    assert "KeyError" in failure_of(Counting(Stillborn())).finding.headline


def test_a_decoder_that_raises_on_a_byzantine_validators_junk_fails_unless_it_is_the_codecs_refusal():
    class Careless(Counter):
        def decode(self, operations):
            if len(operations) > 100:
                raise IndexError
            return super().decode(operations)

    plan = replace(SHORT, liars={3: "Junker"})
    assert "decode() raised IndexError" in failure_of(Counting(Careless()), plan).finding.headline
    run_plan(plan, Counting(Counter()))


def test_a_stall_names_the_operation_that_nodes_reject():
    class Deaf(Counter):
        def decode(self, operations):
            raise Rejected(Code.E_FORMAT, "unknown")

    failure = failure_of(Counting(Deaf()))
    assert failure.finding.headline == "The chain did not make progress after all faults had ended"
    assert failure.finding.operation.endswith("rejected with E_FORMAT")


def test_every_numbered_invariant_has_words():
    sources = (path.read_text() for path in (ROOT / "p2pledger/sim").rglob("*.py"))
    numbers = {number for source in sources for text in source.split('"') for number in numbers_in(text)}
    assert len(numbers) > 30
    assert numbers <= set(MEANINGS)


# Instances


def test_nodes_do_not_share_an_application_even_if_it_cannot_be_copied_whole():
    salts = count()

    class Salted(Counter):
        def __init__(self):
            super().__init__()
            self.lock, self.memo = threading.Lock(), {}

        def execute(self, operation, call, state):
            return Outcome({b"salt": self.memo.setdefault("salt", b"%d" % next(salts))})

    failure = failure_of(Counting(Salted()))
    assert failure.finding.headline == "Honest nodes got different results from the same operation"
    assert "wrote {b'salt': b'0'}" in str(failure)
    assert "wrote {b'salt': b'1'}" in str(failure)


def test_a_restart_loses_what_an_application_kept_in_memory():
    class Calls(Counter):
        calls = 0

        def execute(self, operation, call, state):
            self.calls += 1
            return Outcome({b"calls": b"%d" % self.calls})

    application = Calls()
    run_plan(SHORT, Counting(application))
    assert application.calls == 0
    plan = Plan(1, heights=0, rounds=0, script=[Submit(0, Count(1)), Wait(500), Crash(2, 100)])
    assert failure_of(Counting(application), plan).finding.node == 2


# Checks


def test_a_failed_check_names_the_transaction_that_broke_the_state():
    script = [Submit(0, Count(1)), Submit(0, Count(7)), Submit(0, Count(2)), AfterCommit(1)]
    failure = failure_of(Bounded(Counter()), Plan(1, rounds=0, script=script))
    assert failure.finding.operation == "Count(units=7), submitted to node 0 at 0 ms"
    assert failure.finding.details == ("it changed b'count' from b'1' to b'8'",)
    assert "assert total(state) < self.limit" in failure.finding.headline
    assert failure.finding.traceback.count("Traceback") == 1, "the check of the later state is left out"
    assert str(pickle.loads(pickle.dumps(failure))) == str(failure)


class Modelled(Counting):
    def check_history(self, history):
        self.requests, model = list(history), 0
        for request in history.executed():
            model += request.operations[0].units
            assert request.events == (b"%d" % model,)


def test_a_wrong_answer_fails_the_check_of_the_history():
    class Stale(Counter):
        def execute(self, operation, call, state):
            return Outcome(super().execute(operation, call, state).writes, [state.get(b"count") or b"0"])

    failure = failure_of(Modelled(Stale()))
    assert "clients' history" in failure.finding.headline
    assert (failure.finding.height, failure.finding.operation[:6]) == (1, "Count(")


@pytest.mark.parametrize("seed", range(3))
def test_the_history_is_complete_and_in_real_time_order_despite_crashes(seed):
    workload = Modelled(Counter())
    run_plan(Plan(seed, heights=8, rounds=30, faults=Faults(crash=0.01, retries=0.3, flood=0.03)), workload)
    executed = [request for request in workload.requests if request.height is not None]
    ordered = [(a, b) for a in executed for b in executed if a.precedes(b)]
    assert ordered
    assert all(a.height < b.height for a, b in ordered)


# Protocol versions


def test_new_worlds_use_the_newest_version_and_old_scenarios_the_first():
    def version(world):
        return world.consortium.founding.genesis.version

    assert {version(world) for world in (World(1), Plan(1).world(), draw(1, 4).world())} == {PROTOCOL_VERSION}
    assert version(World(1, workload=Counting(Counter()))) == PROTOCOL_VERSION
    assert version(Plan.from_json('{"seed": 1}').world()) == 1
    assert version(World(1, workload=Workload(one.RULES))) == 1
    assert version(World(1, workload=Counting(Counter(), [Counter(2)]))) == 1


def test_a_recorded_seed_keeps_its_meaning():
    """The digest was recorded when all worlds had version 1. With version 2, only the hashes differ.

    Version 3 seals and paces its blocks differently, so its runs take another course.
    """
    plan = draw(2, 4, "swarm", 8)
    first, second = run_plan(replace(plan, rules=1)), run_plan(replace(plan, rules=2))
    assert first.trace == "fcde08d6b160067e3f37f73853c68589bffedc0aae22bc8382ebab4a17d023a7"
    assert (second.messages, second.simulated_ms, second.reached) == (first.messages, first.simulated_ms, first.reached)


# Saved failures


def replay(*arguments):
    return CliRunner().invoke(root, ["sim", "replay", *map(str, arguments)])


def test_a_saved_failure_replays_as_that_failure(tmp_path):
    failure = failure_of(Bounded(Counter()))
    failure.save(tmp_path)
    done = replay(tmp_path / "scenario.json", "--out", tmp_path)
    assert done.exit_code == 1
    assert str(failure) in done.stderr
    assert "sends PREPARE for block 1" in (tmp_path / "events.log").read_text()


def with_a_low_limit():
    return Bounded(Counter(), limit=3)


def test_a_scenario_is_refused_if_its_workload_cannot_be_built_as_it_was(tmp_path):
    assert "--workload FILE.py:NAME" in failure_of(with_a_low_limit()).save(tmp_path)
    refused = replay(tmp_path / "scenario.json")
    assert isinstance(refused.exception, InvalidInput)
    assert "cannot build the workload Bounded" in str(refused.exception)
    named = replay(tmp_path / "scenario.json", "--workload", f"{__name__}:with_a_low_limit", "--out", tmp_path)
    assert (named.exit_code, "check of the state failed" in named.stderr) == (1, True)


def test_the_diagram_is_one_file_in_which_text_stays_text():
    class Hostile(Counting):
        def check(self, state):
            assert not state.get(b"count"), "<script>alert(1)</script>"

    tags, texts = [], []
    parser = HTMLParser()
    parser.handle_starttag = lambda tag, attributes: tags.append((tag, dict(attributes)))
    parser.handle_data = texts.append
    parser.feed(failure_of(Hostile(Counter())).diagram())
    assert not [tag for tag, attributes in tags if tag in ("script", "link") or "src" in attributes]
    assert {"proposal", "prepare", "commit"} <= {attributes["class"] for tag, attributes in tags if tag == "path"}
    assert any(text.startswith("FAILURE: ") and "<script>" in text for text in texts)


def test_the_diagram_shows_a_message_before_the_crash_that_follows_it_in_the_same_millisecond():
    timeline = Timeline()
    timeline.add(5, "client", 0, "a client submits")
    timeline.add_message(Message(5, 0, 1, b"", [3]))
    timeline.add(5, "crash", 0, "node 0 crashes")
    page = render_diagram(timeline, 2, "The run passed")
    submitted, crashed = map(int, re.findall(r'<circle cx="\d+" cy="(\d+)"', page))
    (sent,) = map(int, re.findall(r' d="M\d+ (\d+)L', page))
    assert submitted <= sent < crashed


class OpensLater(Counter):
    """Lets anybody register by counting two units, but only once somebody else has counted."""

    def opens_account(self, operations, call, state):
        return True

    def execute(self, operation, call, state):
        if operation.units == 2 and not total(state):
            raise Refused(Code.E_STATE)
        return super().execute(operation, call, state)


def test_a_failed_registration_may_be_ordered_again_and_the_history_has_both_receipts():
    world = Plan(1).world(None, Counting(OpensLater()))
    registration = world.clients.sign(SigningKey(bytes(32)), [Count(2)], world.wall_ms)
    world.hand_over(0, registration)
    world.run_until(1_000)
    world.submit_operations(1, [Count(1)])
    world.run_until(2_000)
    world.hand_over(2, registration)
    world.run_until(3_000)
    refused, other, accepted = world.history.executed()
    assert (refused.transaction, refused.code) == (registration.id, Code.E_STATE)
    assert (accepted.transaction, accepted.code, accepted.events) == (registration.id, Code.OK, (b"3",))
    assert refused.precedes(other)
    assert not accepted.precedes(other)
    assert list(world.history) == [refused, accepted, other]

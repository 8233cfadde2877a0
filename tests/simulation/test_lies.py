"""Generated lies reach every field, break no honest node, and expose a missing check."""

import shlex
from random import Random

import pytest
from click.testing import CliRunner

from p2pledger.cli.main import root
from p2pledger.consensus.messages import Certificate, Vote
from p2pledger.primitives.codec import Record
from p2pledger.sim import InvariantBroken, Kind, run_plan
from p2pledger.sim.core import fabricator
from p2pledger.sim.lies.fields import FieldAlterer
from p2pledger.sim.runs import run_chunk
from tests.defects.peer_checks.checks import Switches, instrumented
from tests.defects.peer_checks.search import noticed
from tests.defects.peer_checks.table import explained
from tests.simulation.sampling import one_in

LOCK = "consensus.verification._check_new_view: check_certificate(message.certificate, chain, validators, is_signed)"


class Novel(Record, frozen=True):
    is_urgent: bool
    proof: Certificate | None


def test_every_field_of_a_new_message_is_altered():
    true = Novel(True, Certificate("commit", 1, 2, 3, b"h" * 32, (Vote(0, b"s" * 64),)))
    alterer = FieldAlterer(Random(1))
    names = {name.partition(",")[0] for lie, name in (alterer.alter(true) for _ in range(300)) if lie != true}
    nested = {f"proof.{name}" for name in (*Certificate.__struct_fields__, "votes.0.seat", "votes.0.signature")}
    assert names == {"is_urgent", "proof", *nested}


@pytest.mark.slow
@pytest.mark.parametrize(("n", "seed"), one_in(20, [(4, seed) for seed in range(203, 213)]))
def test_no_lie_breaks_an_invariant(n, seed):
    plan = Kind(n, "lies").plan(seed)
    reached = run_plan(plan).reached
    assert reached["lie of Fabricator"] > 50 and bool(reached["lie of an eclipsing peer"]) == bool(plan.eclipse)


@pytest.mark.slow
def test_a_proposal_is_checked_against_its_own_ancestors():
    """Node 3 lags on an abandoned branch, and approves a batch that only the committed branch has ordered."""
    assert run_plan(Kind().plans(8)[1]).reached["request denied by a restriction"]


@pytest.mark.long
@pytest.mark.parametrize("seed", [363, 458], ids=["a liar's seal on a pruned batch", "an outdated checkpoint"])
def test_state_sync_survives_two_liars(seed):
    assert run_plan(Kind(7, "lies", byzantine=2).plan(seed)).reached["state taken"]


@pytest.mark.slow
def test_both_layers_notice_an_unverified_lock_in_a_new_view():
    switches = Switches(frozenset([LOCK]))
    with instrumented(switches) as checks:
        assert {LOCK, *explained()} <= set(checks), (
            "tests/defects/peer_checks/unnoticed.toml names a check that is gone"
        )
        with pytest.raises(InvariantBroken, match=r"I23: .* NEW-VIEW .* its certificate"):
            list(map(fabricator.run_seed, range(10), [4] * 10, strict=False))
        assert any(noticed(switches, Kind().plans(seed)[-1], [LOCK]) == "I23" for seed in range(10))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 4, 9])
def test_a_failures_command_replays_the_same_plan(seed, monkeypatch, tmp_path):
    """These seeds have fewer heights, another workload, and more heights than were asked for."""
    plans = []

    def fail(_, plan):
        plans.append(plan)
        raise InvariantBroken("I23: planted")

    monkeypatch.setattr("p2pledger.sim.campaign._run", fail)
    command = run_chunk(Kind(profile="lies"), [seed]).failed[seed].partition("replay with: p2pledger ")[2]
    CliRunner().invoke(root, [*shlex.split(command), "--out", str(tmp_path)])
    assert plans == [plans[0]] * 2

"""Logs, leases and expiry keep their rules in worlds that crash, lie and partition, and the checker sees a breach."""

from collections import Counter

import pytest

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.health.access import expiry, leases
from p2pledger.sim import InvariantBroken, Kind, Plan, draw, run_plan
from p2pledger.sim.hospital import Hospital
from p2pledger.sim.references import BUILT_IN, build_workload
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

OFTEN = Parameters(timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=4, window=1)
SITUATIONS = (
    *("lease allowed", "lease denied", "lease closed", "lease not closed"),
    *("access in an emergency allowed", "access reviewed", "access expired", "tree being deepened"),
)


def weeks(seed: int) -> Counter[str]:
    """Run the hospital on a single validator, which is enough for the rules of contracts."""
    return run_plan(Plan(seed, nodes=1, parameters=OFTEN), Hospital()).reached


def test_the_hospital_meets_every_situation() -> None:
    reached = Counter[str]()
    for seed in range(10):
        reached += weeks(seed)
        if all(reached[situation] for situation in SITUATIONS):
            break
    assert [situation for situation in SITUATIONS if not reached[situation]] == []


@pytest.mark.parametrize("seed", one_in(3, range(3)))
def test_the_upgrading_hospital_reaches_the_newest_version(seed: int) -> None:
    reached = run_plan(Plan(seed, nodes=1, parameters=OFTEN, workload="upgrade")).reached
    assert reached["new rules"] == PROTOCOL_VERSION - 2


@pytest.mark.parametrize(
    ("workload", "seed"), one_in(9, [(name, seed) for name in ("hospital", "leases", "upgrade") for seed in range(6)])
)
def test_the_rules_hold_in_unkind_worlds(workload: str, seed: int) -> None:
    run_plan(draw(seed, 4, "nasty", 20), build_workload(workload))


def test_a_plain_run_has_every_built_in_workload() -> None:
    """The key-value store runs for every seed, so the replay commands of earlier releases mean what they did."""
    plans = [Kind().plans(seed) for seed in range(7)]
    assert [first for first, *_ in plans] == [draw(seed, 4) for seed in range(7)]
    assert {plan.workload or "registers" for some in plans for plan in some} == BUILT_IN.keys()
    assert "edge-cases" not in {plan.workload for seed in range(7) for plan in Kind(rules=3).plans(seed)}
    assert len(Kind(workload="clinic").plans(0)) == len(Kind(profile="members").plans(0)) == 1


@pytest.mark.parametrize("reference", ["clinic", "leases", "p2pledger.sim.lease_clinic:LeaseClinic"])
def test_a_named_health_workload_starts_with_the_newest_version(reference: str) -> None:
    world = Plan(0, nodes=1, workload=reference).world()
    assert world.rules == PROTOCOL_VERSION and world.observer.health is not None


def test_the_simulator_notices_a_close_by_anybody(monkeypatch: pytest.MonkeyPatch) -> None:
    gateways = {person.key.public for person in Hospital()._gateways}
    monkeypatch.setattr(leases, "is_held_by", lambda _, account: account in gateways)
    with pytest.raises(InvariantBroken, match="I15: a close of lease"):
        for seed in range(10):
            weeks(seed)


def test_the_simulator_notices_an_access_that_never_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "_deleted", lambda *_: {})
    with pytest.raises(InvariantBroken, match="I16"):
        for seed in range(10):
            weeks(seed)

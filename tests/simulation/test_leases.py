"""Leases are opened, closed once by their gateway and expired, in worlds that crash, lie and partition."""

import pytest

from p2pledger.health.access import expiry, leases
from p2pledger.sim import InvariantBroken, draw, run_plan
from p2pledger.sim.faults import Faults
from p2pledger.sim.lease_clinic import LeaseClinic
from p2pledger.sim.world import World
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow


def two_weeks(seed: int, faults: Faults) -> LeaseClinic:
    clinic = LeaseClinic()
    world = World(seed, workload=clinic)
    for round_ in range(55):
        if round_ == 12:  # By now everybody is registered.
            world.faults = faults
        clinic.submit(world, round_)
        world.run_until(world.now + 100)
    world.heal()
    world.run_until(world.now + 30_000)
    world.check_lines()
    return clinic


def test_leases_are_denied_closed_left_open_and_expired_despite_crashes() -> None:
    clinic = two_weeks(1, Faults(crash=0.001, retries=0.2))
    allowed = {name for name, line in clinic.opened.items() if line.decision == 0}
    assert clinic.closed < allowed < clinic.opened.keys()
    assert clinic.closed & clinic.expired


@pytest.mark.parametrize("seed", one_in(8, range(8)))
def test_leases_hold_in_unkind_worlds(seed: int) -> None:
    run_plan(draw(seed, 4, "nasty", 20), LeaseClinic())


def test_the_simulator_notices_a_close_by_anybody(monkeypatch: pytest.MonkeyPatch) -> None:
    members = {key.public for key in World(1).consortium.accounts}
    monkeypatch.setattr(leases, "is_held_by", lambda _, account: account in members)
    with pytest.raises(InvariantBroken, match=r"closed twice|not its gateway's"):
        two_weeks(1, Faults())


@pytest.mark.long
def test_the_simulator_notices_a_lease_that_never_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "_deleted", lambda *_: {})
    with pytest.raises(InvariantBroken, match="stayed in the state"):
        two_weeks(1, Faults())

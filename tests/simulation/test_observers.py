"""Observers: whoever has one honest source follows the chain, and members serve no more than they have places for."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.sim.adversaries import Adversary, SyncPoisoner
from p2pledger.sim.faults import Faults
from p2pledger.sim.members import adopt
from tests.simulation.observed import Mute, ObservedWorld, Surrounder
from tests.simulation.sampling import one_in
from tests.simulation.test_transfers import prune

pytestmark = pytest.mark.slow

PARAMETERS = Parameters(timeout_ms=300, timeout_cap_ms=2_400, heartbeat_ms=1_000)
OBSERVERS = 16
LIARS = (Surrounder, Mute, SyncPoisoner)
ESCAPE_S = 180
"""Who is surrounded notices it after half a minute, and then leaves one source after the other."""


def lives(world: ObservedWorld, seconds: int, churn: float = 0.0) -> None:
    """Members work; by chance an observer is gone for some seconds."""
    for _ in range(seconds):
        world.submit_fresh(world.random.randrange(world.n))
        guest = world.random.randrange(world.n, len(world.nodes))
        if world.random.random() < churn and world.nodes[guest].engine is not None:
            world.crash(guest)
            world.at(5_000, lambda gone=guest: world.restart(gone))
        world.run_until(world.now + 1_000)


@pytest.mark.parametrize("seed", one_in(2, range(2)))
def test_the_chain_cannot_be_hidden(seed: int) -> None:
    """A member and a third of the observers lie, links break, nodes come and go: in the end all honest ones have it."""
    liars: dict[int, Adversary] = {i: LIARS[(i + seed) % 3]() for i in (3, *range(4, 4 + OBSERVERS, 3))}
    faults = Faults(partition=0.05, one_way=0.3, loss=0.01)
    world = ObservedWorld(seed, adversaries=liars, parameters=PARAMETERS, candidates=OBSERVERS, faults=faults)
    lives(world, 30, churn=0.3)
    world.heal()
    until = world.now + ESCAPE_S * 1_000
    while world.behind() and world.now < until:
        lives(world, 5)
    assert world.behind() == []
    assert min(world.observer.reached[what] for what in ("source left", "refused")) > 0


@pytest.mark.long
def test_many_observers_cost_a_member_what_its_places_cost() -> None:
    """They serve each other: a member sends each block once per place, and each block comes to each observer once."""
    world = ObservedWorld(0, parameters=PARAMETERS, candidates=24)
    world.heal()
    lives(world, 30)
    assert world.behind() == []
    statuses = world.now // PARAMETERS.timeout_cap_ms + 4  # the first ones come sooner
    for member in range(world.n):
        assert world.told[member] <= world.places * (world.nodes[member].ledger.tip() + statuses)
    needed = sum(node.ledger.tip() for node in world.nodes[world.n :])
    assert needed <= sum(world.blocks_got.values()) < 1.1 * needed


def test_an_observer_follows_across_prunings_and_epochs() -> None:
    """P18, P21: while it was away the members changed, and let the blocks go that it needs."""
    parameters = replace(PARAMETERS, checkpoint_interval=10)
    world = ObservedWorld(0, parameters=parameters, candidates=4)
    world.heal()
    late = len(world.nodes) - 1
    lives(world, 3)
    world.crash(late)
    adopt(world, (0, 1, 2), by=0)
    lives(world, 15)
    assert prune(world, away=late) > world.nodes[late].ledger.tip()
    world.restart(late)
    lives(world, 15)
    assert world.behind() == []
    assert world.observer.reached["state taken"] == 1
    assert world.observer.terms.newest_epoch == 1

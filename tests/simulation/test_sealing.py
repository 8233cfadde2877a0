"""From protocol version 3 on, an idle chain makes empty blocks only when somebody wants a proof (P15)."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.engine.events import FromPeer, ProofWanted
from p2pledger.engine.messages import SealRequest
from p2pledger.engine.sealing import UNSEALED_MS_MAX
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.sim.faults import Faults
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow


def after_a_lone_transaction(rules=3):
    """Return a world in which nobody has asked for a proof, and the height of its last transaction."""
    parameters = Parameters(timeout_ms=300, timeout_cap_ms=2_400, heartbeat_ms=0)
    world = World(1, rules=rules, parameters=parameters, wants_proof=lambda _: False)
    commit(world)
    height = max(world.heights()) + 1
    commit(world)
    return world, height


def commit(world, wait_ms=2_000):
    world.submit(1)
    world.run_until(world.now + wait_ms)


def engines(world):
    return [node.engine for node in world.nodes if node.engine is not None]


def backups(world):
    return [node for node in world.nodes if not node.engine.replica.is_primary]


def is_provable(world, height):
    return all(height <= one.executor.checkpoint <= one.executor.last.executed_height for one in engines(world))


@pytest.mark.parametrize(("rules", "empty_blocks"), [(2, 2), (3, 0)])
def test_a_lone_transaction_costs_one_block_from_version_3_on(rules, empty_blocks):
    world, height = after_a_lone_transaction(rules)
    assert world.heights() == [height + empty_blocks] * 4
    assert not any(one.view_changes for one in engines(world))


@pytest.mark.parametrize("index", range(4))
def test_any_node_gets_a_seal_at_once(index):
    world, height = after_a_lone_transaction()
    assert world.nodes[index].engine.sealing.put_off(world.nodes[index].engine._timers.monotonic_ms) == height
    world.deliver(0, world.nodes[index], ProofWanted(height))
    world.run_until(world.now + 250)
    assert is_provable(world, height)
    commit(world)
    assert world.heights() == [height + 3] * 4


def test_a_primary_that_does_not_seal_is_replaced():
    world, height = after_a_lone_transaction()
    asking = backups(world)[0]
    [primary] = [node for node in world.nodes if node.engine.replica.is_primary]
    world.isolate(primary.index, 60_000)
    world.deliver(0, asking, ProofWanted(height))
    world.run_until(world.now + 2_000)
    assert height <= asking.engine.executor.checkpoint <= asking.engine.executor.last.executed_height


def test_a_lost_request_is_repeated():
    world, height = after_a_lone_transaction()
    asking = backups(world)[0]
    world.isolate(asking.index, 50)
    world.deliver(0, asking, ProofWanted(height))
    world.run_until(world.now + 2_000)
    assert is_provable(world, height)


def test_asking_only_the_backups_does_not_depose_the_primary():
    """P15: a backup passes on the request for which it runs its timer."""
    world, height = after_a_lone_transaction()
    liar, *others = backups(world)
    for node in others:
        world.deliver(0, node, FromPeer(liar.id, encode(SealRequest(height))))
    world.run_until(world.now + 2_000)
    assert is_provable(world, height)
    assert not any(one.view_changes for one in engines(world))


def test_a_request_for_the_distant_future_wears_off():
    world, height = after_a_lone_transaction()
    for node in world.nodes[1:]:
        world.deliver(0, node, FromPeer(world.nodes[0].id, encode(SealRequest(2**60))))
    while max(world.heights()) <= height + limits.WINDOW_MAX:
        commit(world)
    before = max(world.heights())
    commit(world)
    assert world.heights() == [before + 1] * 4


def test_a_trickle_of_transactions_is_sealed_every_minute():
    world, height = after_a_lone_transaction()
    for _ in range(3):
        assert not is_provable(world, height)
        commit(world, UNSEALED_MS_MAX // 3)
    assert is_provable(world, height)
    assert not any(one.view_changes for one in engines(world))


@pytest.mark.parametrize(("transactions", "is_prompt"), [(1, True), (5, False)])
def test_no_timer_delays_the_proof_of_a_lone_transaction(transactions, is_prompt):
    """Under load the primary still waits, because the next block would carry the roots."""
    world = World(1, faults=Faults(delay_ms=(1, 1)), wants_proof=lambda _: True)
    commit(world)
    for _ in range(3):
        height = max(world.heights()) + 1
        for _ in range(transactions):
            world.submit(1)
        world.run_until(world.now + 20)
        assert is_provable(world, height) == is_prompt

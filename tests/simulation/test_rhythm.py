"""When batches are sealed and blocks proposed, in a world where only messages take time."""

from functools import partial
from statistics import median

import pytest

from bench.ceiling import LoadedWorld, scaled_limits
from p2pledger.chain.genesis import Parameters
from p2pledger.engine.events import BlockExecuted
from p2pledger.primitives import limits
from p2pledger.sim.campaign import demand_progress
from p2pledger.sim.faults import Faults
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow

START_MS = 1_000


class Timed(World):
    """Four nodes, and how long each transaction took at the node that it was given to."""

    def __init__(self, hop_ms: int, faults: Faults | None = None) -> None:
        self.given: dict[tuple[int, bytes], int] = {}
        self.took_ms: list[int] = []
        self.batches: dict[int, int] = {}
        self.sizes: set[int] = set()
        super().__init__(1, 4, faults or Faults(delay_ms=(hop_ms, hop_ms)), parameters=Parameters())

    def give(self, index: int) -> None:
        self.given[index, self.submit(index)] = self.now

    def executed(self, node: SimNode, effect: BlockExecuted) -> None:
        super().executed(node, effect)
        self.sizes.add(len(effect.receipts))
        if effect.receipts:
            self.batches[effect.height] = len(node.engine.executor.last.batches)
        keys = [(node.index, done.receipt.transaction) for done in effect.receipts]
        self.took_ms += [self.now - self.given.pop(key) for key in keys if key in self.given]


def loaded(hop_ms: int, every_ms: int, count: int) -> Timed:
    world = Timed(hop_ms)
    for number in range(count):
        world.at(START_MS + number * every_ms, partial(world.give, number % 4))
    world.run_until(START_MS + count * every_ms + 20 * hop_ms + 500)
    assert len(world.took_ms) == count
    return world


def test_on_a_resting_chain_nothing_waits() -> None:
    """To the primary, PRE-PREPARE, PREPARE, COMMIT; the primary spares the first."""
    assert sorted(loaded(10, 1_000, 4).took_ms) == [30, 40, 40, 40]


def test_under_load_each_node_has_one_batch_in_each_block() -> None:
    """A transaction waits for its node's next COMMIT, for the rest of that block, and for its own.

    Where writing takes no time, the batch of the backup whose COMMIT comes last is a block late.
    """
    world = loaded(10, 2, 300)
    assert median(world.batches.values()) == 4
    assert len(world.batches) <= 3 + 300 * 2 // 30
    assert median(world.took_ms) < 2 * 30
    assert sum(took > 30 + 10 + 30 for took in world.took_ms) <= 300 // 4
    assert max(world.took_ms) <= 30 + 10 + 30 + 30


@pytest.mark.parametrize("hop_ms", [60, 150])
def test_far_apart_blocks_do_not_wait_for_each_other(hop_ms: int) -> None:
    world = loaded(hop_ms, 10, 150)
    assert max(world.took_ms) <= limits.BATCH_SEAL_MS + limits.BLOCK_DELAY_MS + 4 * hop_ms


def test_across_regions_a_light_load_takes_little_more_than_its_four_hops() -> None:
    world = LoadedWorld(4, 100)
    world.load(100)
    assert median(world.latencies_ms) <= 4 * 50 + 150 / 4


def test_blocks_grow_with_the_load_and_shrink_after_it() -> None:
    """Nearby validators, with all sizes divided by 100: the usual block has 10 transactions."""
    with scaled_limits(100):
        world = Timed(hop_ms=10)
        for number in range(600):
            world.at(START_MS + number // 3, partial(world.give, number % 4))
        world.run_until(START_MS + 2_000)
        assert len(world.took_ms) == 600 and max(world.sizes) >= limits.BLOCK_TRANSACTIONS_BUSY
        for number in range(4):
            world.at(number * 500, partial(world.give, number))
        world.run_until(world.now + 2_000)
    assert sorted(world.took_ms[600:]) == [30, 40, 40, 40]
    assert not any(node.engine.view_changes for node in world.nodes)


def test_nothing_is_lost_if_the_primary_crashes_while_blocks_are_large() -> None:
    """Ordinary seeds send too little to reach the larger sizes. All sizes are divided by 100."""
    with scaled_limits(100):
        world = Timed(5, Faults(delay_ms=(2, 10), loss=0.01, duplicate=0.02))
        primary, *backups = sorted(world.nodes, key=lambda node: not node.engine.replica.is_primary)
        for number in range(450):
            world.at(START_MS + number // 3, partial(world.give, backups[number % 3].index))
        while max(world.sizes, default=0) < 2 * limits.BLOCK_TRANSACTIONS_TARGET:
            assert world.step() and world.now < START_MS + 2_000
        primary.crash()
        world.run_until(START_MS + 4_000)
        assert len(world.took_ms) == 450 and all(node.engine.view_changes for node in backups)
        world.heal()
        demand_progress(world)


@pytest.mark.long
def test_across_regions_blocks_grow_until_they_are_full() -> None:
    """Four blocks take one and a half round trips."""
    with scaled_limits(200):
        full_tps = 4 * limits.BLOCK_TRANSACTIONS_MAX / 0.15
        world = LoadedWorld(4, 100)
        assert world.load(1.1 * full_tps) >= 0.9 * full_tps
    assert not any(node.engine.view_changes for node in world.nodes)

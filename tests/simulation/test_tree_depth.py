"""The state tree is deepened on a running chain, through crashes, state sync, a snapshot and a chain recovery."""

import io
import secrets
import shutil
from pathlib import Path
from random import Random

import pytest
import trio
from msgspec.structs import replace

from p2pledger.engine.statesync import serve
from p2pledger.execution import keys
from p2pledger.execution.governance import CastVote, ProposeParameters
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.maintenance import snapshot
from p2pledger.sim.application import Adopt
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.faults import Faults
from p2pledger.sim.members import seats_of
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World
from p2pledger.state.tree import shape_of
from p2pledger.state.tree_shape import BUCKETS, SHAPE_KEY, TreeShape
from tests.simulation import homes
from tests.simulation.homes import NAMES, Running
from tests.simulation.refounded import DAY_MS, refound
from tests.simulation.test_transfers import AWAY, PARAMETERS, lives, prune

pytestmark = pytest.mark.slow


def deepen(world: World, depth: int, blocks: int) -> None:
    parameters = replace(PARAMETERS.extended, tree_depth=depth, tree_step=BUCKETS // blocks)
    world.submit_operations(0, [Adopt(seats_of(world, range(4)), parameters, 3)])


def stored_shape(node: SimNode) -> TreeShape:
    with node.state.snapshot() as view:
        return shape_of(view.tree)


def test_nodes_that_crash_during_two_changes_reach_the_roots_of_the_independent_checker() -> None:
    world = World(1, parameters=PARAMETERS)
    lives(world, 10)
    deepen(world, 7, blocks=40)
    lives(world, 32)
    deepen(world, 9, blocks=30)
    lives(world, 36)
    world.faults = Faults(crash=0.002)
    for index in range(4):
        lives(world, 43 + 9 * index)
        assert stored_shape(world.nodes[index]).is_changing
        world.crash(index)
        world.restart(index)
    world.heal()
    lives(world, 115)
    world.run_until(world.now + 10_000)
    world.observer.concluded(world.now)
    assert [stored_shape(node) for node in world.nodes] == [TreeShape(9, 9)] * 4


def test_a_node_downloads_a_half_deepened_state_and_finishes_the_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serve, "BYTES_MAX", 1)  # Every part comes in several replies.
    world = World(2, parameters=PARAMETERS)
    lives(world, 12)
    world.crash(AWAY)
    deepen(world, 8, blocks=60)
    lives(world, 55)
    prune(world)
    world.restart(AWAY)
    world.run_until(world.now + 20_000)
    assert world.observer.reached["state taken"] == 1
    assert stored_shape(world.nodes[AWAY]).is_changing
    world.crash(1)  # Now every block needs the vote of the node that was away.
    lives(world, 105)
    assert stored_shape(world.nodes[AWAY]) == TreeShape(8, 8)


class QuickConsortium(homes.World):
    """Four homes on a chain of protocol version 3 without a notice period."""

    def __post_init__(self) -> None:
        self.chance = Random(self.seed)
        members = [(name, "hospital") for name in NAMES]
        quick = {"timeout_ms": "300", "checkpoint_interval": "5", "notice_ms": "0"}
        create_consortium(self.folder, members, name="Old", created_ms=WALL_START_MS - 1, parameters=quick, rules=3)


async def proven_shape(running: Running, done: int) -> TreeShape:
    """Wait until a proof shows that at least `done` buckets have depth 8."""
    async with running.ledger(running.homes[0].office().account) as ledger:
        with trio.fail_after(120):
            while (shape := TreeShape.from_bytes((await ledger.state(SHAPE_KEY))[1])).depth < 8 or shape.done < done:
                await trio.sleep(0.05)
    return shape


def test_a_voted_change_survives_a_snapshot_and_a_recovery(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whole nodes on LMDB. No transaction follows the vote, so the primary makes the blocks by itself."""
    monkeypatch.setattr(secrets, "token_bytes", Random(1).randbytes)
    world = QuickConsortium(1, tmp_path)
    members = [world.home(name) for name in NAMES]
    wanted = replace(members[0].founding.parameters.extended, tree_depth=8, tree_step=BUCKETS // 90)

    async def vote(running: Running) -> None:
        for home, sent in zip(members, (ProposeParameters(wanted), CastVote(1, True), CastVote(1, True)), strict=False):
            async with running.ledger(home.office().account) as ledger:
                await ledger.submit(sent)
        await proven_shape(running, BUCKETS // 5)
        async with running.ledger(members[0].office().account) as ledger:
            while (await ledger.status()).height % 5 != 2:  # A snapshot needs its checkpoint's root in a header.
                await trio.sleep(0.001)

    world.live(members, WALL_START_MS, vote)
    file = io.BytesIO()
    snapshot.save(members[0], file)
    shutil.rmtree(members[1].state)
    snapshot.install(members[1], io.BytesIO(file.getvalue()))
    shape = world.live(members[:3], WALL_START_MS + 200_000, lambda running: proven_shape(running, BUCKETS // 2))
    assert shape.is_changing

    async def recovered(running: Running) -> None:
        await running.register(running.homes[0], 1)
        async with running.ledger(members[0].office().account) as ledger:
            assert (await ledger.state(SHAPE_KEY))[1] == TreeShape(8, 8).to_bytes()
            assert (await ledger.proven(keys.NEXT_ACCOUNT)).proof.depth == 8

    begins_ms = WALL_START_MS + 8 * DAY_MS
    world.live(refound(world, members[:2], ["Fifth", "Sixth"], begins_ms)[1], begins_ms, recovered)

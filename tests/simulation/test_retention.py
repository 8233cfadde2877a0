"""Members let old blocks go while they run, while others catch up and nodes die: nothing is lost (P21)."""

from collections import Counter
from pathlib import Path

import pytest
import trio

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import Parameters
from p2pledger.engine import retention
from p2pledger.engine.archive import ArchiveReader
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.retention import Retention
from p2pledger.engine.statesync import pruned_blocks, serve
from p2pledger.node.maintenance.archives import verify_archive
from p2pledger.node.storage.archives import archives_in
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import Height
from p2pledger.sim.faults import Faults
from p2pledger.sim.node import SimNode
from p2pledger.sim.whole.machine import Machine
from p2pledger.sim.world import World
from tests.simulation.test_transfers import AWAY, lives
from tests.simulation.ward import Ward, running

pytestmark = pytest.mark.slow

PARAMETERS = Parameters(timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=10, window=4)
HASTY = Retention(age_ms=2_000)


@pytest.fixture(autouse=True)
def short_lives(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short chain has as many steps as a long one."""
    monkeypatch.setattr(limits, "PRUNE_DISTANCE_HEIGHTS", 2 * limits.WINDOW_MAX)
    monkeypatch.setattr(retention, "STEP_HEIGHTS", 9)
    monkeypatch.setattr(retention, "PACK_HEIGHTS", 20)
    monkeypatch.setattr(retention, "LOOK_MS", 300)
    monkeypatch.setattr(pruned_blocks, "PAST_BYTES_MAX", 3_000)
    monkeypatch.setattr(serve, "PARTS_EACH", 32)


def archived_by(node: SimNode) -> set[int]:
    """The heights in its archives, each archive proven by itself."""
    return {block.header.height for parts in node.archives for block in ArchiveReader(parts).blocks()}


def demand_everything(node: SimNode) -> None:
    """Each block is whole in the stores, or in an archive; or it came when others had only its header."""
    archived = archived_by(node)
    with node.state.snapshot() as snapshot:
        for height in map(Height, range(1, node.ledger.tip() + 1)):
            record = node.ledger.block(height)
            assert record is not None
            is_whole = all(map(node.ledger.has_body, record.header.batches)) and (
                height > node.state.height() or snapshot.effects_leaves(height) or record.header.is_empty
            )
            assert is_whole or height in archived, height


@pytest.mark.long
def test_blocks_go_into_archives_whatever_happens_in_between() -> None:
    """Nodes die between archive, state store and ledger; a member that keeps everything serves who comes back."""
    reached = Counter[str]()

    def has_died() -> tuple[int, int]:
        before = reached["crash before an archive"]
        return before, reached["crash after an archive"] + reached["crash between the stores"]

    for seed in range(10):
        if seed >= 2 and all(has_died()):
            break
        world = World(seed, parameters=PARAMETERS, retentions=dict.fromkeys([0, 1, AWAY], HASTY), faults=Faults())
        lives(world, 30)
        world.crash(AWAY)
        world.faults = Faults(crash=0.003)
        lives(world, 110)
        world.restart(AWAY)
        lives(world, 140)
        world.heal()
        world.run_until(world.now + 60_000)
        world.observer.concluded(world.now)
        assert min(world.heights()) >= max(world.heights()) - 1
        assert min(world.nodes[index].ledger.gone() for index in (0, 1)) > 50
        assert min(world.nodes[index].ledger.thinned() for index in (0, 1)) >= 40
        assert world.nodes[2].ledger.gone() == 0
        for node in (world.nodes[index] for index in (0, 1, 2)):
            demand_everything(node)
        reached += world.observer.reached
    assert all(has_died()), has_died()
    assert reached["archive"] > 20


def test_who_comes_back_when_nobody_has_the_blocks_takes_headers_and_state() -> None:
    """It votes again, and has the same state; blocks that it had before it left stay."""
    world = World(3, parameters=PARAMETERS, retentions=dict.fromkeys([0, 1, 2], HASTY))
    lives(world, 30)
    world.crash(AWAY)
    lives(world, 150)
    world.run_until(world.now + 20_000)
    away = world.nodes[AWAY]
    assert min(world.nodes[index].ledger.thinned() for index in (0, 1, 2)) > away.ledger.tip()
    world.restart(AWAY)
    lives(world, 180)
    world.run_until(world.now + 2 * serve.IDLE_MS)  # the first checkpoint shown may be too near to what is gone
    world.observer.concluded(world.now)
    assert world.observer.reached["state taken"] == 1
    assert away.ledger.tip() >= max(world.heights()) - 1
    assert away.ledger.gone() > 30
    assert away.ledger.thinned() == 0, "it has no retention limit"
    first = away.ledger.block(Height(5))
    assert first is not None and all(map(away.ledger.has_body, first.header.batches))
    before = max(world.heights())
    world.crash(0)  # now nothing is decided without the one that was away
    lives(world, before + 5)


def test_a_node_that_the_quorum_needs_gets_the_state_although_the_chain_has_stopped_at_a_checkpoint(monkeypatch):
    """The newest checkpoint is stored before a header lists its root, so only the one before it can be served."""
    monkeypatch.setattr(limits, "PRUNE_DISTANCE_HEIGHTS", 2 * limits.WINDOW_MAX + 1)
    world = World(3, parameters=PARAMETERS, retentions=dict.fromkeys([0, 1], Retention(bytes_max=1)))
    world.crash(AWAY)
    lives(world, 45)
    executor = world.nodes[2].engine.executor
    world.submit(0)
    while not executor.last.height == executor.checkpoint > 45:
        world.step()
    world.crash(2)
    world.run_until(world.now + 5_000)
    for node in world.nodes[:2]:
        assert node.engine.executor.durable > node.engine.executor.last.executed_height
        assert node.ledger.gone() > 0
    world.restart(AWAY)
    lives(world, max(world.heights()) + 5)
    assert world.observer.reached["state taken"] == 1


def test_a_whole_node_archives_while_it_runs_and_names_who_has_the_rest(tmp_path: Path) -> None:
    """A disk that takes no archive keeps the blocks in the stores until it does."""
    ward = Ward(tmp_path, checkpoint_interval=10)
    tidy, other = ward.machines[0], ward.machines[1].home.card.name
    archives = tidy.home.archives
    assert archives is not None

    async def story() -> None:
        await ward.is_well()
        archives.write_text("no folder")
        running(tidy).engine.flushing.letting_go.retention = Retention(bytes_max=0)
        tidy.auditor.age_ms = 0
        while not running(tidy).archiving.failure:
            await trio.sleep(1)
        await trio.sleep(1)
        assert running(tidy).engine.executor.gone == 0
        assert ward.seen()[0] == {ProblemKind.ARCHIVE_FAILED}
        archives.unlink()
        while running(tidy).engine.executor.gone < 8:
            await trio.sleep(1)
        await trio.sleep(1)
        busy = next(one for one in map(Height, range(1, 8)) if not header_at(tidy, one).is_empty)
        async with ward.ledger(0) as ledger:
            with pytest.raises(Rejected, match=rf"only the header of block {busy}; ask the node of .*{other}"):
                await ledger.block(busy)
        async with ward.ledger(1) as ledger:
            assert (await ledger.block(busy)).transactions

    ward.lives(story)
    assert verify_archive(archives_in(archives)[0].path).first == 1


def header_at(machine: Machine, height: Height) -> Header:
    record = running(machine).receipts.old_blocks.ledger.block(height)
    assert record is not None
    return record.header

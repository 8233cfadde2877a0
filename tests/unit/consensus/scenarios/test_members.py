"""P17 and P18 in whole engines: members come and go, and the chain goes on with all that was submitted."""

from collections.abc import Iterator

import pytest

from p2pledger.chain.batch import batch_id, parse_batch, seal
from p2pledger.chain.genesis import Parameters
from p2pledger.engine.executor import parse_bodies
from p2pledger.engine.gossip import PooledBatch
from p2pledger.engine.proposals import Selection
from p2pledger.execution import keys
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.sim.members import adopt
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow

PARAMETERS = Parameters(window=2, timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=5)


def test_from_four_to_seven_and_to_four_others() -> None:
    """P17: each step under load, the primaries included; who left votes no more and still follows."""
    world = World(1, candidates=3, parameters=PARAMETERS)
    submitted = set()
    for members in ((0, 1, 2, 3, 4, 5, 6), (0, 4, 5, 6)):
        adopt(world, members, by=0)
        for _ in range(30):
            submitted.add(world.submit(0))
            world.run_until(world.now + 50)
    world.run_until(world.now + 1_000)
    assert all(transaction is not None and world.observer.is_executed(transaction) for transaction in submitted)
    engines = [node.engine for node in world.nodes if node.engine is not None]
    assert [engine.replica.epoch for engine in engines] == [2] * 7
    assert [engine.replica.may_sign for engine in engines] == [True, False, False, False, True, True, True]
    assert len({engine.executor.executed for engine in engines}) == 1
    world.observer.concluded(world.now)


def test_who_was_away_for_several_epochs_comes_back() -> None:
    """P16: the others show it the end of its own epoch, and there it sees what follows."""
    world = World(2, candidates=1, parameters=PARAMETERS)
    world.crash(3)
    for members in ((0, 1, 2, 3, 4), (0, 1, 2, 3), (0, 1, 2, 3, 4)):
        adopt(world, members, by=0)
        for _ in range(12):
            world.submit(0)
            world.run_until(world.now + 50)
    world.restart(3)
    world.run_until(world.now + 3_000)
    back = world.nodes[3].engine
    assert back is not None and (back.replica.epoch, back.replica.may_sign) == (3, True)
    assert len(set(world.heights())) == 1


def test_a_home_from_before_the_epoch_asks_before_it_votes() -> None:
    """P18, P20: it has forgotten what it said in it, and one other member cannot know all of that."""
    world = World(3, parameters=PARAMETERS)
    back = world.nodes[3]
    copy = back.copied()
    adopt(world, (0, 1, 2, 3), by=0)
    for _ in range(12):
        world.submit(0)
        world.run_until(world.now + 50)
    for index in (3, 2, 1):
        world.crash(index)
    back.put_back(copy)
    world.restart(3)
    world.run_until(world.now + 2_000)
    assert back.engine is not None and back.engine.replica.epoch == 1
    assert (len(set(world.heights()[::3])), back.engine.replica.may_sign) == (1, False)
    for index in (1, 2):
        world.restart(index)
    world.submit(0)
    world.run_until(world.now + 3_000)
    assert back.engine.replica.may_sign
    assert len(set(world.heights())) == 1


def test_a_silence_outlasts_its_epoch() -> None:
    """P18, P20: what a lost journal forgot may lie in the next epoch, too."""
    world = World(4, parameters=PARAMETERS)
    mute = world.nodes[3].engine
    assert mute is not None
    mute.replica.recovery.stay_silent(30, 0)
    adopt(world, (0, 1, 2, 3), by=0)
    while not mute.replica.may_sign:
        assert world.now < 30_000
        world.submit(0)
        world.run_until(world.now + 50)
    assert mute.replica.epoch == 1 and mute.replica.view > 0  # the others have followed it into a view without a past
    assert mute.replica.committed > 30


def test_who_left_waits_for_nothing() -> None:
    """What came in its last moments is sent to others; here it would count as work that the chain neglects."""
    world = World(7, candidates=1, parameters=PARAMETERS)
    adopt(world, (0, 1, 2, 4), by=0)
    gone = world.nodes[3].engine
    assert gone is not None
    while gone.replica.epoch == 0:
        world.submit(3)
        world.run_until(world.now + 5)
    world.submit(0)
    world.run_until(world.now + 3_000)
    assert (len(gone.admission.mempool), gone.admission.mempool.batched) == (0, 0)
    assert gone.peer_activity.still_ms(world.now) == 0


def test_no_batch_of_who_left_is_ordered_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """P3: everybody still has its body. Carried out a second time, it would stop all nodes for good."""
    world = World(5, candidates=1, parameters=PARAMETERS)
    world.submit(3)
    world.run_until(world.now + 500)
    adopt(world, (0, 1, 2, 4), by=0)
    for _ in range(2):
        world.run_until(world.now + 2_000)
        world.submit(0)
    world.run_until(world.now + 2_000)
    engines = [node.engine for node in world.nodes if node.engine is not None]
    liar = next(engine for engine in engines if engine.replica.is_primary)
    old = next(one for one in _ordered(world) if one.batch.origin == world.nodes[3].id)
    monkeypatch.setattr(liar._proposing, "_select", lambda parent: Selection([old], 1, len(old.data)))
    world.submit(0)
    world.run_until(world.now + 3_000)
    assert {engine.replica.epoch for engine in engines} == {1}
    assert all(engine.replica.view > 0 for engine in engines), "the others have left the liar's view"


def _ordered(world: World) -> Iterator[PooledBatch]:
    """All batches in the chain."""
    ledger = world.nodes[0].ledger
    for height in range(1, ledger.tip() + 1):
        record = ledger.block(Height(height))
        assert record is not None
        for key in record.header.batches:
            data = ledger.body(key)
            assert data is not None
            ((batch, transactions),) = parse_bodies([data])
            yield PooledBatch(key, batch, transactions, data, 0)


def test_no_batch_of_a_stranger_is_ordered(monkeypatch: pytest.MonkeyPatch) -> None:
    """P3, P23: each origin has a place in the state for ever, so a primary must not make up others."""
    world = World(6, parameters=PARAMETERS)
    world.submit(0)
    world.run_until(world.now + 500)
    engines = [node.engine for node in world.nodes if node.engine is not None]
    liar = next(engine for engine in engines if engine.replica.is_primary)
    (one, *_) = _ordered(world)
    stranger = SigningKey(bytes(32))
    data = seal(liar.chain, stranger, 1, one.batch.transactions)
    made_up = PooledBatch(batch_id(data), parse_batch(data), one.transactions, data, 0)
    liar._batches.pool.add(made_up, is_wanted=True)
    monkeypatch.setattr(liar._proposing, "_select", lambda parent: Selection([made_up], 1, len(data)))
    world.submit(0)
    world.run_until(world.now + 3_000)
    for engine in engines:
        assert engine.replica.view > 0, "the others have left the liar's view"
        assert engine.executor.state.get(keys.origin(NodeId(stranger.public))) is None

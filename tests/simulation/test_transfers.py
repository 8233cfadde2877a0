"""P21: a validator that comes back after a pruning takes the state from others, whatever liars and crashes do."""

from collections import Counter

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.pruned import prunable
from p2pledger.engine.messages import (
    PairsReply,
    PastBlock,
    PastReply,
    RowsReply,
    StateShown,
    Transfer,
    TransferPart,
    parse_message,
)
from p2pledger.engine.ports import PutPruned
from p2pledger.engine.statesync import install, pruned_blocks, serve
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height
from p2pledger.sim.adversaries import Adversary
from p2pledger.sim.faults import Faults
from p2pledger.sim.members import adopt
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World

pytestmark = pytest.mark.slow

AWAY, LIAR = 3, 1
STEP_MS = 200
PARAMETERS = Parameters(timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=10)


class StatePoisoner(Adversary):
    """Changes what it hands over of a state: a row, a pair, a receipt, or the whole."""

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        message = parse_message(body)
        if not isinstance(message, Transfer) or self.chance.random() < 0.5:
            return [body]
        poisoned = Transfer(self._poisoned(message.part))
        if poisoned != message:
            self.acts()
        return [encode(poisoned)]

    def _poisoned(self, part: TransferPart) -> TransferPart:
        match part:
            case StateShown():
                return replace(part, parts=part.parts[32:] + part.parts[:32])
            case PastReply():
                return replace(part, blocks=tuple(map(self._without_receipt, part.blocks)))
            case PairsReply():
                return replace(part, pairs=tuple(pairs[64:] for pairs in part.pairs))
            case RowsReply():
                kept = (
                    part.rows[1:] if self.chance.random() < 0.5 else [(key, value + b"x") for key, value in part.rows]
                )
                return replace(part, rows=tuple(kept))
            case _:
                return part

    def _without_receipt(self, block: PastBlock) -> PastBlock:
        return replace(block, receipts=block.receipts[1:])


def prune(world: World, away: int = AWAY) -> int:
    """What the members agreed to take out of old blocks; the height up to which nobody can execute them any more."""
    running = [node for node in world.nodes if node.index != away]
    last = min(node.state.height() for node in running)
    for node in running:
        for height in range(1, last + 1):
            record = node.ledger.block(Height(height))
            assert record is not None
            for key in record.header.batches:
                data = node.ledger.body(key)
                if data is not None:
                    left = prunable(data)
                    node.ledger.apply([PutPruned(key, left.without(set(range(len(left.transactions)))))])
    return last


def lives(world: World, until: int) -> None:
    """The chain grows to a height, under load."""
    deadline = world.now + 200_000
    while max(world.heights()) < until:
        world.submit(world.random.choice([0, 2]))
        world.run_until(world.now + STEP_MS)
        assert world.now < deadline


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """A small state takes as many questions as a large one."""
    monkeypatch.setattr(pruned_blocks, "PAST_BYTES_MAX", 2_000)
    monkeypatch.setattr(serve, "PARTS_EACH", 4)
    monkeypatch.setattr(serve, "ROWS_SEEN", 2)
    monkeypatch.setattr(serve, "VIEW_MS", 400)


def comes_back(world: World, crash: float) -> None:
    """One is away while the others go on and prune; then all live in an unkind world for a while, and in a good one."""
    world.restart(AWAY)
    world.faults = Faults(crash=crash)
    lives(world, max(world.heights()) + 40)
    world.heal()
    world.run_until(world.now + 60_000)
    world.observer.concluded(world.now)
    assert min(world.heights()) >= max(world.heights()) - 1  # a heartbeat may be under way


@pytest.mark.usefixtures("small_answers")
@pytest.mark.long
def test_who_was_away_takes_the_state_from_honest_peers() -> None:
    """The chain moves on, one of three peers lies, and nodes die between two answers; in the end all have the chain."""
    reached = Counter[str]()
    for seed in range(4):
        world = World(seed, adversaries={LIAR: StatePoisoner()}, parameters=PARAMETERS)
        lives(world, 10)
        world.crash(AWAY)
        lives(world, world.nodes[AWAY].ledger.tip() + 60)
        assert prune(world) > world.nodes[AWAY].ledger.tip()
        comes_back(world, crash=0.004)
        reached += world.observer.reached
    assert min(reached["state taken"], reached["state_refused"]) >= 3
    assert reached["crash"] > 20


@pytest.mark.usefixtures("small_answers")
@pytest.mark.parametrize(("where", "deaths"), [("before the shelf", 3), ("before a state goes in", 1)])
def test_a_node_that_dies_while_it_takes_the_state_goes_on(
    where: str, deaths: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At boundaries that chance hardly ever hits. A state that is whole on the shelf goes in at the next start."""
    genuine, times = SimNode._maybe_crash, deaths

    def aimed(node: SimNode, boundary: str) -> None:
        nonlocal times
        faults = world.faults
        if boundary == where and times:
            times -= 1
            world.faults = Faults(crash=1.0)
        try:
            genuine(node, boundary)
        finally:
            world.faults = faults

    monkeypatch.setattr(SimNode, "_maybe_crash", aimed)
    monkeypatch.setattr(SimNode, "_may_fail", lambda node: True)  # also in the good world, in which it may end
    world = World(0, parameters=PARAMETERS)
    lives(world, 10)
    world.crash(AWAY)
    lives(world, world.nodes[AWAY].ledger.tip() + 60)
    prune(world)
    comes_back(world, crash=0.0)
    assert (world.observer.reached[f"crash {where}"], world.observer.reached["state taken"]) == (deaths, 1)


@pytest.mark.usefixtures("small_answers")
def test_epochs_that_ended_meanwhile_come_along() -> None:
    """P18: it learns the charters with the past, and votes in an epoch of which it had not heard."""
    world = World(1, parameters=PARAMETERS)
    lives(world, 10)
    world.crash(AWAY)
    for _ in range(2):
        adopt(world, (0, 1, 2, AWAY), by=0)
        lives(world, max(world.heights()) + 40)
    assert world.observer.terms.newest_epoch == 2
    assert world.observer.terms.epoch_at(prune(world)) == 2
    comes_back(world, crash=0.0)
    assert world.observer.reached["state taken"] == 1
    before = max(world.heights())
    world.crash(0)  # now nothing is decided without the one that was away
    lives(world, before + 5)


@pytest.mark.usefixtures("small_answers")
def test_a_restart_does_not_forget_the_epochs_of_downloaded_blocks() -> None:
    """P21: no peer proves those epochs again, so the node would take every honest one for a liar."""
    world = World(1, parameters=PARAMETERS)
    away = world.nodes[AWAY]
    lives(world, 3)
    world.crash(AWAY)
    adopt(world, (0, 1, 2, AWAY), by=0)
    lives(world, max(world.heights()) + 40)
    prune(world)
    world.restart(AWAY)
    deadline = world.now + 60_000
    while not any(away.staging.get(install.BLOCK + height) for height, _ in away.staging.scan(install.CHARTER)):
        world.run_until(world.now + 5)
        assert world.now < deadline
    assert not world.observer.reached["state taken"]
    world.crash(AWAY)
    comes_back(world, crash=0.0)
    assert (world.observer.reached["state taken"], world.observer.reached["state_refused"]) == (1, 0)


def test_a_reply_may_not_leave_out_one_blocks_results_or_the_end_of_an_epoch() -> None:
    """The receiver would stage the first and then fail at every start. After the second, it could verify no peer."""
    world = World(1, parameters=PARAMETERS)
    adopt(world, (0, 1, 2, 3), 0)
    lives(world, 12)
    node, founding = world.nodes[0], world.consortium.founding
    true = pruned_blocks.build_past_reply(node.ledger, node.engine.executor, Height(1))
    (end,) = true.passages
    bare = tuple(PastBlock(one.header, (), (), (), b"", False) for one in true.blocks[: end.last.height])
    headers_only = replace(true, blocks=bare, tail=(), certificate=end.certificate)
    for reply in true, headers_only:
        pruned_blocks.check_past(reply, founding.header, EpochConfigs(founding))
    for lie, reason in (
        (replace(true, blocks=(true.blocks[0], bare[1], *true.blocks[2:])), "only some"),
        (replace(headers_only, passages=()), "without the epoch change proof"),
    ):
        with pytest.raises(InvalidInput, match=reason):
            pruned_blocks.check_past(lie, founding.header, EpochConfigs(founding))


def test_a_reply_may_not_pass_off_a_whole_batch_as_pruned() -> None:
    """The receiver would stage it, and its ledger would then refuse it at every start."""
    world = World(1, parameters=PARAMETERS)
    lives(world, 6)
    node, founding = world.nodes[0], world.consortium.founding
    true = pruned_blocks.build_past_reply(node.ledger, node.engine.executor, Height(1))

    def check_without(gone):
        blocks = [replace(one, batches=tuple(prunable(x).without(gone) for x in one.batches)) for one in true.blocks]
        pruned_blocks.check_past(replace(true, blocks=tuple(blocks)), founding.header, EpochConfigs(founding))

    check_without({0})
    with pytest.raises(InvalidInput, match="nothing of it was pruned"):
        check_without(set())

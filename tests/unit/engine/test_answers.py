"""What a node answers is bounded, whatever it is asked for; the design's T7, T17, T24 and T27."""

from collections.abc import Iterator

import msgspec
import pytest

from p2pledger.chain.block import Header
from p2pledger.engine.catchup import range_reply
from p2pledger.engine.dissemination import ANSWER_BYTES_MAX
from p2pledger.engine.events import EngineEffect, FromPeer, Now, Transmit
from p2pledger.engine.gossip import Transmission
from p2pledger.engine.messages import BatchPush, BatchRequest, RangeRequest, Status, parse_message
from p2pledger.engine.rate_limit import ANSWER_BYTES_PER_MS, ASK_MS, BURST, RateLimit
from p2pledger.engine.sync import RETRY_MS
from p2pledger.engine.timers import Timers
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BatchId, Bytes32, Epoch, Height, NodeId, View
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.world import World
from tests.support.attack import Without
from tests.support.node.chains import CHAIN, GENESIS, append, body, header

pytestmark = pytest.mark.slow


def busy_world() -> World:
    world = World(3)
    for _ in range(10):
        world.submit(0)
        world.run_until(world.now + 100)
    return world


def test_a_header_names_no_more_than_one_request_can_ask_for() -> None:
    """A PRE-PREPARE of 1,001 batch ids once made every honest node ask for them all, and be cut off for it."""
    one = header(1, GENESIS)
    many = tuple(BatchId(Bytes32(number.to_bytes(32, "big"))) for number in range(limits.BLOCK_BATCHES_MAX + 1))
    wide = msgspec.structs.replace(one, batches=many)
    assert BatchRequest(wide.batches[:-1]) == parse_message(encode(BatchRequest(wide.batches[:-1])))
    with pytest.raises(InvalidInput):
        parse_message(encode(BatchRequest(wide.batches)))
    with pytest.raises(InvalidInput):
        decode(Header, encode(wide), limits.FRAME_BYTES_MAX)


def test_a_range_fits_into_a_frame_however_large_its_blocks_are() -> None:
    """P21: uncertified blocks up to the window's full height, each as large as a block may be, then a certificate."""
    store = MemoryLedgerStore(CHAIN, GENESIS)
    parent = GENESIS
    for height in range(1, limits.WINDOW_MAX + 1):
        data = [bytes([height, part]) * (limits.BLOCK_BYTES_MAX // 4) for part in range(2)]
        block = header(height, parent, data)
        store.apply([*(body(item) for item in data), append(block, is_certified=height == limits.WINDOW_MAX)])
        parent = block.hash
    start = 1
    while start <= limits.WINDOW_MAX:
        reply = range_reply(store, Height(start))
        assert reply is not None
        assert len(encode(reply)) < limits.FRAME_BYTES_MAX
        assert reply.blocks[0].header.height == start
        assert reply.certificate.height == limits.WINDOW_MAX
        assert len(reply.blocks) + len(reply.tail) == limits.WINDOW_MAX - start + 1
        start += len(reply.blocks)
    assert range_reply(store, Height(start)) is None


def test_one_request_draws_each_batch_once_and_a_bounded_answer() -> None:
    """34 KB that name one batch a thousand times once drew a gigabyte."""
    world = busy_world()
    engine = world.nodes[0].engine
    assert engine is not None
    block = next(
        record
        for height in range(1, 20)
        if (record := world.nodes[0].ledger.block(Height(height))) and record.header.batches
    )
    request = BatchRequest(block.header.batches[:1] * limits.BLOCK_BATCHES_MAX)
    now = Now(world.now, WALL_START_MS + world.now)
    effects = engine.handle(FromPeer(world.nodes[1].id, encode(request)), now)
    pushes = [
        effect.transmission.body
        for effect in effects
        if isinstance(effect, Transmit) and isinstance(parse_message(effect.transmission.body), BatchPush)
    ]
    assert len(pushes) == 1
    assert ANSWER_BYTES_MAX <= limits.FRAME_BYTES_MAX


def test_a_flood_of_questions_is_answered_once_in_a_while() -> None:
    """Status and RangeRequest draw costly answers; after a few at the same moment the next one draws none (P23)."""
    world = busy_world()
    engine = world.nodes[0].engine
    assert engine is not None
    now = Now(world.now + 1_000, WALL_START_MS + world.now + 1_000)
    for question in (RangeRequest(Height(1)), Status(Epoch(0), View(0), True, Height(0))):
        sender = world.nodes[1].id
        asked = [engine.handle(FromPeer(sender, encode(question)), now) for _ in range(BURST + 1)]
        answered = [any(isinstance(effect, Transmit) for effect in effects) for effects in asked]
        assert answered == [*[True] * BURST, False]
        later = Now(now.monotonic_ms + ASK_MS, now.wall_ms + ASK_MS)
        once, again = (engine.handle(FromPeer(sender, encode(question)), later) for _ in range(2))
        assert any(isinstance(effect, Transmit) for effect in once)
        assert not any(isinstance(effect, Transmit) for effect in again)


def test_who_has_drawn_much_waits_and_costs_nothing_meanwhile() -> None:
    """P23: a member that asks for blocks without end, and reads none, would take most of the others' block rate."""
    timers = Timers(Now(0, 0))
    questions = RateLimit(timers)
    made: list[NodeId] = []

    def answer(node: NodeId) -> Iterator[EngineEffect]:
        made.append(node)
        yield Transmit(Transmission((node,), bytes(limits.SYNC_RANGE_BYTES_MAX)))

    def answers(node: NodeId, now_ms: int) -> int:
        timers.now = Now(now_ms, now_ms)
        return sum(len([*questions.paid(node, answer(node))]) for _ in range(100))

    one, other = NodeId(bytes(32)), NodeId(bytes([1] * 32))
    at_once = answers(one, 0)
    assert at_once == answers(other, 0) <= 3
    in_a_minute = sum(answers(one, at_ms) for at_ms in range(0, 60_000, 100))
    assert in_a_minute * limits.SYNC_RANGE_BYTES_MAX == pytest.approx(60_000 * ANSWER_BYTES_PER_MS, rel=0.05)
    assert len(made) == 2 * at_once + in_a_minute


def test_who_is_behind_may_draw_faster_than_the_chain_grows() -> None:
    """P21, P23: whatever the others commit, the last of them comes nearer."""
    timers = Timers(Now(0, 0))
    questions = RateLimit(timers)
    node = NodeId(bytes(32))
    grown = drawn = 0
    for at_ms in range(0, 60_000, 50):
        timers.now = Now(at_ms, at_ms)
        questions.chain_grew(limits.BLOCK_BYTES_MAX)
        grown += limits.BLOCK_BYTES_MAX
        answer = iter([Transmit(Transmission((node,), bytes(2 * limits.BLOCK_BYTES_MAX)))])
        drawn += sum(len(effect.transmission.body) for effect in questions.paid(node, answer))
    assert drawn > 1.5 * grown


def test_so_may_who_waits_a_second_after_each_question_that_is_not_answered() -> None:
    """As block sync does with its only peer; and over time it gets no more than one that never stops asking."""
    timers = Timers(Now(0, 0))
    questions = RateLimit(timers)
    node = NodeId(bytes(32))
    grown = drawn = asks_ms = 0
    for at_ms in range(0, 60_000, ASK_MS):
        timers.now = Now(at_ms, at_ms)
        questions.chain_grew(300_000)
        grown += 300_000
        if at_ms >= asks_ms:
            answer = iter([Transmit(Transmission((node,), bytes(limits.SYNC_RANGE_BYTES_MAX)))])
            size = sum(len(effect.transmission.body) for effect in questions.paid(node, answer))
            drawn, asks_ms = drawn + size, at_ms if size else at_ms + RETRY_MS
    assert 1.5 * grown < drawn <= 2 * grown + 62_000 * ANSWER_BYTES_PER_MS


@pytest.mark.attack("T27")
def test_a_flood_of_questions_would_draw_a_flood_of_answers(without: Without) -> None:
    """P23: a hundred Status messages in one millisecond, each worth a certificate and a NEW-VIEW."""
    world = busy_world()
    engine = world.nodes[0].engine
    assert engine is not None
    sender, question = world.nodes[1].id, encode(Status(Epoch(0), View(0), True, Height(0)))

    def answers(at_ms: int) -> int:
        now = Now(world.now + at_ms, WALL_START_MS + world.now + at_ms)
        asked = [engine.handle(FromPeer(sender, question), now) for _ in range(100)]
        return sum(any(isinstance(effect, Transmit) for effect in effects) for effects in asked)

    with without(RateLimit.allows_request, "if paid_ms > now"):
        assert answers(1_000) == 100
    assert answers(60_000) == BURST

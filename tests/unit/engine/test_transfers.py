"""P21: a state that nobody can compute any more is taken from peers, part by part, and each part is proven."""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from functools import cache

import pytest
from msgspec.structs import replace

from p2pledger.chain.pruned import prunable
from p2pledger.engine.messages import (
    STATE_WANTED,
    HeaderRequest,
    PairsReply,
    PastBlock,
    PastReply,
    PastRequest,
    PeerMessage,
    RowsReply,
    StateShown,
    Transfer,
    TransferPart,
)
from p2pledger.engine.ports import AppendBlock, LetGo, PutBody, PutPruned, StateFlush
from p2pledger.engine.statesync import install, pruned_blocks, serve
from p2pledger.engine.statesync.received import ReceivedState
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.ids import BatchId, Height
from tests.support.attack import Without
from tests.unit.engine.neighbours import STEP_MS, TIP, Change, Neighbour, Street, empty_ledger, ledger_with

pytestmark = pytest.mark.slow

PRUNED = TIP // 2 - 5
LATE = 3


@cache
def pruned_stores() -> tuple[MemoryLedgerStore, MemoryStateStore]:
    """Of a node that has executed the chain, and whose members have agreed to take old operations out."""
    node = Neighbour(0, ledger_with(lambda height: True, TIP - 50))
    node.engine.executor.recover(node.ledger.tip())
    ledger = ledger_with(lambda height: True)
    for height in range(1, PRUNED + 1):
        record = ledger.block(Height(height))
        assert record is not None
        for key in record.header.batches:
            data = ledger.body(key)
            assert data is not None
            left = prunable(data)
            ledger.apply([PutPruned(key, left.without(set(range(len(left.transactions)))))])
    return ledger, node.state


def pruned(index: int) -> Neighbour:
    """A node with these stores."""
    ledger, state = pruned_stores()
    return Neighbour(index, ledger.copied(), state.copied())


def first_bodies() -> Iterator[tuple[BatchId, bytes]]:
    """Of the first heights that have any."""
    ledger = ledger_with(lambda height: True, 10)
    for height in range(1, 11):
        record = ledger.block(Height(height))
        assert record is not None
        yield from ((key, data) for key in record.header.batches if (data := ledger.body(key)) is not None)


def street(change: Change = lambda source, target, message: message, late: Neighbour | None = None) -> Street:
    """Three who have pruned, and one who comes late."""
    return Street(*map(pruned, range(LATE)), late or Neighbour(LATE, empty_ledger()), change=change)


def arrives(around: Street, within_ms: int = 30_000) -> Neighbour:
    """The late one, once it has the whole chain."""
    late = around.nodes[LATE]
    while late.ledger.tip() < TIP:
        around.passes(STEP_MS)
        assert around.now < within_ms, late.notes
    return late


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """A small state takes as many questions as a large one."""
    monkeypatch.setattr(pruned_blocks, "PAST_BYTES_MAX", 2_000)
    monkeypatch.setattr(serve, "PARTS_EACH", 4)
    monkeypatch.setattr(serve, "ROWS_SEEN", 2)


def test_it_ends_with_the_state_and_the_receipts_of_the_others() -> None:
    """Also those of blocks that it could not execute, of which it had kept some bodies for its votes."""
    late_one = Neighbour(LATE, empty_ledger())
    late_one.ledger.apply([PutBody(key, data) for key, data in first_bodies()])
    around = street(late=late_one)
    late, other = arrives(around).engine.executor, around.nodes[0].engine.executor
    assert dict(late.state.scan(b"")) == dict(other.state.scan(b""))
    for height in map(Height, range(1, TIP + 1)):
        assert late.receipts_at(height) == other.receipts_at(height)
        assert late.effects_leaves(height) == other.effects_leaves(height)
        for receipt in other.receipts_at(height):
            assert receipt.receipt.code == 0
    assert late.receipt(1, 1) == other.receipt(1, 1) is not None
    assert not any(node.disconnected for node in around.nodes)


def test_it_goes_into_the_store_a_piece_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """However large a state is, a node can take it: no write has more rows, records or receipts than a bound."""
    monkeypatch.setattr(install, "ROWS_EACH", 3)
    monkeypatch.setattr(install, "BLOCKS_EACH", 7)
    genuine, sizes = MemoryStateStore.install, list[int]()

    def watched(store: MemoryStateStore, pieces: Iterable[StateFlush], gone: Height) -> None:
        whole = list(pieces)
        sizes.extend(max(len(piece.writes), len(piece.effects)) for piece in whole)
        genuine(store, whole, gone)

    monkeypatch.setattr(MemoryStateStore, "install", watched)
    around = street()
    late, other = (node.engine.executor.state for node in (arrives(around), around.nodes[0]))
    assert dict(late.scan(b"")) == dict(other.scan(b""))
    assert len(sizes) > 20 and max(sizes) == 7


def without_receipt(block: PastBlock) -> PastBlock:
    return replace(block, receipts=block.receipts[1:])


def without_body(block: PastBlock) -> PastBlock:
    return replace(block, batches=block.batches[1:])


def with_other_code(block: PastBlock) -> PastBlock:
    return replace(block, receipts=tuple(replace(one, receipt=replace(one.receipt, code=5)) for one in block.receipts))


def misdeed(kind: type[TransferPart], change: Callable[..., TransferPart]) -> Change:
    """What the first neighbour does to every answer of a kind."""

    def changed(source: int, target: int, message: PeerMessage) -> PeerMessage:
        if source == 0 and isinstance(message, Transfer) and isinstance(message.part, kind):
            return Transfer(change(message.part))
        return message

    return changed


MISDEEDS: dict[str, Change] = {
    "another state": misdeed(StateShown, lambda part: replace(part, parts=part.parts[32:] + part.parts[:32])),
    "a receipt left out": misdeed(PastReply, lambda part: replace(part, blocks=(*map(without_receipt, part.blocks),))),
    "a batch left out": misdeed(PastReply, lambda part: replace(part, blocks=(*map(without_body, part.blocks),))),
    "another code": misdeed(PastReply, lambda part: replace(part, blocks=(*map(with_other_code, part.blocks),))),
    "a certificate without votes": misdeed(
        PastReply, lambda part: replace(part, certificate=replace(part.certificate, votes=()))
    ),
    "a pair left out": misdeed(PairsReply, lambda part: replace(part, pairs=tuple(one[64:] for one in part.pairs))),
    "a row left out": misdeed(RowsReply, lambda part: replace(part, rows=part.rows[1:])),
    "another value": misdeed(
        RowsReply, lambda part: replace(part, rows=tuple((key, value + b"x") for key, value in part.rows))
    ),
    "rows in a circle": misdeed(RowsReply, lambda part: replace(part, upto=b"")),
}


@pytest.mark.parametrize("name", MISDEEDS)
@pytest.mark.usefixtures("small_answers")
def test_who_sends_something_false_is_named_and_the_others_help(name: str) -> None:
    """Each is found by itself, whichever peer it came from, and costs the state nothing."""
    late = arrives(street(MISDEEDS[name]))
    assert late.notes.count("state_refused") == 1
    assert late.notes.count("state_taken") == 1


@pytest.mark.attack("T26")
def test_a_poisoned_row_does_not_keep_a_member_away(without: Without) -> None:
    """Without a look at each row the state has another root in the end, and everything is taken again and again."""
    with without(ReceivedState.take, "if record[PAIR_BYTES * place + 32:PAIR_BYTES * (place + 1)] != digest"):
        around = street(MISDEEDS["another value"])
        around.passes(10_000)
        assert around.nodes[LATE].ledger.tip() == 0
    assert arrives(street(MISDEEDS["another value"]), 10_000).notes.count("state_refused") == 1


@pytest.mark.usefixtures("small_answers")
def test_who_answers_late_is_no_liar() -> None:
    """Each answer of one peer comes when the next one is due; it helps nobody, and is held against nobody."""
    before: list[PeerMessage | None] = [None]

    def late(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if source == 0 and isinstance(message, Transfer):
            before.append(message)
            return before[-2]
        return message

    assert "state_refused" not in arrives(street(late)).notes


@pytest.mark.parametrize("delay_ms", [4_500, 15_000])
def test_the_download_finishes_when_every_reply_takes_longer_than_the_first_deadline(delay_ms: int) -> None:
    under_way = deque[tuple[int, int, PeerMessage]]()

    def slow(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if target != LATE or not isinstance(message, Transfer):
            return message
        under_way.append((around.now + delay_ms, source, message))
        return None

    around = street(slow)
    late = around.nodes[LATE]
    while "state_taken" not in late.notes:
        around.passes(STEP_MS)
        while under_way and under_way[0][0] <= around.now:
            _, source, message = under_way.popleft()
            around.says(around.nodes[source], late, message)
        assert around.now < 15 * delay_ms, late.notes
    assert "state_refused" not in late.notes


@pytest.mark.parametrize("helpful", range(LATE))
def test_two_peers_that_only_offer_a_state_do_not_keep_the_third_from_being_asked(helpful: int) -> None:
    """Their time-outs lengthen the wait, so the backoff of one has ended whenever the other's request is given up."""

    def only_offers(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        is_data = isinstance(message, Transfer) and not isinstance(message.part, StateShown)
        return None if is_data and source not in (helpful, LATE) else message

    assert "state_taken" in arrives(street(only_offers), 60_000).notes


@pytest.mark.usefixtures("small_answers")
def test_it_resumes_where_it_was_interrupted() -> None:
    """It dies every half second; what it has, it does not ask for again."""
    around = street()
    late = around.nodes[LATE]
    for _ in range(4):
        around.passes(500)
        around.restarts(late)
    arrives(around)
    asked = [
        message.part.start
        for source, _, message in around.said
        if source == LATE and isinstance(message, Transfer) and isinstance(message.part, PastRequest)
    ]
    assert late.notes.count("state_awaited") > 1
    assert asked == sorted(asked)


def test_nodes_that_know_nothing_of_it_are_never_asked() -> None:
    """Release 0.1.0 would drop the link at an unknown message; it ignores the question whether it can help."""

    def old(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if target == 0:
            assert not isinstance(message, Transfer)
            return None if isinstance(message, HeaderRequest) and message.block_hash == STATE_WANTED else message
        return message

    arrives(street(old))


@pytest.mark.parametrize("first", ["is outdated too", "only offers", "repeats its offer"])
def test_peers_with_an_outdated_checkpoint_are_left_alone_until_they_can_show_a_newer_one(first: str) -> None:
    """Like nodes of 0.4.0, these keep a snapshot while somebody asks about it, and only their third is of use."""
    asked_ms: dict[int, int] = {}
    renewals = Counter[int]()
    offers: list[PeerMessage] = []

    def outdated(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if target != LATE or not isinstance(message, Transfer) or isinstance(message.part, PastReply):
            return message
        if source == 0 and first != "is outdated too":
            if isinstance(message.part, StateShown):
                offers.append(message)
                return message
            return offers[0] if first == "repeats its offer" else None
        renewals[source] += around.now - asked_ms.get(source, around.now) >= serve.IDLE_MS
        asked_ms[source] = around.now
        return message if renewals[source] >= 2 else Transfer(replace(message.part, checkpoint=Height(0)))

    around = street(outdated)
    assert "state_taken" in arrives(around, 4 * serve.IDLE_MS).notes
    assert max(renewals.values()) == 2


def test_one_lost_reply_does_not_cost_the_blocks_that_only_this_peer_has_in_full() -> None:
    lost: list[PeerMessage] = []

    def loses_one(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if source == 0 and not lost and isinstance(message, Transfer) and isinstance(message.part, PastReply):
            lost.append(message)
            return None
        return message

    peers = [*map(pruned, range(LATE))]
    for peer in peers[1:]:
        peer.ledger.apply([LetGo(Height(10), range(0))])
    late = arrives(Street(*peers, Neighbour(LATE, empty_ledger()), change=loses_one))
    assert lost and late.ledger.gone() == 0


@pytest.mark.parametrize("is_moved", [False, True])
def test_a_held_body_gives_way_only_to_a_pruned_form_with_other_transactions(is_moved: bool) -> None:
    (key, body), (_, other), *_ = first_bodies()
    whole = ledger_with(lambda height: True, 10)
    record = next(one for at in range(1, 11) if key in (one := whole.block(Height(at))).header.batches)
    ledger = ledger_with(lambda height: True, record.header.height - 1)
    ledger.apply([PutBody(key, body)])
    left = prunable(body).without({0})
    left = replace(left, transactions=left.transactions + prunable(other).transactions * is_moved)
    batches = [left if one == key else whole.body(one) for one in record.header.batches]
    ledger.apply(install.block_writes(ledger, record.header, batches, AppendBlock(record)))
    assert (ledger.body(key), ledger.pruned(key)) == ((None, left) if is_moved else (body, None))


def test_what_is_the_same_as_in_its_own_state_is_not_sent() -> None:
    """Parts that have not changed since the last checkpoint of the late one are left out: here, the founders'."""
    around = street()
    before = dict(around.nodes[LATE].state.snapshot().scan(b""))
    after = dict(arrives(around).engine.executor.state.scan(b""))
    answers = [message.part for _, _, message in around.said if isinstance(message, Transfer)]
    sent = {key for part in answers if isinstance(part, RowsReply) for key, _ in part.rows}
    assert sent and sent.isdisjoint(key for key, value in before.items() if after[key] == value)

"""P21: whatever way a node came by its blocks, it can pass them on and prove them."""

from itertools import pairwise

import msgspec
import pytest
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.engine import sync
from p2pledger.engine.catchup import range_reply
from p2pledger.engine.certificates import REACH
from p2pledger.engine.messages import Certified, HeaderReply, PeerMessage, RangeReply
from p2pledger.engine.sync import check_range
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height
from tests.unit.engine.neighbours import (
    TIP,
    Change,
    Neighbour,
    Street,
    certified_heights,
    chain,
    empty_ledger,
    ledger_with,
)

pytestmark = pytest.mark.slow


def renewed(*sources: MemoryLedgerStore) -> Neighbour:
    """A member that lost its disk, and got every block from these."""
    node = Neighbour(3, empty_ledger())
    Street(node, *(Neighbour(index, source) for index, source in enumerate(sources))).passes(10_000)
    assert node.ledger.tip() == TIP
    assert not node.disconnected
    return node


def test_disk_after_disk_is_renewed_from_the_others(subtests: pytest.Subtests) -> None:
    """P21: each new ledger serves ranges, from every height on, that a node of 0.1.0 reads and believes."""
    world = chain()
    founding = world.consortium.founding
    ledger = ledger_with(lambda height: True)
    for generation in range(4):
        with subtests.test(generation=generation):
            ledger = renewed(ledger).ledger
            for start in range(1, TIP + 1):
                reply = range_reply(ledger, Height(start))
                assert reply is not None and len(reply.tail) <= limits.WINDOW_MAX
                before = ledger.block(Height(start - 1))
                tip = founding.header if before is None else before.header
                assert check_range(reply, tip, EpochConfigs(founding))


@pytest.mark.parametrize("distance", [REACH + limits.WINDOW_MAX + 1, TIP])
def test_a_new_member_gets_the_chain_where_no_ledger_has_a_certificate_nearby(distance: int) -> None:
    """It goes down from the next one, header by header; each names its parent."""
    sparse = ledger_with(lambda height: height % distance == 0 or height == TIP)
    node = renewed(sparse, sparse.copied())
    assert certified_heights(node.ledger) == certified_heights(sparse)


def test_a_liar_does_not_keep_us_from_the_way_down() -> None:
    """Headers that nobody asked for prove nothing, and a silent peer costs its turn."""
    sparse = ledger_with(lambda height: height == TIP)
    node = Neighbour(3, empty_ledger())

    def lies(source: int, target: int, message: PeerMessage) -> PeerMessage:
        if source == 0 and isinstance(message, HeaderReply):
            return HeaderReply(replace(message.header, time_ms=message.header.time_ms + 1))
        return message

    Street(node, Neighbour(0, sparse), Neighbour(1, sparse.copied()), change=lies).passes(60_000)
    assert node.ledger.tip() == TIP


def test_what_nobody_asked_for_keeps_no_other_peer_from_being_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """P21: each distant certificate of one liar put the next question off by a second; a new member got no block."""
    monkeypatch.setattr(sync, "DESCENT_HEIGHTS_MAX", TIP // 2)
    node, liar = Neighbour(3, empty_ledger()), Neighbour(1, empty_ledger())
    is_lost = iter([True])  # the first answer

    def changed(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        return None if isinstance(message, RangeReply) and next(is_lost, False) else message

    street = Street(node, Neighbour(0, ledger_with(lambda height: True)), liar, change=changed)
    distant = range_reply(ledger_with(lambda height: height == TIP), Height(1))
    assert distant is not None
    for _ in range(20):
        street.says(liar, node, distant)
        street.passes(500)
    assert node.ledger.tip() == TIP


def test_a_certificate_on_the_way_down_does_not_begin_it_anew() -> None:
    """P21: else a liar that shows the next lower one each time keeps us up there."""
    records = [chain().nodes[0].ledger.block(Height(height)) for height in range(TIP, TIP - 20, -1)]
    descent = sync.HeaderBackfill()
    for record in records:
        assert record is not None and record.certificate is not None
        descent.begin(record.certificate, Height(0))
        if record.header.height == TIP:
            assert all(descent.take(one.header, Height(0)) for one in records if one is not None)
    assert descent.wanted(Height(0)) == (TIP - 20, records[-1].header.parent if records[-1] else None)


def test_certificates_below_a_known_one_are_not_verified() -> None:
    """P23: each takes some 0.2 ms and proves nothing new; a flood of them once took all the time of who was behind."""
    node, server = Neighbour(3, empty_ledger()), Neighbour(0, ledger_with(lambda height: True))
    street = Street(
        node, server, change=lambda source, target, message: None if isinstance(message, RangeReply) else message
    )
    assert node.engine.replica.decided == TIP
    for height in (1, TIP - 1, TIP):
        record = server.ledger.block(Height(height))
        assert record is not None and record.certificate is not None
        street.says(server, node, Certified(replace(record.certificate, votes=())))
    assert not node.disconnected


def with_another_block(source: int, target: int, reply: PeerMessage) -> PeerMessage:
    """Linked by hash from our tip, and not what was decided."""
    if not isinstance(reply, RangeReply):
        return reply
    first = reply.blocks[0]
    invented = replace(first, header=replace(first.header, time_ms=first.header.time_ms + 1))
    return replace(reply, blocks=(invented,), tail=())


def test_a_distant_certificate_proves_no_invented_block() -> None:
    """P21: what links to our tip may be invented; nothing is appended before the way down has come to it."""
    sparse = ledger_with(lambda height: height == TIP)
    node = Neighbour(3, empty_ledger())
    Street(node, Neighbour(0, sparse), change=with_another_block).passes(3_000)
    assert node.ledger.tip() == 0


def test_long_tails_of_older_nodes_are_read() -> None:
    """A node of 0.1.0 sends all headers up to its next certificate, however many they are."""
    sparse = ledger_with(lambda height: height == TIP)
    reply = range_reply(sparse, Height(1))
    assert reply is not None
    last = reply.blocks[-1].header.height
    headers = [sparse.block(Height(height)) for height in range(last + 1, TIP + 1)]
    old = replace(reply, tail=tuple(record.header for record in headers if record is not None))
    node = Neighbour(3, empty_ledger())

    def first_only(source: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if isinstance(message, RangeReply):
            return old if message.blocks[0].header.height == 1 else None
        return message

    Street(node, Neighbour(0, sparse), change=first_only).passes(100)
    assert node.ledger.tip() == last
    assert not node.disconnected


def unchanged(source: int, target: int, message: PeerMessage) -> PeerMessage:
    return message


def as_0_1_0_sends(source: MemoryLedgerStore) -> Change:
    """Full ranges, with the next certificate above the last block."""

    def changed(sender: int, target: int, message: PeerMessage) -> PeerMessage | None:
        if not isinstance(message, RangeReply) or sender == 3:
            return message
        start = message.blocks[0].header.height
        end = min(start + limits.SYNC_RANGE_BLOCKS_MAX - 1, TIP)
        whole = range_reply(ledger_with(lambda height: height == end, end), Height(start))
        certified = source.certified_from(Height(end))
        if whole is None or certified is None or certified.certificate is None:
            return None
        between = range(end + 1, certified.header.height + 1)
        tail: list[Header] = [record.header for h in between if (record := source.block(Height(h))) is not None]
        return msgspec.structs.replace(whole, tail=tuple(tail), certificate=certified.certificate)

    return changed


@pytest.mark.parametrize("is_old", [False, True])
def test_a_ledger_with_gaps_gets_the_certificates_that_its_peers_have(is_old: bool) -> None:
    """No two stay further apart than ranges and proofs reach; a peer of 0.1.0 helps as well."""
    dense = ledger_with(lambda height: height % 3 == 0 or height == TIP)
    node = Neighbour(3, ledger_with(lambda height: height in {5, TIP}))
    change = as_0_1_0_sends(dense) if is_old else unchanged
    Street(node, Neighbour(0, dense), change=change).passes(60_000)
    known = [0, *certified_heights(node.ledger)]
    assert max(above - below for below, above in pairwise(known)) <= REACH
    assert len(known) < 12, "a few are enough"


def test_a_gap_is_filled_where_the_next_certificate_is_as_far_as_may_be() -> None:
    """A range ends on its last certified block, so one that begins below the gap may end there as well."""
    peer = ledger_with(lambda height: height in {2, 5 + REACH - 1, 4 + 2 * REACH, TIP})
    node = Neighbour(3, ledger_with(lambda height: height in {5, TIP}))
    Street(node, Neighbour(0, peer)).passes(60_000)
    assert certified_heights(node.ledger) == [5, 5 + REACH - 1, 4 + 2 * REACH, TIP]


def test_gaps_that_nobody_can_fill_are_not_asked_for_without_end() -> None:
    """Everybody is asked once, and again after a while: who has the certificate may have been away."""
    bare = ledger_with(lambda height: height == TIP)
    node = Neighbour(3, bare.copied())
    street = Street(node, Neighbour(0, bare))
    street.passes(60_000)
    asked = len(street.said)
    street.passes(60_000)
    assert not [message for _, _, message in street.said[asked:] if isinstance(message, RangeReply)]


def test_a_forged_certificate_is_not_kept() -> None:
    """It would stand beside a block for ever, and nobody would believe what it proves."""
    dense = ledger_with(lambda height: True)
    node = Neighbour(3, ledger_with(lambda height: height == TIP))

    def forged(source: int, target: int, message: PeerMessage) -> PeerMessage:
        if isinstance(message, RangeReply):
            votes = tuple(replace(vote, signature=bytes(64)) for vote in message.certificate.votes)
            return replace(message, certificate=replace(message.certificate, votes=votes))
        return message

    Street(node, Neighbour(0, dense), change=forged).passes(60_000)
    assert certified_heights(node.ledger) == [TIP]
    assert node.disconnected


def test_a_range_is_no_longer_than_a_frame() -> None:
    """Whatever certificates there are."""
    for is_certified in (lambda height: True, lambda height: height == TIP):
        reply = range_reply(ledger_with(is_certified), Height(1))
        assert reply is not None
        assert len(encode(reply)) < limits.FRAME_BYTES_MAX

"""What another node says about itself is read with care: it may lie, be of a later version, or say nothing."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from p2pledger.engine.events import HandOver
from p2pledger.engine.messages import ConditionAnswer, ConditionRequest
from p2pledger.home.home import Home
from p2pledger.network.status_api import GetMember, MemberReply, Report
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.node import MemberNode, opened
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.ids import NodeId

pytestmark = pytest.mark.slow


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MemberNode]:
    """The first of four; it does not run, but everything stands."""
    created = create_consortium(tmp_path / "net", default_members(4), name="Region", created_ms=1, base_port=0)
    with opened(Home.load(created[0].home, {"P2PLEDGER_NODE__FREE_MIB_MIN": "0"})) as node:
        yield node


@pytest.fixture
def other(node: MemberNode) -> NodeId:
    """A node with a link, of a version that can be asked."""
    other = next(one for one in node.engine.peer_activity.members if one != node.home.node)
    node.engine.router.link_up(other)
    node.engine.peer_activity.members[other].promised = 1
    return other


async def told(node: MemberNode, other: NodeId, *answers: ConditionAnswer) -> MemberReply:
    """What a client hears after these answers of the other node."""
    replies = []

    async def ask() -> None:
        replies.append(await node.reports.member(GetMember(7, other)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await trio.testing.wait_all_tasks_blocked()
        for answer in answers:
            node.reports.take(HandOver(other, answer))
    return replies[0]


def report(node: MemberNode, name: NodeId) -> bytes:
    own = node.reports.own
    return encode(Report(replace(own.status(), node=name), own.condition()))


async def test_a_members_report_reaches_who_asks(node: MemberNode, other: NodeId) -> None:
    """Also who asks a moment later; an answer to another question is none."""
    data = report(node, other)
    reply = await told(node, other, ConditionAnswer(9, b"\xc0"), ConditionAnswer(1, data))
    assert reply.report == decode(Report, data, 100_000) and reply.id == 7
    assert (await node.reports.member(GetMember(8, other))).report == reply.report


@pytest.mark.parametrize("lie", ["junk", "another"])
async def test_what_is_no_report_of_that_node_is_not_handed_on(node: MemberNode, other: NodeId, lie: str) -> None:
    data = b"\xc1" if lie == "junk" else report(node, node.home.node)
    assert (await told(node, other, ConditionAnswer(1, data))).failure == "its answer cannot be read"


async def test_who_says_nothing_stands_still(
    node: MemberNode, other: NodeId, autojump_clock: trio.testing.MockClock
) -> None:
    """After two seconds. Who has no link, or runs release 0.1.0, is not even asked."""
    assert (await told(node, other)).is_still
    node.engine.peer_activity.members[other].promised = None
    assert "does not send status reports" in (await told(node, other)).failure
    node.engine.router.link_down(other)
    assert (await told(node, other)) == MemberReply(7, None, "there is no link to it")


async def test_a_client_that_leaves_takes_its_question_along(
    node: MemberNode, other: NodeId, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    """The next one asks anew."""
    sent: list[bytes] = []
    monkeypatch.setattr(node.links, "send", lambda _, body: sent.append(body))
    with trio.move_on_after(1):
        await told(node, other)
    await trio.sleep(2)
    assert (await told(node, other, ConditionAnswer(2, report(node, other)))).report is not None
    assert len(sent) == 2


async def test_a_node_that_asks_without_end_gets_ten_answers_a_second(
    node: MemberNode, other: NodeId, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    """Each is larger than its question."""
    sent: list[bytes] = []
    monkeypatch.setattr(node.links, "send", lambda _, body: sent.append(body))
    for serial in range(100):
        node.reports.take(HandOver(other, ConditionRequest(serial)))
        await trio.sleep(0.0101)
    assert 9 <= len(sent) <= 11

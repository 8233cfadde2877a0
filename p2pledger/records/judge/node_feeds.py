"""Ask nodes for the changes to a copy. The member's own node is trusted, and otherwise f + 1 nodes must agree."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple, TypeAlias

import trio
from msgspec import structs

from p2pledger.client import open_ledger
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.health.wire.copy_api import FeedPlace, FollowRows, RowChanges
from p2pledger.network.status_api import GetStatus, StatusReply
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Millis

REPLY_S = 1.5
"""How long a node may take, beyond the time that it was asked to wait."""
UPGRADE_S = 60.0
"""How long a node without the feed is asked only for its height."""
_PAUSED_S = 0.02
"""If a timeout is noticed this late, our own process was paused and may have missed the reply. The node is then asked
again, because a copy whose nodes count as down is used as it is.
"""


class Connections(NamedTuple):
    """A service's ledger client, with its key and the member's own node, if that is among the client's nodes."""

    ledger: LedgerClient
    account: SigningKey
    own: Node | None


class HeightOnly(NamedTuple):
    """The height of a node that does not tell us its changes, because it is too old or has refused our pass."""

    height: int


News: TypeAlias = RowChanges | HeightOnly | None
"""What nodes have said. None if they did not answer, or are behind the copy."""


class NodeFeeds:
    """The feeds of all nodes that a service knows."""

    def __init__(self, connections: Callable[[], Connections]) -> None:
        self._connections = connections
        self._working = set[Node]()
        self._old_until_s = dict[Node, float]()

    @property
    def is_own_working(self) -> bool:
        """Whether the own node's feed has answered the last request."""
        return self._connections().own in self._working

    async def ask_own(self, request: FollowRows) -> News:
        """Ask the member's own node."""
        own = self._connections().own
        return None if own is None else await self._ask(own, request)

    async def ask_others(self, request: FollowRows) -> News:
        """Return the changes on which f + 1 other nodes agree, or else a height that f + 1 of them have reached."""
        ledger, _, own = self._connections()
        others, needed = [one for one in ledger.nodes if one != own], ledger.epochs.faulty_max + 1
        replies, heights = list[RowChanges](), list[int]()

        async def ask(node: Node) -> None:
            if (news := await self._ask(node, request)) is not None:
                heights.append(height_of(news))
                replies.extend([news] if isinstance(news, RowChanges) else [])
            if agreed([one for one in replies if one.is_current], needed) is not None:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for node in others if len(others) >= needed else ():
                nursery.start_soon(ask, node)
        return agreed(replies, needed) or (HeightOnly(sorted(heights)[-needed]) if len(heights) >= needed else None)

    async def _ask(self, node: Node, request: FollowRows) -> News:
        if node not in self._working:
            return await self._probe(node, structs.replace(request, wait_ms=0))
        for attempt in (request, structs.replace(request, wait_ms=0)):
            deadline_s = trio.current_time() + attempt.wait_ms / 1000 + REPLY_S
            with trio.move_on_at(deadline_s), suppress(*FAULTS):
                return _checked(await self._connections().ledger.ask_with_retry(node, attempt, RowChanges), attempt)
            if trio.current_time() < deadline_s + _PAUSED_S:
                break
        self._working.discard(node)
        return None

    async def _probe(self, node: Node, request: FollowRows) -> News:
        """Ask on a connection of its own, because a node without the feed ends the session."""
        (ledger, account, _), known = self._connections(), None
        with trio.move_on_after(2 * REPLY_S), suppress(*FAULTS):
            old_until_s = self._old_until_s.pop(node, -inf)  # A node that was away may have been upgraded.
            status = await ledger.ask_with_retry(node, GetStatus(0), StatusReply)
            known = HeightOnly(status.executed)
            if request.since is not None and known.height < request.since.height:
                if not _has_abandoned(request.since.height, status, ledger):
                    return None
                return RowChanges(
                    0, request.since, FeedPlace(status.executed, Millis(status.block_time_ms)), None, True
                )
            if trio.current_time() < old_until_s:
                self._old_until_s[node] = old_until_s
                return known
            try:
                async with open_ledger(ledger.founding, [node], account) as alone:
                    reply = await alone.ask_with_retry(node, request, RowChanges)
            except FAULTS:
                self._old_until_s[node] = trio.current_time() + UPGRADE_S
                raise
            self._working.add(node)
            return _checked(reply, request)
        return known

    def retry_all(self) -> None:
        """Ask the nodes that have refused us again, because there is a new pass."""
        self._old_until_s.clear()


def height_of(news: RowChanges | HeightOnly) -> int:
    """Return the height that a node has reached."""
    return news.until.height if isinstance(news, RowChanges) else news.height


def _has_abandoned(height: int, status: StatusReply, ledger: LedgerClient) -> bool:
    """Tell whether a node is the only validator and votes without this block, which will therefore never come back."""
    validators = [seat.node for seat in ledger.epochs.charters.newest.validators.members]
    return status.n == 1 and validators == [status.node] and status.is_ready and status.height < height


def _checked(reply: RowChanges, request: FollowRows) -> RowChanges:
    """Return the reply, as a gap if it does not begin where the copy ends."""
    return reply if reply.since == request.since else structs.replace(reply, blocks=None)


def agreed(replies: Sequence[RowChanges], needed: int) -> RowChanges | None:
    """Return the furthest reply whose changes `needed` nodes confirm. Nodes execute a block at different times."""
    whole = sorted((one for one in replies if one.blocks is not None), key=height_of, reverse=True)
    for reply in whole:
        reaching = (one.blocks or () for one in whole if height_of(one) > height_of(reply) or one.until == reply.until)
        if sum(tuple(x for x in blocks if x[0] <= height_of(reply)) == reply.blocks for blocks in reaching) >= needed:
            return structs.replace(reply, page=(), fill_from=None)
    return None

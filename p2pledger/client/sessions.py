"""A pool of connections to several nodes, opened on demand, reopened when they break, and shared between accounts.

The connections are opened with one account's key and carry the requests of all accounts. Nodes of release 0.1.0 do not
support that, so with them each account gets its own connection.

A node limits the sessions of each account. When other clients of the key hold them all, a connection is opened with a
throwaway key instead, and carries the account's requests at the lower rate of an unregistered client.
"""

import math
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

import trio

from p2pledger.client.connection import ClientConnection, connect
from p2pledger.network.connection import AccountSessionsFull
from p2pledger.network.ledger_api import GetAccount, SubmitMany
from p2pledger.network.transport import Transport
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, PeerFault, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

if TYPE_CHECKING:
    from p2pledger.client.links import Node
    from p2pledger.health.wire.api import Question, Reply

_CALLS_MAX = 192
"""Concurrent calls on one connection before another is opened. Nodes stop reading at 256."""
_SESSIONS_MAX = 6
"""Connections per node. A node accepts 16 per account."""
_OTHERS_MAX = 32
"""Unshared connections per node for the other accounts. A node accepts 256 connections in total."""
_RETRY_S = 30.0
"""How long a node that was unreachable is only asked if the others do not suffice."""
_UPGRADE_S = 600.0
"""How long to wait before trying a shared connection again with a node that did not support it."""
_OVERFLOW_IDLE_S = 1.0
"""How long an unused connection with a throwaway key stays open. The next one tries the account's own key again."""


@dataclass(slots=True, eq=False)
class _Lane:
    connection: ClientConnection
    scope: trio.CancelScope
    calls: int = 0
    was_used: bool = False


class Sessions:
    """The connection pool for one ledger. Each connection runs in the given nursery."""

    def __init__(
        self,
        nursery: trio.Nursery,
        chain: ChainId,
        nodes: Sequence["Node"],
        account: SigningKey,
        transport: Transport,
        idle_s: float = math.inf,
    ) -> None:
        self.nodes = tuple(nodes)
        self.first = 0
        """The index of the preferred node."""
        self.unlisted: tuple[Node, ...] = ()
        """The validators that are not in `nodes`, at the addresses that were last found for them."""
        self.located: tuple[int, frozenset[Node]] | None = None
        """The epoch, and the listed nodes that were unreachable, when `unlisted` was last looked up."""
        self.unreachable: dict[Node, float] = {}
        """The addresses at which the last attempt to connect failed or stalled, each with the time of that attempt."""
        self.has_connected = False
        """Whether any connection has been opened. If not, no request has been sent."""
        self._nursery = nursery
        self._chain = chain
        self._account = account
        self._transport = transport
        self._idle_s = idle_s
        self._lanes: dict[tuple[NodeId, bytes], list[_Lane]] = {}
        """Connections by node and account, least recently used first."""
        self._opening = defaultdict["Node", trio.Lock](trio.Lock)
        self._suspect: dict[NodeId, tuple[str, int]] = {}
        """For each node, the address to try last."""
        self._alone_until: dict[NodeId, float] = {}
        """For each node that does not support shared connections, when to try again."""
        self._understood: set[NodeId] = set()
        """The nodes that are known to support shared connections."""

    async def connects_within(self, node: "Node", timeout_s: float) -> bool:
        """Open a connection unless there is one, and tell whether that succeeded in time."""
        if self._free_lane(node, self._account) is not None:
            return True
        if node not in self.unreachable or trio.current_time() - self.unreachable[node] > _RETRY_S:
            with trio.move_on_after(timeout_s), suppress(Unavailable, PeerFault, InvalidInput):
                async with self._session(node, self._account):
                    return True
            self.unreachable[node] = trio.current_time()
        return False

    async def call(self, node: "Node", request: "Question", account: SigningKey) -> "Reply":
        """Send a request as `account` and return the reply. Raises Unavailable, PeerFault, Rejected or InvalidInput."""
        if self._is_shared(node, account):
            async with self._session(node, self._account) as connection:
                try:
                    reply = await connection.call(request, account)
                    self._understood.add(node.key)
                    return reply
                except Unavailable:
                    if not connection.is_misunderstood:
                        raise
                    self._alone_until[node.key] = trio.current_time() + _UPGRADE_S
                    self._understood.discard(node.key)
        async with self._session(node, account) as connection:
            return await connection.call(request)

    @asynccontextmanager
    async def submit_many(
        self, node: "Node", request: SubmitMany, account: SigningKey
    ) -> "AsyncIterator[trio.MemoryReceiveChannel[Reply]]":
        """Submit transactions and yield a channel of replies, which ends early if the connection breaks."""
        if self._is_shared(node, account) and node.key not in self._understood:
            await self.call(node, GetAccount(0), account)  # finds out whether the node supports sharing
        is_shared = self._is_shared(node, account)
        async with self._session(node, self._account if is_shared else account) as connection:
            with connection.subscribe(request, account if is_shared else None) as replies:
                yield replies

    def _is_shared(self, node: "Node", account: SigningKey) -> bool:
        """Return whether this account's requests use another account's connections."""
        is_other = account.public != self._account.public
        return is_other and self._alone_until.get(node.key, 0.0) <= trio.current_time()

    @asynccontextmanager
    async def _session(self, node: "Node", account: SigningKey) -> AsyncIterator[ClientConnection]:
        """Yield a connection of this account that has room for another call, opening one if necessary."""
        lane = self._free_lane(node, account)
        if lane is None:
            async with self._opening[node]:
                lane = self._free_lane(node, account)  # another call may have opened one while we waited
                if lane is None:
                    self._make_room(node, account)
                    try:
                        lane = await self._open(node, account)
                    except Unavailable, PeerFault:
                        self.unreachable[node] = trio.current_time()
                        raise
                    self.unreachable.pop(node, None)
                    self._lanes.setdefault((node.key, account.public), []).append(lane)
        lane.calls += 1
        try:
            yield lane.connection
        finally:
            lane.calls -= 1
            lane.was_used = True

    def _free_lane(self, node: "Node", account: SigningKey) -> _Lane | None:
        place = (node.key, account.public)
        lanes = self._lanes.pop(place, [])
        for broken in [lane for lane in lanes if not lane.connection.is_open]:
            broken.scope.cancel()
            lanes.remove(broken)
        if not lanes:
            return None
        self._lanes[place] = lanes
        least = min(lanes, key=lambda lane: lane.calls)
        return None if least.calls >= _CALLS_MAX and len(lanes) < _SESSIONS_MAX else least

    def _make_room(self, node: "Node", account: SigningKey) -> None:
        """At the limit, close the idle connections of the least recently used account.

        Raises Unavailable if none is idle.
        """
        own = self._account.public
        others = [place for place in self._lanes if place[0] == node.key and place[1] != own]
        if account.public == own or len(others) < _OTHERS_MAX:
            return
        resting = next((place for place in others if not any(lane.calls for lane in self._lanes[place])), None)
        if resting is None:
            raise Unavailable(
                f"{node} needs a session for each account, and all {len(others)} sessions are in use; try again later"
            )
        for lane in self._lanes.pop(resting):
            lane.scope.cancel()

    async def _open(self, node: "Node", account: SigningKey) -> _Lane:
        """Open a connection. A node's two addresses take turns, because a dead one may use up the caller's patience."""
        addresses = [(node.host, node.port), *([] if node.fallback is None else [node.fallback])]
        if self._suspect.get(node.key) == addresses[0]:
            addresses.reverse()
        self._suspect[node.key] = addresses[0]
        try:
            lane: _Lane = await self._nursery.start(self._hold, addresses[0], node.key, account)
        except Unavailable, PeerFault:
            if len(addresses) == 1:
                raise
            lane = await self._nursery.start(self._hold, addresses[1], node.key, account)
        else:
            self._suspect[node.key] = addresses[-1]
        return lane

    async def _hold(
        self, address: tuple[str, int], key: NodeId, account: SigningKey, task_status: trio.TaskStatus[_Lane]
    ) -> None:
        with trio.CancelScope() as scope:
            async with AsyncExitStack() as stack:
                opened, idle_s = connect(*address, key, account, self._chain, self._transport), self._idle_s
                try:
                    connection = await stack.enter_async_context(opened)
                except AccountSessionsFull:
                    carrier, idle_s = SigningKey(self._transport.random_bytes(32)), _OVERFLOW_IDLE_S
                    opened = connect(*address, key, carrier, self._chain, self._transport)
                    connection = await stack.enter_async_context(opened)
                    connection.default_account = account
                self.has_connected = True
                task_status.started(lane := _Lane(connection, scope, was_used=True))
                while lane.calls or lane.was_used:
                    lane.was_used = False
                    await trio.sleep(idle_s)

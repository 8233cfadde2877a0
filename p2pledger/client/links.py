"""The list of nodes that a client uses, in order of preference, and calls to them on behalf of one account."""

import math
from collections import deque
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.sessions import Sessions
from p2pledger.network.ledger_api import SubmitMany
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, NodeId

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Question, Reply


@dataclass(frozen=True, slots=True)
class Node:
    """The address of a node's client port, and the node key that is expected there."""

    host: str
    port: int
    key: NodeId
    name: str = field(default="", compare=False)
    """The name of the member that runs the node, for messages. The function `named` fills it in."""
    fallback: tuple[str, int] | None = field(default=None, compare=False, repr=False)
    """A second address, which is tried when the first one fails."""

    def __str__(self) -> str:
        return f"{self.name or f'node {self.key[:4].hex()}'} at {self.host}:{self.port}"


def named(nodes: Sequence[Node], founding: VerifiedGenesis) -> list[Node]:
    """Return the nodes with their members' names filled in, for use in messages."""
    return [replace(node, name=founding.names.get(node.key, node.name)) for node in nodes]


def require_trio(function: str) -> None:
    """Raise RuntimeError, naming what to use instead, unless the caller runs under trio."""
    if not trio.lowlevel.in_trio_run():
        raise RuntimeError(
            f"{function} runs only under trio. Under asyncio, use p2pledger.aio.connect(), and in blocking code "
            "p2pledger.connect()"
        )


@asynccontextmanager
async def open_links(
    founding: VerifiedGenesis,
    nodes: Sequence[Node],
    account: SigningKey,
    transport: Transport = TLS_OVER_TCP,
    idle_s: float = math.inf,
) -> "AsyncIterator[Links]":
    """Connect to nodes on demand while the block lasts. Exceptions from the block propagate unwrapped."""
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        links = Links(nursery, founding.chain, named(nodes, founding), account, transport, idle_s)
        try:
            yield links
        except Exception as error:  # a nursery would wrap it into a group
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


class Links:
    """Connections to the nodes of one ledger on behalf of one account."""

    def __init__(
        self,
        nursery: trio.Nursery,
        chain: ChainId,
        nodes: Sequence[Node],
        account: SigningKey,
        transport: Transport = TLS_OVER_TCP,
        idle_s: float = math.inf,
    ) -> None:
        """Raises InvalidInput if `nodes` is empty or lists a node twice."""
        if not nodes or len({node.key for node in nodes}) != len(nodes):
            raise InvalidInput(f"got {len(nodes)} nodes to connect to; give at least one, and no duplicates")
        self._account = account
        self._sessions = Sessions(nursery, chain, nodes, account, transport, idle_s)

    def as_account(self, account: SigningKey) -> "Links":
        """Return a view of the same connections for another account."""
        other = copy(self)
        other._account = account
        return other

    @property
    def preferred(self) -> Node:
        """The node to try first."""
        return self._sessions.nodes[self._sessions.first]

    @property
    def has_connected(self) -> bool:
        """Whether any connection has been opened. If not, no request has been sent."""
        return self._sessions.has_connected

    @property
    def unlisted(self) -> tuple[Node, ...]:
        """The validators outside the list whose addresses have been found. All accounts share them."""
        return self._sessions.unlisted

    @unlisted.setter
    def unlisted(self, nodes: tuple[Node, ...]) -> None:
        self._sessions.unlisted = nodes

    @property
    def unreachable(self) -> frozenset[Node]:
        """The listed nodes that did not accept the last connection."""
        return frozenset(self._sessions.unreachable.keys() & self._sessions.nodes)

    def with_unlisted(self) -> tuple[Node, ...]:
        """Return the listed and unlisted nodes. Of a node's two addresses, take the one that has not just failed."""
        failed_s, best = self._sessions.unreachable, dict[NodeId, Node]()
        for node in (*self.in_order(), *self.unlisted):
            best[node.key] = min(best.get(node.key, node), node, key=lambda one: failed_s.get(one, -math.inf))
        return tuple(best.values())

    def start_lookup(self, epoch: int) -> bool:
        """Note that `unlisted` is being looked up, and tell whether anything has changed since the last time."""
        before, self._sessions.located = self._sessions.located, (epoch, self.unreachable)
        return before != self._sessions.located

    async def connects_within(self, node: Node, timeout_s: float) -> bool:
        """Tell whether a node is connected or accepts a connection in time. One that has just failed is not retried."""
        return await self._sessions.connects_within(node, timeout_s)

    def demote(self, node: Node) -> None:
        """Move a listed node to the end of the order."""
        self.reorder(sorted(self.in_order(), key=lambda one: one == node))

    def in_order(self) -> Iterator[Node]:
        """Yield all nodes, starting with the preferred one."""
        nodes, first = self._sessions.nodes, self._sessions.first
        for offset in range(len(nodes)):
            yield nodes[(first + offset) % len(nodes)]

    def pass_over(self, node: Node | None = None) -> None:
        """Switch the preferred node to the next one in the list.

        If `node` is given, switch only if that node is still the preferred one, because many calls may fail on the same
        node at once.
        """
        if node in (None, self.preferred):
            self._sessions.first = (self._sessions.first + 1) % len(self._sessions.nodes)

    def reorder(self, nodes: Sequence[Node]) -> None:
        """Try the same nodes in this order from now on."""
        assert set(nodes) == set(self._sessions.nodes), "only the order can change"
        self._sessions.nodes, self._sessions.first = tuple(nodes), 0

    async def call(self, node: Node, request: "Question") -> "Reply":
        """Send a request to a node and return its reply. Raises Unavailable, PeerFault, Rejected or InvalidInput."""
        return await self._sessions.call(node, request, self._account)

    def submit_many(
        self, node: Node, request: SubmitMany
    ) -> "AbstractAsyncContextManager[trio.MemoryReceiveChannel[Reply]]":
        """Submit transactions and provide a channel of replies, which ends early if the connection breaks.

        Read the replies as they arrive. Raises the same errors as `call`.
        """
        return self._sessions.submit_many(node, request, self._account)


class NodesInTurn:
    """Iterates over all nodes in order of preference, but leaves those that do not accept a connection for last.

    A frozen process or a dead machine neither answers nor refuses, and would cost every request a whole timeout.
    """

    def __init__(self, links: Links, head_start_s: float) -> None:
        self._links, self._head_start_s = links, head_start_s
        self._untried, self._postponed = deque(links.in_order()), deque[Node]()

    def __aiter__(self) -> "NodesInTurn":
        return self

    async def __anext__(self) -> Node:
        while self._untried:
            node = self._untried.popleft()
            if not (self._untried or self._postponed) or await self._links.connects_within(node, self._head_start_s):
                return node
            self._postponed.append(node)
            self._links.demote(node)
        if not self._postponed:
            raise StopAsyncIteration
        return self._postponed.popleft()

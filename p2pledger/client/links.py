"""The list of nodes that a client uses, in order of preference, and calls to them on behalf of one account."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from copy import copy
from dataclasses import dataclass, field, replace

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.sessions import Sessions
from p2pledger.network.api import Question, Reply, SubmitMany
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, NodeId


@dataclass(frozen=True, slots=True)
class Node:
    """The address of a node's client port, and the node key that is expected there."""

    host: str
    port: int
    key: NodeId
    name: str = field(default="", compare=False)
    """The name of the member that runs the node, for messages. The function `named` fills it in."""

    def __str__(self) -> str:
        return f"{self.name or f'node {self.key[:4].hex()}'} at {self.host}:{self.port}"


def named(nodes: Sequence[Node], founding: VerifiedGenesis) -> list[Node]:
    """Return the nodes with their members' names filled in, for use in messages."""
    return [replace(node, name=founding.names.get(node.key, node.name)) for node in nodes]


class Links:
    """Connections to the nodes of one ledger on behalf of one account."""

    def __init__(
        self,
        nursery: trio.Nursery,
        chain: ChainId,
        nodes: Sequence[Node],
        account: SigningKey,
        transport: Transport = TLS_OVER_TCP,
    ) -> None:
        """Raises InvalidInput if `nodes` is empty or lists a node twice."""
        if not nodes or len({node.key for node in nodes}) != len(nodes):
            raise InvalidInput(f"got {len(nodes)} nodes to connect to; give at least one, and no duplicates")
        self._account = account
        self._sessions = Sessions(nursery, chain, nodes, account, transport)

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

    async def call(self, node: Node, request: Question) -> Reply:
        """Send a request to a node and return its reply. Raises Unavailable, PeerFault, Rejected or InvalidInput."""
        return await self._sessions.call(node, request, self._account)

    def submit_many(
        self, node: Node, request: SubmitMany
    ) -> AbstractAsyncContextManager[trio.MemoryReceiveChannel[Reply]]:
        """Submit transactions and provide a channel of replies, which ends early if the connection breaks.

        Read the replies as they arrive. Raises the same errors as `call`.
        """
        return self._sessions.submit_many(node, request, self._account)

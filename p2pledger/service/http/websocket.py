"""Relay between browsers and nodes over WebSockets, forwarding each client frame unchanged as one message.

The browser knows each node's key from the genesis, and signs the challenge for that key only. TLS ends here, so a
compromised gateway could read the traffic and send requests in an open session. It cannot sign anything, and the
browser verifies proofs. The node decides what a session may do. This proxy limits each visitor's sessions and traffic,
because the node sees all visitors as one address.
"""

from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from ipaddress import IPv6Address, IPv6Network, ip_address

import trio
from starlette.requests import HTTPConnection
from starlette.routing import WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

from p2pledger.client.links import Node
from p2pledger.network.budget import Rates, TokenBucket
from p2pledger.network.frame import HEAD_BYTES, check_length
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput, PeerFault

CONNECT_S_MAX = 10.0
VISITORS_MAX = 10_000
"""How many visitors are remembered, so that reconnecting does not reset a visitor's rate limit."""
ENDED, NO_FRAME, UNKNOWN_NODE, TOO_LONG, NODE_UNREACHABLE, BUSY = 1000, 1003, 1008, 1009, 1011, 1013
"""The WebSocket close codes that the relay uses (RFC 6455)."""


VISITOR_RATES = Rates(bytes_per_s=256 * 1024, frames_per_s=50, burst_s=10)


@dataclass(frozen=True, slots=True)
class RelayLimits:
    """The limits on one relay's connections and traffic."""

    connections: int = 128
    """The most connections in total. A node accepts 256 sessions by default, half of them from unregistered keys."""
    per_visitor: int = 8
    """The most connections of one visitor. A page opens one to each of a few nodes."""
    rates: Rates = VISITOR_RATES
    """The rate limits of one visitor, across all of the visitor's connections."""


@dataclass(slots=True)
class _Visitor:
    budget: TokenBucket
    connections: int = 0


class BrowserRelay:
    """Relays frames between browsers and the client ports of the listed nodes, and to no other address."""

    def __init__(
        self,
        nodes: Sequence[Node],
        settings: RelayLimits | None = None,
        visitor: Callable[[WebSocket], str] | None = None,
        transport: Transport = TLS_OVER_TCP,
    ) -> None:
        """Relay to `nodes`. `visitor` identifies a client; the default is its address, which may be a proxy's."""
        self.open = 0
        self._nodes = nodes  # Its owner may update the list.
        self._settings = settings or RelayLimits()
        self._visitor_of = visitor or visitor_of
        self._transport = transport
        self._visitors: OrderedDict[str, _Visitor] = OrderedDict()

    def route(self, path: str = "/ledger") -> WebSocketRoute:
        """Return the route at which browsers reach a node, `/ledger/NODE`, where NODE is its key in hexadecimal."""
        return WebSocketRoute(f"{path}/{{node}}", self.serve)

    async def serve(self, socket: WebSocket) -> None:
        """Relay frames until either side closes the connection."""
        await socket.accept()
        code = ENDED
        node = {node.key.hex(): node for node in self._nodes}.get(socket.path_params["node"])
        visitor = self._visitor(self._visitor_of(socket))
        if node is None:
            code = UNKNOWN_NODE
        elif self.open >= self._settings.connections or visitor.connections >= self._settings.per_visitor:
            code = BUSY
        else:
            self.open += 1
            visitor.connections += 1
            try:
                code = await self._relay(socket, node, visitor)
            finally:
                self.open -= 1
                visitor.connections -= 1
        with suppress(RuntimeError, WebSocketDisconnect):  # The browser may already have closed it.
            await socket.close(code)

    def _visitor(self, name: str) -> _Visitor:
        visitor = self._visitors.pop(name, None) or _Visitor(TokenBucket(self._settings.rates, trio.current_time()))
        self._visitors[name] = visitor
        if len(self._visitors) > VISITORS_MAX:
            absent = (known for known, one in self._visitors.items() if not one.connections)
            del self._visitors[next(absent, name)]
        return visitor

    async def _relay(self, socket: WebSocket, node: Node, visitor: _Visitor) -> int:
        """Relay frames in both directions, and return the WebSocket close code."""
        codes: list[int] = []

        async def until_done(relay: Callable[[], Awaitable[int]]) -> None:
            try:
                codes.append(await relay())
            except trio.BrokenResourceError, trio.ClosedResourceError, InvalidInput:
                codes.append(NODE_UNREACHABLE)
            nursery.cancel_scope.cancel()

        try:
            async with self._connect(node) as stream, trio.open_nursery() as nursery:
                nursery.start_soon(until_done, lambda: _to_node(socket, stream, visitor.budget))
                nursery.start_soon(until_done, lambda: _to_browser(stream, socket))
        except OSError, PeerFault, trio.BrokenResourceError, trio.TooSlowError:
            return NODE_UNREACHABLE
        return codes[0]

    @asynccontextmanager
    async def _connect(self, node: Node) -> AsyncIterator[trio.abc.Stream]:
        """Open a TLS connection to a node, and verify its key. Raises OSError, PeerFault or TooSlowError."""
        with trio.fail_after(CONNECT_S_MAX):
            secured = self._transport.to_client_port(await self._transport.connect(node.host, node.port), node.key)
        try:
            with trio.fail_after(CONNECT_S_MAX):
                await secured.handshake()
            yield secured.stream
        finally:
            await trio.aclose_forcefully(secured.stream)


async def _to_node(socket: WebSocket, stream: trio.abc.SendStream, budget: TokenBucket) -> int:
    while True:
        message = await socket.receive()
        if message["type"] == "websocket.disconnect":
            return ENDED
        frame = message.get("bytes")
        if not frame:
            return NO_FRAME
        if len(frame) > limits.CLIENT_FRAME_BYTES_MAX:
            return TOO_LONG
        await trio.sleep(budget.spend(len(frame), 1, trio.current_time()))
        await _send(stream, len(frame).to_bytes(HEAD_BYTES, "big") + frame)


async def _to_browser(stream: trio.abc.ReceiveStream, socket: WebSocket) -> int:
    while True:
        head = await _receive_exactly(stream, HEAD_BYTES)
        if head is None:
            return ENDED
        length = int.from_bytes(head, "big")
        check_length(length, limits.CLIENT_REPLY_BYTES_MAX)
        frame = await _receive_exactly(stream, length)
        if frame is None:
            return NODE_UNREACHABLE
        try:
            await socket.send_bytes(frame)
        except RuntimeError, WebSocketDisconnect:
            return ENDED


async def _send(stream: trio.abc.SendStream, data: bytes) -> None:
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):  # Its last reply must still be read.
        await stream.send_all(data)


async def _receive_exactly(stream: trio.abc.ReceiveStream, size: int) -> bytes | None:
    """Read exactly `size` bytes, or return None if the node has closed the connection."""
    data = bytearray()
    while len(data) < size:
        more = await stream.receive_some(min(size - len(data), 64 * 1024))
        if not more:
            return None
        data += more
    return bytes(data)


def visitor_of(socket: HTTPConnection) -> str:
    """Identify a client by its address, or for IPv6 by its /64 network, in which one client can use any address."""
    return _network_of("" if socket.client is None else socket.client.host)


def forwarded_visitor_of(socket: HTTPConnection) -> str:
    """Return the last address in X-Forwarded-For, for use behind one proxy. The visitor can forge the earlier ones."""
    last = ",".join(socket.headers.getlist("x-forwarded-for")).rpartition(",")[2].strip()
    return _network_of(last) if last else visitor_of(socket)


def _network_of(host: str) -> str:
    try:
        address = ip_address(host)
    except ValueError:
        return host
    if not isinstance(address, IPv6Address):
        return host
    if address.ipv4_mapped is not None:  # A dual-stack socket reports IPv4 clients in this form.
        return str(address.ipv4_mapped)
    return str(IPv6Network((address, 64), strict=False))

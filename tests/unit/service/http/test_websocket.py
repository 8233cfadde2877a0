"""A browser talks to a node through the gateway, which carries its frames and can do nothing else with them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio
from starlette.applications import Starlette
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, BytesMessage, CloseConnection, Event, Request, TextMessage

from p2pledger.client.links import Node
from p2pledger.demo.gateway import served
from p2pledger.health.wire.api import AccountReply, Challenge, GetAccount, Reply, Welcome
from p2pledger.network.authentication import make_hello
from p2pledger.network.frame import Tag
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import NodeId
from p2pledger.service.http.websocket import BUSY, NO_FRAME, NODE_UNREACHABLE, UNKNOWN_NODE, BrowserRelay, RelayLimits
from tests.support.ledger.network_stage import CHAIN, HOST, PATIENCE_S, member
from tests.unit.network.test_accounts import node_of, who
from tests.unit.network.test_clients import ALICE, BOB

REPLY: Shape[Reply] = Shape(Reply)


class Browser:
    """The WebSocket of a page."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream, self._socket = stream, WSConnection(ConnectionType.CLIENT)
        self._events: list[Event] = []

    async def opens(self, path: str) -> None:
        await self._stream.send_all(self._socket.send(Request(host=HOST, target=path)))
        assert isinstance(await self.on_peer_message(), AcceptConnection)

    async def says(self, event: Event) -> None:
        await self._stream.send_all(self._socket.send(event))

    async def on_peer_message(self) -> Event:
        with trio.fail_after(PATIENCE_S):
            while not self._events:
                self._socket.receive_data(bytes(await self._stream.receive_some(2**20)) or None)
                self._events = list(self._socket.events())
        return self._events.pop(0)

    async def sends(self, tag: Tag, body: Record) -> None:
        await self.says(BytesMessage(bytes([tag]) + encode(body)))

    async def frame(self, tag: Tag) -> bytes:
        frame = b""
        while True:
            event = await self.on_peer_message()
            assert isinstance(event, BytesMessage), event
            frame += event.data
            if event.message_finished:
                assert frame[0] == tag
                return frame[1:]

    async def closed(self) -> int:
        event = await self.on_peer_message()
        assert isinstance(event, CloseConnection), event
        return int(event.code)


@asynccontextmanager
async def relaying(relay: BrowserRelay) -> AsyncIterator[str]:
    """The relay alone, over HTTP; its address."""
    async with trio.open_nursery() as nursery:
        yield await served(nursery, Starlette(routes=[relay.route()]))
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def browser(where: str, node: NodeId) -> AsyncIterator[Browser]:
    port = int(where.rsplit(":", 1)[1].split("/", maxsplit=1)[0])
    async with await trio.open_tcp_stream(HOST, port) as stream:
        page = Browser(stream)
        await page.opens(f"/ledger/{node.hex()}")
        yield page


async def signs_in(page: Browser, node: NodeId, account: SigningKey) -> None:
    """As the page does, with the node's key from the genesis."""
    challenge = decode(Challenge, await page.frame(Tag.HELLO), 4096)
    await page.sends(Tag.HELLO, make_hello(challenge, node, account, bytes(32)))
    decode(Welcome, await page.frame(Tag.HELLO), 4096)


async def test_a_browser_has_a_session_of_its_own_with_the_node() -> None:
    """It signs the node's challenge itself, and the node answers it as who it is."""
    async with node_of() as (server, node, _), relaying(BrowserRelay([node])) as where:
        for account in (ALICE, BOB):
            async with browser(where, node.key) as page:
                await signs_in(page, node.key, account)
                await page.sends(Tag.MESSAGE, GetAccount(7))
                reply = decode(REPLY, await page.frame(Tag.MESSAGE), 4096)
                assert isinstance(reply, AccountReply) and (reply.id, reply.identity) == (7, who(account))
        assert server.counters.sessions == 2


async def test_one_visitor_cannot_take_all_connections() -> None:
    async with node_of() as (_, node, _), relaying(BrowserRelay([node], RelayLimits(per_visitor=1))) as where:
        async with browser(where, node.key) as first:
            await first.frame(Tag.HELLO)
            async with browser(where, node.key) as second:
                assert await second.closed() == BUSY
        with trio.fail_after(PATIENCE_S):
            while True:  # the first one's place is free again soon after it has left
                async with browser(where, node.key) as third:
                    if not isinstance(await third.on_peer_message(), CloseConnection):
                        return


async def test_nothing_but_frames_goes_to_nothing_but_the_named_nodes() -> None:
    other = NodeId(member("other node").key.public)
    async with node_of() as (_, node, _):
        false = replace(node, key=other)  # another key answers there
        async with relaying(BrowserRelay([node, false])) as where:
            async with browser(where, NodeId(bytes(32))) as page:
                assert await page.closed() == UNKNOWN_NODE
            async with browser(where, other) as page:
                assert await page.closed() == NODE_UNREACHABLE
            async with browser(where, node.key) as page:
                await page.frame(Tag.HELLO)
                await page.says(TextMessage("hello"))
                assert await page.closed() == NO_FRAME
        async with relaying(BrowserRelay([Node(HOST, 1, node.key)])) as where, browser(where, node.key) as page:
            assert await page.closed() == NODE_UNREACHABLE


async def test_what_the_node_ends_is_over_for_the_browser() -> None:
    """With its last word, whatever it is."""
    async with node_of() as (_, node, _), relaying(BrowserRelay([node])) as where, browser(where, node.key) as page:
        challenge = decode(Challenge, await page.frame(Tag.HELLO), 4096)
        await page.sends(Tag.HELLO, make_hello(replace_chain(challenge), node.key, ALICE, bytes(32)))
        assert b"is not signed for this connection" in await page.frame(Tag.HELLO)
        assert await page.closed() == 1000


async def test_a_node_that_goes_away_takes_its_sessions_along() -> None:
    """The gateway stays, and says so."""
    async with trio.open_nursery() as nursery:
        async with node_of() as (_, node, _):
            where = await served(nursery, Starlette(routes=[BrowserRelay([node]).route()]))
            opened = browser(where, node.key)
            page = await opened.__aenter__()
            await page.frame(Tag.HELLO)
        assert await page.closed() in (1000, NODE_UNREACHABLE)
        await opened.__aexit__(None, None, None)
        async with browser(where, node.key) as page:
            assert await page.closed() == NODE_UNREACHABLE
        nursery.cancel_scope.cancel()


def replace_chain(challenge: Challenge) -> Challenge:
    return Challenge(CHAIN, bytes(len(challenge.nonce)))


@pytest.mark.parametrize(
    ("host", "visitor"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("2001:db8:1:2:3::4", "2001:db8:1:2::/64"),
        ("testclient", "testclient"),
    ],
)
def test_visitors_are_told_apart_by_what_they_cannot_choose(host: str, visitor: str) -> None:
    from starlette.websockets import WebSocket

    from p2pledger.service.http.websocket import visitor_of

    async def nothing(*_: object) -> None: ...

    scope = {"type": "websocket", "client": (host, 1)}
    assert visitor_of(WebSocket(scope, nothing, nothing)) == visitor  # type: ignore[arg-type]

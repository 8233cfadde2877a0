"""Links between observers and the nodes that serve them, on a port of their own.

TLS authenticates the serving node, as it does for clients. The observer answers the Challenge with `[hello, pass or
nil, address]`, where the hello is signed with its node key. The reply says whether it is served and which other nodes
it could follow. From then on the link works like one between members, except that the observer may only send
`messages.ObserverQuestion`. The caller decides whom to admit and whom to follow (`p2pledger/engine/observers.py`).
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Annotated

import trio
from msgspec import Meta

from p2pledger.engine.observers import ObserverPass, Reception
from p2pledger.network.authentication import account_of, make_hello
from p2pledger.network.budget import Rates
from p2pledger.network.frame import Tag, encode_frame
from p2pledger.network.ledger_api import Challenge, Hello
from p2pledger.network.link import Connected, Disconnected, Link, LinkCounters, LinkEvent, LinkSettings
from p2pledger.network.pending_connections import MeteredStream, PendingConnections, accept_forever, receive_first
from p2pledger.network.transport import TLS_TO_OBSERVERS, Secured, Transport
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

ENDS_A_CONNECTION = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    InvalidInput,
    PeerFault,
    Rejected,
    Unavailable,
)


class Knock(Record, frozen=True):
    """An observer's answer to the serving node's authentication challenge."""

    hello: Hello
    """The observer's proof of identity, signed with its node key."""
    observer_pass: ObserverPass | None
    address: Annotated[str, Meta(max_length=260)]
    """The address at which the observer serves other observers, or empty if it serves none."""


Receive = Callable[[NodeId, Knock], Reception]

TO_OBSERVERS = LinkSettings(rates=Rates(1024 * 1024, 200))
"""The limits for links to observers. They are low, as an observer only requests block ranges one at a time and forwards
its clients' transactions.
"""
TO_SOURCES = LinkSettings()


class ObserverLinks:
    """One node's links to its observers and its sources. Two nodes have at most one such link.

    `receive` decides the reply to an observer that connects, and `leave` is called when one has gone. Events arrive on
    the channels `from_sources` and `from_observers`, each of which has one reader.
    """

    def __init__(
        self,
        key: SigningKey,
        certificate: bytes,
        chain: ChainId,
        receive: Receive,
        leave: Callable[[NodeId], None],
        counters: LinkCounters,
        transport: Transport = TLS_TO_OBSERVERS,
    ) -> None:
        self.node = NodeId(key.public)
        self.counters = counters
        self._key = key
        self._chain = chain
        self._receive = receive
        self._leave = leave
        self._transport = transport
        self._certificate = certificate
        self._lobby = PendingConnections(TO_OBSERVERS.pre_auth_max)
        self._links: dict[NodeId, Link] = {}
        self._sources, self.from_sources = trio.open_memory_channel[LinkEvent](TO_SOURCES.inbox_batches)
        self._observers, self.from_observers = trio.open_memory_channel[LinkEvent](TO_OBSERVERS.inbox_batches)

    # Called by the node

    def send_many(self, nodes: Iterable[NodeId], body: bytes) -> None:
        """Queue one message for several nodes, skipping any to which there is no observer link."""
        links = [self._links[node] for node in nodes if node in self._links]
        if links and len(body) < limits.FRAME_BYTES_MAX:
            frame = encode_frame(body)
            for link in links:
                link.push(frame)

    def drop(self, node: NodeId, reason: str) -> None:
        """End the link to this node, if there is one."""
        if node in self._links:
            self._links[node].drop(reason)

    # Serving

    async def serve(
        self, host: str, port: int, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve observers until cancelled, and report the bound port. Raises OSError if it cannot listen."""
        listeners, bound = await self._transport.listen(host, port)
        accept = partial(self._accept, self._transport.client_port(self._key, self._certificate))
        async with trio.open_nursery() as nursery:
            for listener in listeners:
                nursery.start_soon(accept_forever, listener, accept, nursery, self._on_full)
            task_status.started(bound)

    def _on_full(self) -> None:
        self.counters.accept_pauses += 1

    async def _accept(self, secure: Callable[[trio.abc.Stream], Secured[None]], connection: trio.abc.Stream) -> None:
        metered = MeteredStream(connection)
        secured = secure(metered)
        stream = secured.stream
        try:
            async with self._lobby.visit(self._transport.origin(connection)):
                await secured.handshake()
                knock = await self._challenge(stream)
                node = NodeId(knock.hello.account)
                await self._close_old_link(node)
                reception = self._receive(node, knock)
                answer = encode_frame(encode(reception), Tag.HELLO)
                if reception.refusal:
                    await stream.send_all(answer)
                    return
                link = self._links[node] = Link(node, node, stream, TO_OBSERVERS, self.counters)
                link.push(answer)
            metered.trust()
            try:
                await self._run(link, self._observers)
            finally:
                self._leave(node)
        except ENDS_A_CONNECTION:
            self.counters.refused += 1
        finally:
            await trio.aclose_forcefully(stream)

    async def _challenge(self, stream: trio.abc.Stream) -> Knock:
        challenge = Challenge(self._chain, self._transport.random_bytes(32))
        await stream.send_all(encode_frame(encode(challenge), Tag.HELLO))
        knock = decode(Knock, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
        account_of(knock.hello, challenge, self.node)
        return knock

    async def _close_old_link(self, node: NodeId) -> None:
        """End any old link to a node that reconnects, so that its Disconnected comes before the new Connected."""
        while (old := self._links.get(node)) is not None:
            old.drop("replaced by a newer link")
            await old.closed.wait()

    # Following

    async def follow(
        self,
        node: NodeId,
        address: tuple[str, int],
        observer_pass: ObserverPass | None,
        own_address: str,
        received: Callable[[Reception], None],
    ) -> str:
        """Ask a node to serve us, pass its reply to `received`, and run the link. Return why it ended or was refused.

        Raises one of `ENDS_A_CONNECTION`, or trio.TooSlowError if the node does not answer.
        """
        with trio.fail_after(limits.HANDSHAKE_S_MAX):
            metered = MeteredStream(await self._transport.connect(*address))
        secured = self._transport.to_client_port(metered, node)
        stream = secured.stream
        try:
            with trio.fail_after(limits.HANDSHAKE_S_MAX):
                await secured.handshake()
                reception = await self._ask(stream, node, observer_pass, own_address)
            if node in self._links:
                raise PeerFault(node, "already has a link to this node")
            metered.trust()
            received(reception)
            if reception.refusal:
                return reception.refusal
            link = self._links[node] = Link(node, self.node, stream, TO_SOURCES, self.counters)
            return await self._run(link, self._sources)
        finally:
            await trio.aclose_forcefully(stream)

    async def _ask(
        self, stream: trio.abc.Stream, node: NodeId, observer_pass: ObserverPass | None, own_address: str
    ) -> Reception:
        challenge = decode(Challenge, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
        if challenge.chain != self._chain:
            raise PeerFault(node, f"belongs to chain {challenge.chain.hex()}, but this node to {self._chain.hex()}")
        hello = make_hello(challenge, node, self._key, self._transport.random_bytes(32))
        await stream.send_all(encode_frame(encode(Knock(hello, observer_pass, own_address)), Tag.HELLO))
        return decode(Reception, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)

    # Both

    async def _run(self, link: Link, events: trio.MemorySendChannel[LinkEvent]) -> str:
        self.counters.links_up += 1
        try:
            await events.send(Connected(link.node))
            reason = await link.run(events)
            await events.send(Disconnected(link.node, reason))
            return reason
        finally:
            del self._links[link.node]
            self.counters.links_down += 1
            link.closed.set()

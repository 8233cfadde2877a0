"""A validator whose node is ours: it has the keys of a member, a link like everybody's, and says what it likes."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import trio

from p2pledger.chain.block import Header
from p2pledger.client.connection import connect
from p2pledger.consensus.messages import Certificate, Message, Signed, statement
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.messages import Agreement, Inquiry, InquiryAnswer, parse_message
from p2pledger.health.wire.api import BlockReply, GetBlock, GetStatus, StatusReply
from p2pledger.home.home import Home
from p2pledger.network.frame import FrameDecoder, encode_frame
from p2pledger.network.link import LinkSettings, exchange_hellos
from p2pledger.network.tls import peer_contexts
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.primitives.ids import ChainId, Height, View
from tests.processes.node.health import PATIENCE_S, POLL_S
from tests.support.ledger.network_stage import Member


async def ends(stream: trio.abc.ReceiveStream) -> None:
    """Until the other side closes it, whatever it says before, and sooner than it ends a silent link."""
    with trio.fail_after(0.9 * LinkSettings().silence_s), suppress(trio.BrokenResourceError):
        while await stream.receive_some(65_536):
            pass


async def is_cut_off(stream: trio.abc.Stream, *bodies: bytes) -> None:
    """Until the node ends the link because of this; it may have to check signatures first."""
    with suppress(trio.BrokenResourceError):
        for body in bodies:
            await stream.send_all(encode_frame(body))
    await ends(stream)


_ENDS = (OSError, trio.BrokenResourceError, PeerFault, Unavailable)


@dataclass
class Insider:
    """Speaks to the others' nodes as the member of this home."""

    cluster: Cluster
    home: Home
    serial: int = 0

    @property
    def chain(self) -> ChainId:
        return self.cluster.founding.chain

    @property
    def member(self) -> Member:
        return Member(self.home.keys.node, self.home.card.certificate)

    def context(self, visitor: Member) -> ssl.SSLContext:
        """With which somebody comes to the others' nodes."""
        trusted = [card.certificate for card in self.cluster.founding.genesis.cards]
        return peer_contexts(visitor.key, visitor.certificate, trusted)[1]

    def signed(self, message: Message, chain: ChainId | None = None) -> bytes:
        """As a validator says it."""
        signature = self.home.keys.consensus.sign(statement(chain or self.chain, message))
        return encode(Agreement(Signed(message, signature)))

    async def standing(self, name: str) -> tuple[Header, Certificate, View]:
        """The newest block that a node proves, and its view."""
        address = self.cluster.address(name)
        account = self.cluster.wallet(name).account
        async with connect(address.host, address.port, address.key, account, self.chain) as connection:
            block, status = await connection.call(GetBlock(0, Height(0))), await connection.call(GetStatus(0))
        assert isinstance(block, BlockReply) and isinstance(status, StatusReply), (block, status)
        return block.header, block.certificate, View(status.view)

    @asynccontextmanager
    async def link(self, name: str) -> AsyncIterator[trio.SSLStream[trio.SocketStream]]:
        """To one of the nodes, as soon as it lets us in: after a fault it does not for two seconds."""
        with trio.fail_after(PATIENCE_S):
            while (stream := await self._greeted(name)) is None:
                await trio.sleep(POLL_S)
        try:
            yield stream
        finally:
            await trio.aclose_forcefully(stream)

    async def _greeted(self, name: str) -> trio.SSLStream[trio.SocketStream] | None:
        address = self.cluster.member(name).created.p2p
        transport = await trio.open_tcp_stream(address.host, address.port)
        stream = trio.SSLStream(transport, self.context(self.member), https_compatible=True)
        try:
            await stream.do_handshake()
            await exchange_hellos(stream, self.member.hello(self.chain), self.cluster.address(name).key)
        except _ENDS:
            await trio.aclose_forcefully(stream)
            return None
        return stream

    async def says(self, stream: trio.abc.Stream, *bodies: bytes) -> None:
        """Until the node has heard all of it: then it answers a question that comes behind."""
        self.serial += 1
        for body in (*bodies, encode(Inquiry(self.serial))):
            await stream.send_all(encode_frame(body))
        decoder = FrameDecoder(limits.FRAME_BYTES_MAX)
        with trio.fail_after(PATIENCE_S):
            while data := await stream.receive_some(65_536):
                for message in map(parse_message, decoder.feed(bytes(data))):
                    if isinstance(message, InquiryAnswer) and message.serial == self.serial:
                        return
        raise AssertionError("the link has ended")

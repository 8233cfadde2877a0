"""Run one link between two nodes: exchange hellos, then read and write messages.

Each side sends a hello as its first frame. The link then carries messages both ways until one side drops it.
"""

import math
from dataclasses import dataclass
from typing import Protocol

import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.moved import names_of
from p2pledger.network.budget import Rates, TokenBucket
from p2pledger.network.deadline import MovableDeadline
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.outbox import Outbox
from p2pledger.network.pending_connections import receive_first
from p2pledger.network.tls import tls_reason
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, PeerFault
from p2pledger.primitives.ids import U64, ChainId, NodeId, short

WIRE_VERSION = 1
"""The version in docs/reference/formats.md. After a protocol upgrade, nodes send the new protocol version instead.

A node that does not support the new version thus learns of it and loses its links. A node that supports it also accepts
lower numbers.
"""
RECEIVE_BYTES = 256 * 1024


class PeerHello(Record, frozen=True):
    """Each side's first frame: its wire version, chain and node key."""

    version: U64
    chain: ChainId
    node: NodeId


def encode_hello(hello: PeerHello) -> bytes:
    """Return the frame that carries a hello."""
    return encode_frame(encode(hello), Tag.HELLO)


def check_hello(data: bytes, chain: ChainId, proven: NodeId) -> PeerHello:
    """Decode and check the peer's hello against `proven`, the key from the TLS handshake. Raises PeerFault."""
    try:
        hello = decode(PeerHello, data, limits.HANDSHAKE_BYTES_MAX)
    except InvalidInput as error:
        raise PeerFault(proven, str(error)) from error
    if not WIRE_VERSION <= hello.version <= PROTOCOL_VERSION:
        raise OtherVersion(proven, hello.version)
    if hello.chain != chain:
        raise PeerFault(proven, f"belongs to chain {hello.chain.hex()}, but this node to {chain.hex()}")
    if hello.node != proven:
        raise PeerFault(proven, f"claims to be {hello.node.hex()}, but its key is {proven.hex()}")
    return hello


async def exchange_hellos(stream: trio.abc.Stream, own: PeerHello, proven: NodeId) -> PeerHello:
    """Send our hello and return the peer's. Raises PeerFault, Unavailable or the stream's errors."""
    await stream.send_all(encode_hello(own))
    try:
        return check_hello(await receive_first(stream, Tag.HELLO), own.chain, proven)
    except InvalidInput as error:
        raise PeerFault(proven, str(error)) from error


class OtherVersion(PeerFault):
    """The peer uses a wire version that this node does not support."""

    def __init__(self, peer: NodeId, version: int) -> None:
        super().__init__(peer, f"speaks wire version {version}, this is {PROTOCOL_VERSION}")
        self.version = version


@dataclass(frozen=True, slots=True)
class Connected:
    """A link is up. Messages sent on an earlier link may have been lost."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class Disconnected:
    """A link has ended."""

    node: NodeId
    reason: str


@dataclass(frozen=True, slots=True)
class LinkFailed:
    """Dialling a node failed, or the wrong node answered. It is reported again only when the reason changes."""

    node: NodeId
    reason: str


@dataclass(frozen=True, slots=True)
class Frames:
    """The bodies of all messages that one read completed, in order."""

    node: NodeId
    bodies: list[bytes]


LinkEvent = Connected | Disconnected | LinkFailed | Frames


class LinkEvents(Protocol):
    """The receiver of link events: a channel, or an object with the same sending methods."""

    def send_nowait(self, event: LinkEvent, /) -> None:
        """Deliver an event. Raises trio.WouldBlock if there is no room."""

    async def send(self, event: LinkEvent, /) -> None:
        """Deliver an event, waiting for room if necessary."""


PEER_RATES = Rates(bytes_per_s=32 * 1024 * 1024, frames_per_s=20_000)


@dataclass(frozen=True, slots=True)
class LinkSettings:
    """Local settings for links. Nodes need not agree on any of them."""

    rates: Rates = PEER_RATES
    """Far above what a correct node sends, but low enough that one validator cannot saturate the others' CPUs."""
    out_bytes_max: int = 2 * limits.FRAME_BYTES_MAX
    inbox_batches: int = 64
    ping_s: float = 10.0
    silence_s: float = 30.0
    """A link is dropped after this long without a complete frame, so trickling bytes cannot keep it open."""
    patience_s: float = 5.0
    """How long to wait for a peer whose turn it is to dial, before we dial it ourselves."""
    backoff_s_min: float = 0.1
    backoff_s_max: float = 5.0
    quarantine_s: float = 2.0
    """How long to refuse a peer after disconnecting it for a protocol violation."""
    pre_auth_max: int = 64


@dataclass(slots=True)
class LinkCounters:
    """Running totals for the metrics."""

    links_up: int = 0
    links_down: int = 0
    handshakes_failed: int = 0
    refused: int = 0
    """Incoming connections that did not become a link."""
    out_queue_full: int = 0
    throttled: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    messages_in: int = 0
    messages_out: int = 0
    accept_pauses: int = 0
    """Times that accepting paused for lack of file descriptors."""
    oversized: int = 0
    """Messages that we did not send because they exceed a frame. Any of these is a bug on our side."""


class Link:
    """An established link to one node."""

    def __init__(
        self, node: NodeId, dialer: NodeId, stream: trio.abc.Stream, settings: LinkSettings, counters: LinkCounters
    ) -> None:
        self.node = node
        self.dialer = dialer
        self.closed = trio.Event()
        self._stream = stream
        self._settings = settings
        self._counters = counters
        self._outbox = Outbox(settings.out_bytes_max)
        self._scope = trio.CancelScope()
        self._silence = MovableDeadline()
        self._reason = "closed by the other side"
        self.is_up = True
        """Whether the link has not been dropped yet."""
        self.is_taken = True
        """Whether the peer accepts our wire version. One that announced an older version shows this by sending a
        message.
        """

    @property
    def unsent_bytes(self) -> int:
        """The bytes waiting to be written."""
        return self._outbox.size

    def push(self, frame: bytes) -> bool:
        """Queue a frame, and return whether that succeeded. If the queue is full, the link is dropped.

        Skipping frames would leave a gap that nobody notices, and keeping them all would let one slow peer exhaust our
        memory. On a new link both sides exchange their positions (P16, P20), so whatever was lost is recovered.
        """
        if not self.is_up:
            return False
        if not self._outbox.send(frame):
            self._counters.out_queue_full += 1
            self.drop(f"read too slowly: {self._outbox.size} bytes waiting, the limit is {self._outbox.bytes_max}")
            return False
        self._counters.bytes_out += len(frame)
        self._counters.messages_out += 1
        return True

    def drop(self, reason: str) -> None:
        """End the link. Only the first reason is kept."""
        if self.is_up:
            self.is_up = False
            self._reason = reason
            self._scope.cancel()

    async def run(self, events: LinkEvents) -> str:
        """Carry messages until the link ends, and return the reason."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write)
                    nursery.start_soon(self._drop_when_silent)
                    await self._read(events)
        finally:
            self._outbox.close()  # free the queue now: the link itself may be garbage-collected much later
        return self._reason

    async def _write(self) -> None:
        try:
            await self._outbox.run(self._stream, self._settings.ping_s)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self.drop(f"broken: {tls_reason(error)}")

    async def _drop_when_silent(self) -> None:
        await self._silence.wait()
        self.drop(f"no complete frame for {self._settings.silence_s:g} s")

    async def _read(self, events: LinkEvents) -> None:
        try:
            await self._read_until_end(events)
        except InvalidInput as error:
            self.drop(str(error))
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self.drop(f"broken: {tls_reason(error)}")
        self.drop(self._reason)

    async def _read_until_end(self, events: LinkEvents) -> None:
        decoder = FrameDecoder(limits.FRAME_BYTES_MAX)
        budget = TokenBucket(self._settings.rates, trio.current_time())
        counters, silence = self._counters, self._silence
        unpaid = 0
        silence.set(trio.current_time() + self._settings.silence_s)
        while data := await self._stream.receive_some(RECEIVE_BYTES):
            before = decoder.frames
            bodies = decoder.feed(bytes(data))
            counters.bytes_in += len(data)
            unpaid += len(data)
            if decoder.frames == before:
                continue
            counters.messages_in += len(bodies)
            silence.set(math.inf)  # time in which we are not reading does not count as the peer's silence
            pause_s = budget.spend(unpaid, decoder.frames - before, trio.current_time())
            unpaid = 0
            if bodies and not self.is_taken:
                self.is_taken = True
                await events.send(Connected(self.node))
            if bodies:
                batch = Frames(self.node, bodies)
                try:
                    events.send_nowait(batch)
                except trio.WouldBlock:
                    await events.send(batch)  # backpressure: a full inbox stops our reading, and so the peer's writing
            if pause_s:
                counters.throttled += 1
                await trio.sleep(pause_s)
            silence.set(trio.current_time() + self._settings.silence_s)

    def __repr__(self) -> str:
        return f"Link({short(self.node)}, dialed by {short(self.dialer)})"


__getattr__ = names_of(__name__)

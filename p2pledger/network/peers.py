"""Maintain the mesh: one link to every permitted peer, for as long as the node runs.

In each pair, the node with the smaller id dials. If it does not, its settings may have an outdated address, so after a
while the other side dials too. Of two links, the one dialled by the smaller id is kept; of two by the same dialler, the
newer. Received messages go in batches to the driver or into one bounded channel. Outgoing messages are written or
queued immediately.

A dialler's TLS handshake finishes before the acceptor has checked its certificate, so a link only counts as up once the
peer's hello has arrived. Frames queued on a broken link are lost; on a new link, both sides exchange their positions.
The timeouts are in `link.LinkSettings`.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import trio

from p2pledger.network.certificates import check_certificate
from p2pledger.network.frame import encode_frame
from p2pledger.network.link import (
    WIRE_VERSION,
    Connected,
    Disconnected,
    Link,
    LinkCounters,
    LinkEvent,
    LinkEvents,
    LinkFailed,
    LinkSettings,
    OtherVersion,
    PeerHello,
    exchange_hellos,
)
from p2pledger.network.pending_connections import MeteredStream, PendingConnections, accept_forever
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import TLS_OVER_TCP, Transport, jitter
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, PeerFault, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

Address = tuple[str, int]

_ENDS_A_CONNECTION = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    InvalidInput,
    PeerFault,
    Unavailable,
)


@dataclass(frozen=True, slots=True)
class Peer:
    """Another member's node: its registered certificate and, if known, its address."""

    certificate: bytes
    address: Address | None = None
    fallback: Address | None = None
    """A second address, which is dialled whenever the first one fails."""


@dataclass(frozen=True, slots=True)
class LinkRefused:
    """An incoming connection that did not become a link."""

    address: str
    reason: str


def whom_to_dial(own: NodeId, peers: Mapping[NodeId, Peer], is_reachable: bool = True) -> dict[NodeId, Address]:
    """Return the peers that we should dial: those with a larger id, or all of them if they cannot reach us."""
    return {
        node: peer.address
        for node, peer in sorted(peers.items())
        if peer.address is not None and (node > own or not is_reachable)
    }


class PeerLinks:
    """All peer links of one node.

    `peers` are the nodes with which links are allowed, in either direction. `dial` are those that we dial; by default
    these are `whom_to_dial` at once, and the others after `patience_s` without a link. `events` has one reader, and
    while it is full nothing is read from any peer.
    """

    def __init__(
        self,
        key: SigningKey,
        certificate: bytes,
        chain: ChainId,
        peers: Mapping[NodeId, Peer],
        *,
        dial: Mapping[NodeId, Address] | None = None,
        settings: LinkSettings | None = None,
        transport: Transport = TLS_OVER_TCP,
    ) -> None:
        self.node = NodeId(key.public)
        self.port = 0
        """The port on which we listen; 0 until `serve` has bound it."""
        self.settings = settings or LinkSettings()
        self.counters = LinkCounters()
        self.refusals: deque[LinkRefused] = deque(maxlen=32)
        """The most recently refused connections, for troubleshooting."""
        self.failures: dict[NodeId, str] = {}
        """Why dialling failed, for each node that is still unlinked."""
        self.hosts: dict[NodeId, str] = {}
        """The host at the other end of each node's latest link."""
        self.is_calling = True
        """Whether we dial at all. If not, existing links stay up and incoming ones are still accepted."""
        self.versions: dict[NodeId, int] = {}
        """The wire version in each node's last hello, if this node does not support it."""
        self._greeted: dict[NodeId, int] = {}
        """The wire version in each node's last hello, if this node supports it."""
        self._transport = transport
        self._hello = PeerHello(WIRE_VERSION, chain, self.node)
        sent, self.events = trio.open_memory_channel[LinkEvent](self.settings.inbox_batches)
        self._send_events: LinkEvents = sent
        self._lobby = PendingConnections(self.settings.pre_auth_max)
        self._links: dict[NodeId, Link] = {}
        self._quarantined: dict[NodeId, float] = {}
        self._dialers: set[tuple[NodeId, Address]] = set()
        self._nursery: trio.Nursery | None = None
        check_certificate(certificate, self.node)
        self._security = transport.peer_security(key, certificate)
        self._peers: dict[NodeId, Peer] = {}
        self.set_peers(peers, dial)

    def set_peers(self, peers: Mapping[NodeId, Peer], dial: Mapping[NodeId, Address] | None = None) -> None:
        """Replace the set of peers, and drop links to all others. Raises InvalidInput for an invalid certificate."""
        others = {node: peer for node, peer in peers.items() if node != self.node}
        for node, peer in others.items():
            check_certificate(peer.certificate, node)
        self._peers = others
        self._security.trust([peer.certificate for peer in others.values()])
        wanted = whom_to_dial(self.node, others, is_reachable=False) if dial is None else dial
        self._dial = {node: address for node, address in wanted.items() if node in others}
        self._awaited = wanted.keys() - (whom_to_dial(self.node, others) if dial is None else dial).keys()
        for node in self._links.keys() - others.keys():
            self._links[node].drop("no longer a peer")
        self._start_dialers()

    # Called by the driver

    def report_to(self, taker: LinkEvents) -> None:
        """Deliver events directly to `taker`, saving an event loop turn compared with `events`. Call before `serve`."""
        self._send_events = taker

    async def serve(
        self, host: str, port: int, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Listen and dial until cancelled, and report the bound port. Raises OSError if it cannot listen."""
        listeners, bound = await self._transport.listen(host, port)
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                for listener in listeners:
                    nursery.start_soon(accept_forever, listener, self._accept, nursery, self._on_full)
                self._start_dialers()
                self.port = bound
                task_status.started(self.port)
        finally:
            self._nursery = None
            self._dialers.clear()

    def up(self) -> frozenset[NodeId]:
        """Return the nodes with a live link."""
        return frozenset(node for node, link in self._links.items() if link.is_up)

    @property
    def unsent_bytes(self) -> int:
        """The bytes waiting to be written, over all links."""
        return sum(link.unsent_bytes for link in self._links.values())

    def send(self, node: NodeId, body: bytes) -> bool:
        """Queue a message for a node.

        Return False if there is no link, or if its queue was full, which drops the link.
        """
        link = self._links.get(node)
        return link is not None and self._fits(body) and link.push(encode_frame(body))

    def send_many(self, nodes: Iterable[NodeId], body: bytes) -> None:
        """Queue one message for several nodes, skipping those without a link."""
        if not self._fits(body):
            return
        frame = encode_frame(body)
        for node in nodes:
            link = self._links.get(node)
            if link is not None:
                link.push(frame)

    def _fits(self, body: bytes) -> bool:
        """Return whether a message fits in a frame, and count it if not. A peer's request must not crash the node."""
        fits = 0 < len(body) < limits.FRAME_BYTES_MAX
        if not fits:
            self.counters.oversized += 1
        return fits

    def speak(self, version: int) -> None:
        """Announce this wire version from now on, and reconnect to the peers that have announced an older one."""
        if version == self._hello.version:
            return
        self._hello = PeerHello(version, self._hello.chain, self.node)
        for node, link in self._links.items():
            if self._greeted[node] < version:
                link.drop(f"reconnecting with wire version {version}")

    def disconnect(self, node: NodeId, reason: str) -> None:
        """Drop the link to a node that violated the protocol, and refuse it for `quarantine_s`."""
        self._quarantined[node] = trio.current_time() + self.settings.quarantine_s
        link = self._links.get(node)
        if link is not None:
            link.drop(reason)

    # Accepting

    def _on_full(self) -> None:
        self.counters.accept_pauses += 1

    async def _accept(self, connection: trio.abc.Stream) -> None:
        address = self._transport.origin(connection)
        metered = MeteredStream(connection)
        secured = self._security.accept(metered, self._peers.__contains__)
        try:
            async with self._lobby.visit(address):
                node = await secured.handshake()
                self._check_quarantine(node)
                await self._greet(secured.stream, node)
            metered.trust()
        except _ENDS_A_CONNECTION as error:
            self._refuse(address, tls_reason(error))
        else:
            self.hosts[node] = address
            await self._run_link(secured.stream, node, dialer=node)
        finally:
            await trio.aclose_forcefully(secured.stream)

    async def _greet(self, stream: trio.abc.Stream, node: NodeId) -> None:
        try:
            self._greeted[node] = (await exchange_hellos(stream, self._hello, node)).version
        except OtherVersion as error:
            self.versions[node] = error.version
            raise
        self.versions.pop(node, None)

    def _refuse(self, address: str, reason: str) -> None:
        self.counters.refused += 1
        self.refusals.append(LinkRefused(address, reason))

    def _check_quarantine(self, node: NodeId) -> None:
        if self._quarantined.get(node, 0.0) > trio.current_time():
            raise PeerFault(node, "broke the protocol a moment ago")
        self._quarantined.pop(node, None)

    # Dialing

    def _start_dialers(self) -> None:
        if self._nursery is None:
            return
        for node, address in self._dial.items():
            if (node, address) not in self._dialers:
                self._dialers.add((node, address))
                self._nursery.start_soon(self._keep_dialing, node, address)

    async def _keep_dialing(self, node: NodeId, address: Address) -> None:
        """Keep a link to `node` up, redialling with exponential backoff. A link that lasts resets the backoff."""
        settings = self.settings
        pause_s = settings.backoff_s_min
        while self._dial.get(node) == address:
            if node in self._awaited and node not in self._links:
                await trio.sleep(settings.patience_s)
            since = trio.current_time()
            if node not in self._links and self.is_calling:
                await self._dial_once(node, address)
            if (link := self._links.get(node)) is not None:  # the other side dialed us
                await link.closed.wait()
            if node not in self.failures and trio.current_time() - since >= settings.backoff_s_max:
                pause_s = settings.backoff_s_min
            # Add jitter, so that the nodes do not all reconnect at once after a power cut.
            await trio.sleep(pause_s * jitter(self._transport))
            pause_s = min(pause_s * 2, settings.backoff_s_max)
        self._dialers.discard((node, address))

    async def _dial_once(self, node: NodeId, address: Address) -> None:
        peer = self._peers.get(node)
        fallback = None if peer is None else peer.fallback
        failure = await self._dial_at(node, address)
        if failure is not None and fallback is not None and node not in self._links:
            second = await self._dial_at(node, fallback)
            failure = None if second is None else f"{failure}; at its published address: {second}"
        if failure is not None:
            await self._fail(node, failure)

    async def _dial_at(self, node: NodeId, address: Address) -> str | None:
        """Dial one address, and run the link for as long as it lasts. Return the reason if there was no link."""
        try:
            with trio.fail_after(limits.HANDSHAKE_S_MAX):
                self._check_quarantine(node)
                metered = MeteredStream(await self._transport.connect(*address))
                secured = self._security.dial(metered, lambda proven: proven == node)
                try:
                    await secured.handshake()
                    await self._greet(secured.stream, node)
                except BaseException:
                    await trio.aclose_forcefully(secured.stream)
                    raise
        except (*_ENDS_A_CONNECTION, trio.TooSlowError) as error:
            too_slow = isinstance(error, trio.TooSlowError)
            return f"no link within {limits.HANDSHAKE_S_MAX:g} s" if too_slow else tls_reason(error)
        metered.trust()
        self.hosts[node] = address[0]
        try:
            await self._run_link(secured.stream, node, dialer=self.node)
        finally:
            await trio.aclose_forcefully(secured.stream)
        return None

    async def _fail(self, node: NodeId, reason: str) -> None:
        self.counters.handshakes_failed += 1
        if self.failures.get(node) != reason:
            self.failures[node] = reason
            await self._send_events.send(LinkFailed(node, reason))

    # Established links

    async def _run_link(self, stream: trio.abc.Stream, node: NodeId, dialer: NodeId) -> None:
        link = Link(node, dialer, stream, self.settings, self.counters)
        link.is_taken = self._greeted[node] >= self._hello.version
        if not await self._register(link):
            return
        try:
            if link.is_taken:
                await self._send_events.send(Connected(node))
            reason = await link.run(self._send_events)
            if link.is_taken:
                await self._send_events.send(Disconnected(node, reason))
        finally:
            del self._links[node]  # only now may a new link replace it, so that Connected follows Disconnected
            self.counters.links_down += 1
            link.closed.set()

    async def _register(self, link: Link) -> bool:
        """Register `link` as the only link to its node, and return False if an existing link wins instead.

        The link dialled by the smaller id wins, so that both sides keep the same one. Of two by the same dialler the
        newer wins, because a node dials only when its end of the older link is dead.
        """
        node = link.node
        while (rival := self._links.get(node)) is not None:
            if rival.dialer < link.dialer:
                self._refuse(node.hex(), "there is already a link, dialled by the smaller id")
                return False
            rival.drop("replaced by a newer link")
            await rival.closed.wait()
        if node not in self._peers:  # removed during the handshake
            return False
        self.failures.pop(node, None)
        self._links[node] = link
        self.counters.links_up += 1
        return True

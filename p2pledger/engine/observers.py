"""Observers (non-voting nodes): who is admitted, which node serves which observer, and which sources to follow.

A member lists its observers' node keys and signs a pass for each, which every node of the chain accepts. The node of
an organisation on the chain needs no pass. A node serves a limited number of observers and redirects the rest to the
observers that it serves, so the tree can grow without adding load to any one node.

An observer follows several sources. One sends it the next block, and the others report their heights. It drops sources
that lag, and tries new ones if the chain seems to have stalled. No source is trusted: blocks are proven by their
certificates.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Annotated

from msgspec import Meta

from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, verify
from p2pledger.primitives.ids import ChainId, Height, Millis, NodeId, Signature

PASS_MS = 7 * 24 * 3600 * 1000
"""The lifetime of an observer's pass. An observer that its member delists can get blocks from other nodes for this
long.
"""
HOSTS_MAX = 6
"""The number of other sources suggested to a connecting observer, few enough to fit in a handshake."""
WANTED = 3
"""The number of nodes (sources) that an observer follows at once. One honest source is enough to see the
whole chain.
"""
KNOWN_MAX = 64
"""How many possible sources of blocks an observer remembers. Sources in its settings are always remembered."""
LOOK_MS = 10_000
"""How often an observer reviews the nodes that it follows. Each of them reports its height more often than this."""
STRIKES_MAX = 3
"""An observer stops following a node that has lagged in this many consecutive reviews."""
STALE_MS = 30_000
"""The last block is stale once it is this much older than two heartbeats."""
STALE_PATIENCE_MS = 30_000
"""While the chain seems to have stalled, an observer replaces one of the nodes that it follows after this time."""
CHANGE_MS = 3600 * 1000
"""An observer replaces the node that it has followed longest after this time, so that an eclipse attack must succeed
repeatedly.
"""
PAUSE_MS = 1_000
PAUSE_MS_MAX = 60_000
"""The longest backoff for a source that could not be followed. The backoff starts at `PAUSE_MS` and doubles."""


def is_stale(age_ms: int, heartbeat_ms: int) -> bool:
    """Tell whether the last block, by its signed time, is so old that newer blocks should exist.

    If so, either the chain has stalled or this node's sources are withholding blocks.
    """
    return heartbeat_ms > 0 and age_ms > 2 * heartbeat_ms + STALE_MS


class ServingNode(Record, frozen=True):
    """A node that serves observers, with its address."""

    node: NodeId
    address: Annotated[str, Meta(min_length=1, max_length=260)]


class ObserverPass(Record, frozen=True):
    """A member's signed permission for an observer to follow the chain."""

    observer: NodeId
    member: NodeId
    until_ms: Millis
    signature: Signature


class Reception(Record, frozen=True):
    """A node's reply to an observer that connects to it."""

    refusal: str
    """Why the observer is not served, or an empty string if it is."""
    observer_pass: ObserverPass | None
    """A renewed permission to follow the chain, if the serving member's settings list the observer."""
    hosts: Annotated[tuple[ServingNode, ...], Meta(max_length=HOSTS_MAX)]
    """Other nodes that the observer can follow."""


def _pass_bytes(chain: ChainId, observer: NodeId, member: NodeId, until_ms: Millis) -> bytes:
    return signed_bytes(Domain.OBSERVER_PASS, chain, encode((observer, member, until_ms)))


def issue_pass(chain: ChainId, member: SigningKey, observer: NodeId, now_ms: int) -> ObserverPass:
    """Create an observer's pass (its permission to follow the chain), signed with the member's node key."""
    issuer, until_ms = NodeId(member.public), Millis(now_ms + PASS_MS)
    return ObserverPass(observer, issuer, until_ms, member.sign(_pass_bytes(chain, observer, issuer, until_ms)))


def is_good_pass(
    shown: ObserverPass | None, chain: ChainId, observer: NodeId, voters: Collection[NodeId], now_ms: int
) -> bool:
    """Tell whether a pass is for this observer, unexpired, and signed by a current validator's node."""
    if shown is None or shown.observer != observer or shown.member not in voters:
        return False
    said = _pass_bytes(chain, observer, shown.member, shown.until_ms)
    return now_ms < shown.until_ms <= now_ms + 2 * PASS_MS and verify(shown.member, said, shown.signature)


@dataclass(frozen=True, slots=True)
class _Guest:
    address: str
    """The address at which the observer serves others, or an empty string if it does not."""
    member: NodeId
    """The member that admitted the observer, or the observer itself if it is a member's node."""
    until_ms: int
    """When its pass expires."""


class ServedObservers:
    """The observers that one node serves."""

    def __init__(self, chain: ChainId, key: SigningKey) -> None:
        self.places = 0
        self.listed: frozenset[NodeId] = frozenset()
        """The observers that this node's own settings admit."""
        self.members: frozenset[NodeId] = frozenset()
        """The nodes of the organisations on the chain, which need no pass."""
        self._chain = chain
        self._key = key
        self._me = NodeId(key.public)
        self._served: dict[NodeId, _Guest] = {}
        self._turn = 0

    @property
    def served(self) -> Collection[NodeId]:
        return self._served.keys()

    def receive(
        self, node: NodeId, shown: ObserverPass | None, address: str, voters: Collection[NodeId], now_ms: int
    ) -> tuple[Reception, NodeId | None]:
        """Decide whether to serve a connecting observer. Return the reply, and any observer evicted to make room."""
        if node in voters:
            return Reception("a validator's node cannot connect as an observer", None, ()), None
        is_listed = node in self.listed
        if not is_good_pass(shown, self._chain, node, voters, now_ms):
            shown = None
        if not is_listed and shown is None and node not in self.members:
            return Reception("no member has admitted this node as an observer", None, ()), None
        fresh = issue_pass(self._chain, self._key, node, now_ms) if is_listed and self._me in voters else None
        hosts = self._hosts(node)
        member = self._me if is_listed else node if shown is None else shown.member
        leaving = None
        if node not in self._served and len(self._served) >= self.places:
            leaving = self._whom_to_send_on(member)
            if leaving is None:
                return Reception(f"all places ({self.places}) are taken", fresh, hosts), None
            del self._served[leaving]
        until_ms = now_ms + PASS_MS if is_listed or shown is None else shown.until_ms
        self._served[node] = _Guest(address, member, until_ms)
        return Reception("", fresh, hosts), leaving

    def leave(self, node: NodeId) -> None:
        """Remove an observer whose link is down."""
        self._served.pop(node, None)

    def no_longer_admitted(self, now_ms: int) -> list[NodeId]:
        """Return the served observers that have been delisted or whose pass has expired."""
        admitted = self.listed | self.members
        return [
            node
            for node, guest in self._served.items()
            if node not in admitted and (guest.member in (self._me, node) or guest.until_ms <= now_ms)
        ]

    def _hosts(self, but: NodeId) -> tuple[ServingNode, ...]:
        """Choose served observers that serve others, rotating so that each newcomer gets different suggestions."""
        hosts = [ServingNode(node, guest.address) for node, guest in self._served.items() if guest.address]
        hosts = [host for host in hosts if host.node != but]
        self._turn += 1
        start = self._turn % max(1, len(hosts))
        return tuple([*hosts[start:], *hosts[:start]][:HOSTS_MAX])

    def _whom_to_send_on(self, member: NodeId) -> NodeId | None:
        """Choose an observer to evict. Our own come first, and no other member's may crowd out the rest."""
        sizes = Counter(guest.member for guest in self._served.values() if guest.member != self._me)
        if not sizes:
            return None
        largest, size = max(sizes.items(), key=lambda item: (item[1], item[0]))
        if member != self._me and size <= sizes[member] + 1:
            return None
        return next(reversed([node for node, guest in self._served.items() if guest.member == largest]))


@dataclass(slots=True)
class _Known:
    """A node that may be followed."""

    address: str
    is_own: bool = False
    """Whether the source is in our settings."""
    pause_ms: int = PAUSE_MS
    free_ms: int = 0
    """The earliest time at which to try it again."""
    failure: str = ""
    listed: str = ""
    """The address in our settings, if any. After each failure, it takes turns with the published one as `address`."""


@dataclass(slots=True)
class _Followed:
    since_ms: int
    strikes: int = 0


@dataclass
class ObserverSources:
    """The nodes that one observer follows. Times are monotonic, except that passes expire by the wall clock."""

    me: NodeId
    draw: Callable[[int], int]
    """A function that returns a random number below its argument."""
    own_pass: ObserverPass | None = None
    published: tuple[ServingNode, ...] = ()
    """The members' nodes that have published an address for observers."""
    _known: dict[NodeId, _Known] = field(default_factory=dict)
    _tried: set[NodeId] = field(default_factory=set)
    _followed: dict[NodeId, _Followed] = field(default_factory=dict)
    _looked_ms: int = 0
    _height: int = 0
    """Our height at the last review."""

    @property
    def followed(self) -> Collection[NodeId]:
        return self._followed.keys()

    def needs(self, node: NodeId) -> bool:
        """Tell whether this observer follows a node, and so must not serve blocks to that node.

        If two observers try to follow each other, the one with the smaller id serves.
        """
        return node in self._followed or (node in self._tried and self.me > node)

    @property
    def failures(self) -> dict[NodeId, str]:
        """For each node in the settings that this observer tried and failed to follow, the reason."""
        return {node: one.failure for node, one in self._known.items() if one.is_own and one.failure}

    def settle(self, own: Mapping[NodeId, str]) -> None:
        """Set the nodes that the settings tell this observer to follow, with their addresses."""
        for node, known in self._known.items():
            known.is_own = node in own
            known.listed = known.listed if known.is_own else ""
        for node, address in own.items():
            known = self._known.setdefault(node, _Known(address))
            if (known.listed or known.address) != address:
                known.address, known.free_ms, known.pause_ms = address, 0, PAUSE_MS
            known.is_own, known.listed = True, address

    # Connecting

    def due(self, now_ms: int, wall_ms: int, served: Collection[NodeId]) -> list[ServingNode]:
        """Choose the sources to connect to now. Nodes that we serve are skipped, as they have nothing new for us."""
        chosen: list[ServingNode] = []
        while len(self._followed) + len(self._tried) < WANTED:
            node = self._next(now_ms, wall_ms, served)
            if node is None:
                break
            self._tried.add(node)
            chosen.append(ServingNode(node, self._known[node].address))
        return chosen

    def _next(self, now_ms: int, wall_ms: int, served: Collection[NodeId]) -> NodeId | None:
        """Choose the next source, preferring a configured one if we follow none. Suggested ones may all be faulty."""
        taken = self._followed.keys() | self._tried
        free = [
            node
            for node in sorted(self._known)
            if node not in taken and node not in served and self._known[node].free_ms <= now_ms
        ]
        renewer = self._renewer(wall_ms)
        if renewer in free:
            return renewer
        own = [node for node in free if self._known[node].is_own]
        chosen = own if own and not any(self._known[node].is_own for node in taken) else free
        return chosen[self.draw(len(chosen))] if chosen else None

    def _renewer(self, wall_ms: int) -> NodeId | None:
        """Return the member to ask for a new pass, once half of the old pass's lifetime is over."""
        old = self.own_pass
        return old.member if old is not None and old.until_ms - wall_ms < PASS_MS // 2 else None

    def received(self, node: NodeId, reception: Reception, now_ms: int) -> None:
        """Handle a source's reply, and follow the source unless it refuses us."""
        self.own_pass = reception.observer_pass or self.own_pass
        for host in reception.hosts:
            self._learn(host)
        if reception.refusal:
            self.failed(node, reception.refusal, now_ms)
            return
        self._tried.discard(node)
        self._followed[node] = _Followed(now_ms)
        known = self._known[node]
        known.failure, known.pause_ms = "", PAUSE_MS

    def _learn(self, host: ServingNode) -> None:
        known = self._known.get(host.node)
        if known is None and host.node != self.me and len(self._known) < KNOWN_MAX:
            self._known[host.node] = _Known(host.address)
        elif known is not None and not known.is_own:
            known.address = host.address

    def failed(self, node: NodeId, reason: str, now_ms: int) -> None:
        """Back off from a node that this observer could not follow.

        A node that is not in the settings is eventually forgotten.
        """
        self._tried.discard(node)
        known = self._known[node]
        known.failure, known.free_ms = reason, now_ms + known.pause_ms
        known.pause_ms = min(2 * known.pause_ms, PAUSE_MS_MAX)
        if known.is_own:
            published = next((host.address for host in self.published if host.node == node), known.listed)
            known.address = published if known.address == known.listed else known.listed
        if known.pause_ms == PAUSE_MS_MAX and not known.is_own:
            del self._known[node]

    # Disconnecting

    def lost(self, node: NodeId, reason: str, now_ms: int) -> None:
        """Stop following a source whose link is down."""
        if self._followed.pop(node, None) is not None:
            self.failed(node, reason, now_ms)

    def look(
        self,
        now_ms: int,
        wall_ms: int,
        height: Height,
        shown: Mapping[NodeId, Height],
        is_stale: bool,
        served: Collection[NodeId] = (),
    ) -> list[NodeId]:
        """Review the sources, and return those to disconnect from.

        `shown` has the highest height that each source has proven. `is_stale` says whether our last block is too old.
        """
        if now_ms < self._looked_ms + LOOK_MS:
            return []
        before, self._looked_ms, self._height = self._height, now_ms, height
        for host in self.published:
            self._learn(host)
        for node, source in self._followed.items():
            source.strikes = source.strikes + 1 if shown.get(node, -1) < before else 0
        behind = [node for node, source in self._followed.items() if source.strikes >= STRIKES_MAX]
        other = self._next(now_ms, wall_ms, served)
        if behind or not self._followed or other is None:
            return behind
        renewer = self._renewer(wall_ms)
        if renewer in self._followed:
            return [renewer]  # Reconnecting gets us a new pass.
        oldest = min(self._followed, key=lambda node: self._followed[node].since_ms)
        patience_ms = STALE_PATIENCE_MS if is_stale else CHANGE_MS
        is_over = now_ms - self._followed[oldest].since_ms >= patience_ms
        return [oldest] if is_over or other == renewer else []


__getattr__ = names_of(__name__)

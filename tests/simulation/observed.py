"""A world with members and many observers. Who follows whom is decided by the code of real nodes.

Observers come and go, links are cut, and some nodes lie: they hide the chain, say nothing or forge blocks, and send
newcomers on to other liars. Whoever has an honest source that has the chain must have it soon, too, and no member may
serve more observers than it has places for.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from p2pledger.engine.events import EngineEvent, LinkDown, LinkUp, ObserverLinked, WakeUpFired
from p2pledger.engine.messages import Certified, RangeReply, parse_message
from p2pledger.engine.observers import ObserverPass, ObserverSources, Reception, ServedObservers, ServingNode, is_stale
from p2pledger.sim.adversaries import Adversary
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World

LOOK_MS = 1_000
HANDSHAKE_MS = 5_000
PATIENCE_MS = 20_000
"""An observer has what an honest source had so long ago, if the two could hear each other all that time."""


class Surrounder(Adversary):
    """Tells observers no block after the first few, and knows nobody but other liars."""

    LAST = 3

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        if not self.world.is_observer(target):
            return [body]
        match parse_message(body):
            case RangeReply() as reply if reply.certificate.height > self.LAST:
                self.acts()
                return []
            case Certified() as shown if shown.certificate.height > self.LAST:
                return []
        return [body]


class Mute(Adversary):
    """Lets observers in, and never says a word to them."""

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        return [] if self.world.is_observer(target) else [body]


@dataclass
class _Part:
    """One life of a node in the overlay."""

    guests: ServedObservers
    sources: ObserverSources


@dataclass
class ObservedWorld(World):
    """`candidates` is the number of observers; each knows two members by its settings, of whom one is honest."""

    places: int = 4
    blocks_got: Counter[int] = field(default_factory=Counter)
    """How many blocks came to each node in ranges, the same one twice if it came twice."""
    told: Counter[int] = field(default_factory=Counter)
    """Messages of each member to observers."""

    def __post_init__(self) -> None:
        self._parts: dict[int, _Part] = {}
        self._links: dict[tuple[int, int], int] = {}
        """(observer, source) -> since when."""
        self._good_since = 0
        self._tips: list[list[int]] = []
        """Of all nodes, every second."""
        super().__post_init__()
        for node in self.nodes:
            self._join(node)
        self.at(LOOK_MS, self._look)

    def is_observer(self, index: int) -> bool:
        return index >= self.n

    def _join(self, node: SimNode) -> None:
        guests = ServedObservers(self.consortium.founding.chain, node.key)
        guests.places = self.places
        if not self.is_observer(node.index):
            guests.listed = frozenset(one.id for one in self.nodes if self.is_observer(one.index))
        sources = ObserverSources(node.id, self.chance[f"sources of {node.index}"].randrange)
        if self.is_observer(node.index):
            sources.settle({self.nodes[i].id: str(i) for i in self._settings(node.index)})
        self._parts[node.index] = _Part(guests, sources)

    def _settings(self, index: int) -> Iterator[int]:
        honest = [i for i in range(self.n) if i not in self.adversaries]
        yield honest[index % len(honest)]
        yield (honest[index % len(honest)] + 1) % self.n

    # Links

    def neighbours(self, node: SimNode) -> list[SimNode]:
        """Of members the others; observers look for sources."""
        others = [] if self.is_observer(node.index) else super().neighbours(node)
        return [other for other in others if not self.is_observer(other.index)]

    def crashed(self, node: SimNode) -> None:
        for observer, source in list(self._links):
            if node.index in {observer, source}:
                self._part(observer, source)
        self._join(node)
        super().crashed(node)

    def _part(self, observer: int, source: int) -> None:
        """The link between them ends."""
        if self._links.pop((observer, source), None) is None:
            return
        one, other = self.nodes[observer], self.nodes[source]
        self._parts[source].guests.leave(one.id)
        self._parts[observer].sources.lost(other.id, "gone", self.now)
        self.deliver(1, one, LinkDown(other.id))
        self.deliver(1, other, ObserverLinked(one.id, is_up=False))

    def _look(self) -> None:
        """What each node does every second (`node/observers.py`)."""
        for node in self.nodes:
            if node.engine is not None:
                self._tend(node)
        self._check()
        self.at(LOOK_MS, self._look)

    def _tend(self, node: SimNode) -> None:
        part, engine = self._parts[node.index], node.engine
        assert engine is not None
        for guest in part.guests.no_longer_admitted(self.wall_ms):
            self._part(self._by_id[guest].index, node.index)
        if not engine.syncer.follows:
            return
        last, served = engine.executor.last, part.guests.served
        is_old = is_stale(self.wall_ms - last.time_ms, self.parameters.heartbeat_ms)
        for source in part.sources.look(self.now, self.wall_ms, last.height, engine.syncer.shown, is_old, served):
            self.observer.reached["source left"] += 1
            self._part(node.index, self._by_id[source].index)
        for host in part.sources.due(self.now, self.wall_ms, served):
            self._knock(node, host)

    def _knock(self, node: SimNode, host: ServingNode) -> None:
        part, source = self._parts[node.index], self._by_id[host.node]
        ways = [
            self.network.deliveries(self.now, *way) for way in ((node.index, source.index), (source.index, node.index))
        ]
        if source.engine is None or not all(ways):
            self.at(HANDSHAKE_MS, lambda: part.sources.failed(host.node, "it says nothing", self.now))
            return

        def arrive() -> None:
            if node.engine is None or source.engine is None or self._parts[node.index] is not part:
                part.sources.failed(host.node, "gone", self.now)
                return
            reception = self._receive(source, node, part.sources.own_pass)
            part.sources.received(host.node, reception, self.now)
            if not reception.refusal:
                self._links[node.index, source.index] = self.now
                self.deliver(1, node, LinkUp(source.id))
                self.deliver(1, source, ObserverLinked(node.id, is_up=True))

        self.at(ways[0][0] + ways[1][0], arrive)

    def _receive(self, source: SimNode, node: SimNode, shown: ObserverPass | None) -> Reception:
        host = self._parts[source.index]
        if host.sources.needs(node.id):
            return Reception("this node follows you", None, ())
        voters = {one.id for one in self.nodes if not self.is_observer(one.index)}
        reception, leaving = host.guests.receive(node.id, shown, str(node.index), voters, self.wall_ms)
        if leaving is not None:
            self.observer.reached["sent on"] += 1
            self._part(self._by_id[leaving].index, source.index)
        if reception.refusal:
            self.observer.reached["refused"] += 1
        if isinstance(source.adversary, Surrounder):
            friends = [one for one in self.nodes if one.adversary is not None and one is not source]
            hosts = tuple(ServingNode(one.id, str(one.index)) for one in friends[:6])
            return replace(reception, hosts=hosts)
        return reception

    # Messages

    def deliver(self, delay: int, node: SimNode, event: EngineEvent) -> None:
        """A node that has asked to be woken earlier meanwhile is not woken twice: there are many of them here."""
        if not isinstance(event, WakeUpFired):
            super().deliver(delay, node, event)
            return
        life, at = node.incarnation, self.now + delay

        def wake() -> None:
            if (node.incarnation, node.wake_at) == (life, at):
                node.hear(event)

        self.at(delay, wake)

    def carry(self, source: int, target: int, body: bytes, after: int = 0) -> None:
        """Between observers and others there are messages only over links."""
        if self.is_observer(source) or self.is_observer(target):
            if not {(source, target), (target, source)} & self._links.keys():
                return
            self.told[source] += self.is_observer(target)
            message = parse_message(body)
            if isinstance(message, RangeReply):
                self.blocks_got[target] += len(message.blocks)
        super().carry(source, target, body, after)

    # What must hold

    def _check(self) -> None:
        """Nobody serves too many; who has had an honest source for long has what that had some time ago."""
        for index, part in self._parts.items():
            if len(part.guests.served) > self.places:
                raise InvariantBroken(f"node {index} serves {len(part.guests.served)} of {self.places} observers")
        self._tips.append([int(node.ledger.tip()) for node in self.nodes])
        then = self._tips[-1 - PATIENCE_MS // LOOK_MS :][0]
        if not self.network.is_healed or self.now < self._good_since + PATIENCE_MS:
            return
        for (observer, source), since in self._links.items():
            lasts = since < self.now - PATIENCE_MS and self.nodes[observer].is_honest and self.nodes[source].is_honest
            if lasts and self._tips[-1][observer] < then[source]:
                raise InvariantBroken(
                    f"observer {observer} is at {self._tips[-1][observer]}, its source {source} was at {then[source]} "
                    f"{PATIENCE_MS} ms ago"
                )

    def heal(self) -> None:
        self._good_since = self.now
        super().heal()

    def behind(self) -> list[int]:
        """The honest observers that run and lack more than the last block."""
        best = max(int(node.ledger.tip()) for node in self.nodes[: self.n])
        observers = [node for node in self.nodes[self.n :] if node.is_honest and node.engine is not None]
        return [node.index for node in observers if node.ledger.tip() < best - 1]

"""Run the node's observer links: to the observers it serves and, if it is an observer itself, to its sources.

`p2pledger/engine/observers.py` decides whom to admit and whom to follow. This module carries out those decisions.
"""

from collections.abc import Mapping
from dataclasses import replace

import structlog
import trio

from p2pledger.chain.address_book import AddressBook
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import FromPeer, LinkDown, LinkUp, ObserverLinked
from p2pledger.engine.observers import ObserverSources, Reception, ServedObservers, ServingNode, is_stale
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.moved import names_of
from p2pledger.network import link as link_event
from p2pledger.network.link import LinkCounters
from p2pledger.network.observers import ENDS_A_CONNECTION, Knock, ObserverLinks
from p2pledger.network.status_api import LinkedNode, ObservingFacts
from p2pledger.network.tls import tls_reason
from p2pledger.node.driver import Driver
from p2pledger.node.environment import NodeEnvironment
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.ids import Bytes16, Height, NodeId

LOOK_S = 1.0

log = structlog.get_logger()


class ObserverTask:
    """The task that maintains the links to this node's observers and to the nodes that it follows.

    The driver sends messages through `links`; `run` does everything else.
    """

    def __init__(self, home: Home, engine: Engine, environment: NodeEnvironment, counters: LinkCounters) -> None:
        """Create the task. `counters` are shared with the node's other links."""
        self._engine = engine
        self._now = environment.now
        self.guests = ServedObservers(engine.chain, home.keys.node)
        self.sources = ObserverSources(engine.me, lambda below: _random_below(environment, below))
        self.links = ObserverLinks(
            home.keys.node,
            home.card.certificate,
            engine.chain,
            self._receive,
            self.guests.leave,
            counters,
            environment.observers,
        )
        self.settle(home)

    def settle(self, home: Home) -> None:
        """Apply reloaded settings to the observer links."""
        self._home = home
        self.guests.places = home.config.observers.places
        self.guests.listed = frozenset(home.admitted())
        self.sources.settle({node: str(address) for node, address in home.sources().items()})

    def learn(self, book: AddressBook, suspended: frozenset[Bytes16]) -> None:
        """Serve the members' own nodes, and consider as sources those that have published an address for observers."""
        self.guests.members = frozenset(one.node for one in book.contacts if one.organisation not in suspended)
        self.settle(replace(self._home, known=book))
        own = self._home.card.organisation
        published = ((one, one.addresses.observers) for one in book.contacts if one.organisation != own)
        self.sources.published = tuple(ServingNode(one.node, str(at)) for one, at in published if at is not None)

    def facts(self) -> ObservingFacts:
        """Return the sources that this node follows and the observers that it serves, for status reports."""
        engine, own = self._engine, self._home.config.observers
        named = {**engine.charters.names, **self._home.admitted()}

        def linked(nodes: Mapping[NodeId, Height]) -> tuple[LinkedNode, ...]:
            return tuple(LinkedNode(named.get(node, node.hex()), node, nodes[node]) for node in sorted(nodes))

        sources = {node: engine.syncer.shown.get(node, Height(0)) for node in self.sources.followed}
        return ObservingFacts(linked(sources), linked(engine.router.served), own.places if own.listen else 0)

    def unserved(self) -> str:
        """Return the reason why the nodes that this observer is configured to follow do not serve it."""
        named, failures = self._engine.charters.names, self.sources.failures
        return "; ".join(f"{named.get(node, node.hex())}: {failure}" for node, failure in sorted(failures.items()))

    # Serving

    def _receive(self, node: NodeId, knock: Knock) -> Reception:
        """Decide whether to serve an observer that has connected."""
        voters = {member.node for member in self._engine.replica.validators.members}
        if self.sources.needs(node):
            return Reception("this node follows you", None, ())
        now = self._now()
        reception, leaving = self.guests.receive(node, knock.observer_pass, knock.address, voters, now.wall_ms)
        if leaving is not None:
            self.links.drop(leaving, "an observer with higher priority needs the place")
        return reception

    # Following

    async def _follow(self, host: ServingNode) -> None:
        """Connect to a source, and follow it for as long as the link lasts."""
        own, sources = self._home.config.observers, self.sources

        def received(reception: Reception) -> None:
            sources.received(host.node, reception, self._now().monotonic_ms)

        try:
            address = Address.parse(host.address)
            own_address = own.advertise if own.listen else ""
            reason = await self.links.follow(host.node, address, sources.own_pass, own_address, received)
            sources.lost(host.node, reason, self._now().monotonic_ms)
        except (*ENDS_A_CONNECTION, ConfigError, trio.TooSlowError) as error:
            reason = "it does not answer" if isinstance(error, trio.TooSlowError) else tls_reason(error)
            sources.failed(host.node, reason, self._now().monotonic_ms)

    # Tasks

    async def run(self, driver: Driver) -> None:
        """Maintain the links and pass their messages to the driver, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_sources, driver)
            nursery.start_soon(self._read_observers, driver)
            while True:
                self._maintain_links(nursery)
                await trio.sleep(LOOK_S)

    def _maintain_links(self, nursery: trio.Nursery) -> None:
        """Drop the links that are no longer wanted, and dial the sources that are missing."""
        now, served, syncer = self._now(), self.guests.served, self._engine.syncer
        for node in self.guests.no_longer_admitted(now.wall_ms):
            self.links.drop(node, "no member admits this observer any more")
        if not syncer.follows:
            return
        moment = now.monotonic_ms, now.wall_ms
        last, heartbeat_ms = self._engine.executor.last, self._engine.replica.parameters.heartbeat_ms
        is_old = is_stale(now.wall_ms - last.time_ms, heartbeat_ms)
        for node in self.sources.look(*moment, last.height, syncer.shown, is_old, served):
            self.links.drop(node, "another source may be further ahead")
        for host in self.sources.due(*moment, served):
            nursery.start_soon(self._follow, host)

    async def _read_sources(self, driver: Driver) -> None:
        async for event in self.links.from_sources:
            match event:
                case link_event.Connected():
                    log.info("source_found", node=event.node)
                    driver.post(LinkUp(event.node))
                case link_event.Disconnected():
                    log.info("source_left", node=event.node, reason=event.reason)
                    driver.post(LinkDown(event.node))
                case link_event.Frames():
                    await _hand_over(event, driver)

    async def _read_observers(self, driver: Driver) -> None:
        async for event in self.links.from_observers:
            match event:
                case link_event.Connected():
                    log.info("observer_came", node=event.node)
                    driver.post(ObserverLinked(event.node, is_up=True))
                case link_event.Disconnected():
                    log.info("observer_left", node=event.node, reason=event.reason)
                    driver.post(ObserverLinked(event.node, is_up=False))
                case link_event.Frames():
                    await _hand_over(event, driver)


async def _hand_over(frames: link_event.Frames, driver: Driver) -> None:
    for body in frames.bodies:
        driver.post(FromPeer(frames.node, body))
    await driver.room()


def _random_below(environment: NodeEnvironment, below: int) -> int:
    return int.from_bytes(environment.transport.random_bytes(4), "big") % below


__getattr__ = names_of(__name__)

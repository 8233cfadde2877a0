"""Routers joined by perfect links, in any shape."""

from collections import Counter, deque
from itertools import combinations

from p2pledger.engine.gossip import Router, Transmission
from p2pledger.engine.messages import Inquiry, LiveLinks, Relay, parse_message
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.sim.consortium import seeded_key

CHAIN = ChainId(bytes(32))
Edges = set[tuple[int, int]]


class Graph:
    """Routers joined by perfect links."""

    def __init__(self, n: int, edges: Edges) -> None:
        keys: list[SigningKey] = [seeded_key("router", i) for i in range(n)]
        self.ids = [NodeId(key.public) for key in keys]
        self.routers = [Router(CHAIN, key, self.ids, serial=0) for key in keys]
        self._keys, self._edges = keys, edges
        self.heard: list[list[bytes]] = [[] for _ in keys]
        self.crossed: Counter[tuple[int, int]] = Counter()
        self._under_way: deque[tuple[int, int, bytes]] = deque()
        for a, b in sorted(edges):
            self.send(a, self.routers[a].link_up(self.ids[b]))
            self.send(b, self.routers[b].link_up(self.ids[a]))
        self.settle()
        self.crossed.clear()

    def say(self, origin: int, number: int = 1) -> Relay:
        """Broadcast a message, delivered to everybody who takes it; the relay in which it travels."""
        (transmission,) = self.routers[origin].broadcast(Inquiry(number))
        self.send(origin, [transmission])
        self.settle()
        relay = parse_message(transmission.body)
        assert isinstance(relay, Relay)
        return relay

    def restart(self, node: int, serial: int) -> None:
        """A new life of one router; `serial` is what it has been tolds earlier ones."""
        others = [other for edge in sorted(self._edges) if node in edge for other in edge if other != node]
        for other in others:
            self.send(other, self.routers[other].link_down(self.ids[node]))
        self.routers[node] = Router(CHAIN, self._keys[node], self.ids, serial)
        self.settle()
        for other in others:
            self.send(other, self.routers[other].link_up(self.ids[node]))
            self.send(node, self.routers[node].link_up(self.ids[other]))
        self.settle()

    def send(self, source: int, transmissions: list[Transmission]) -> None:
        for transmission in transmissions:
            for node in transmission.nodes:
                self._under_way.append((source, self.ids.index(node), transmission.body))

    def settle(self) -> None:
        while self._under_way:
            source, target, body = self._under_way.popleft()
            self.crossed[source, target] += 1
            message = parse_message(body)
            router = self.routers[target]
            if isinstance(message, LiveLinks):
                router.learn_links(self.ids[source], message)
            elif isinstance(message, Relay):
                inner, carried = router.on_relay(self.ids[source], message)
                self.send(target, carried)
                told = None if inner is None else parse_message(inner)
                if isinstance(told, Relay):
                    router.on_relay(message.origin, told)
                elif inner is not None:
                    self.heard[target].append(inner)
            else:
                self.heard[target].append(body)


def line(n: int) -> Edges:
    return {(i, i + 1) for i in range(n - 1)}


def ring(n: int) -> Edges:
    return line(n) | {(0, n - 1)}


def star(n: int) -> Edges:
    return {(0, i) for i in range(1, n)}


def mesh(n: int) -> Edges:
    return set(combinations(range(n), 2))

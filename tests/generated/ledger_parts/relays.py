"""Nodes with missing links talk, restart from whatever their disks hold, and are sent old relays (P19, P20, P23).

A restart finds the serials that were reserved last, or those of any older copy of the disk.
"""

from collections import Counter
from random import Random
from unittest.mock import patch

from p2pledger.engine import gossip
from p2pledger.engine.gossip import REMINDED_EACH
from p2pledger.engine.messages import Inquiry, Relay
from p2pledger.primitives.codec import encode
from tests.generated.ledger_parts.voices import require
from tests.support.ledger.routers import Edges, Graph, line, mesh

STEPS = 20
SEEN = 5
PATIENCE = 2 * REMINDED_EACH + 2
"""Words until everybody hears one: a node is told once in so many that it uses serials again."""


def run_seed(seed: int, n: int) -> Counter[str]:
    """Raises InvariantBroken."""
    with patch.object(gossip, "SEEN_PER_ORIGIN", SEEN):
        return _Talk(Random(f"relays {seed} {n}"), n).run()


class _Talk:
    def __init__(self, random: Random, n: int) -> None:
        self.random, self.n = random, n
        self.shown: Counter[str] = Counter()
        self._graph = Graph(n, _with_missing_links(random, n))
        self._disks: list[list[int]] = [[0] for _ in range(n)]
        """What was reserved, in every copy of each disk."""
        self._said: list[Relay] = []
        self._carried: list[set[bytes]] = [set() for _ in range(n)]
        """Signatures of what each node has had in its present life."""

    def run(self) -> Counter[str]:
        talker = self.random.randrange(self.n)
        for _ in range(STEPS):
            step = self.random.choice([self._talk, self._replay, self._restart])
            step(talker if self.random.random() < 0.6 else self.random.randrange(self.n))
        return self.shown

    def _talk(self, node: int) -> None:
        for _ in range(self.random.randint(1, 2 * SEEN)):
            self._say(node)

    def _say(self, node: int) -> None:
        if len(self._graph.routers[node].links) == self.n - 1:
            return  # it needs nobody to carry its words
        heard = [len(words) for words in self._graph.heard]
        relay = self._graph.say(node, len(self._said))
        reserved = self._graph.routers[node].reserve()
        if reserved is not None:
            self._disks[node].append(reserved)
        self._said.append(relay)
        for other, before in enumerate(heard):
            if len(self._graph.heard[other]) > before:
                self._carried[other].add(relay.signature)

    def _replay(self, node: int) -> None:
        """Some peer sends a node what it has had already."""
        old = [relay for relay in self._said if relay.signature in self._carried[node]]
        if not old:
            return
        relay, router = self.random.choice(old), self._graph.routers[node]
        inner, sent = router.on_relay(self.random.choice(sorted(router.links)), relay)
        self.shown["replayed"] += 1
        again = [one for one in sent if one.body == encode(relay) and one.nodes != (relay.origin,)]
        require(inner is None and not again, "P23", f"relay {relay.serial} is carried again")

    def _restart(self, node: int) -> None:
        is_older = self.random.random() < 0.5
        self.shown["restored" if is_older else "restarted"] += 1
        copies = self._disks[node]
        self._graph.restart(node, self.random.choice(copies) if is_older else copies[-1])
        self._carried[node].clear()
        self._is_heard(node)

    def _is_heard(self, node: int) -> None:
        if len(self._graph.routers[node].links) == self.n - 1:
            return
        for _ in range(PATIENCE):
            self._say(node)
            word = encode(Inquiry(len(self._said) - 1))
            if all(words and words[-1] == word for other, words in enumerate(self._graph.heard) if other != node):
                return
            self.shown["not heard at once"] += 1
        require(False, "P20", f"node {node} is not heard by everybody, whatever it says")


def _with_missing_links(random: Random, n: int) -> Edges:
    return line(n) | {edge for edge in sorted(mesh(n)) if random.random() < 0.4}

"""What a node says after a restart is heard, and what it hears is meant for it, whatever its clock says."""

from itertools import pairwise

import pytest

from p2pledger.engine import gossip
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import Inquiry, Relay, parse_message
from p2pledger.primitives.ids import NodeId
from p2pledger.sim.node import SimNode
from p2pledger.sim.world import World

HOUR_MS = 3_600_000


class Overheard(World):
    """A world that remembers what the first node said."""

    def __post_init__(self) -> None:
        self.relays: list[set[int]] = [set()]
        """Their serials in each of its lives."""
        self.questions: set[int] = set()
        super().__post_init__()

    def delivered(self, node: SimNode, sender: NodeId, body: bytes) -> None:
        message = parse_message(body)
        if isinstance(message, Relay) and sender == message.origin == self.nodes[0].id:
            self.relays[-1].add(message.serial)
        if isinstance(message, Inquiry) and sender == self.nodes[0].id:
            self.questions.add(message.serial)
        super().delivered(node, sender, body)

    def restart_at(self, skew_ms: int) -> None:
        """The first one, with a clock that is wrong at the start and right soon after."""
        self.crash(0)
        self.run_until(self.now + 100)
        self.relays.append(set())
        self.nodes[0].skew_ms = skew_ms
        self.restart(0)
        self.nodes[0].skew_ms = 0

    def grows(self, heights: int) -> None:
        """By so many within five seconds."""
        goal, until = self.nodes[1].ledger.tip() + heights, self.now + 5_000
        while self.nodes[1].ledger.tip() < goal:
            assert self.now < until, f"the chain stands at {self.heights()}"
            self.submit(1)
            self.run_until(self.now + 50)


@pytest.mark.slow
def test_a_clock_that_steps_between_restarts_silences_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """P19: one validator is away, so votes travel in relays and all others are needed. Serials only grow.

    Its peers are as those of 0.1.0, who do not hand a node its own highest relay.
    """
    monkeypatch.setattr(gossip, "SEEN_PER_ORIGIN", 10)
    monkeypatch.setattr(Router, "_remind", lambda router, origin: [])
    world = Overheard(1, rules=2)  # Version 3 does not relay votes for a crashed node.
    world.crash(3)
    world.grows(5)
    for skew_ms in (-HOUR_MS, HOUR_MS, 0):
        world.restart_at(skew_ms)
        world.grows(5)
    for earlier, later in pairwise(world.relays):
        assert max(earlier) < min(later)


def test_each_life_asks_a_question_of_its_own() -> None:
    """P20: else an old "nothing" could be replayed to a node whose clock says the same again."""
    world = Overheard(1)
    world.run_until(500)
    for _ in range(2):
        world.restart_at(-world.now - 100)
        world.run_until(world.now + 500)
    assert len(world.questions) == 3

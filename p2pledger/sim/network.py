"""The simulated network, which decides whether, when and how often a message arrives. It never sees the content."""

import random

from p2pledger.sim.faults import Faults
from p2pledger.sim.wan import WanModel

TAIL_CAP_MS = 10_000
LATE_MS = (200, 3_000)
HEALED_DELAY_MS = (1, 20)


class Network:
    """The delays and partitions between `n` nodes, drawn from one random stream."""

    def __init__(self, n: int, faults: Faults, chance: random.Random, links: frozenset[frozenset[int]] | None) -> None:
        self._n = n
        self._faults = faults
        self._chance = chance
        self._links = links
        self._wan = None if faults.wan is None else WanModel(faults.wan, chance)
        self._cut: set[tuple[int, int]] = set()
        self._isolated: dict[int, tuple[int, int | None]] = {}
        """For each isolated node: when the isolation ends, and the one peer that it can still reach, if any."""
        self.muted: int | None = None
        """A node that receives messages but whose own messages are all dropped."""
        self.is_healed = False

    @property
    def cut(self) -> frozenset[tuple[int, int]]:
        """The (source, target) pairs that the current partition separates."""
        return frozenset(self._cut)

    def may_link(self, a: int, b: int) -> bool:
        """Return whether the topology has a link between two nodes."""
        return self._links is None or frozenset((a, b)) in self._links

    def deliveries(self, now: int, source: int, target: int, size: int = 0) -> list[int]:
        """Return the delivery delays in ms of a message of `size` bytes: none if it is lost, and two if duplicated."""
        if not self.may_link(source, target):
            return []
        if self.is_healed:
            return [self._transit_ms(now, source, target, size)]
        if self._is_cut(now, source, target):
            return []
        faults, chance = self._faults, self._chance
        if faults.loss and chance.random() < faults.loss:
            return []
        delays = [self._transit_ms(now, source, target, size) + self._extra_ms()]
        if faults.duplicate and chance.random() < faults.duplicate:
            delays.append(self._transit_ms(now, source, target, size) + self._extra_ms())
        return delays

    def _transit_ms(self, now: int, source: int, target: int, size: int) -> int:
        if self._wan is not None:
            return round(self._wan.arrival_ms(now, source, target, size)) - now
        return self._chance.randint(*(HEALED_DELAY_MS if self.is_healed else self._faults.delay_ms))

    def _extra_ms(self) -> int:
        """Draw the delay that faults add to a message."""
        faults, chance = self._faults, self._chance
        high, delay = faults.delay_ms[1], 0
        if faults.heavy_tail and chance.random() < faults.heavy_tail:
            delay += min(TAIL_CAP_MS, int(high * chance.paretovariate(1.1)))
        if faults.slow and chance.random() < faults.slow:
            delay += chance.randint(*LATE_MS)
        return delay

    def isolate(self, node: int, until: int, friend: int | None = None) -> None:
        """Cut a node off in both directions until the given time, optionally from all peers but `friend`."""
        self._isolated[node] = until, friend

    def _is_cut(self, now: int, source: int, target: int) -> bool:
        is_isolated = self._is_isolated(now, source, target) or self._is_isolated(now, target, source)
        return is_isolated or source == self.muted or (source, target) in self._cut

    def _is_isolated(self, now: int, node: int, other: int) -> bool:
        until, friend = self._isolated.get(node, (0, None))
        return until > now and other != friend

    def shift(self) -> str | None:
        """End the current partition, or start one at random. Return the kind of partition started, if any."""
        if self._cut:
            self._cut.clear()
            return None
        if self._chance.random() >= self._faults.partition:
            return None
        side = [self._chance.randint(0, 1) for _ in range(self._n)]
        is_one_way = self._chance.random() < self._faults.one_way
        for a in range(self._n):
            for b in range(self._n):
                if side[a] < side[b] or (side[a] > side[b] and not is_one_way):
                    self._cut.add((a, b))
        return "one-way partition" if is_one_way else "partition"

    def heal(self) -> None:
        """End all network faults: from now on every link works, and delays are short or those of the `wan`."""
        self.is_healed = True
        self._cut.clear()
        self._isolated.clear()
        self.muted = None

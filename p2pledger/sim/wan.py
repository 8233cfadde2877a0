"""A wide-area network between nodes: its description, and when the bytes sent over it arrive.

The simulator and the benchmark's relay both ask `WanModel`, so one description means the same in both. Nodes talk over
TCP, so the model never drops or reorders data: a lost packet costs time.
"""

import math
import random
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.regions import PRESETS, RTT_MS

PACKET_BYTES = 1_448
"""The payload of a full TCP segment on Ethernet."""
LOSS_MAX = 0.2
"""Above this loss rate, TCP spends most of its time in timeouts, which the model does not have."""


@dataclass(frozen=True, slots=True)
class Link:
    """The properties of one direction between two nodes."""

    one_way_ms: float
    jitter_ms: float
    loss: float


@dataclass(frozen=True)
class Wan:
    """The network between nodes. Give the distances in one way: `one_way_ms`, `preset`, `regions` or `rtt_ms`.

    Nodes are assigned to the regions (the rows of the matrix) in turn. Raises InvalidInput for an invalid description.
    """

    one_way_ms: float = 0.0
    """The same delay on every link."""
    jitter_ms: float = 0.0
    """The largest random delay that is added to a message. Messages on one link stay in order."""
    preset: str = ""
    """The name of a list of cloud regions, such as `europe` (see regions.py)."""
    regions: tuple[str, ...] = ()
    """Cloud regions by name, such as `frankfurt`. Together with `rtt_ms`, these are your own names for its rows."""
    rtt_ms: tuple[tuple[float, ...], ...] = ()
    """A square matrix of round-trip times. The diagonal applies to two nodes in the same region."""
    bandwidth_mbit: float | None = None
    """Each node's uplink in Mbit/s, which all of its links share. None means unlimited."""
    loss: float = 0.0
    """The fraction of packets that are lost, and that TCP has to send again."""

    def __post_init__(self) -> None:
        if sum(map(bool, (self.one_way_ms, self.preset, self.regions or self.rtt_ms))) > 1:
            raise InvalidInput("wan: give the distances in one way only: one_way_ms, preset, or regions and rtt_ms")
        if self.preset and self.preset not in PRESETS:
            raise InvalidInput(f"wan: unknown preset {self.preset!r}; use one of {', '.join(PRESETS)}")
        unknown = [name for name in self.regions if name not in RTT_MS]
        if unknown and not self.rtt_ms:
            raise InvalidInput(f"wan: unknown region {unknown[0]!r}; give rtt_ms, or use {', '.join(RTT_MS)}")
        size = len(self.regions or self.rtt_ms)
        if self.rtt_ms and any(len(row) != size for row in (self.rtt_ms, *self.rtt_ms)):
            raise InvalidInput(f"wan: rtt_ms needs {size} rows of {size} values, one for each region")
        for value in (self.one_way_ms, self.jitter_ms, *(rtt for row in self.rtt_ms for rtt in row)):
            if not 0 <= value < math.inf:
                raise InvalidInput(f"wan: a delay must be 0 ms or more, but is {value:g}")
        if self.bandwidth_mbit is not None and not 0 < self.bandwidth_mbit < math.inf:
            raise InvalidInput(f"wan: bandwidth_mbit must be above 0, but is {self.bandwidth_mbit:g}")
        if not 0 <= self.loss <= LOSS_MAX:
            raise InvalidInput(f"wan: loss is a fraction from 0 to {LOSS_MAX:g} (0.01 is 1%), but is {self.loss:g}")

    @property
    def region_names(self) -> tuple[str, ...]:
        """The names of the rows of `matrix`."""
        named = PRESETS[self.preset] if self.preset else self.regions
        return named or tuple(f"region {number}" for number in range(len(self.rtt_ms) or 1))

    @cached_property
    def matrix(self) -> tuple[tuple[float, ...], ...]:
        """The round-trip times between the regions, in ms."""
        if self.preset or (self.regions and not self.rtt_ms):
            columns = [list(RTT_MS).index(name) for name in self.region_names]
            return tuple(tuple(RTT_MS[name][column] for column in columns) for name in self.region_names)
        return self.rtt_ms or ((2 * self.one_way_ms,),)

    @property
    def is_uniform_delay(self) -> bool:
        """Whether the description has nothing but one delay, and perhaps jitter."""
        return self == Wan(self.one_way_ms, self.jitter_ms)

    def link(self, source: int, target: int) -> Link:
        """Return the link from one node to another, given by their indexes."""
        size = len(self.matrix)
        return Link(self.matrix[source % size][target % size] / 2, self.jitter_ms, self.loss)

    def mean_one_way_ms(self, n: int) -> float:
        """Return the mean delay of the links between `n` nodes."""
        delays = [self.link(a, b).one_way_ms for a in range(n) for b in range(n) if a != b]
        return math.fsum(delays) / len(delays) if delays else self.one_way_ms

    def __str__(self) -> str:
        distances = f"{len(self.rtt_ms)} regions" if self.rtt_ms else f"RTT {2 * self.one_way_ms:g} ms"
        parts = (
            self.preset or "/".join(self.regions) or distances,
            self.jitter_ms and f"jitter {self.jitter_ms:g} ms",
            self.bandwidth_mbit and f"{self.bandwidth_mbit:g} Mbit/s",
            self.loss and f"loss {100 * self.loss:g}%",
        )
        return ", ".join(str(part) for part in parts if part)


class WanModel:
    """The queues of a `Wan`. Calls for one sender must come in the order of time."""

    def __init__(self, wan: Wan, chance: random.Random) -> None:
        self._wan = wan
        self._chance = chance
        self._uplink_free_ms: defaultdict[int, float] = defaultdict(float)
        self._window_free_ms: defaultdict[tuple[int, int], float] = defaultdict(float)
        self._last_arrival_ms: defaultdict[tuple[int, int], float] = defaultdict(float)

    def arrival_ms(self, now_ms: float, source: int, target: int, size: int) -> float:
        """Send `size` bytes, and return the time at which the last of them reaches the receiver."""
        link, pair = self._wan.link(source, target), (source, target)
        sent_ms = self._leave_uplink(now_ms, source, size)
        if link.loss and link.one_way_ms:
            rtt_ms = link.one_way_ms + self._wan.link(target, source).one_way_ms
            sent_ms = self._pass_window(sent_ms, pair, size, rtt_ms) + rtt_ms * self._retransmissions(size)
        arrival_ms = sent_ms + link.one_way_ms + self._chance.random() * link.jitter_ms
        self._last_arrival_ms[pair] = max(self._last_arrival_ms[pair], arrival_ms)
        return self._last_arrival_ms[pair]

    def _leave_uplink(self, now_ms: float, source: int, size: int) -> float:
        if self._wan.bandwidth_mbit is None:
            return now_ms
        start_ms = max(now_ms, self._uplink_free_ms[source])
        self._uplink_free_ms[source] = start_ms + 8 * size / (1_000 * self._wan.bandwidth_mbit)
        return self._uplink_free_ms[source]

    def _pass_window(self, now_ms: float, pair: tuple[int, int], size: int, rtt_ms: float) -> float:
        """Hold data back to one congestion window per round trip.

        At a loss rate p, the window of TCP Reno averages sqrt(3 / 2p) packets. One window may be sent without waiting.
        """
        window_bytes = PACKET_BYTES * math.sqrt(1.5 / self._wan.loss)
        self._window_free_ms[pair] = max(now_ms, self._window_free_ms[pair]) + rtt_ms * size / window_bytes
        return max(now_ms, self._window_free_ms[pair] - rtt_ms)

    def _retransmissions(self, size: int) -> int:
        """Draw how often the unluckiest packet of a message is lost. Each time costs one round trip."""
        packets, draw = max(1, math.ceil(size / PACKET_BYTES)), self._chance.random()
        count = 0
        while draw > (1 - self._wan.loss ** (count + 1)) ** packets:
            count += 1
        return count

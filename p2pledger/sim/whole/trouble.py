"""What goes wrong in a run of whole nodes, and how a seed chooses it."""

from dataclasses import dataclass, replace
from random import Random
from typing import Literal

from p2pledger.chain.genesis import Parameters
from p2pledger.sim.faults import AIMS

HEALED_DELAY_S = (0.001, 0.02)
HEIGHTS = 20
RETENTION_HEIGHTS = 35
"""The further blocks that a run needs before its nodes archive and thin the first ones."""
Forgery = Literal["relinked", "unproven", "older", "flipped"]
"""How a faulty peer alters the log lines that it sends:

- `relinked`: all lines are changed and linked again, so only the hash that the receiver has already gives them away.
- `unproven`: likewise, but the newest line is left out, so no hash does. Only the other peers contradict them.
- `older`: likewise, but the newest line is the true one, so only a receiver that verifies every line notices.
- `flipped`: a bit flips in each line and pack.
"""
_FORGERIES: tuple[Forgery, ...] = ("relinked", "unproven", "older", "relinked", "unproven", "flipped")
"""Four seeds in a row have the same one."""


@dataclass(frozen=True, slots=True)
class Hazards:
    """The faults that can hit a machine until the world heals. Probabilities are per durable write."""

    aim: str = ""
    """A kind of vote journal record. During a write that contains such a record, and during the sends that follow, the
    node is killed with probability `kill_aimed`.
    """
    kill_aimed: float = 0.0
    kill_writing: float = 0.0
    """The probability of a kill during a sync or before an LMDB transaction, also while the node starts or stops."""
    power_cuts: float = 0.0
    """The share of kills that lose unsynced writes. After any other kill they stay readable, but are not durable."""
    disk_fails: float = 0.0
    disk_s: float = 0.004
    """The maximum duration of a durable write."""
    loses_disk: bool = False
    """Whether a kill may also empty the disk. Such a machine counts among the f faulty ones."""
    damages_log: float = 0.0
    """The probability, per kill, that a bit flips in the last entry of the write-ahead log."""
    damages_lines: float = 0.0
    """The probability, per start, that bits have flipped in the line store."""
    damaged_run: int = 1
    """How many neighbouring rows each such fault hits."""
    down_s: tuple[float, float] = (0.05, 2.0)
    kill_staging: float = 0.0
    """The probability of a kill after each write to the staging store, from which state sync must then resume."""


CALM = Hazards()


@dataclass(frozen=True, slots=True)
class Trouble:
    """The faults to inject until the world heals. Probabilities are per second, and times are in seconds."""

    lasts_s: float = 4.0
    delay_s: tuple[float, float] = (0.001, 0.01)
    resets: float = 0.0
    """The probability that a connection is reset."""
    stalls: float = 0.0
    """The probability that one direction between two machines stalls, for up to 1.5 seconds."""
    partitions: float = 0.0
    """The probability that a partition into two groups starts or ends. Half of the partitions are one-way."""
    kills: float = 0.0
    slow: float = 1.0
    """The factor by which one node's outgoing latency is multiplied."""
    skew_ms: int = 0
    jumps: float = 0.0
    """The probability that a wall clock jumps to a new error of up to `skew_ms`."""
    hazards: Hazards = CALM
    lanes: int = 1
    """How many of the workload's rounds are submitted at a time."""
    heights: int = 0
    """The height that the chain should reach before the world heals. After `lasts_s`, the faults ease until then."""
    stops: float = 0.0
    """The probability that a node is shut down cleanly, and started again."""
    blackouts: float = 0.0
    """The probability that all machines lose power at once."""
    disk_losers: int = 0
    """The number of machines, at most f, that may lose their disk when killed."""
    has_forger: bool = False
    """Whether one node, which counts among the f faulty ones, alters the log lines that it sends to its peers."""
    forgery: Forgery = "relinked"
    has_small_limits: bool = False
    """Whether the nodes run with `small_limits.py`."""
    tidy: int = 0
    """The number of nodes that archive and thin the blocks which are a day old."""
    has_absence: bool = False
    """Whether one node stays down until the chain reaches `heights`. If all others are tidy, it needs state sync."""

    def eased(self) -> "Trouble":
        """Return the faults under which the chain makes steady progress."""
        calm = replace(self, delay_s=(0.001, 0.005), stalls=0.0, partitions=0.0, slow=1.0, jumps=0.0, blackouts=0.0)
        hazards = replace(self.hazards, kill_aimed=0.0, disk_fails=0.0, disk_s=0.0, down_s=(0.02, 0.2))
        return replace(calm, resets=self.resets / 4, kills=self.kills / 2, hazards=hazards)


def draw(seed: int, n: int, heights: int = HEIGHTS) -> tuple[Trouble, Parameters]:
    """Draw a seed's faults and parameters. Each kind of fault is on or off at random (swarm testing)."""
    chance = Random(f"draw nodes {seed} {n}")

    def some(share: float, most: float) -> float:
        return chance.random() * most if chance.random() < share else 0.0

    hazards = Hazards(
        aim=chance.choice(AIMS),
        kill_aimed=some(0.4, 0.06),
        kill_writing=some(0.7, 0.015),
        power_cuts=chance.choice([0.5, 0.8, 1.0]),
        disk_fails=some(0.3, 0.01),
        disk_s=chance.choice([0.0, 0.004, 0.02]),
        damages_log=0.3,
        damages_lines=chance.choice([0.0, 0.7]) if n > 1 else 0.0,
        down_s=(0.05, chance.choice([0.3, 2.0])),
        kill_staging=0.3,
    )
    trouble = Trouble(
        lasts_s=chance.uniform(1.5, 4.0),
        heights=heights,
        delay_s=(0.001, chance.choice([0.005, 0.02, 0.1])),
        resets=some(0.5, 3),
        stalls=some(0.4, 2),
        partitions=some(0.5, 1.5),
        kills=some(0.7, 2),
        stops=some(0.5, 1),
        blackouts=some(0.3, 0.5),
        slow=chance.choice([1.0, 1.0, 20.0]),
        skew_ms=chance.choice([0, 50, 3_000]),
        jumps=some(0.4, 1),
        hazards=hazards,
        disk_losers=(n - 1) // 3 if chance.random() < 0.25 else 0,
        has_forger=n >= 4 and seed % 3 != 0,
        forgery=_FORGERIES[seed // 4 % len(_FORGERIES)],
        has_small_limits=seed % 4 != 0,
    )
    if seed % 2:
        has_absence = n >= 4 and chance.random() < 0.6
        tidy = n if has_absence else chance.randint(1, n)
        trouble = replace(trouble, heights=heights + RETENTION_HEIGHTS, tidy=tidy, has_absence=has_absence)
    if trouble.has_forger and trouble.forgery in ("unproven", "older"):  # These need gaps of several lines.
        trouble = replace(trouble, disk_losers=0, hazards=replace(hazards, damages_lines=1.0, damaged_run=4))
    parameters = Parameters(
        window=chance.choice([1, 2, 4, 4, 8]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        checkpoint_interval=chance.choice([5, 10] if trouble.tidy else [5, 10, 100]),
        term_heights=chance.choice([7, 20, 10_000]),
        heartbeat_ms=chance.choice([0, 1_000, 60_000]),
    )
    return trouble, parameters

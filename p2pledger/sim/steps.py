"""A workload's submissions as plain data, so that they can be saved, replayed and shrunk.

A workload draws its operations from `world.random`. A `Step` stores the numbers that one round drew, and replaying the
step hands the same numbers back. Smaller numbers give simpler operations, and always ones that the workload could have
drawn itself. Hypothesis shrinks its own examples in the same way.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, TypeVar

from p2pledger.sim.script import Action, Crash

T = TypeVar("T")
Choices = tuple[int | float, ...]
"""Random numbers in the order in which they were drawn."""

RANGE_MAX = 2**24
"""The largest range whose numbers are shrunk. A wider one probably yields ids, which a workload expects to differ."""
LARGEST = -1
"""The choice that gives the largest number of a range, because choices are taken modulo the range."""
ZEROS_MAX = 64
"""How many zeros follow a step's choices. Random numbers come next, so that a loop that rejects zero still ends."""
CHOICE_BITS = 256
"""The greatest width of a recorded number. Wider ones are payloads that would bloat a scenario, so a replay draws
new ones.
"""
_GOLDEN_RATIO = 0.6180339887498949


@dataclass(frozen=True, slots=True)
class Step:
    """One call of the workload's `submit`."""

    at_ms: int
    round: int
    choices: Choices = ()
    """The numbers that the workload draws: first the node, unless it overrides `submit`, and then its own. Each is
    taken modulo the range that is asked for.
    """
    seed: int = 0
    """The seed of any further numbers that the workload draws. With 0, they are zeros."""


@dataclass(slots=True)
class Recording:
    """What happened at random in a run, in the form in which a plan can spell it out."""

    steps: list[Step] = field(default_factory=list)
    probes: list[Choices] = field(default_factory=list)
    actions: list[tuple[int, Action]] = field(default_factory=list)
    """The crashes, the network faults and the script's other actions, each with its time."""
    healed_ms: int | None = None
    has_probed: bool = False
    """Whether the transactions that test progress after healing have been submitted."""
    _down: dict[int, int] = field(default_factory=dict)
    """For each crashed node, the position of its crash in `actions`."""

    def crashed(self, at_ms: int, node: int) -> None:
        """Record a crash."""
        self._down[node] = len(self.actions)
        self.actions.append((at_ms, Crash(node)))

    def restarted(self, at_ms: int, node: int) -> None:
        """Record how long a crash lasted, unless it lasted until the world healed."""
        position = self._down.pop(node, None)
        if position is not None and self.healed_ms is None:
            since = self.actions[position][0]
            self.actions[position] = since, Crash(node, at_ms - since)


class ReplayableRandom(Random):
    """A random stream that can record what a function draws from it, and give a function chosen numbers instead."""

    def __init__(self, source: Random | None = None) -> None:
        super().__init__(0)
        self._source = source or Random(0)
        self._given: deque[int | float] = deque()
        self._drawn: list[int | float] | None = None

    def record(self, action: Callable[[], T], keep: Callable[[Choices], object]) -> T:
        """Call `action`, and pass the numbers that it drew to `keep`, even if it raises."""
        drawn = self._drawn = []
        try:
            return action()
        finally:
            self._drawn = None
            keep(tuple(drawn))

    def replay(self, action: Callable[[], T], step: Step) -> T:
        """Call `action`, and answer its draws with a step's choices."""
        source = self._source
        self._given = deque((*step.choices, *(() if step.seed else (0,) * ZEROS_MAX)))
        self._source = Random(f"step {step.round} {step.seed}")
        try:
            return action()
        finally:
            self._source, self._given = source, deque()

    def random(self) -> float:
        if not self._given:
            value = self._source.random()
        else:  # Multiples of the golden ratio spread small integers evenly, and keep 0 at 0.0.
            given = self._given.popleft()
            value = (given if isinstance(given, float) else given * _GOLDEN_RATIO) % 1.0
        self._note(value)
        return value

    def getrandbits(self, k: int, /) -> int:
        return self._below(1 << k, lambda: self._source.getrandbits(k))

    def _randbelow(self, n: int) -> int:
        """Return an integer below `n`. `Random` builds `randrange`, `choice`, `sample` and `shuffle` on this method."""
        return self._below(n, lambda: self._source.randrange(n))

    def _below(self, n: int, draw: Callable[[], int]) -> int:
        given = int(self._given.popleft()) if self._given else None
        value = draw() if given is None or given <= RANGE_MAX < n else given % n
        self._note(value if n <= 1 << CHOICE_BITS else 0)
        return value

    def _note(self, value: float) -> None:
        if self._drawn is not None:
            self._drawn.append(value)

    def seed(self, a: object = None, version: int = 2) -> None:
        self._source = Random(a)  # type: ignore[arg-type]

    def getstate(self) -> tuple[Any, ...]:
        return self._source.getstate()

    def setstate(self, state: tuple[Any, ...]) -> None:
        self._source.setstate(state)

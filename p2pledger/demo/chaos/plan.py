"""Draw a chaos run's faults from a seed. Every kind of fault occurs once before any kind is repeated.

Sometimes two faults hit different members at the same time. A seed fixes the faults and their order, but real processes
are never in exactly the same state when a fault hits them.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from typing import Literal, get_args

Kind = Literal["slow", "lossy", "deaf", "killed", "frozen", "full disk", "wrong clock", "restarted in turn"]
KINDS: tuple[Kind, ...] = get_args(Kind)
WORDS: dict[Kind, str] = {
    "slow": "packets leave {} ms late",
    "lossy": "{}% of packets are lost",
    "deaf": "hears nothing from the next {} members",
    "killed": "killed",
    "frozen": "stopped and continued",
    "full disk": "full disk",
    "wrong clock": "clock off by {} s",
    "restarted in turn": "restarted in turn",
}

ALONE: frozenset[Kind] = frozenset({"full disk", "wrong clock"})
"""The faults that hit only one member. Others may hit more than the consortium tolerates, which stalls the chain."""
STRENGTH: dict[Kind, tuple[int, int]] = {
    "slow": (10, 300),  # milliseconds that each packet is held back
    "lossy": (2, 25),  # per cent of packets
    "deaf": (1, 3),  # members that it does not hear
    "wrong clock": (-7_200, 7_200),  # seconds
}
TOGETHER = 0.7
"""The probability that two consecutive faults with different victims are injected together."""
LASTS_S = 2.0, 8.0
CALM_S = 0.5, 4.0


@dataclass(frozen=True, slots=True)
class Fault:
    """A temporary fault that hits some members."""

    kind: Kind
    victims: tuple[int, ...]
    strength: int
    lasts_s: float
    calm_s: float
    """The pause before the next fault."""

    def __str__(self) -> str:
        return WORDS[self.kind].format(self.strength)


def faults(seed: int, members: int) -> Iterator[Fault]:
    """Yield an endless sequence of faults, which depends only on the arguments."""
    random = Random(seed)
    while True:
        for kind in random.sample(KINDS, len(KINDS)):
            yield _fault(random, kind, members)


def moments(seed: int, members: int) -> Iterator[tuple[Fault, ...]]:
    """Yield the same faults as `faults`, grouped into those that are injected together."""
    random, rest = Random(seed), faults(seed, members)
    first = next(rest)
    for second in rest:
        if random.random() < TOGETHER and set(first.victims).isdisjoint(second.victims):
            yield first, second
            first = next(rest)
        else:
            yield (first,)
            first = second


def _fault(random: Random, kind: Kind, members: int) -> Fault:
    count = 1 if kind in ALONE else random.choice((1, 1, 1, 2, members))
    if kind == "restarted in turn":
        count = members
    return Fault(
        kind,
        tuple(random.sample(range(members), count)),
        random.randint(*STRENGTH.get(kind, (0, 0))),
        round(random.uniform(*LASTS_S), 1),
        round(random.uniform(*CALM_S), 1),
    )

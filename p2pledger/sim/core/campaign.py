"""Run the core simulation for a seed: inject faults, heal, and check that consensus makes progress.

`run_seed` is a pure function of its arguments, so a range of seeds can be split or resumed at any seed.

    p2pledger sim run --layer core --seeds 1000 --nodes 4
    p2pledger sim replay 17 --layer core
"""

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256

from p2pledger.chain.genesis import Parameters
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.core.byzantine import MISDEEDS
from p2pledger.sim.core.world import Core, CoreFaults
from p2pledger.sim.faults import AIMS

HEIGHTS = 30
"""All faults end when the chain reaches this height, or after FAULTY_MS if that comes first."""
FAULTY_MS = 20_000


@dataclass(slots=True)
class CoreResult:
    """The outcome of running the core simulation with one seed."""

    seed: int
    heights: list[int]
    """Committed heights of the honest validators."""
    messages: int
    """The number of messages sent to running validators."""
    simulated_ms: int
    delivered: int
    """The number of messages that arrived."""
    recovery_ms: int
    """The virtual time from the end of all faults until every honest validator had committed two new heights."""
    trace: str
    """A digest of all deliveries, in order, and of the chain. A seed gives the same digest on every machine."""
    reached: Counter[str] = field(default_factory=Counter)


def recovery_bound_ms(n: int, parameters: Parameters) -> int:
    """Return how long a healed world may take to commit again, if every timeout has reached its cap.

    Whatever was in progress ends within one capped timeout: crashed validators restart and get their replies, and
    retransmissions bring certificates, NEW-VIEWs and VIEW-CHANGEs to those that are behind. After that, up to f faulty
    primaries may follow each other, and one honest validator's view change may be overtaken by another's. Each of these
    f + 2 views costs one timeout, plus one retransmission of what was sent before the healing.
    """
    f = (n - 1) // 3
    return parameters.timeout_cap_ms * (1 + 2 * (f + 2))


def draw_faults(chance: random.Random) -> CoreFaults:
    """Switch each kind of fault on or off at random, with a random intensity (swarm testing)."""
    pick = chance.random
    return CoreFaults(
        loss=pick() * 0.25 if pick() < 0.5 else 0.0,
        duplicate=pick() * 0.2 if pick() < 0.3 else 0.0,
        delay_ms=chance.choice([5, 20, 100, 250]),
        tail=pick() * 0.1 if pick() < 0.5 else 0.0,
        bodies_late=pick() if pick() < 0.4 else 0.0,
        crash=pick() * 0.003 if pick() < 0.4 else 0.0,
        crash_at=chance.choice(AIMS),
        crash_aimed=pick() * 0.05 if pick() < 0.3 else 0.0,
        disk=pick() * 0.005 if pick() < 0.2 else 0.0,
        partition=pick() * 0.7 if pick() < 0.5 else 0.0,
        partition_ms=chance.choice([200, 400, 1_000]),
        isolate_at=chance.choice(AIMS),
        isolate=pick() * 0.3 if pick() < 0.6 else 0.0,
        isolate_ms=chance.choice([300, 1_000, 3_000]),
        idle=0.2 if pick() < 0.2 else 0.0,
        unfair=0.2 if pick() < 0.2 else 0.0,
    )


def draw(seed: int, n: int, is_really_signed: bool = False) -> Core:
    """Create the simulated cluster and its faults for a seed."""
    chance = random.Random(f"draw core {seed} {n}")
    faults = draw_faults(chance)
    liars: dict[int, str] = {}
    if n >= 4 and chance.random() < 0.75:
        kinds = [*MISDEEDS, "twin", "equivocator", "amnesiac"]
        liars = {seat: chance.choice(kinds) for seat in chance.sample(range(n), chance.randint(1, (n - 1) // 3))}
    parameters = Parameters(
        window=chance.choice([1, 2, 4, 4, 8]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        term_heights=chance.choice([7, 20, 10_000]),
    )
    return Core(seed, n, faults, liars, parameters, is_really_signed)


def run_seed(seed: int, n: int, heights: int = HEIGHTS, is_really_signed: bool = False) -> CoreResult:
    """Simulate one seed: inject its faults, end them, and check that consensus makes progress.

    Raises InvariantBroken, with the command that replays the failure.
    """
    return run_world("core", lambda: draw(seed, n, is_really_signed), seed, n, heights)


def run_world(layer: str, make: Callable[[], Core], seed: int, n: int, heights: int = HEIGHTS) -> CoreResult:
    """Run the simulated cluster that `make` creates, like `run_seed`.

    All simulations that run only consensus replicas, without the rest of a node, use this function.
    """
    try:
        core = make()
        recovery_ms = _run(core, heights)
    except (AssertionError, P2PLedgerError, LookupError) as error:
        replay = f"p2pledger sim replay {seed} --layer {layer} --nodes {n}"
        kind = "" if isinstance(error, InvariantBroken) else f"{type(error).__name__}: "
        raise InvariantBroken(f"{kind}{error}\nreplay with: {replay}") from error
    chain = sha256(b"".join(core.judge.chain.values())).hexdigest()
    return CoreResult(
        seed,
        core.tips(),
        core.sent,
        core.now,
        core.delivered,
        recovery_ms,
        f"{core.trace:08x}{chain[:24]}",
        core.judge.reached,
    )


def _run(core: Core, heights: int) -> int:
    while core.now < FAULTY_MS and core.judge.height < heights:
        core.run_until(core.now + 1_000, heights)
        core.bound_memory()
    core.heal()
    if not core.must_recover:
        core.run_until(core.now + core.founding.parameters.timeout_cap_ms, heights)
        return 0
    healed_at, fresh = core.now, core.judge.height + 2
    limit = healed_at + recovery_bound_ms(core.n, core.founding.parameters)
    while min(core.tips()) < fresh:  # invariant 7
        if core.now >= limit:
            raise InvariantBroken(
                f"7: not every honest validator had reached height {fresh} by {core.now - healed_at} ms after "
                f"healing; heights {core.tips()}"
            )
        core.run_until(core.now + 50)
    core.bound_memory()
    return core.now - healed_at

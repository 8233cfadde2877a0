"""Runs worlds through faults, heals them, and demands progress: one line replays a failure."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from p2pledger.primitives import signatures
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import liveness_bound_ms
from p2pledger.sim.machine_faults import Chronicle
from p2pledger.sim.members import Members, adopt
from p2pledger.sim.network import HEALED_DELAY_MS
from p2pledger.sim.plan import Plan, draw
from p2pledger.sim.workload import Workload
from p2pledger.sim.world import World

CHANGE_ROUNDS = 10
"""As often the next members are proposed amid faults."""
LEFTOVERS_MS = 2_500
"""After healing the world goes on for this long before anything is demanded: most deliveries from before are in."""


def healed_bound_ms(world: World) -> int:
    """I9: how long after healing a fresh transaction may take, with every node backed off to the cap.

    The slack is one capped retransmission before a node tells where it stands and hears it of others, and one for those
    that started at the healing and must be answered first (P20).
    """
    cap_ms = world.parameters.timeout_cap_ms
    return liveness_bound_ms(world.observer.terms.newest.f, cap_ms, HEALED_DELAY_MS[1], 2 * cap_ms)


@dataclass(slots=True)
class Result:
    """What one run showed."""

    plan: Plan
    heights: list[int]
    messages: int
    simulated_ms: int
    trace: str = ""
    """Digest of the event log: the same for the same plan, on every machine."""
    reached: Counter[str] = field(default_factory=Counter)


def run_seed(seed: int, n: int, heights: int = 20, profile: str = "swarm", byzantine: int | None = None) -> Result:
    """The world of a seed through faults and healing. Raises InvariantBroken with the line that replays it."""
    try:
        return run_plan(draw(seed, n, profile, heights, byzantine))
    except InvariantBroken as broken:
        liars = "" if byzantine is None else f" --byzantine {byzantine}"
        replay = f"p2pledger sim replay {seed} --nodes {n} --heights {heights} --profile {profile}{liars}"
        raise InvariantBroken(f"{broken}\nreplay with: {replay}") from broken


def run_plan(
    plan: Plan,
    workload: Workload | None = None,
    log: list[str] | None = None,
    demands: Callable[[World], object] = lambda _: None,
) -> Result:
    """One world through its faults and healing; `log` takes the event log, line by line.

    `demands`: what is asked of the healed world beyond progress.

    Raises InvariantBroken, also for any error of our own code.
    """
    signatures.remember_verifications()
    world = plan.world(log, workload)
    try:
        Chronicle(world).live(plan.mishaps)
        go_through_faults(world, plan.rounds, plan.heights, plan.changes)
        world.heal()
        demand_progress(world, plan.heights)
        demands(world)
    except InvariantBroken:
        raise
    except (AssertionError, P2PLedgerError, LookupError, TypeError, ValueError) as error:
        raise InvariantBroken(f"12: {type(error).__name__}: {error}") from error
    if plan.nodes == 7 and len(plan.liars) == 2:
        world.observer.reached["two liars among seven"] += 1
    return Result(plan, world.heights(), world.messages, world.now, world.trace.hexdigest(), world.observer.reached)


def go_through_faults(world: World, rounds: int = 400, heights: int = 20, changes: Sequence[Members] = ()) -> None:
    """Submit transactions to random nodes while everything may go wrong, until `heights` are reached.

    `changes`: who is to vote one after the other, meanwhile.
    """
    wanted = list(changes)
    for round_ in range(rounds):
        if wanted and round_ % CHANGE_ROUNDS == 0:
            if world.seated == list(wanted[0]):
                del wanted[0]
            else:  # it may have been lost, or came too early
                adopt(world, wanted[0], world.random.choice(world.seated))
        world.workload.submit(world, round_)
        world.run_until(world.now + world.random.randint(5, 120))
        if round_ % 20 == 0:
            world.bound_memory()
        if round_ >= min(rounds, 3 * heights) and max(world.heights()) >= heights:
            break


def _end_epoch(world: World) -> None:
    """Whoever was adopted takes over, without any transaction: its client may have asked a node that leaves."""
    limit = world.now + 2 * healed_bound_ms(world)
    while any(node.engine is not None and node.engine.executor.next_charter is not None for node in world.nodes):
        if world.now > limit:
            raise InvariantBroken(f"P17: an epoch does not end in a healed world, heights {world.heights()}")
        world.run_until(world.now + 100)


def demand_progress(world: World, heights: int = 0) -> None:
    """Invariant 7 on a healed world: fresh transactions of all are executed within the bound; then up to `heights`."""
    world.run_until(world.now + LEFTOVERS_MS)
    _end_epoch(world)
    honest = [index for index in world.seated if world.nodes[index].is_honest]
    fresh = [key for index in honest if (key := world.submit_fresh(index)) is not None]
    bound_ms = healed_bound_ms(world)
    limit = world.now + bound_ms
    while world.now < limit:
        world.run_until(world.now + 100)
        done = all(world.observer.is_executed(key) for key in fresh)
        if done and max(world.heights()) - min(world.heights()) <= world.parameters.window:
            break
    else:
        missing = sum(1 for key in fresh if not world.observer.is_executed(key))
        raise InvariantBroken(
            f"7: {missing} of {len(fresh)} fresh transactions undecided {bound_ms} ms after healing, "
            f"heights {world.heights()}"
        )
    while max(world.heights()) < heights:
        before = max(world.heights())
        world.submit_fresh(honest[0])
        world.run_until(world.now + 500)
        if max(world.heights()) == before and world.now > limit + bound_ms:
            raise InvariantBroken(f"7: stuck at height {before} in a healed world")
    limit = world.now + bound_ms
    while world.now < limit and not world.observer.is_settled():
        world.run_until(world.now + 100)
    world.bound_memory()
    world.observer.concluded(world.now)

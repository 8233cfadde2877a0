"""Run a simulation: inject the faults, heal the world, and check that the chain makes progress."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from p2pledger.primitives import signatures
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import liveness_bound_ms
from p2pledger.sim.machine_faults import MachineFaultInjector
from p2pledger.sim.members import Members, adopt
from p2pledger.sim.network import HEALED_DELAY_MS
from p2pledger.sim.plan import Plan, draw
from p2pledger.sim.workload import Workload
from p2pledger.sim.world import World

CHANGE_ROUNDS = 10
"""While faults are active, the next validator set is proposed once in this many rounds of submissions."""
LEFTOVERS_MS = 2_500
"""How long to wait after all faults have ended before checking progress, so that most delayed messages have arrived."""


def healed_bound_ms(world: World) -> int:
    """Return how long a new transaction may take once all faults have ended (I9).

    The bound assumes that every timeout has reached its cap. The slack is two capped retransmission intervals: one for
    nodes to exchange their status, and one for nodes that started just as the faults ended and must wait for their
    peers' replies before they sign (P20).
    """
    cap_ms = world.parameters.timeout_cap_ms
    return liveness_bound_ms(world.observer.terms.newest.f, cap_ms, HEALED_DELAY_MS[1], 2 * cap_ms)


@dataclass(slots=True)
class Result:
    """The outcome of one run."""

    plan: Plan
    heights: list[int]
    messages: int
    simulated_ms: int
    trace: str = ""
    """A digest of the event log. The same plan gives the same digest on every machine."""
    reached: Counter[str] = field(default_factory=Counter)


def run_seed(seed: int, n: int, heights: int = 20, profile: str = "swarm", byzantine: int | None = None) -> Result:
    """Draw the plan for a seed and run it. Raises InvariantBroken, with the command that replays the failure."""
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
    """Run a plan: inject its faults, heal the world, and check that the chain makes progress.

    The event log is appended to `log`, line by line. `demands` makes further checks on the healed world. Raises
    InvariantBroken if an invariant is violated or the code under test raises an error.
    """
    signatures.remember_verifications()
    world = plan.world(log, workload)
    try:
        MachineFaultInjector(world).live(plan.mishaps)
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
    """Submit transactions to random nodes while faults are active, until the chain reaches `heights`.

    `changes` are the validator sets to adopt in the meantime, in order.
    """
    wanted = list(changes)
    for round_ in range(rounds):
        if wanted and round_ % CHANGE_ROUNDS == 0:
            if world.seated == list(wanted[0]):
                del wanted[0]
            else:  # the previous proposal may have been lost or come too early
                adopt(world, wanted[0], world.random.choice(world.seated))
        world.workload.submit(world, round_)
        world.run_until(world.now + world.random.randint(5, 120))
        if round_ % 20 == 0:
            world.bound_memory()
        if round_ >= min(rounds, 3 * heights) and max(world.heights()) >= heights:
            break


def _end_epoch(world: World) -> None:
    """Wait for a pending epoch change. Submit nothing, because a client might pick a node that is leaving."""
    limit = world.now + 2 * healed_bound_ms(world)
    while any(node.engine is not None and node.engine.executor.next_charter is not None for node in world.nodes):
        if world.now > limit:
            raise InvariantBroken(
                f"P17: the pending epoch change did not complete after healing; heights {world.heights()}"
            )
        world.run_until(world.now + 100)


def demand_progress(world: World, heights: int = 0) -> None:
    """Check that, once all faults have ended, the chain executes new transactions in time and reaches `heights`.

    A new transaction is submitted at every honest node. This is invariant 7 (liveness). Raises InvariantBroken.
    """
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
            f"7: no progress or nodes still behind {bound_ms} ms after healing: {missing} of {len(fresh)} new "
            f"transactions are still pending; heights {world.heights()}"
        )
    while max(world.heights()) < heights:
        before = max(world.heights())
        world.submit_fresh(honest[0])
        world.run_until(world.now + 500)
        if max(world.heights()) == before and world.now > limit + bound_ms:
            raise InvariantBroken(f"7: the chain stalled at height {before} after healing, and should reach {heights}")
    limit = world.now + bound_ms
    while world.now < limit and not world.observer.is_settled():
        world.run_until(world.now + 100)
    world.bound_memory()
    world.observer.concluded(world.now)

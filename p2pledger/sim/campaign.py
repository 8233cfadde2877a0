"""Run a simulation: inject the faults, heal the world, and check that the chain makes progress."""

import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, repeat

from p2pledger.primitives import signatures
from p2pledger.primitives.ids import TransactionId
from p2pledger.sim.adversaries import Fabricator
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import liveness_bound_ms
from p2pledger.sim.eclipse import Eclipse
from p2pledger.sim.explain import explain
from p2pledger.sim.failure import Failure
from p2pledger.sim.machine_faults import MachineFaultInjector
from p2pledger.sim.members import Members, adopt
from p2pledger.sim.network import HEALED_DELAY_MS
from p2pledger.sim.plan import Plan, draw
from p2pledger.sim.references import build_workload, fingerprint, name_workload
from p2pledger.sim.script import AtTime, timed
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.steps import LARGEST, Choices, Step
from p2pledger.sim.untraced import untraced_by_hypothesis
from p2pledger.sim.workload import EXTRA_ROUNDS_MAX, CallCounts, Workload, first_rules_of
from p2pledger.sim.world import SHIFT_MS, World

CHANGE_ROUNDS = 10
"""While faults are active, the next validator set is proposed once in this many rounds of submissions."""
EXTRA_ROUND_MS = 200
"""The pause between two rounds in the healed world, which is enough to commit a block."""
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
    calls: CallCounts = field(default_factory=Counter)
    """The number of calls to deployed contracts by (action, "accepted" or "refused" or "faulted", reason)."""


def run_seed(seed: int, n: int, heights: int = 20, profile: str = "swarm", byzantine: int | None = None) -> Result:
    """Draw the plan for a seed and run it. Raises a Failure, with the command that replays it."""
    return run_drawn(draw(seed, n, profile, heights, byzantine), profile, byzantine, heights)


def run_drawn(plan: Plan, profile: str, byzantine: int | None, heights: int | None = None) -> Result:
    """Run a plan that was drawn with these arguments. Raises a Failure, with the command that replays it.

    A profile may give a plan other `heights` than it was drawn with. By default they are the same.
    """
    try:
        return run_plan(plan)
    except Failure as failure:
        words = [plan.seed, "--nodes", plan.nodes, "--heights", heights or plan.heights, "--profile", profile]
        words += [] if byzantine is None else ["--byzantine", byzantine]
        words += ["--rules", (failure.plan or plan).rules, *(("--workload", plan.workload) if plan.workload else ())]
        failure.add_line(f"replay with: p2pledger sim replay {shlex.join(map(str, words))}")
        raise


def run_plan(
    plan: Plan,
    workload: Workload | None = None,
    log: list[str] | None = None,
    demands: Callable[[World], object] = lambda _: None,
) -> Result:
    """Run a plan: inject its faults, heal the world, and check that the chain makes progress.

    Without a `workload`, the one that the plan names is used. The event log is appended to `log`, line by line.
    `demands` makes further checks on the healed world. Raises a `Failure`, which is an InvariantBroken, if an invariant
    is violated, a check of the workload fails or the code under test raises an error. Raises InvalidInput if the plan
    cannot be performed as it is written.
    """
    __tracebackhide__ = True  # pytest should show the failure's own report, not the simulator's source code.
    plan.check()
    signatures.remember_verifications()
    used = workload or build_workload(plan.workload, plan.application)
    unused = None if workload is None else fingerprint(lambda: workload)
    plan = replace(plan, rules=plan.rules or first_rules_of(used))
    world = None
    try:
        with untraced_by_hypothesis():
            world = plan.world(log, used)
            _run(world, plan)
        demands(world)
        if plan.begins_after_setup:
            world.check_reached(may_be_lost=bool(plan.rounds) or plan.steps is not None)
        world.check_lines()
        if used.is_modelled:
            world.observer.demand_judged()
        world.check_history()
    except ScriptError:
        raise
    except Exception as error:
        failure = explain(world, error)
        failure.__cause__ = failure.__cause__ if failure is error else error
    else:
        if plan.nodes == 7 and len(plan.liars) == 2:
            world.observer.reached["two liars among seven"] += 1
        trace, reached = world.trace.hexdigest(), world.observer.reached
        return Result(plan, world.heights(), world.messages, world.now, trace, reached, used.call_counts())
    if workload is not None:
        name, application = name_workload(workload, unused)
        plan = replace(plan, workload=name, application=application)
    failure.plan = plan
    failure.has_probed = world is not None and world.recording.has_probed
    failure.recorded = [] if world is None else _spelt_out(plan, world)
    raise failure.with_traceback(None)


def _run(world: World, plan: Plan) -> None:
    MachineFaultInjector(world).live(plan.mishaps)
    if plan.steps is None:
        go_through_faults(world, plan.rounds, plan.heights + world.workload.setup_heights, plan.changes)
    else:
        _replay_steps(world, plan.steps, plan.changes)
    world.heal()
    demand_progress(world, plan.heights, None if plan.steps is None else plan.probes)
    if plan.rounds:  # Otherwise only the script is meant to submit.
        _finish_workload(world)
        world.check_coverage()
    if plan.eclipse:
        Eclipse(world, plan.eclipse).run()


def _finish_workload(world: World) -> None:
    """Give the workload the further rounds that it asks for, so that faults cannot explain what it never achieves."""
    if not world.workload.needs_more_rounds(world.history):
        return
    world.timeline.add(world.now, "note", None, "the workload goes on without faults")
    first = max((step.round + 1 for step in world.recording.steps), default=0)
    for round_ in range(first, first + EXTRA_ROUNDS_MAX):
        world.workload.submit(world, round_)
        world.run_until(world.now + EXTRA_ROUND_MS)
        if not world.workload.needs_more_rounds(world.history):
            break
    world.run_until(world.now + LEFTOVERS_MS)


def _spelt_out(plan: Plan, world: World) -> list[Plan]:
    """Return a failed plan with its submissions as steps, and with its crashes and partitions as a script too.

    The first usually repeats the run. The second only resembles it, because the faults draw no random numbers.
    """
    recording = world.recording
    end = AtTime((world.now + SHIFT_MS if recording.healed_ms is None else recording.healed_ms) - world.began_ms)
    if plan.steps is None:
        plan = replace(plan, steps_include_setup=not plan.begins_after_setup)
        plan = replace(plan, steps=tuple(recording.steps), probes=tuple(recording.probes), script=(*plan.script, end))
    else:
        resolved = map(_resolved, plan.steps, recording.steps, strict=False)
        plan = replace(plan, steps=(*resolved, *plan.steps[len(recording.steps) :]))
    calm = replace(plan.faults, crash=0.0, crash_aimed=0.0, disk=0.0, disk_full=0.0, partition=0.0, isolate=0.0)
    if calm == plan.faults or plan.mishaps or plan.eclipse:
        return [plan]
    actions = [(at_ms - world.began_ms, action) for at_ms, action in recording.actions if at_ms >= world.began_ms]
    return [plan, replace(plan, faults=calm, script=(*timed(actions), end))]


def _resolved(given: Step, drawn: Step) -> Step:
    """Return a step in which each LARGEST is replaced by the number that the workload drew for it."""
    return replace(given, choices=drawn.choices) if LARGEST in given.choices else given


def go_through_faults(world: World, rounds: int = 400, heights: int = 20, changes: Sequence[Members] = ()) -> None:
    """Submit transactions to random nodes while faults are active, until the chain reaches `heights`.

    `changes` are the validator sets to adopt in the meantime, in order. With a script, the faults end with the script
    instead, because it may have stalled the chain on purpose.
    """
    wanted, steps = list(changes), world.recording.steps
    for round_ in range(rounds):
        _propose_change(world, wanted, round_)
        keep = partial(_keep_step, steps, world.now - world.began_ms, round_)
        world.random.record(partial(world.workload.submit, world, round_), keep)
        world.run_until(world.now + world.random.randint(5, 120))
        if round_ % 20 == 0:
            world.bound_memory()
        is_enough = world.runner.is_done if world.script else max(world.heights()) >= heights
        if round_ >= min(rounds, 3 * heights) and is_enough:
            break
    world.runner.finish()


def _keep_step(steps: list[Step], at_ms: int, round_: int, choices: Choices) -> None:
    steps.append(Step(at_ms, round_, choices))


def _replay_steps(world: World, steps: Sequence[Step], changes: Sequence[Members]) -> None:
    """Like `go_through_faults`, but with the given submissions."""
    wanted = list(changes)
    for step in steps:
        world.run_until(world.began_ms + step.at_ms)
        _propose_change(world, wanted, step.round)
        submit = partial(world.random.replay, partial(world.workload.submit, world, step.round), step)
        world.random.record(submit, partial(_keep_step, world.recording.steps, step.at_ms, step.round))
        if step.round % 20 == 0:
            world.bound_memory()
    world.runner.finish()


def _propose_change(world: World, wanted: list[Members], round_: int) -> None:
    if wanted and round_ % CHANGE_ROUNDS == 0:
        if world.seated == list(wanted[0]):
            members = wanted.pop(0)
            if any(isinstance(one, Fabricator) for one in world.adversaries.values()):
                # An epoch with the same validators lets a liar pass off the last epoch's certificates.
                adopt(world, members, world.random.choice(world.seated))
        else:  # the previous proposal may have been lost or come too early
            adopt(world, wanted[0], world.random.choice(world.seated))


def _end_epoch(world: World) -> None:
    """Wait for a pending epoch change. Submit nothing, because a client might pick a node that is leaving.

    Liars get the same time, but need not follow: a silent one cannot ask for a block that it has missed.
    """
    limit = world.now + 2 * healed_bound_ms(world)
    while pending := [one for one in world.nodes if one.engine and one.engine.executor.next_charter is not None]:
        if world.now <= limit:
            world.run_until(world.now + 100)
        elif behind := [one.index for one in pending if one.adversary is None]:
            raise InvariantBroken(
                f"P17: the pending epoch change did not complete after healing at nodes {behind}; "
                f"heights {world.heights()}"
            )
        else:
            return


def _probe(world: World, index: int, choices: Iterator[Choices] | None) -> TransactionId | None:
    """Submit a transaction that tests progress. Its random numbers are the next `choices`, or else are recorded."""
    submit = partial(world.submit_fresh, index)
    world.recording.has_probed = True
    if choices is None:
        return world.random.record(submit, world.recording.probes.append)
    return world.random.replay(submit, Step(world.now, -len(world.history), next(choices)))


def demand_progress(world: World, heights: int = 0, probes: Sequence[Choices] | None = None) -> None:
    """Check that, once all faults have ended, the chain executes new transactions in time and reaches `heights`.

    A new transaction is submitted at every honest node. This is invariant 7 (liveness). Raises InvariantBroken.
    `probes` are the numbers from which the workload draws those transactions; by default they are random.
    """
    choices = None if probes is None else chain(probes, repeat(()))
    world.run_until(world.now + LEFTOVERS_MS)
    _end_epoch(world)
    honest = [index for index in world.seated if world.nodes[index].is_honest]
    world.timeline.add(world.now, "note", None, "each honest validator gets a new transaction, to test progress")
    fresh = [key for index in honest if (key := _probe(world, index, choices)) is not None]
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
        _probe(world, honest[0], choices)
        world.run_until(world.now + 500)
        if max(world.heights()) == before and world.now > limit + bound_ms:
            raise InvariantBroken(f"7: the chain stalled at height {before} after healing, and should reach {heights}")
    limit = world.now + bound_ms
    while world.now < limit and not world.observer.is_settled():
        world.run_until(world.now + 100)
    world.bound_memory()
    world.observer.concluded(world.now)

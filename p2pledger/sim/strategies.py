"""Hypothesis strategies that generate fault plans, for testing your own contract.

    @given(fault_plans(nodes=4))
    def test_stock_never_runs_below_zero(plan):
        run_plan(plan, Stock())

A plan holds the faults and the random numbers from which the workload draws its operations. Hypothesis therefore
shrinks a failing plan to fewer faults, fewer Byzantine nodes, and fewer and simpler operations. Requires
the extra `testing`.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar

from hypothesis import strategies as st

from p2pledger.primitives.codec import Record
from p2pledger.sim.adversaries import BY_NAME
from p2pledger.sim.faults import AIMS, Faults
from p2pledger.sim.plan import AMNESIAC, Plan
from p2pledger.sim.script import Action, Crash, Split, Submit, timed
from p2pledger.sim.steps import RANGE_MAX, Step

T = TypeVar("T")

CHOICES_PER_STEP = 6
"""How many of a round's random numbers Hypothesis shrinks one by one. Any further ones come from one seed."""
_NUMBERS = st.integers(1, RANGE_MAX).map(lambda number: number - 1)
_PAUSES_MS = (200, 100, 40, 5)
"""The times between two submissions. They shrink to the longest, which gives each transaction its own block."""
_DURATIONS_MS = (200, 1_000, 3_000)
_BURSTS, _BURST_SLOTS = 6, 10
_COVERED_STEPS = 30
"""From this many steps on, a run must pass the workload's check of coverage, and gets further rounds if it needs them.

Those rounds cannot be shrunk, so a shorter plan has none.
"""


def _one_of(*values: T) -> st.SearchStrategy[T]:
    """Return a strategy like `sampled_from` that counts from 1.

    Before it removes anything, Hypothesis spends several runs on each small number whose range starts at 0.
    """
    return st.integers(1, len(values)).map(lambda number: values[number - 1])


def _share(most: float) -> st.SearchStrategy[float]:
    """Return a strategy for a probability from 0 to `most`, in round steps that shrink to zero."""
    return _one_of(*(most * step / 4 for step in range(5)))


@st.composite
def fault_sets(draw: st.DrawFn) -> Faults:
    """Generate any mix of network, machine and client faults, at intensities that the protocol tolerates."""
    return Faults(
        loss=draw(_share(0.2)),
        duplicate=draw(_share(0.2)),
        delay_ms=(1, draw(st.sampled_from([10, 50, 200]))),
        heavy_tail=draw(_share(0.1)),
        slow=draw(_share(0.04)),
        partition=draw(_share(0.3)),
        one_way=draw(_share(1.0)),
        isolate_at=draw(st.sampled_from(AIMS)),
        isolate=draw(_share(0.1)),
        crash=draw(_share(0.004)),
        crash_at=draw(st.sampled_from(AIMS)),
        crash_aimed=draw(_share(0.03)),
        disk=draw(_share(0.004)),
        disk_full=draw(_share(0.003)),
        stall=draw(_share(0.02)),
        skew_ms=draw(st.sampled_from([0, 50, 2_000])),
        clock_jump=draw(_share(0.2)),
        retries=draw(_share(0.5)),
        flood=draw(_share(0.02)),
    )


@st.composite
def _usually(draw: st.DrawFn, values: st.SearchStrategy[T]) -> T | None:
    """Generate a value nine times in ten, and otherwise None, to which it shrinks."""
    return draw(values) if draw(_one_of(False, *[True] * 9)) else None


def _outages(nodes: int, honest: Sequence[int]) -> st.SearchStrategy[Action]:
    """Return a strategy for one crash or partition. These last longer than the ones that `Faults` causes."""
    crashes = st.builds(Crash, _one_of(*honest), _one_of(*_DURATIONS_MS))
    if nodes == 1:
        return crashes

    def outage(is_split: bool, crash: Crash, members: int) -> Action:
        side = {node for node in range(nodes) if members >> node & 1}
        return Split(side, set(range(nodes)) - side, crash.for_ms) if is_split else crash

    return st.builds(outage, _one_of(False, True), crashes, st.integers(1, 2**nodes - 2))


@st.composite
def _happenings(
    draw: st.DrawFn, submissions: st.SearchStrategy[Step | Action], outages: st.SearchStrategy[Action]
) -> tuple[tuple[Step, ...], list[tuple[int, Action]]]:
    """Generate submissions with outages between them. Return the steps, and the script's actions with their times."""
    # Hypothesis keeps its first examples and its lists short. So every example has the same slots, each of which is
    # usually filled and shrinks to empty. A slot is one round, so that emptying it does not change the later ones.
    halves = st.tuples(*[st.tuples(_one_of(*_PAUSES_MS), _usually(submissions))] * (_BURST_SLOTS // 2))
    bursts = st.tuples(_usually(outages), halves, halves)
    steps: list[Step] = []
    actions: list[tuple[int, Action]] = []
    now = 100  # The nodes have found each other by then.
    for number, (outage, first, second) in enumerate(draw(st.tuples(*[bursts] * _BURSTS))):
        actions += [] if outage is None else [(now, outage)]
        for round_, (pause_ms, submission) in enumerate((*first, *second), number * _BURST_SLOTS):
            if submission is None:
                continue
            if isinstance(submission, Step):
                steps.append(replace(submission, at_ms=now, round=round_))
            else:
                actions.append((now, submission))
            now += pause_ms
    return tuple(steps), actions


@st.composite
def fault_plans(
    draw: st.DrawFn,
    nodes: int = 4,
    heights: int = 10,
    byzantine: int | None = None,
    operations: st.SearchStrategy[Record | Sequence[Record]] | None = None,
) -> Plan:
    """Generate plans for `nodes` validators that must reach `heights`, with at most f (or `byzantine`) faulty.

    The workload draws the operations, unless `operations` is a strategy for a transaction's operation or list of them.
    """
    most = (nodes - 1) // 3 if byzantine is None else min(byzantine, (nodes - 1) // 3)
    names = st.sampled_from([*sorted(BY_NAME), AMNESIAC])
    liars = draw(st.dictionaries(st.integers(0, nodes - 1), names, max_size=most))
    submissions: st.SearchStrategy[Step | Action]
    if operations is None:
        choices = st.tuples(*[_NUMBERS] * CHOICES_PER_STEP)
        submissions = st.builds(Step, st.just(0), st.just(0), choices, _NUMBERS)
    else:
        submissions = st.builds(Submit, _one_of(*range(nodes)), operations)
    honest = [index for index in range(nodes) if index not in liars]
    faults = draw(st.just(Faults()) | fault_sets())  # First, because without them the other steps shrink faster.
    seed = draw(st.integers(0, 2**32 - 1))
    steps, actions = draw(_happenings(submissions, _outages(nodes, honest)))
    rounds = _BURSTS * _BURST_SLOTS if len(steps) >= _COVERED_STEPS else 0
    plan = Plan(seed, nodes, heights, rounds, faults, liars, script=timed(actions), steps=steps)
    window = draw(st.sampled_from([4, 1, 2, 8]))
    interval = draw(st.sampled_from([10, 5, 100]))
    parameters = type(plan.parameters)(
        window=window, timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=interval
    )
    return replace(plan, parameters=parameters)

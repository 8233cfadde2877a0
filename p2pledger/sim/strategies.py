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
from typing import TypeAlias

from hypothesis import strategies as st

from p2pledger.primitives.codec import Record
from p2pledger.sim.faults import AIMS, Faults
from p2pledger.sim.plan import DRAWN_LIARS, Plan
from p2pledger.sim.script import Action, Crash, Split, Submit, timed
from p2pledger.sim.steps import Step

_Operations: TypeAlias = st.SearchStrategy[Record | Sequence[Record]]

CHOICES_PER_STEP = 6
"""How many of a round's random numbers Hypothesis shrinks one by one. Any further ones come from one seed."""
_NUMBER_BYTES = 3
_ROUND_MS = 100
"""Each round has its own period, so that removing one does not move the others or their outages."""
_DURATIONS_MS = (200, 1_000, 3_000)
_ROUNDS, _ROUNDS_PER_OUTAGE = 60, 10
_STEADY = Faults(delay_ms=(10, 10))
"""What the faults shrink to. With random delays, removing one round would change the outcome of every later race."""
_COVERED_STEPS = 30
"""From this many steps on, a run must pass the workload's check of coverage, and gets further rounds if it needs them.

Those rounds cannot be shrunk, so a shorter plan has none.
"""


def _share(most: float) -> st.SearchStrategy[float]:
    """Return a strategy for a probability from 0 to `most`, in round steps that shrink to zero."""
    return st.integers(0, 4).map(lambda step: most * step / 4)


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


# Hypothesis keeps its lists and its first examples short, and needs a run for each value that it simplifies. So every
# example has the same slots, and each slot is one string of bytes, which stands for nothing if its last byte is zero.


def _slot(draw: st.DrawFn, size: int) -> bytes | None:
    data = draw(st.binary(min_size=size + 1, max_size=size + 1))
    return data[:-1] if data[-1] else None


def _outage(data: bytes, nodes: int, honest: Sequence[int]) -> Action:
    """Return a crash or a partition. These last longer than the ones that `Faults` causes."""
    kind, duration, first, size = data
    for_ms = _DURATIONS_MS[duration % len(_DURATIONS_MS)]
    if nodes == 1 or kind % 2 == 0:
        return Crash(honest[first % len(honest)], for_ms)
    side = {(first + offset) % nodes for offset in range(1 + size % (nodes // 2))}
    return Split(side, set(range(nodes)) - side, for_ms)


def _step(data: bytes, at_ms: int, round_: int) -> Step:
    *choices, seed = (int.from_bytes(data[at : at + _NUMBER_BYTES]) for at in range(0, len(data), _NUMBER_BYTES))
    return Step(at_ms, round_, tuple(choices), seed)


def _happenings(
    draw: st.DrawFn, nodes: int, honest: Sequence[int], operations: _Operations | None
) -> tuple[tuple[Step, ...], list[tuple[int, Action]]]:
    """Generate submissions with outages between them. Return the steps, and the script's actions with their times."""
    steps: list[Step] = []
    actions: list[tuple[int, Action]] = []
    for round_ in range(_ROUNDS):
        now = (round_ + 1) * _ROUND_MS
        if round_ % _ROUNDS_PER_OUTAGE == 0 and (data := _slot(draw, 4)):
            actions.append((now, _outage(data, nodes, honest)))
        if data := _slot(draw, 2 if operations is not None else 1 + _NUMBER_BYTES * (CHOICES_PER_STEP + 1)):
            now += data[0] % _ROUND_MS
            if operations is None:
                steps.append(_step(data[1:], now, round_))
            else:
                actions.append((now, Submit(data[1] % nodes, draw(operations))))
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
    names = st.sampled_from(DRAWN_LIARS)
    liars = draw(st.builds(dict) | st.dictionaries(st.integers(0, nodes - 1), names, max_size=most))
    honest = [index for index in range(nodes) if index not in liars]
    seed = draw(st.integers(0, 2**32 - 1))
    steps, actions = _happenings(draw, nodes, honest, operations)
    faults = draw(st.just(_STEADY) | fault_sets())
    rounds = _ROUNDS if len(steps) >= _COVERED_STEPS else 0
    plan = Plan(seed, nodes, heights, rounds, faults, liars, script=timed(actions), steps=steps)
    window = draw(st.sampled_from([4, 1, 2, 8]))
    interval = draw(st.sampled_from([10, 5, 100]))
    parameters = type(plan.parameters)(
        window=window, timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=interval
    )
    return replace(plan, parameters=parameters)

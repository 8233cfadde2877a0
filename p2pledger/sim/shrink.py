"""Shrink a failing plan: remove faults and operations, and simplify the rest, for as long as the same bug shows.

Hypothesis can shrink only the examples that it generated itself (`strategies.py`). This module starts from any plan,
such as that of a seed or a saved scenario, and reduces it by delta debugging (Zeller and Hildebrandt, 2002).
Removing alone can get stuck: several small operations may add up to what one large one would do, and a fault may be
needed only to delay an operation. Two passes therefore change an operation in order to remove something else.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from itertools import pairwise
from typing import Any, TypeVar

import msgspec

from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.campaign import run_plan
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.failure import Failure
from p2pledger.sim.faults import Faults
from p2pledger.sim.plan import Plan
from p2pledger.sim.script import AtTime, Instruction, Trigger
from p2pledger.sim.steps import LARGEST, RANGE_MAX, Choices, Step
from p2pledger.sim.workload import Workload

T = TypeVar("T")

ATTEMPTS = 150
"""The default limit on the number of runs."""
PAUSE_MS = 200
"""The length to which idle periods are cut. It is enough to commit a block on a good network."""
ENLARGED_MAX = 16
"""How many of the last random numbers are raised, one per run, in the hope that earlier rounds become unnecessary."""


def shrink(
    plan: Plan,
    workload: Callable[[], Workload] | None = None,
    attempts: int = ATTEMPTS,
    progress: Callable[[], object] = lambda: None,
) -> Failure:
    """Return the failure of the smallest plan that shows the same bug as `plan`. Its `plan` attribute is that plan.

    `workload` creates a new workload for each run; the default is the one that the plan names. `progress` is called
    after each of at most `attempts` further runs. Raises InvalidInput if `plan` itself does not fail.
    """
    first = _failure_of(plan, workload)
    if first is None or first.plan is None:
        raise _nothing_to_shrink(plan)
    smallest = first

    def shows_the_bug(candidate: Plan) -> bool:
        nonlocal smallest
        progress()
        with suppress(InvalidInput):
            failure = _failure_of(candidate, workload)
            if failure is None or failure.finding.cause != first.finding.cause:
                return False
            # The transactions that test progress cannot be removed, so a plan that needs them is no simpler.
            if smallest.has_probed or not failure.has_probed:
                smallest = failure
                return True
        return False

    _Shrinker(first.plan, shows_the_bug, attempts, lambda: smallest.recorded).run()
    return smallest


def _failure_of(plan: Plan, workload: Callable[[], Workload] | None) -> Failure | None:
    try:
        run_plan(plan, workload() if workload else None)
    except Failure as failure:
        return failure
    return None


def _nothing_to_shrink(plan: Plan) -> InvalidInput:
    return InvalidInput(f"the plan of seed {plan.seed} breaks no invariant: there is nothing to shrink")


def fails(plan: Plan, workload: Callable[[], Workload] | None = None) -> bool:
    """Return whether running this plan violates an invariant."""
    try:
        run_plan(plan, workload() if workload else None)
    except InvariantBroken:
        return True
    return False


def shrunk(plan: Plan, attempts: int = ATTEMPTS, still_fails: Callable[[Plan], bool] = fails) -> Plan:
    """Return the smallest failing plan found in `attempts` tries. Raises InvalidInput if `plan` itself does not fail.

    With your own `still_fails`, there is no record of what the runs submitted, so operations are not shrunk.
    """
    if still_fails is fails:
        return shrink(plan, attempts=attempts).plan or plan
    if not still_fails(plan):
        raise _nothing_to_shrink(plan)
    return _Shrinker(plan, still_fails, attempts, list).run()


class _OutOfAttempts(Exception):
    pass


class _Shrinker:
    """A greedy search. Each pass tries simpler variants of the best plan so far, and keeps those that still fail."""

    def __init__(
        self, plan: Plan, fails: Callable[[Plan], bool], attempts: int, recorded: Callable[[], Sequence[Plan]]
    ) -> None:
        self._plan = plan
        self._fails = fails
        self._attempts = attempts
        self._recorded = recorded
        self._tried = {plan.to_json()}

    def run(self) -> Plan:
        with suppress(_OutOfAttempts):
            before = None
            while before != self._plan:
                before = self._plan
                self._spell_out()
                self._remove_faults()
                self._remove_rounds()
                self._remove_instructions()
                self._postpone_last_round()
                self._enlarge_operations()
                self._close_gaps()
                self._simplify_operations()
                self._shorten_faults()
        return self._plan

    def _try(self, **changes: Any) -> bool:
        return self._accepts(replace(self._plan, **changes))

    def _accepts(self, candidate: Plan) -> bool:
        text = candidate.to_json()
        if text in self._tried:
            return False
        if len(self._tried) > self._attempts:
            raise _OutOfAttempts
        self._tried.add(text)
        if not self._fails(candidate):
            return False
        self._plan = candidate
        return True

    def _spell_out(self) -> None:
        """Replace chance by lists of rounds and faults, from which single items can then be removed."""
        recorded = [self._plan, *self._recorded()][-2:]
        calm = [
            replace(plan, faults=Faults(), liars={}, cut=(), mishaps=(), changes=(), tidy=(), eclipse="")
            for plan in recorded
        ]
        for candidate in (*calm, *reversed(self._recorded())):
            if self._accepts(candidate):
                return

    def _remove_faults(self) -> None:
        self._try(heights=0)
        self._try(eclipse="")
        self._try(parameters=Plan(0).parameters)
        self._reduce(sorted(self._plan.liars.items()), lambda kept: self._try(liars=dict(kept)))
        for name in ("cut", "mishaps", "changes", "tidy"):
            self._reduce(getattr(self._plan, name), lambda kept, name=name: self._try(**{name: tuple(kept)}))  # type: ignore[misc]
        self._reduce(_fault_groups(self._plan.faults), lambda kept: self._try(faults=_faults_of(kept)))

    def _remove_rounds(self) -> None:
        if self._plan.steps is None:
            self._lower(self._plan.rounds, lambda rounds: self._try(rounds=rounds))
            return
        self._try(probes=())
        if self._plan.steps_include_setup:
            self._try(steps_include_setup=False, rounds=0)  # Otherwise later rounds could stand in for removed steps.
        self._reduce(self._plan.steps, lambda kept: self._try(steps=tuple(kept)))

    def _remove_instructions(self) -> None:
        self._reduce(_clauses(self._plan.script), lambda kept: self._try(script=sum(kept, ())))

    def _postpone_last_round(self) -> None:
        """Remove a fault that only delays the last round, and submit that round after the other faults instead."""
        clauses, steps = _clauses(self._plan.script), self._plan.steps
        if not steps or len(clauses) < 2:
            return
        for position in range(len(clauses)):
            script = sum((*clauses[:position], *clauses[position + 1 :]), ())
            last = replace(steps[-1], at_ms=_end_ms(script) + PAUSE_MS)
            if last.at_ms > steps[-1].at_ms and self._try(script=script, steps=(*steps[:-1], last)):
                return

    def _enlarge_operations(self) -> None:
        """Remove all rounds before one of the last two, and raise one of its numbers to the maximum instead."""
        steps = self._plan.steps or ()
        places = [
            (position, at) for position in range(1, len(steps))[-2:] for at in range(len(steps[position].choices))
        ]
        for position, at in reversed(places[-ENLARGED_MAX:]):
            step = replace(steps[position], choices=_with(steps[position].choices, at, LARGEST))
            if self._try(steps=(step, *steps[position + 1 :])):
                self._spell_out()  # This replaces LARGEST by the number that was drawn, which can be lowered again.
                return

    def _close_gaps(self) -> None:
        """Move everything after an idle period forward."""
        times = sorted({0, *(step.at_ms for step in self._plan.steps or ()), *_times(self._plan.script)})
        for before, after in reversed(list(pairwise(times))):
            if after - before > PAUSE_MS:
                self._accepts(_moved(self._plan, after, after - before - PAUSE_MS))

    def _simplify_operations(self) -> None:
        for position in range(len(self._plan.steps or ())):
            self._simplify_step(position)
        for position in range(len(self._plan.probes)):
            self._simplify_probe(position)

    def _simplify_step(self, position: int) -> None:
        def step() -> Step:
            return (self._plan.steps or ())[position]

        def attempt(**changes: Any) -> bool:
            return self._try(steps=_with(self._plan.steps or (), position, replace(step(), **changes)))

        attempt(seed=0)
        self._lower_choices(lambda: step().choices, lambda choices: attempt(choices=choices))

    def _simplify_probe(self, position: int) -> None:
        self._lower_choices(
            lambda: self._plan.probes[position],
            lambda choices: self._try(probes=_with(self._plan.probes, position, choices)),
        )

    def _lower_choices(self, current: Callable[[], Choices], attempt: Callable[[Choices], bool]) -> None:
        if not any(current()) or attempt(()):
            return
        for at, choice in enumerate(current()):
            if isinstance(choice, int) and choice <= RANGE_MAX:
                self._lower(choice, lambda value, at=at: attempt(_with(current(), at, value)))  # type: ignore[misc]
            else:
                attempt(_with(current(), at, 0))

    def _shorten_faults(self) -> None:
        for at, instruction in enumerate(self._plan.script):
            for_ms = getattr(instruction, "for_ms", None) or 0
            while for_ms >= 2 * PAUSE_MS:
                for_ms //= 2
                if not self._try(
                    script=_with(self._plan.script, at, msgspec.structs.replace(instruction, for_ms=for_ms))
                ):
                    break

    @staticmethod
    def _reduce(items: Sequence[T], attempt: Callable[[list[T]], bool]) -> None:
        """Remove as many items as possible: first all of them, then halves, and so on down to single items."""
        kept, size = list(items), len(items)
        while size:
            end = len(kept)
            while end > 0:  # From the back, because what follows the failure is the least likely to matter.
                start = max(0, end - size)
                if attempt(kept[:start] + kept[end:]):
                    del kept[start:end]
                end = start
            size = 0 if size == 1 else min(len(kept), (size + 1) // 2)

    @staticmethod
    def _lower(value: int, attempt: Callable[[int], bool]) -> None:
        """Search for the smallest number below `value` that works, trying 0 and 1 before bisecting."""
        low = 0
        while low < value:
            middle = low if low < 2 else (low + value) // 2
            if attempt(middle):
                value = middle
            else:
                low = middle + 1


def _with(items: Sequence[T], position: int, item: T) -> tuple[T, ...]:
    return (*items[:position], item, *items[position + 1 :])


def _fault_groups(faults: Faults) -> list[dict[str, Any]]:
    """Return the faults that differ from the defaults. A probability stays together with the write that it aims at."""
    aims = {"crash_aimed": "crash_at", "isolate": "isolate_at"}
    groups: dict[str, dict[str, Any]] = {}
    for item in fields(faults):
        if getattr(faults, item.name) != item.default:
            groups.setdefault(aims.get(item.name, item.name), {})[item.name] = getattr(faults, item.name)
    return list(groups.values())


def _faults_of(groups: Sequence[dict[str, Any]]) -> Faults:
    return Faults(**{name: value for group in groups for name, value in group.items()})


def _clauses(script: Sequence[Instruction]) -> list[tuple[Instruction, ...]]:
    """Split a script into its actions, each together with the triggers before it."""
    clauses: list[tuple[Instruction, ...]] = [()]
    for instruction in script:
        clauses[-1] += (instruction,)
        if not isinstance(instruction, Trigger):
            clauses.append(())
    return [clause for clause in clauses if clause]


def _times(script: Sequence[Instruction]) -> Iterator[int]:
    return (instruction.ms for instruction in script if isinstance(instruction, AtTime))


def _end_ms(script: Sequence[Instruction]) -> int:
    """Return the time at which the last fault of a timed script ends."""
    now_ms = end_ms = 0
    for instruction in script:
        now_ms = instruction.ms if isinstance(instruction, AtTime) else now_ms
        end_ms = max(end_ms, now_ms + (getattr(instruction, "for_ms", None) or 0))
    return end_ms


def _moved(plan: Plan, since_ms: int, by_ms: int) -> Plan:
    """Return a plan in which everything from `since_ms` on happens `by_ms` earlier."""

    def moved(ms: int) -> int:
        return ms - by_ms if ms >= since_ms else ms

    steps = plan.steps and tuple(replace(step, at_ms=moved(step.at_ms)) for step in plan.steps)
    script = [AtTime(moved(one.ms)) if isinstance(one, AtTime) else one for one in plan.script]
    return replace(plan, steps=steps, script=script)

"""Ask the upstream server once for what the patients of a list each need, such as their diagnoses or merge links.

Lookups of one kind gather until every patient's step waits for a bundle. So nothing is fetched that would not have
been, and nobody gets an answer that was asked for before it was needed. Whatever a bundle does not settle beyond doubt
is looked up for its patient alone.
"""

from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeVar

import trio

from p2pledger.client.concurrency import gather
from p2pledger.gateway.search.definitions import patient_filter
from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.memory import reserve, separate_account

T = TypeVar("T")
K = TypeVar("K")
_PATIENTS_AT_ONCE = 20
_PATIENTS_MIN = 8
"""The lookups of fewer patients are faster side by side."""
_LISTS_MAX = 4
"""A bundle may find as many records as this many single lists may. Beyond that it saves few requests."""
_QUIET_TURNS = 4
"""A step that waits may have just started tasks for other lookups, which begin within so many turns of the loop."""
_WAIT_S = 1.0
"""How long a bundle waits for further patients, and then for its answer. One patient's slow chart must not use up the
time of the others.
"""


@dataclass(slots=True)
class _Bundle:
    wanted: set[Any] = field(default_factory=set)
    found: Mapping[Any, Any] = field(default_factory=dict)
    done: trio.Event = field(default_factory=trio.Event)


@dataclass(slots=True)
class _Group:
    """The steps of one list, each of which works on one patient."""

    gathering: dict[Hashable, _Bundle] = field(default_factory=dict)
    failed: set[Hashable] = field(default_factory=set)
    """The kinds of lookups that are no longer bundled."""
    waits: dict[int, list[_Bundle]] = field(default_factory=dict)
    """For each running step that is worth waiting for, the bundles that it has joined."""
    changed: trio.Event = field(default_factory=trio.Event)

    def notify(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    async def run(self, place: int, step: Callable[[], Awaitable[T]]) -> T:
        outer, self.waits[place] = _step.set((self, place)), []
        try:
            return await step()
        finally:
            _step.reset(outer)
            self.waits.pop(place, None)
            self.notify()

    async def send(self, kind: Hashable, fetch: Callable[[Sequence[K]], Awaitable[Mapping[K, T]]]) -> None:
        """Send the gathering bundle of this kind when no further step can join it."""
        bundle = self.gathering[kind]
        try:
            await self._until_all_wait()
            del self.gathering[kind]
            with trio.move_on_after(_WAIT_S), suppress(RequestError):
                bundle.found = await fetch(sorted(bundle.wanted))
        finally:
            if not bundle.found:
                self.failed.add(kind)
            bundle.done.set()

    async def _until_all_wait(self) -> None:
        with trio.move_on_after(_WAIT_S):
            quiet_turns = 0
            while quiet_turns < _QUIET_TURNS:
                quiet_turns = 0 if self._busy() else quiet_turns + 1
                await (trio.lowlevel.checkpoint() if quiet_turns else self.changed.wait())
        for place in self._busy():  # Nobody waits for a slow step twice.
            del self.waits[place]

    def _busy(self) -> list[int]:
        return [place for place, joined in self.waits.items() if all(one.done.is_set() for one in joined)]


_step: ContextVar[tuple[_Group, int] | None] = ContextVar("bundled_lookups", default=None)


async def gather_bundled(steps: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run a step for each patient as `gather` does, and bundle their lookups."""
    if len(steps) >= _PATIENTS_MIN:
        group = _Group()
        steps = [partial(group.run, place, step) for place, step in enumerate(steps)]
    return await gather(steps, _PATIENTS_AT_ONCE) if steps else []


async def in_bundle(kind: Hashable, wanted: K, fetch: Callable[[Sequence[K]], Awaitable[Mapping[K, T]]]) -> T | None:
    """Return a step's share of what `fetch` finds for several, or None if the step must look it up alone."""
    if (step := _step.get()) is None or kind in step[0].failed:
        return None
    group, place = step
    is_first, bundle = kind not in group.gathering, group.gathering.setdefault(kind, _Bundle())
    bundle.wanted.add(wanted)
    group.waits.get(place, []).append(bundle)
    group.notify()
    await (group.send(kind, fetch) if is_first else bundle.done.wait())
    return bundle.found.get(wanted)


async def lists_of(upstream: Upstream, kind: str, patients: Sequence[str]) -> dict[str, UpstreamResult]:
    """Return all records of a type for each patient who has at most `upstream.records_max`. Raises RequestError."""
    # Where a type is searched by category, each patient's own records say which further categories to ask for.
    if patient_filter(kind, "")[0] != "patient" or kind in upstream.traits.required_categories:
        return {}
    with separate_account():
        wider = replace(upstream, records_max=min(len(patients), _LISTS_MAX) * upstream.records_max)
        found = await wider.find((kind,), [("patient", ",".join(patients))])
    lists: dict[str, list[ExtractedResource]] = {patient: [] for patient in patients}
    for item in found.items:
        owners = upstream.owners(item)
        # A Bundle's security labels count for all its records, and could stem from another patient's.
        if len(owners) != 1 or not owners <= lists.keys() or "meta" in item.around:
            return {}
        lists[min(owners)].append(item)
    # A server that took the list for one id would find nothing, and the records would lose inherited labels.
    if sum(map(bool, lists.values())) > 1:
        upstream.types_with_patient_lists.add(kind)
    if found.warnings or (len(patients) > 1 and kind not in upstream.types_with_patient_lists):
        return {}
    reserve(sum(len(item.data) for item in found.items))
    return {patient: UpstreamResult(items) for patient, items in lists.items() if len(items) <= upstream.records_max}

"""Ask the upstream server once for what the patients of a list each need, such as their diagnoses or merge links.

While one lookup is under way, those of the same kind gather for the next. So nothing is fetched that would not have
been, and nobody gets an answer that was asked for before it was needed. Whatever a bundle does not settle beyond doubt
is looked up for its patient alone.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

import trio

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.search.definitions import patient_filter
from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.http.errors import RequestError
from p2pledger.http.memory import reserve, separate_account

T = TypeVar("T")
_PATIENTS_MIN = 8
"""The lookups of fewer patients are faster side by side."""
_LISTS_MAX = 4
"""A bundle may find as many records as this many single lists may. Beyond that it saves few requests."""
_WAIT_S = 1.0
"""How long a lookup waits for a bundle, so that one patient's slow chart does not use up the time of the others."""


@dataclass(slots=True)
class _Bundle:
    patients: set[str] = field(default_factory=set)
    found: Mapping[str, Any] = field(default_factory=dict)


@dataclass(slots=True)
class _Queue:
    turn: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)
    gathering: _Bundle = field(default_factory=_Bundle)
    has_failed: bool = False


_queues: ContextVar[defaultdict[Hashable, _Queue] | None] = ContextVar("bundled_lookups", default=None)


@contextmanager
def bundling(patients: int) -> Iterator[None]:
    """Bundle the lookups of the tasks that the block starts for so many patients."""
    outer = _queues.set(defaultdict(_Queue) if patients >= _PATIENTS_MIN else None)
    try:
        yield
    finally:
        _queues.reset(outer)


async def in_bundle(
    kind: Hashable, patient: str, fetch: Callable[[Sequence[str]], Awaitable[Mapping[str, T]]]
) -> T | None:
    """Return a patient's share of what `fetch` finds for several, or None if she must be looked up alone."""
    queues = _queues.get()
    if queues is None or (queue := queues[kind]).has_failed:
        return None
    bundle = queue.gathering
    bundle.patients.add(patient)
    with trio.move_on_after(_WAIT_S), suppress(RequestError):
        async with queue.turn:
            if bundle is queue.gathering and not queue.has_failed:
                queue.gathering = _Bundle()
                try:
                    bundle.found = await fetch(sorted(bundle.patients))
                finally:
                    queue.has_failed = not bundle.found
    return bundle.found.get(patient)


async def lists_of(upstream: Upstream, kind: str, patients: Sequence[str]) -> dict[str, UpstreamResult]:
    """Return all records of a type for each patient who has at most `upstream.records_max`. Raises RequestError."""
    if patient_filter(kind, "")[0] != "patient":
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

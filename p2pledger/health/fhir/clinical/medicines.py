"""Reconcile prescriptions and statements into one row for each drug. Disagreements are shown, and never resolved."""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.health.fhir.clinical.codes import CODES
from p2pledger.health.fhir.clinical.drug_names import drug_identity
from p2pledger.health.fhir.clinical.elements import span_ms, text, texts
from p2pledger.health.fhir.clinical.status import is_current
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.durations import DAY_MS

_STATED = ("authoredOn", "dateAsserted", "effectiveDateTime", "effectivePeriod.start")
_ENDS = ("effectivePeriod.end", "dosageInstruction.timing.repeat.boundsPeriod.end")
_RECENT_MS = 90 * DAY_MS


@dataclass(frozen=True, slots=True, eq=False)
class MedicineRecord:
    """A MedicationRequest or MedicationStatement."""

    resource: Resource
    hospital: str
    medication: Resource | None
    """The Medication that it refers to."""


def reconcile(records: Sequence[MedicineRecord], now_ms: int) -> list[list[MedicineRecord]]:
    """Return a row for each current drug: its current records, newest first, then the stops that contradict them."""
    rows = []
    for group in _by_drug(records):
        group.sort(key=lambda one: _last_ms(one, _STATED, now_ms)[0], reverse=True)
        current = [one for one in group if is_current(one.resource, now_ms)]
        stops = (one for one in group if one not in current and _is_stop(one.resource))
        row = [*current, *(stop for stop in stops if any(_may_be_newer(stop, one, now_ms) for one in current))]
        rows += [row] if row else []
    return rows


def unmatched_stops(records: Sequence[MedicineRecord], now_ms: int) -> list[MedicineRecord]:
    """Return the newest stop of each drug that has no row, if it could be about a listed drug under another name."""
    current = [one for one in records if is_current(one.resource, now_ms)]
    found = list[MedicineRecord]()
    for group in (some for some in _by_drug(records) if {*some}.isdisjoint(current)):
        stops = [one for one in group if any(_may_concern(one, other, now_ms) for other in current)]
        found += sorted(stops, key=lambda one: _last_ms(one, _STATED, now_ms)[0])[-1:]
    return found


def _may_concern(stop: MedicineRecord, current: MedicineRecord, now_ms: int) -> bool:
    """A hospital's old prescriptions are left out, because many systems mark every finished one as stopped."""
    is_own_order = stop.hospital == current.hospital and stop.resource["resourceType"] == "MedicationRequest"
    is_old = _last_ms(stop, (*_STATED, *_ENDS), now_ms)[1] < now_ms - _RECENT_MS
    is_halted = text(stop.resource, "status") in CODES["halted"]
    return is_halted and not (is_own_order and is_old) and _may_be_newer(stop, current, now_ms)


def _by_drug(records: Sequence[MedicineRecord]) -> list[list[MedicineRecord]]:
    identities = [drug_identity(one.resource, one.medication) for one in records]
    parents = {key: key for one in identities for key in one.keys}

    def root(key: str) -> str:
        while parents[key] != key:
            key = parents[key]
        return key

    for identity in (one for one in identities if one.keys):
        for key in (*identity.keys, *(one for one in identity.aliases if one in parents)):
            parents[root(key)] = root(identity.keys[0])
    groups = defaultdict[str | int, list[MedicineRecord]](list)
    for place, (record, identity) in enumerate(zip(records, identities, strict=True)):
        groups[root(identity.keys[0]) if identity.keys else place].append(record)
    return list(groups.values())


def _is_stop(resource: Resource) -> bool:
    """Return whether an ended record says that the drug is not taken. A completed prescription may just be used up."""
    status = text(resource, "status")
    return status in CODES["halted"] or (status == "completed" and resource["resourceType"] == "MedicationStatement")


def _may_be_newer(stop: MedicineRecord, current: MedicineRecord, now_ms: int) -> bool:
    """Return whether a stop may have happened after a current record was written."""
    written_ms = _last_ms(current, _STATED, now_ms)[0]
    stated_ms, ended_ms = _last_ms(stop, _STATED, now_ms)[1], _last_ms(stop, _ENDS, now_ms)[1]
    if stated_ms > written_ms or stated_ms == ended_ms == -math.inf:
        return True
    if stop.hospital == current.hospital:  # A change of dose ends one prescription on the day that it starts the next.
        return ended_ms > written_ms + DAY_MS
    if ended_ms > -math.inf or "dateAsserted" in stop.resource or text(stop.resource, "status") == "not-taken":
        return ended_ms > written_ms
    # The record says when the drug was started, but not when it was stopped.
    updated = span_ms(stop.resource, "meta.lastUpdated")
    return updated is None or updated[1] > written_ms


def _last_ms(record: MedicineRecord, paths: Sequence[str], now_ms: int) -> tuple[float, float]:
    """Return the start and end of the last date at these paths that is not in the future."""
    spans = (span_ms({"date": one}, "date") for one in texts(record.resource, *paths))
    return max((one for one in spans if one is not None and one[0] <= now_ms), default=(-math.inf, -math.inf))

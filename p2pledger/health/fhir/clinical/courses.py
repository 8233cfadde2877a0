"""Work out when a course of treatment ends, from its dates, its durations or its supply."""

from dataclasses import dataclass
from itertools import groupby
from typing import Literal

from p2pledger.health.fhir.clinical.elements import number, objects, span_ms, text, texts
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.durations import DAY_MS

_DAYS = {"s": 1 / 86_400, "min": 1 / 1440, "h": 1 / 24, "d": 1, "wk": 7, "mo": 31, "a": 366}
_UNITS = {"second": "s", "minute": "min", "hour": "h", "day": "d", "week": "wk", "month": "mo", "year": "a"}
_STARTS = ("effectivePeriod.start", "effectiveDateTime", "dispenseRequest.validityPeriod.start", "authoredOn")


@dataclass(frozen=True, slots=True)
class CourseEnd:
    """When a medicine is last taken."""

    end_ms: float
    basis: Literal["course", "supply", "some steps"]
    """With `some steps`, other steps of the dosage have no end."""


def course_end(order: Resource) -> CourseEnd | None:
    """Return the end of a prescription or statement, or None if it gives no way to tell."""
    if stated := span_ms(order, "effectivePeriod.end"):
        return CourseEnd(stated[1], "course")
    start = span_ms(order, *_STARTS, "dateAsserted")
    ends = _step_ends(order, start[1] if start else None)
    known = [one for one in ends if one is not None]
    if known and len(known) == len(ends):
        return CourseEnd(max(known), "course")
    supply = _supply_end(order, start[1] if start else None)
    if supply is not None:
        return CourseEnd(max([supply, *known]), "supply")
    return CourseEnd(max(known), "some steps") if known else None


def dosages_of(order: Resource) -> list[Resource]:
    """Return the steps of a dosage in the order in which they are taken."""
    return sorted(objects(order, "dosageInstruction", "dosage"), key=lambda one: number(one, "sequence") or 0)


def _step_ends(order: Resource, start_ms: float | None) -> list[float | None]:
    """Return the end of each step. Steps without a number count as consecutive, which gives the latest possible end."""
    found = list[float | None]()
    for _, steps in groupby(enumerate(dosages_of(order)), lambda one: text(one[1], "sequence") or one[0]):
        ends = [_step_end(step, start_ms) for _, step in steps]
        start_ms = max((one for one in ends if one is not None), default=start_ms)
        found += ends
    return found


def _step_end(dosage: Resource, start_ms: float | None) -> float | None:
    repeat = next(iter(objects(dosage, "timing.repeat")), None)
    if repeat is None:
        events = [span for one in texts(dosage, "timing.event") if (span := span_ms({"at": one}, "at"))]
        return max((end for _, end in events), default=None)
    if stated := span_ms(repeat, "boundsPeriod.end"):
        return stated[1]
    own_start, length_ms = span_ms(repeat, "boundsPeriod.start"), _length_ms(repeat)
    start_ms = own_start[1] if own_start else start_ms
    return None if start_ms is None or not length_ms else start_ms + length_ms


def _length_ms(repeat: Resource) -> float:
    if bounds := objects(repeat, "boundsDuration", "boundsRange.high"):
        return _duration_ms(bounds[0])
    period_ms = _ms(number(repeat, "periodMax", "period"), text(repeat, "periodUnit"))
    if count := number(repeat, "countMax", "count"):
        return count / (number(repeat, "frequency") or 1) * period_ms
    # `duration` is meant for one dose, but one that is longer than the period can only be that of the course.
    duration_ms = _ms(number(repeat, "durationMax", "duration"), text(repeat, "durationUnit"))
    return duration_ms if 0 < period_ms < duration_ms else 0


def _supply_end(order: Resource, start_ms: float | None) -> float | None:
    supply_ms = sum(map(_duration_ms, objects(order, "dispenseRequest.expectedSupplyDuration")))
    if supply_ms and start_ms is not None:
        return start_ms + supply_ms * (1 + (number(order, "dispenseRequest.numberOfRepeatsAllowed") or 0))
    validity = span_ms(order, "dispenseRequest.validityPeriod.end")
    return validity[1] if validity else None


def _duration_ms(duration: Resource) -> float:
    return _ms(number(duration, "value"), text(duration, "code", "unit"))


def _ms(amount: float | None, unit: str) -> float:
    return (amount or 0) * _DAYS.get(_UNITS.get(unit.lower().removesuffix("s"), unit), 0) * DAY_MS

"""Say how to search for the records that pass labels to others by referring to them, such as a result's report.

Where a server has no such search and a chart is too long to list, `narrowed` says where in the chart to look instead.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, timedelta
from itertools import pairwise

from p2pledger.fhir.code_tables import codings
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.search.definitions import PARAMETERS, values_at
from p2pledger.gateway.search.references import any_of
from p2pledger.gateway.upstream.traits import USUAL_CATEGORIES, ServerTraits

Filters = tuple[tuple[str, str], ...]

REFERRERS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "Observation": {"DiagnosticReport": ("result",), "Observation": ("has-member", "derived-from", "focus")},
    "Encounter": {"Condition": ("encounter",)},
    "ServiceRequest": {
        **dict.fromkeys(("Observation", "DiagnosticReport", "Procedure", "Encounter", "Appointment"), ("based-on",)),
        "ImagingStudy": ("basedon",),
        "Specimen": (),
    },
    "Specimen": dict.fromkeys(("Observation", "DiagnosticReport", "ServiceRequest"), ("specimen",)),
    "ImagingStudy": {"Observation": ("derived-from",), "DiagnosticReport": ()},
    "Appointment": {"Encounter": ("appointment",)},
    "Media": {
        "DiagnosticReport": ("media",),
        "Observation": ("derived-from",),
        "Condition": ("evidence-detail",),
        "DocumentReference": ("related",),
    },
}
"""For each type, the types that can pass labels to it by referring to it, with the R4 search parameters that find such
references. Where R4 has none, the patient's records of that type are listed.
"""
_MARGIN = timedelta(days=2)
"""How far the date of a report or panel may lie from that of its results. Both are dated by their specimen."""
_PERIODS_MAX = 8


def categories_of(item: ExtractedResource) -> tuple[str, ...]:
    """Return the codes of a record's categories."""
    return tuple(code for _, code in codings(item.resource.get("category")))


def narrowed(kind: str, targets: Sequence[ExtractedResource], traits: ServerTraits) -> list[list[Filters]]:
    """Return ways to find the records of one type that probably refer to the targets, which are all of one type.

    Each way is a list of searches. A later way is narrower, and is for a chart in which the one before finds too much.
    """
    if targets[0].resource_type != "Observation":
        if kind != "Observation":
            return [[()]]
        # Vital signs fill long charts, and have no specimen and hardly ever an order.
        known = traits.required_categories.get(kind) or USUAL_CATEGORIES[kind]
        others = {code for some in known for code in some.split(",")} - {"vital-signs"}
        return [[(("category", ",".join(sorted(others))),)]]
    categories = [item.derived(categories_of) for item in targets]
    by_category: Filters = ()
    if kind == "Observation" and all(categories):
        by_category = (("category", any_of(sorted({code for some in categories for code in some}))),)
    days = [_day(item) for item in targets]
    if None in days:
        return [[by_category]]
    by_date = [(*by_category, *period) for period in _periods(sorted({*filter(None, days)}))]
    return [[by_category], by_date] if by_category else [by_date]


def _day(item: ExtractedResource) -> date | None:
    """Return the day by which the parameter `date` finds an observation."""
    for value in PARAMETERS["Observation"]["date"].values(item.resource):
        with suppress(ValueError):
            day = date.fromisoformat(str(next(values_at(value, ["start"]), value))[:10])
            return day if date.min + _MARGIN < day < date.max - _MARGIN else None
    return None


def _periods(days: Sequence[date]) -> Iterator[Filters]:
    """Cover these days with a few periods, by leaving out the longest gaps between them."""
    gaps = sorted(((after - before, at) for at, (before, after) in enumerate(pairwise(days), 1)), reverse=True)
    cuts = sorted(at for gap, at in gaps[: _PERIODS_MAX - 1] if gap > 2 * _MARGIN)
    for first, end in pairwise([0, *cuts, len(days)]):
        yield ("date", f"ge{days[first] - _MARGIN}"), ("date", f"le{days[end - 1] + _MARGIN}")

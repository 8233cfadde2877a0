"""Say how to search for the records that pass labels to others by referring to them, such as a result's report.

Where a server has no such search and a chart is too long to list, `narrowed` says where in the chart to look instead.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, timedelta
from functools import cache
from itertools import pairwise

from p2pledger.gateway.search.definitions import PARAMETERS, values_at
from p2pledger.gateway.search.references import any_of
from p2pledger.gateway.upstream.traits import USUAL_CATEGORIES, ServerTraits
from p2pledger.health.fhir.code_systems import LOINC
from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.default_codes import sensitive_loinc_codes
from p2pledger.health.fhir.inheritance import Link
from p2pledger.health.fhir.spans import ExtractedResource

Filters = tuple[tuple[str, str], ...]
Searches = Sequence[Filters]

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
ALL_REFERRERS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    **REFERRERS,
    "Condition": {"Encounter": ("diagnosis", "reason-reference")},
    "Procedure": {"Encounter": ("diagnosis", "reason-reference")},
    "DocumentReference": {"DocumentReference": ("relatesto",), "Procedure": ()},
    "Composition": {"Composition": ("related-ref",), "Procedure": ()},
    "DiagnosticReport": {"Procedure": ()},
    "Goal": {"CarePlan": ("goal",)},
}
"""The same, and the references that pass on only an exclusion (`fhir.belonging`)."""
_ID = re.compile(r"(?!\.+$)[\w.-]{1,256}")
_TYPE = re.compile(r"[A-Z][A-Za-z]{1,63}")
_TARGET_TYPES: Mapping[str, tuple[str, ...]] = {
    "appointment": ("Appointment",),
    "basedOn": ("ServiceRequest", "MedicationRequest", "CarePlan"),
    "context": ("Encounter", "EpisodeOfCare"),
    "encounter": ("Encounter",),
    "episodeOfCare": ("EpisodeOfCare",),
    "imagingStudy": ("ImagingStudy",),
    "medicationReference": ("Medication",),
    "result": ("Observation",),
    "specimen": ("Specimen",),
}
"""Where to look for the target of a reference that gives no type, by the name of its element."""
_COMMON_TYPES = (
    *("AllergyIntolerance", "CarePlan", "CareTeam", "Claim", "Condition", "Coverage", "Device", "DiagnosticReport"),
    *("DocumentReference", "Encounter", "ExplanationOfBenefit", "Goal", "ImagingStudy", "Immunization", "Observation"),
    *("MedicationAdministration", "MedicationRequest", "MedicationStatement", "Procedure", "ServiceRequest"),
)
"""Where to look if the element does not tell."""
_MARGINS = (timedelta(days=31), timedelta(days=2))
"""How far from a result its reports and panels are looked for. Both should be dated by their specimen."""
_PERIODS_MAX = 8
_WITH_SENSITIVE_PANELS = frozenset({"laboratory", "social-history", "survey"})
_CODES_AT_ONCE = 100
"""The most codes in one search. A hundred keep the URL below 4 KiB."""


def types_of(link: Link) -> Sequence[str]:
    """Return the types among which to look for a link's target. There are none if it can name no record."""
    if "|" not in link.name and not _ID.fullmatch(link.name):
        return ()
    if link.kind is None:
        return _TARGET_TYPES.get(link.element, _COMMON_TYPES)
    return (link.kind,) if _TYPE.fullmatch(link.kind) else ()


def categories_of(item: ExtractedResource) -> tuple[str, ...]:
    """Return the codes of a record's categories."""
    return tuple(code for _, code in codings(item.resource.get("category")))


def narrowed(kind: str, targets: Sequence[ExtractedResource], traits: ServerTraits) -> list[list[Searches]]:
    """Return the parts of a chart that may have records of one type which refer to the targets, all of one type.

    Each part comes with ways to search it. A later way is narrower, and is for when the one before finds too much.
    """
    is_result = targets[0].resource_type == "Observation"
    days = [_day(item) for item in targets] if is_result else [None]
    margins = () if None in days else _MARGINS
    dated: list[Searches] = [[*_periods(sorted({*filter(None, days)}), margin)] for margin in margins]
    categories = [item.derived(categories_of) if is_result else () for item in targets]
    if kind != "Observation" or (is_result and not all(categories)):
        return [dated or [[()]]]  # The whole list has been tried.
    own = {code for some in categories for code in some}
    known = traits.required_categories.get(kind) or USUAL_CATEGORIES[kind]
    # Vital signs fill long charts. They have no specimen, hardly ever an order, and no members of other categories.
    others = {code for some in known for code in some.split(",")} - {"vital-signs", *own}
    if is_result and kind in traits.required_categories:  # Each category costs a request.
        others &= _WITH_SENSITIVE_PANELS
    parts = [("category", value) for value in (any_of(sorted(own)), ",".join(sorted(others))) if value]
    return [[[(part,)], *([(part, *period) for period in periods] for periods in dated)] for part in parts]


@cache
def by_sensitive_code() -> Searches:
    """Return the searches for the panels and reports that have a built-in sensitive LOINC code, such as the PHQ-9."""
    codes = [f"{LOINC}|{code}" for code in sensitive_loinc_codes()]
    return [(("code", ",".join(codes[at : at + _CODES_AT_ONCE])),) for at in range(0, len(codes), _CODES_AT_ONCE)]


def _day(item: ExtractedResource) -> date | None:
    """Return the day by which the parameter `date` finds an observation."""
    for value in PARAMETERS["Observation"]["date"].values(item.resource):
        with suppress(ValueError):
            day = date.fromisoformat(str(next(values_at(value, ["start"]), value))[:10])
            return day if date.min + _MARGINS[0] < day < date.max - _MARGINS[0] else None
    return None


def _periods(days: Sequence[date], margin: timedelta) -> Iterator[Filters]:
    """Cover these days with a few periods, by leaving out the longest gaps between them."""
    gaps = sorted(((after - before, at) for at, (before, after) in enumerate(pairwise(days), 1)), reverse=True)
    cuts = sorted(at for gap, at in gaps[: _PERIODS_MAX - 1] if gap > 2 * margin)
    for first, end in pairwise([0, *cuts, len(days)]):
        yield ("date", f"ge{days[first] - margin}"), ("date", f"le{days[end - 1] + margin}")

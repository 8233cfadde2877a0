"""Find a resource's clinical date, which determines the month that the record counts for and the months that it spans.

For every patient-related FHIR R4 resource type, `DATED` lists the date elements, most clinically relevant first.
`python -m tests.support.r4 FOLDER` compares the table with HL7's search parameters (R4 4.0.1, CC0-1.0). The date of a
period is its start, or its end if it has no start. Birth dates are never used, because the month is visible on the
chain.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from p2pledger.health.fhir.correction_tags import former_months
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import Code, InvalidInput, Rejected

DATED: Mapping[str, str] = {
    "Account": "servicePeriod",
    "AdverseEvent": "date detected recordedDate",
    "AllergyIntolerance": "onset recordedDate lastOccurrence reaction.onset",
    "Appointment": "start requestedPeriod created",
    "AppointmentResponse": "start end",
    "AuditEvent": "period recorded",
    "Basic": "created",
    "CarePlan": "period created",
    "CareTeam": "period",
    "ChargeItem": "occurrence enteredDate",
    "Claim": "billablePeriod item.serviced created",
    "ClaimResponse": "created",
    "ClinicalImpression": "effective date",
    "Communication": "sent received",
    "CommunicationRequest": "occurrence authoredOn",
    "Composition": "date event.period",
    "Condition": "onset recordedDate abatement",
    "Consent": "dateTime",
    "Contract": "issued",
    "Coverage": "period",
    "CoverageEligibilityRequest": "serviced created",
    "CoverageEligibilityResponse": "serviced created",
    "DetectedIssue": "identified",
    "Device": "manufactureDate",
    "DeviceRequest": "occurrence authoredOn",
    "DeviceUseStatement": "timing recordedOn",
    "DiagnosticReport": "effective issued",
    "DocumentManifest": "created",
    "DocumentReference": "date context.period",
    "Encounter": "period",
    "EnrollmentRequest": "created",
    "EpisodeOfCare": "period",
    "ExplanationOfBenefit": "billablePeriod item.serviced created",
    "FamilyMemberHistory": "date",
    "Flag": "period",
    "Goal": "start statusDate",
    "GuidanceResponse": "occurrenceDateTime",
    "ImagingStudy": "started series.started",
    "Immunization": "occurrence recorded",
    "ImmunizationEvaluation": "date",
    "ImmunizationRecommendation": "date",
    "Invoice": "date",
    "List": "date",
    "MeasureReport": "period date",
    "Media": "created issued",
    "MedicationAdministration": "effective",
    "MedicationDispense": "whenHandedOver whenPrepared",
    "MedicationRequest": "authoredOn",
    "MedicationStatement": "effective dateAsserted",
    "NutritionOrder": "dateTime",
    "Observation": "effective issued",
    "Procedure": "performed",
    "Provenance": "occurred recorded",
    "QuestionnaireResponse": "authored",
    "RequestGroup": "authoredOn",
    "ResearchSubject": "period",
    "RiskAssessment": "occurrence",
    "Schedule": "planningHorizon",
    "ServiceRequest": "occurrence authoredOn",
    "Specimen": "collection.collected receivedTime",
    "SupplyDelivery": "occurrence",
    "SupplyRequest": "occurrence authoredOn",
    "Task": "executionPeriod authoredOn lastModified",
    "VisionPrescription": "dateWritten created",
}
_OTHERWISE = "effective occurrence date authoredOn created recorded issued period"
_UNDATED = frozenset({"Patient", "Person", "RelatedPerson", "Practitioner", "PractitionerRole", "Organization"})
_ENDS: Mapping[str, str] = {"Condition": "abatement"}
"""The resource types that give their end date in a separate element."""
_KINDS = ("", "DateTime", "Date", "Instant", "Period", "Timing")
"""The suffixes that the name of a choice element such as `effective[x]` can have."""
_OF_SCHEDULES = ("event", "repeat", "boundsPeriod")
MONTH_FIRST, MONTH_LAST = 190001, 299912
"""The earliest and the latest month that a record may have. Records dated outside this range are refused."""


def clinical_date(resource: Resource) -> str | None:
    """Return the resource's clinical date or time as written, or None if it has none.

    Raises Rejected(E_FHIR_INVALID), naming the element, if it is not a valid FHIR date.
    """
    kind = resource["resourceType"]
    if kind in _UNDATED:
        return None
    for path in DATED.get(kind, _OTHERWISE).split():
        for element, found in _values(resource, path.split("."), kind):
            for where, value in _within(found, element):
                return _checked(where, value)
    return None


def months_of(resource: Resource) -> tuple[int, int] | None:
    """Return the first and last month that the resource spans, or None if it has no date.

    A period without an end is ongoing, and a corrected record can keep its `former_months`. Raises like
    `clinical_date` and `month_of`.
    """
    stated, former = _stated_months(resource), former_months(resource)
    return stated if former is None else (former[0], max(*former, *stated or ()))


def _stated_months(resource: Resource) -> tuple[int, int] | None:
    kind = resource["resourceType"]
    if kind in _UNDATED:
        return None
    for path in DATED.get(kind, _OTHERWISE).split():
        found = list(_values(resource, path.split("."), kind))
        dates = [_checked(*one) for element, value in found for one in _within(value, element)]
        if dates:
            ends = list(_values(resource, [_ENDS[kind]], kind)) if kind in _ENDS else []
            ended = [_checked(*one) for element, value in ends for one in _within(value, element)]
            first = min(map(_first_month, dates))
            if any(_goes_on(value) for _, value in found + ends):
                return first, MONTH_LAST
            return first, max(first, *map(_last_month, dates + ended))
    return None


def _checked(element: str, value: object) -> str:
    try:
        instants(value, element)
    except InvalidInput as error:
        raise Rejected(Code.E_FHIR_INVALID, f"{element} is not a FHIR date") from error
    assert isinstance(value, str), "instants accepts only strings"
    return value


def _last_month(date: str) -> int:
    """Return the last month of a date, which is December if the date gives only a year."""
    return min(int(date[:4]) * 100 + int(date[5:7] or 12), MONTH_LAST)


def _goes_on(value: Any) -> bool:
    """Return whether a period, or a period inside a Timing, has a start but no end."""
    if isinstance(value, list):
        return any(map(_goes_on, value))
    if not isinstance(value, dict):
        return False
    return ("start" in value and "end" not in value) or any(_goes_on(value.get(one)) for one in _OF_SCHEDULES)


def month_of(date: str) -> int:
    """Return a date's year and month as one number, such as 202611. A year alone counts as January.

    The month is taken as written, in the date's own time zone. Raises Rejected for a year outside 1900 to 2999.
    """
    try:
        instants(date, "date")
    except InvalidInput as error:
        raise Rejected(Code.E_FHIR_INVALID, "not a FHIR date") from error
    return _first_month(date)


def _first_month(date: str) -> int:
    """Return the `month_of` a date that is known to be valid."""
    month = int(date[:4]) * 100 + int(date[5:7] or 1)
    if not MONTH_FIRST <= month <= MONTH_LAST:
        raise Rejected(Code.E_FHIR_INVALID, f"year {date[:4]} lies outside 1900 to 2999")
    return month


def _values(value: Any, path: list[str], element: str) -> Iterator[tuple[str, Any]]:
    """Yield (element, value) for everything at a path, descending into lists and trying every choice type."""
    if isinstance(value, list):
        for item in value:
            yield from _values(item, path, element)
    elif isinstance(value, dict) and len(path) > 1:
        yield from _values(value.get(path[0]), path[1:], f"{element}.{path[0]}")
    elif isinstance(value, dict):
        for kind in _KINDS:
            found = value.get(path[0] + kind)
            if found is not None:
                yield f"{element}.{path[0]}{kind}", found


def _within(value: Any, element: str) -> Iterator[tuple[str, object]]:
    """Yield (element, date) for a plain date, or for each date in a Period or Timing, starting with the start."""
    if isinstance(value, list):
        for item in value:
            yield from _within(item, element)
    elif not isinstance(value, dict):
        yield element, value
    else:
        for name in ("start", "end", *_OF_SCHEDULES):
            if name in value:
                yield from _within(value[name], f"{element}.{name}")

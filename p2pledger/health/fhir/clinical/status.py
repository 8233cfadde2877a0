"""Decide whether a record still applies. Only a known status ends it: with a missing or unknown one, it stays."""

from p2pledger.health.fhir.clinical.codes import CODES
from p2pledger.health.fhir.clinical.courses import course_end
from p2pledger.health.fhir.clinical.elements import texts
from p2pledger.health.fhir.spans import Resource


def statuses_of(resource: Resource) -> list[str]:
    """Return all of a record's status codes."""
    return texts(resource, "status", "docStatus", "clinicalStatus.coding.code", "verificationStatus.coding.code")


def is_invalid(resource: Resource) -> bool:
    """Return whether a record is wrong, or is about something that did not happen."""
    return not CODES["invalid"].isdisjoint(statuses_of(resource))


def is_current(resource: Resource, now_ms: int) -> bool:
    """Return whether a record applies now. A prescription can be `completed` while the patient is still taking it."""
    statuses = statuses_of(resource)
    has_abated = "clinicalStatus" not in resource and any(name.startswith("abatement") for name in resource)
    if is_invalid(resource) or has_abated or not CODES["ended"].isdisjoint(statuses):
        return False
    if "completed" in statuses and resource["resourceType"] in CODES["endedWhenCompleted"]:
        end = course_end(resource)
        return end is not None and end.end_ms > now_ms
    return True


def is_overdue(order: Resource, now_ms: int) -> bool:
    """Return whether a medicine is still marked as current although its course or its supply has ended."""
    end = course_end(order)
    return end is not None and end.basis != "some steps" and end.end_ms <= now_ms and is_current(order, now_ms)

"""Read what identifies a submission and its documents in IHE MHD."""

from p2pledger.health.fhir.inheritance import identifiers_of
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.spans import Resource


def is_submission_set(resource: Resource) -> bool:
    """Return whether a resource is the List that describes a submission."""
    codes = (one.get("code") for one, _ in objects_in(resource.get("code")))
    return resource.get("resourceType") == "List" and "submissionset" in codes


def unique_id(document: Resource) -> str | None:
    """Return a document's `masterIdentifier` as `system|value`. One that was entered in error has given it up."""
    number = None if document.get("status") == "entered-in-error" else document.get("masterIdentifier")
    return next(identifiers_of({"identifier": number}), None)

"""Assign a resource to a class, such as allergies or laboratory results.

Consents name compartments, and a compartment is a resource class combined with security labels. On the chain it appears
as a handle that reveals neither; custodians and patients interpret handles with the table here. The labels come from
the source's own security labels (`sensitivity`) and from clinical codes (`code_tables`).
"""

from collections.abc import Mapping
from typing import Literal, get_args

from p2pledger.fhir.code_tables import codings
from p2pledger.fhir.spans import Resource

ResourceClass = Literal[
    "allergy", "condition", "medication", "immunization", "vital-signs", "laboratory", "social-history", "observation",
    "procedure", "encounter", "report", "careplan", "device", "document", "billing", "demographics", "directory",
    "other",
]  # fmt: skip
CLASSES: tuple[ResourceClass, ...] = get_args(ResourceClass)

_CLASS_OF: Mapping[str, ResourceClass] = {
    "AllergyIntolerance": "allergy",
    "CarePlan": "careplan",
    "CareTeam": "careplan",
    "Claim": "billing",
    "ClaimResponse": "billing",
    "Composition": "document",
    "Condition": "condition",
    "Coverage": "billing",
    "Device": "device",
    "DeviceRequest": "device",
    "DeviceUseStatement": "device",
    "DiagnosticReport": "report",
    "DocumentReference": "document",
    "Encounter": "encounter",
    "EpisodeOfCare": "encounter",
    "ExplanationOfBenefit": "billing",
    "FamilyMemberHistory": "condition",
    "Goal": "careplan",
    "ImagingStudy": "report",
    "Immunization": "immunization",
    "Location": "directory",
    "Medication": "medication",
    "MedicationAdministration": "medication",
    "MedicationDispense": "medication",
    "MedicationRequest": "medication",
    "MedicationStatement": "medication",
    "Observation": "observation",
    "Organization": "directory",
    "Patient": "demographics",
    "Practitioner": "directory",
    "PractitionerRole": "directory",
    "Procedure": "procedure",
    "RelatedPerson": "demographics",
    "ServiceRequest": "procedure",
}
_OBSERVATIONS: Mapping[str, ResourceClass] = {
    "vital-signs": "vital-signs",
    "laboratory": "laboratory",
    "social-history": "social-history",
}


def class_of(resource: Resource) -> ResourceClass:
    """Return the class of a resource, or `other` if its type is not in the table."""
    kind = _CLASS_OF.get(resource["resourceType"], "other")
    if kind != "observation":
        return kind
    for system, code in codings(resource.get("category")):
        if system and code in _OBSERVATIONS:
            return _OBSERVATIONS[code]
    return kind


def only_class_of(resource_type: str) -> ResourceClass | None:
    """Return the class that consists of exactly this resource type, or None if there is no such class."""
    found = _CLASS_OF.get(resource_type)
    if found is None or found == "observation":
        return None
    return found if list(_CLASS_OF.values()).count(found) == 1 else None

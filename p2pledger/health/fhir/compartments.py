"""Assign a resource to a class, such as allergies or laboratory results.

Consents name compartments, and a compartment is a resource class combined with security labels. On the chain it appears
as a handle that reveals neither; custodians and patients interpret handles with the table here. The labels come from
the source's own security labels (`sensitivity`) and from clinical codes (`code_tables`).
"""

from collections.abc import Mapping
from typing import Literal, get_args

from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.spans import Resource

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
RELATED_CLASSES: Mapping[str, tuple[ResourceClass, ...]] = {
    "Account": ("billing",),
    "AdverseEvent": ("allergy", "condition", "medication"),
    "Appointment": ("encounter",),
    "AppointmentResponse": ("encounter",),
    "BodyStructure": ("condition", "procedure"),
    "ChargeItem": ("billing",),
    "ClinicalImpression": ("condition", "document"),
    "Communication": ("document",),
    "CommunicationRequest": ("document",),
    "CoverageEligibilityRequest": ("billing",),
    "CoverageEligibilityResponse": ("billing",),
    "DetectedIssue": ("allergy", "medication"),
    "DocumentManifest": ("document",),
    "EnrollmentRequest": ("billing",),
    "Flag": ("allergy", "condition"),
    "ImmunizationEvaluation": ("immunization",),
    "ImmunizationRecommendation": ("immunization",),
    "Invoice": ("billing",),
    "List": ("allergy", "condition", "medication"),
    "MeasureReport": ("report",),
    "Media": ("document", "report"),
    "MolecularSequence": ("laboratory", "report"),
    "NutritionOrder": ("allergy", "careplan"),
    "Person": ("demographics",),
    "QuestionnaireResponse": ("document", "observation", "social-history"),
    "RequestGroup": ("careplan", "medication", "procedure"),
    "RiskAssessment": ("condition", "observation"),
    "Schedule": ("encounter",),
    "Specimen": ("laboratory",),
    "SupplyDelivery": ("device", "medication"),
    "SupplyRequest": ("device", "medication"),
    "Task": ("careplan", "medication", "procedure"),
    "VisionPrescription": ("device",),
}
"""For types of the class `other`, the classes whose information they can contain.

Stored records and signed consents fix each type's class, so an Invoice cannot be moved to `billing`. But a patient who
excludes billing means invoices too, so readers get these types only if the related classes are allowed as well.
"""
_OBSERVATIONS: Mapping[str, ResourceClass] = {
    "vital-signs": "vital-signs",
    "laboratory": "laboratory",
    "social-history": "social-history",
}
RESULT_TYPES = frozenset({"Observation", "DiagnosticReport"})
RESULT_CLASSES: tuple[ResourceClass, ...] = (*_OBSERVATIONS.values(), "observation")
"""The types that can have `further_classes`, and the classes that can be among those."""
_SECTION_SYSTEMS = ("v2-0074", "v2/0074", "2.16.840.1.113883.12.74", "HL70074")
_LABORATORY_SECTIONS = frozenset(
    {"BG", "BLB", "CH", "CP", "GE", "HM", "IMM", "MB", "MCB", "MYC", "OSL", "PAR", "PAT", "SP", "SR", "TX", "URN", "VR"}
)
"""The parts of a laboratory among HL7 v2's diagnostic service sections, such as chemistry and haematology."""


def class_of(resource: Resource) -> ResourceClass:
    """Return the class of a resource, or `other` if its type is not in the table."""
    kind = _CLASS_OF.get(resource["resourceType"], "other")
    if kind != "observation":
        return kind
    for system, code in codings(resource.get("category")):
        if system and code in _OBSERVATIONS:
            return _OBSERVATIONS[code]
    return kind


def further_classes(resource: Resource) -> frozenset[ResourceClass]:
    """Return the classes of results that a record belongs to or contains, apart from its own class.

    Stored records and signed consents fix `class_of`, so only restrictions go by these too.
    """
    if resource["resourceType"] not in RESULT_TYPES:
        return frozenset()
    found = _by_categories(resource)
    for one in inside if isinstance(inside := resource.get("contained"), list) else ():
        if isinstance(one, dict) and one.get("resourceType") == "Observation":
            found |= _by_categories(one) or found or {"observation"}
    return frozenset(found - {class_of(resource)})


def _by_categories(resource: Resource) -> set[ResourceClass]:
    found = set[ResourceClass]()
    for system, code in codings(resource.get("category")):
        if code.upper() == "LAB" or (code in _LABORATORY_SECTIONS and system.endswith(_SECTION_SYSTEMS)):
            found.add("laboratory")
        elif code.lower() in _OBSERVATIONS:
            found.add(_OBSERVATIONS[code.lower()])
    return found


def only_class_of(resource_type: str) -> ResourceClass | None:
    """Return the class that consists of exactly this resource type, or None if there is no such class."""
    found = _CLASS_OF.get(resource_type)
    if found is None or found == "observation":
        return None
    return found if list(_CLASS_OF.values()).count(found) == 1 else None

"""List the R4 elements by which a record stems from another. `belonging` follows them through a chart."""

from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import NamedTuple

from p2pledger.health.fhir.inheritance import Link

LETTERS = frozenset({"DocumentReference", "Composition"})


class Tie(Enum):
    """What the target of a reference is to the record that has it."""

    VISIT = auto()
    """Its visit, or the stay that a visit is part of."""
    ORDER = auto()
    """The order that it fulfils or the event that it stems from, whose visit counts because the record names none."""
    SOURCE = auto()
    """What takes it along into a hidden visit, if it names no visit and no record lists it as a part."""
    WHOLE = auto()
    """What it exists for unless a record lists it as a part, as a dose exists for its prescription."""
    MEMBER = auto()
    """One of the results of a report or panel that names no visit, and is hidden if the visits of them all are."""
    VERSION = auto()
    """The letter that it replaces, transforms, signs or adds to."""
    SUBJECT = auto()
    """What it describes, as a SubmissionSet describes a letter."""
    USE = auto()
    """Anything else. The target may be a part of the record, as a result is of its report."""


class _Origin(NamedTuple):
    """An element by which records of some types name what they stem from."""

    kinds: tuple[str, ...]
    path: str
    targets: tuple[str, ...]
    ties: tuple[Tie, ...] = (Tie.ORDER, Tie.WHOLE)


_ORDERED = ("Observation", "DiagnosticReport", "ImagingStudy", "Specimen", "Procedure", "Media")
_DOSES = ("MedicationAdministration", "MedicationDispense", "MedicationStatement")
_REQUESTS = ("ServiceRequest", "MedicationRequest")
_SERVICES = (*_ORDERED, *_DOSES, "Immunization", "SupplyDelivery")
_BILLS = ("Claim", "ExplanationOfBenefit")
_ONLY_VISIT, _VISIT_OR_PART = (Tie.ORDER,), (Tie.ORDER, Tie.SOURCE)
_WITHOUT_ENCOUNTER = ("Specimen", "Goal", "FamilyMemberHistory", "DeviceUseStatement")
_ORIGINS = (
    # Records that are about a visit, and name it in another element than `encounter`
    _Origin(("DocumentReference",), "context.related", ("Encounter",), _ONLY_VISIT),
    _Origin(("DocumentManifest",), "related.ref", ("Encounter",), _ONLY_VISIT),
    _Origin(("Composition",), "event.detail", ("Encounter",), _ONLY_VISIT),
    _Origin(("Communication", "CommunicationRequest"), "about", ("Encounter",), _ONLY_VISIT),
    _Origin(("Communication",), "partOf", ("Encounter",), _ONLY_VISIT),
    _Origin(("Task", "Observation"), "focus", ("Encounter",), _ONLY_VISIT),
    _Origin(_WITHOUT_ENCOUNTER, "extension.valueReference", ("Encounter",), _ONLY_VISIT),
    # Medicines
    _Origin(("MedicationAdministration",), "request", ("MedicationRequest",)),
    _Origin(("MedicationDispense",), "authorizingPrescription", ("MedicationRequest",)),
    _Origin(("MedicationRequest", "MedicationStatement"), "basedOn", ("MedicationRequest",)),
    _Origin(("MedicationStatement",), "derivedFrom", ("MedicationRequest", *_DOSES), (Tie.WHOLE,)),
    _Origin(_DOSES, "partOf", ("Procedure", *_DOSES)),
    _Origin(("ImmunizationEvaluation",), "immunizationEvent", ("Immunization",)),
    # Orders. A result is worth more than its order, so excluding only the order does not hide the result.
    _Origin((*_ORDERED, "ServiceRequest", "QuestionnaireResponse"), "basedOn", ("ServiceRequest",), _ONLY_VISIT),
    _Origin(("RiskAssessment", "DeviceUseStatement"), "basedOn", ("ServiceRequest",), _ONLY_VISIT),
    _Origin(_ORDERED, "request", ("ServiceRequest",), _ONLY_VISIT),  # Also that of a contained specimen.
    _Origin(("Observation", "DiagnosticReport"), "basedOn", ("MedicationRequest",), (Tie.SOURCE,)),
    _Origin(("Task",), "focus", _REQUESTS),
    _Origin(("Task",), "basedOn", _REQUESTS),
    _Origin(("Communication",), "basedOn", ("CommunicationRequest",)),
    # Steps and results
    _Origin(("Observation", "Procedure", "Media", "QuestionnaireResponse"), "partOf", ("Procedure",)),
    _Origin(("Observation", "Procedure"), "partOf", (*_DOSES, "Immunization", "ImagingStudy"), _VISIT_OR_PART),
    _Origin(("Procedure", "Media", "QuestionnaireResponse"), "partOf", ("Observation",), _VISIT_OR_PART),
    _Origin(("Observation",), "derivedFrom", ("Observation", "QuestionnaireResponse"), (Tie.WHOLE,)),
    _Origin(("Observation",), "derivedFrom", ("DocumentReference", "ImagingStudy", "Media"), _VISIT_OR_PART),
    _Origin(("ImagingStudy",), "procedureReference", ("Procedure",)),
    _Origin(("Specimen",), "parent", ("Specimen",)),
    _Origin(("RiskAssessment",), "parent", ("Procedure",)),
    _Origin(("DetectedIssue",), "implicated", (*_REQUESTS, *_DOSES), (Tie.WHOLE,)),
    *(_Origin((kind,), "partOf", (kind,)) for kind in ("Task", "CarePlan", "Communication", "ChargeItem")),
    # Bills
    _Origin(("ClaimResponse",), "request", ("Claim",)),
    _Origin(("ExplanationOfBenefit",), "claim", ("Claim",)),
    _Origin(_BILLS, "prescription", ("MedicationRequest", "DeviceRequest", "VisionPrescription")),
    _Origin(_BILLS, "procedure.procedureReference", ("Procedure",), _VISIT_OR_PART),
    _Origin(("ChargeItem",), "service", _SERVICES),
    _Origin(("Invoice",), "lineItem.chargeItemReference", ("ChargeItem",)),
    _Origin(("CoverageEligibilityResponse",), "request", ("CoverageEligibilityRequest",)),
)
"""Only the first row that gives a record a WHOLE does so: a dose goes with its prescription, whatever it was part of.

R4's other references name a reason, evidence, a predecessor or a standing plan. Both of their ends stand on their own.
"""
_ORIGINS_OF = {kind: [one for one in _ORIGINS if kind in one.kinds] for row in _ORIGINS for kind in row.kinds}
LISTED_PARTS = {
    **{("Procedure", kind): "report" for kind in ("DiagnosticReport", *LETTERS)},
    ("CarePlan", "Goal"): "goal",
}
"""The elements that list parts which inherit no labels, by the types of the whole and of the part."""
MEMBERS = {"DiagnosticReport": "result", "Observation": "hasMember"}
"""The elements that list the results of a report or a panel."""
TIED_TYPES = frozenset(part for _, part in LISTED_PARTS).union(*(row.targets for row in _ORIGINS))
"""The types to which the elements of those two tables refer."""


def origin_ties(kind: str, references: Sequence[Link]) -> Iterator[tuple[Tie, Link]]:
    """Yield a record's ties by `_ORIGINS`. A reference that gives no type gets one for each possible type."""
    has_whole = False
    for row in _ORIGINS_OF.get(kind, ()) if references else ():
        named = (one for one in references if one.element == row.path.rpartition(".")[2])
        if found := [Link(target, one.name) for one in named for target in row.targets if one.kind in (None, target)]:
            yield from ((tie, one) for tie in row.ties for one in found if tie is not Tie.WHOLE or not has_whole)
            has_whole |= Tie.WHOLE in row.ties


def tying_elements(kind: str) -> list[str]:
    """Return the top-level elements that `_ORIGINS` and `LISTED_PARTS` name for a type."""
    listing = (element for (whole, _), element in LISTED_PARTS.items() if whole == kind)
    return [*(row.path.partition(".")[0] for row in _ORIGINS_OF.get(kind, ())), *listing]


def possible_ties(origin: str, other: str) -> set[Tie]:
    """Return the ways in which a record of the type `other` can stem from one of the type `origin`."""
    found = {tie for row in _ORIGINS_OF.get(other, ()) if origin in row.targets for tie in row.ties}
    return found | {Tie.MEMBER} if origin == "Observation" and other in MEMBERS else found

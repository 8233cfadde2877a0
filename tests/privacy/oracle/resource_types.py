"""The resource types of a chart, with the FHIR R4 elements that hold a record's patient and its date."""

_TABLE = """
Account subject[] servicePeriod.start
AdverseEvent subject date
AllergyIntolerance patient recordedDate
Appointment participant[].actor start
AppointmentResponse actor start
Basic subject created
BodyStructure patient -
CarePlan subject created
CareTeam subject period.start
ChargeItem subject occurrenceDateTime
Claim patient created
ClaimResponse patient created
ClinicalImpression subject date
Communication subject sent
CommunicationRequest subject authoredOn
Composition subject date
Condition subject recordedDate
Consent patient dateTime
Coverage beneficiary period.start
CoverageEligibilityRequest patient created
CoverageEligibilityResponse patient created
DetectedIssue patient identifiedDateTime
Device patient manufactureDate
DeviceRequest subject authoredOn
DeviceUseStatement subject recordedOn
DiagnosticReport subject effectiveDateTime
DocumentManifest subject created
DocumentReference subject date
Encounter subject period.start
EnrollmentRequest candidate created
EpisodeOfCare patient period.start
ExplanationOfBenefit patient created
FamilyMemberHistory patient date
Flag subject period.start
Goal subject startDate
Group member[].entity -
ImagingStudy subject started
Immunization patient occurrenceDateTime
ImmunizationEvaluation patient date
ImmunizationRecommendation patient date
Invoice subject date
List subject date
MeasureReport subject date
Media subject createdDateTime
MedicationAdministration subject effectiveDateTime
MedicationDispense subject whenHandedOver
MedicationRequest subject authoredOn
MedicationStatement subject effectiveDateTime
MolecularSequence patient -
NutritionOrder patient dateTime
Observation subject effectiveDateTime
Person link[].target -
Procedure subject performedDateTime
Provenance target[] recorded
QuestionnaireResponse subject authored
RelatedPerson patient -
RequestGroup subject authoredOn
ResearchSubject individual period.start
RiskAssessment subject occurrenceDateTime
Schedule actor[] planningHorizon.start
ServiceRequest subject authoredOn
Specimen subject receivedTime
SupplyDelivery patient occurrenceDateTime
SupplyRequest deliverTo authoredOn
Task for authoredOn
VisionPrescription patient dateWritten
"""
_ROWS = [line.split() for line in _TABLE.strip().splitlines()]
PATIENT_ELEMENTS = {kind: patient for kind, patient, _ in _ROWS}
"""A path whose steps are separated by dots. `[]` marks a list."""
DATE_ELEMENTS = {kind: date for kind, _, date in _ROWS if date != "-"}
AT_TYPES = (
    *("Patient", "AllergyIntolerance", "CarePlan", "CareTeam", "Claim", "Condition", "Coverage", "Device", "Goal"),
    *("DiagnosticReport", "DocumentReference", "Encounter", "ExplanationOfBenefit", "ImagingStudy", "Immunization"),
    *("MedicationAdministration", "MedicationRequest", "MedicationStatement", "Observation", "Procedure"),
    "ServiceRequest",
)
"""The types that are served below `/at/NAME`, and by a gateway of release 0.2.0."""
OWN_CLASS_TYPES = (
    *AT_TYPES,
    *("ClaimResponse", "Composition", "DeviceRequest", "DeviceUseStatement", "EpisodeOfCare", "FamilyMemberHistory"),
    *("MedicationDispense", "RelatedPerson", "Location", "Medication", "Organization", "Practitioner"),
    "PractitionerRole",
)
"""The types that do not count as the class `other`."""
READ_ONLY_TYPES = ("Patient", "Group", "Person", "Provenance", "Schedule", "Binary")

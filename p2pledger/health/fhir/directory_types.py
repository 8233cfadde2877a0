"""Name the resource types that are about no patient, and so make up a FHIR server's directory."""

CORE_DIRECTORY = ("Location", "Medication", "Organization", "Practitioner", "PractitionerRole")
"""The types that vaults keep in a patient's chart, and that members send each other beside a patient's records."""
_SERVICES = ("Endpoint", "HealthcareService", "InsurancePlan", "OrganizationAffiliation", "ResearchStudy", "Slot")
_SUPPLIES = ("ChargeItemDefinition", "DeviceDefinition", "DeviceMetric", "MedicationKnowledge", "Substance")
_FORMS_AND_PLANS = (
    *("ActivityDefinition", "Library", "Measure", "ObservationDefinition", "PlanDefinition", "Questionnaire"),
    "SpecimenDefinition",
)
_TERMINOLOGY = ("CodeSystem", "ConceptMap", "NamingSystem", "ValueSet")
_CONFORMANCE = ("OperationDefinition", "SearchParameter", "StructureDefinition")
DIRECTORY = (*CORE_DIRECTORY, *sorted((*_SERVICES, *_SUPPLIES, *_FORMS_AND_PLANS, *_TERMINOLOGY, *_CONFORMANCE)))
EQUIPMENT = ("Device", "Schedule")
"""The types of a chart whose records are usually the hospital's, such as a ward's monitor or a clinic's hours."""

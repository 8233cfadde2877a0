"""HL7's tags for records that come from a patient or her proxy, rather than from a clinician."""

_SYSTEM = "http://terminology.hl7.org/CodeSystem/v3-ObservationValue"
PATIENT_REPORTED = {"system": _SYSTEM, "code": "PATRPT", "display": "patient reported"}
PROXY_REPORTED = {"system": _SYSTEM, "code": "SDMRPT", "display": "substitute decision maker reported"}

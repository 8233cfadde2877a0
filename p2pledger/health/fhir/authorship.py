"""HL7's tags for records that come from a patient or her proxy, rather than from a clinician."""

from typing import Literal

from p2pledger.health.fhir.clinical.elements import objects, text
from p2pledger.health.fhir.spans import Resource

_SYSTEM = "http://terminology.hl7.org/CodeSystem/v3-ObservationValue"
PATIENT_REPORTED = {"system": _SYSTEM, "code": "PATRPT", "display": "patient reported"}
PROXY_REPORTED = {"system": _SYSTEM, "code": "SDMRPT", "display": "substitute decision maker reported"}
WRITER = "urn:p2pledger:writer"
"""The system of the tags by which a gateway says who has written a record."""


def is_written_by_patient(resource: Resource) -> bool:
    """Return whether a record has the tag that a gateway gives to what a patient's own token writes."""
    return any((one.get("system"), one.get("code")) == (WRITER, "patient") for one in objects(resource, "meta.tag"))


def reporter_of(resource: Resource) -> Literal["patient", "proxy"] | None:
    """Return who has reported or asserted a record, unless a clinician has. As in web/src/clinical/patient-notes.ts."""
    marks = objects(resource, "meta.tag", "meta.security")
    codes = {text(one, "code") for one in marks if one.get("system") == _SYSTEM}
    return "patient" if codes & {"PATRPT", "PATAST"} else "proxy" if codes & {"SDMRPT", "SDMAST"} else None

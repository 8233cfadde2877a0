"""Recognise the records that must be known before any treatment: alerts, directives, implants and pregnancy."""

from typing import Literal, TypeAlias

from p2pledger.health.fhir.clinical.codes import LOINC, SNOMED
from p2pledger.health.fhir.clinical.elements import (
    concept_text,
    has_code,
    has_icd_code,
    matches,
    objects,
    text,
    texts,
    without,
)
from p2pledger.health.fhir.clinical.results import is_about_another
from p2pledger.health.fhir.spans import Resource

AlertKind: TypeAlias = Literal["directive", "refusal", "flag", "pregnancy", "implant"]

ALERT_TYPES = frozenset(
    {"Flag", "Consent", "Device", "DeviceUseStatement", "ServiceRequest", "MedicationRequest", "DocumentReference"}
    | {"Condition", "Observation"}
)
"""The types that `alert_kind` can recognise."""


def alert_kind(resource: Resource) -> AlertKind | None:
    """Return the kind of alert that a record is, whether or not it is current."""
    kind = resource["resourceType"]
    if kind not in ALERT_TYPES or is_about_another(resource):
        return None
    if kind == "Consent":
        return "directive" if is_directive(resource) else None
    if kind in ("Device", "DeviceUseStatement"):
        return "implant" if kind != "Device" or _is_patients(resource) else None
    if any(_names_directive(resource, path) for path in ("code", "type", "category")):
        return "directive"
    if kind == "Flag":
        return "flag"
    if resource.get("doNotPerform") is True:
        return "refusal"
    if kind == "Observation":
        return "pregnancy" if _is_about_pregnancy(resource) else None
    return _condition_kind(resource) if kind == "Condition" else None


def is_directive(consent: Resource) -> bool:
    """Return whether a Consent is an advance directive or refuses a treatment, rather than being about privacy."""
    scopes = texts(consent, "scope.coding.code")
    if "patient-privacy" in scopes:
        return False
    is_coded = any(has_code(consent, path, "directiveConsent") for path in ("scope", "category"))
    return is_coded or _names_directive(consent, "category") or ("treatment" in scopes and _denies(consent))


def _is_patients(device: Resource) -> bool:
    """Return whether a Device may be the patient's. A blood tube, or the software that wrote a document, is not."""
    names = [concept_text(device, "type"), *texts(device, "deviceName.name")]
    return "patient" in device or any(matches("implantText", one) for one in names)


def _denies(element: Resource) -> bool:
    return any(text(one, "type") == "deny" or _denies(one) for one in objects(element, "provision"))


def _names_directive(resource: Resource, path: str) -> bool:
    return (
        has_code(resource, path, "directiveLoinc", LOINC)
        or has_code(resource, path, "directiveSnomed", SNOMED)
        or has_icd_code(resource, path, "directiveIcd")
        or matches("directiveText", concept_text(resource, path))
    )


def _is_about_pregnancy(observation: Resource) -> bool:
    if matches("pregnancyStatusText", concept_text(observation, "code")):
        return True
    tables = ("pregnancyStatusLoinc", "pregnancyTestLoinc", "deliveryDateLoinc")
    return any(has_code(observation, "code", table, LOINC) for table in tables) or any(
        has_code(observation, path, "pregnantSnomed", SNOMED) for path in ("code", "valueCodeableConcept")
    )


def _condition_kind(condition: Resource) -> AlertKind | None:
    def is_coded(table: str) -> bool:
        return has_code(condition, "code", f"{table}Snomed", SNOMED) or has_icd_code(condition, "code", f"{table}Icd")

    name = without("deniedText", concept_text(condition, "code"))
    if is_coded("pregnant") or matches("pregnantText", without("pastText", name)):
        return "pregnancy"
    if is_coded("implant") or matches("implantText", name):
        return "implant"
    return "flag" if is_coded("warning") or matches("warningText", name) else None

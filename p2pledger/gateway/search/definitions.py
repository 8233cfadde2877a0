"""Say how the gateway uses R4's search parameters: which one names the patient, and which modifiers it passes on."""

from p2pledger.health.fhir.search.definitions import (
    ELEMENTS,
    MHD_PARAMETERS,
    PARAMETERS,
    SearchParameter,
    TypeElements,
    values_at,
)

__all__ = [
    "ELEMENTS",
    "MHD_PARAMETERS",
    "PARAMETERS",
    "SearchParameter",
    "TypeElements",
    "as_filter",
    "has_valid_modifier",
    "patient_filter",
    "values_at",
]

_PATIENT_PARAMETERS = {
    "Patient": "_id",
    "AdverseEvent": "subject",
    "Group": "member",
    "Schedule": "actor",
    "SupplyRequest": "subject",
}
"""The types for which R4 defines no `patient` parameter, with the parameter that does the same job."""
_MODIFIERS = {
    "token": ("not", "text", "in", "not-in", "above", "below", "of-type"),
    "string": ("exact", "contains"),
    "reference": ("identifier",),
    "uri": ("above", "below"),
}


def patient_filter(resource_type: str, patient: str) -> tuple[str, str]:
    """Return the search parameter and value that select one patient's records of this type."""
    name = _PATIENT_PARAMETERS.get(resource_type, "patient")
    return name, patient if name in ("_id", "patient") else f"Patient/{patient}"


def as_filter(resource_type: str, name: str, value: str) -> tuple[str, str]:
    """Return a filter as it is, unless it is `patient` for a type that calls that parameter otherwise."""
    plain, colon, modifier = name.partition(":")
    if plain != "patient" or resource_type not in _PATIENT_PARAMETERS:
        return name, value
    if modifier in ("", "Patient"):
        value = ",".join(one if "/" in one else f"Patient/{one}" for one in value.split(","))
    return _PATIENT_PARAMETERS[resource_type] + colon + modifier, value


def has_valid_modifier(name: str, kind: str) -> bool:
    """Return whether a parameter of this FHIR type has no modifier, or one that looks only at the record itself."""
    _, colon, modifier = name.partition(":")
    is_type = kind == "reference" and modifier in PARAMETERS
    return not colon or is_type or modifier in ("missing", *_MODIFIERS.get(kind, ()))

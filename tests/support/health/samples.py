"""The sample files of the package."""

from collections.abc import Mapping, Sequence
from importlib.resources import files
from typing import Any

from p2pledger.health.fhir.code_tables import CodeTable, judge
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.sensitivity import marks, restricted

_SAMPLES = files("p2pledger.samples")
PATIENTS = ("Eboni_Brekke", "Fidel_Bins", "Louis_Maggio", "Luigi_Wiegand", "Patria_Schimmel", "Trenton_Turner")


def bundle(name: str) -> bytes:
    """The bundle whose file name begins with `name`."""
    (found,) = [item for item in (_SAMPLES / "bundles").iterdir() if item.name.startswith(name)]
    return found.read_bytes()


def ndjson(kind: str) -> bytes:
    return (_SAMPLES / "bulk10" / f"{kind}.000.ndjson").read_bytes()


BULK_KINDS = (
    "AllergyIntolerance",
    "Condition",
    "Device",
    "Immunization",
    "Location",
    "Organization",
    "Patient",
    "Practitioner",
    "PractitionerRole",
)


def labels_of(resource: Mapping[str, Any], tables: Sequence[CodeTable] = (DEFAULT_CODES,)) -> tuple[str, ...]:
    """The labels of a resource by itself."""
    return restricted(marks(resource) | judge(resource, tables)[0])

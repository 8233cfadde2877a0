"""Find what a resource says that it is about: the codes and names of its tests, medicines, diagnoses and services.

Notes, narratives, conclusions and the contents of files are left out. So is whatever mentions a sensitive topic without
being about it, such as the reaction of an allergy ("anxiety") or the advice on a prescription ("avoid alcohol").
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from p2pledger.primitives.codec import Value

_CONCEPTS = frozenset(
    {"code", "type", "category", "class", "specialty", "serviceType", "serviceCategory", "appointmentType", "event"}
    | {"productOrService", "practiceSetting", "facilityType", "orderDetail", "description", "valueCoding", "topic"}
)
"""The elements that are read, besides those whose names end with `Code` or `CodeableConcept`."""
_TITLES = frozenset({"title", "description"})
_NAMED_RECORDS = frozenset(
    {"medicationReference", "itemReference", "reasonReference", "diagnosisReference", "condition", "addresses"}
    | {"basedOn", "result", "hasMember"}
)
"""The references whose display names are read, besides those of places. Those of people are not."""
_SERVICES = ("Location", "HealthcareService")
_PLACES = ("location", "serviceProvider")
_GENERAL = r"(?:general|medical|surgical|hospitals?|primary care|community health|family (?:medicine|practice))"
_SPECIAL = r"(?:(?:behaviou?ral|mental|sexual) health|psychiatr\w+|addictions?|maternity|fertility|substance \w+)"
_AND = r"(?: (?:cent(?:er|re)|clinic|services))? (?:and|&) "
_BESIDE_GENERAL_CARE = re.compile(rf"\b(?:{_GENERAL}{_AND}{_SPECIAL}|{_SPECIAL}{_AND}{_GENERAL})\b", re.IGNORECASE)
_SPECIAL_PLACE = re.compile(rf"\b(?:{_SPECIAL}|ward|unit)\b", re.IGNORECASE)
_LEFT_OUT = frozenset(
    {"meta", "text", "extension", "identifier", "note", "reaction", "referenceRange", "timing", "doseAndRate"}
    | {"securityLabel", "education", "adjudication", "total", "payment"}
)
_NOT_ABOUT_CARE = frozenset(
    {"Patient", "RelatedPerson", "Person", "Practitioner", "PractitionerRole", "Organization", "AuditEvent", "Consent"}
)


class Concept(Value, frozen=True):
    """A CodeableConcept, a Coding or a title."""

    codings: tuple[tuple[str, str, str], ...]
    """The system, code and display name of each coding. What is not given is empty."""
    text: str = ""

    @property
    def names(self) -> set[str]:
        return {self.text, *(display for _, _, display in self.codings)} - {""}


def concepts(resource: Mapping[str, Any]) -> Iterator[Concept]:
    """Yield the concepts in a resource, including those of contained resources."""
    return _in_object(resource, "")


def _in_object(value: Mapping[str, Any], element: str) -> Iterator[Concept]:
    kind = _string(value, "resourceType")
    if kind in _NOT_ABOUT_CARE:
        return
    is_concept = element in _CONCEPTS or element.endswith(("Code", "CodeableConcept"))
    if is_concept and not {"coding", "text", "display", "system"}.isdisjoint(value):
        yield _concept(value)
        return
    if "display" in value and (element in _PLACES or _is_service(value)):
        yield _place(_string(value, "display"))
    elif "display" in value and element in _NAMED_RECORDS:
        yield Concept((), _string(value, "display"))
    for name, member in value.items():
        if isinstance(member, str):
            if name in _TITLES:
                yield Concept((), member)
            elif name == "name" and kind in _SERVICES:
                yield _place(member)
        elif name not in _LEFT_OUT:
            for item in member if isinstance(member, list) else (member,):
                if isinstance(item, dict):
                    yield from _in_object(item, name)


def _concept(value: Mapping[str, Any]) -> Concept:
    listed = value.get("coding")
    codings = [one for one in listed if isinstance(one, dict)] if isinstance(listed, list) else [value]
    parts = tuple((_string(one, "system"), _string(one, "code"), _string(one, "display")) for one in codings)
    return Concept(parts, _string(value, "text"))


def _place(name: str) -> Concept:
    """Return the name of a place, without a specialty that it lists beside general care.

    A stay at a "Medical and Behavioral Health Center" could be for anything. One on a ward of that name could not.
    """
    rest = _BESIDE_GENERAL_CARE.sub(" ", name)
    return Concept((), name if _SPECIAL_PLACE.search(rest) else rest)


def _is_service(reference: Mapping[str, Any]) -> bool:
    return any(f"{kind}/" in _string(reference, "reference") for kind in _SERVICES)


def _string(value: Mapping[str, Any], name: str) -> str:
    found = value.get(name)
    return found if isinstance(found, str) else ""

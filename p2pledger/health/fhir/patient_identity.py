"""Tell whether a CDA or FHIR document is about the same person as a Patient resource, or as another document.

Its ids are not ours, so identifiers and dates of birth are compared. Names change and are misspelt.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from p2pledger.health.fhir.cda import ClinicalDocument, Identifier, read_cda, system_of
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.xml_text import looks_like_xml
from p2pledger.primitives.errors import InvalidInput

_SSN = "http://hl7.org/fhir/sid/us-ssn"
_BARE_ROOT = "urn:ietf:rfc:3986"
"""The system of a CDA id without an extension. Senders also write that for "unknown", so it identifies nobody."""


@dataclass(frozen=True, slots=True)
class PatientIdentity:
    """The identifiers and the date of birth that one record gives for its patient."""

    identifiers: frozenset[Identifier]
    birth_date: str = ""
    record_numbers: frozenset[Identifier] = frozenset()
    """The identifiers that a Patient resource marks as current record numbers. A family may share any other."""

    @staticmethod
    def of_patient(data: bytes) -> "PatientIdentity":
        """Read a Patient resource."""
        return PatientIdentity.of_resource(json.loads(data))

    @staticmethod
    def of_fhir_document(bundle: Any) -> "PatientIdentity | None":
        """Read the Patient that is the subject of a document's Composition, if the document has that."""
        entries = [
            (x.get("fullUrl"), x["resource"]) for x, _ in objects_in(bundle) if isinstance(x.get("resource"), dict)
        ]
        subject = next((one.get("subject") for _, one in entries if one.get("resourceType") == "Composition"), None)
        if not isinstance(subject, dict) or not isinstance(address := subject.get("reference"), str):
            return None
        named = (one for url, one in entries if address == url or local_id(address) == one.get("id"))
        return next((PatientIdentity.of_resource(one) for one in named if one.get("resourceType") == "Patient"), None)

    @staticmethod
    def of_numbers(numbers: Sequence[Identifier]) -> "PatientIdentity":
        """Describe a patient of whom only these identifiers are known."""
        return PatientIdentity(_comparable([*numbers]))

    @staticmethod
    def of_resource(patient: Mapping[str, Any]) -> "PatientIdentity":
        """Read a parsed Patient resource."""
        found = [one for one, element in objects_in(patient.get("identifier")) if not element]
        numbers = _stated(filter(_is_record_number, found))
        return PatientIdentity(_stated(found), str(patient.get("birthDate") or ""), numbers)

    @staticmethod
    def of_cda(data: bytes) -> "PatientIdentity | None":
        """Read a document's `recordTarget`. Return None for a file that is not a readable CDA document."""
        with suppress(InvalidInput):
            if looks_like_xml(data) and (document := read_cda([data])) is not None:
                return PatientIdentity.of_record_target(document)
        return None

    @staticmethod
    def of_record_target(document: ClinicalDocument) -> "PatientIdentity":
        """Read the patient of a parsed CDA document."""
        named = [one for patient in document.patients for one in patient]
        return PatientIdentity(_comparable(named), document.birth_date if len(document.patients) == 1 else "")

    def contradiction_among(self, known: "Sequence[PatientIdentity]") -> str | None:
        """Name a contradiction with what is known of a patient, unless one of her records matches."""
        return None if any(map(self.matches, known)) else next(filter(None, map(self.contradiction, known)), None)

    def is_recognised_among(self, known: "Sequence[PatientIdentity]") -> bool:
        """Return whether this has her record number and day of birth, which outweigh a changed insurance number."""
        is_day = len(self.birth_date) == len("YYYY-MM-DD")
        same_day = (one for one in known if is_day and one.birth_date == self.birth_date)
        return any(self.matches(PatientIdentity(one.record_numbers)) for one in same_day)

    def matches(self, other: "PatientIdentity") -> bool:
        """Return whether the two share an identifier, and contradict each other in nothing."""
        return bool(self.identifiers & other.identifiers) and self.contradiction(other) is None

    def contradiction(self, other: "PatientIdentity") -> str | None:
        """Name something that both state differently, without its values, since messages end up in logs."""
        systems = {system for system, _ in self.identifiers} & {system for system, _ in other.identifiers}
        if differing := systems - {system for system, _ in self.identifiers & other.identifiers}:
            return f"identifier in the system {min(differing)}"
        is_same_date = self.birth_date.startswith(other.birth_date) or other.birth_date.startswith(self.birth_date)
        return None if is_same_date else "date of birth"


def _is_record_number(identifier: Mapping[str, Any]) -> bool:
    codes = (one.get("code") for one, _ in objects_in(identifier.get("type")))
    is_number = not set("123456789").isdisjoint(str(identifier.get("value")))  # Unlike UNKNOWN or 000.
    return is_number and identifier.get("use") != "old" and "MR" in codes


def _stated(identifiers: Iterable[Mapping[str, Any]]) -> frozenset[Identifier]:
    pairs = ((one.get("system"), one.get("value")) for one in identifiers)
    return _comparable(
        [(system, value) for system, value in pairs if isinstance(system, str) and isinstance(value, str)]
    )


def _comparable(identifiers: list[Identifier]) -> frozenset[Identifier]:
    """Give each system one name, and write social security numbers without hyphens."""
    named = ((system_of(system.removeprefix("urn:oid:")), value.strip()) for system, value in identifiers)
    plain = ((system, value.replace("-", "") if system == _SSN else value) for system, value in named)
    return frozenset(one for one in plain if all(one) and one[0] != _BARE_ROOT)

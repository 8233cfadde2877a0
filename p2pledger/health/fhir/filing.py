"""Read what a record says about its patient besides the reference to her: her number, and her visit.

Gateways and the vault service look both up, and refuse a record if one is certainly another patient's.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.inheritance import links_in
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.spans import Resource
from p2pledger.health.fhir.subjects import subject_numbers
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput

STATUS_ELEMENTS = ("status", "lifecycleStatus", "verificationStatus")
"""Where a record says that it is an error. Goals, allergies and diagnoses have no `status`."""
_NEWBORN_DAYS = 90
"""How long after a birth the child's records may name the mother's stay. This allows for late results."""
_DAY = re.compile(r"\d{4}-\d\d-\d\d")


@dataclass(frozen=True, slots=True)
class Filing:
    """What a write newly states. What the stored version says is left out, so that it can be marked as an error."""

    resource: Resource
    numbers: frozenset[tuple[str, str]]
    """The (system, value) identifiers beside the reference to the patient."""
    visit: str | None
    """The id of the record's visit, or else its `system|value`."""

    @staticmethod
    def of(resource: Resource, earlier: Resource | None = None) -> "Filing":
        """Read a new record, or the version that replaces `earlier`."""
        numbers, visit = subject_numbers(resource), _own_visit(resource)
        if earlier is None:
            return Filing(resource, numbers, visit)
        return Filing(resource, numbers - subject_numbers(earlier), None if visit == _own_visit(earlier) else visit)

    def is_of_newborn(self, birth_dates: Iterable[str], now_ms: int) -> bool:
        """Return whether the patient is a newborn now, or was one on the last past day that the record states."""
        content, today = {**self.resource, "meta": None}, now_ms // DAY_MS
        texts = (text for one, _ in objects_in(content) for text in one.values() if isinstance(text, str))
        days = today, max((one for one in _days(texts) if one <= today), default=today)
        return any(abs(day - born) <= _NEWBORN_DAYS for born in _days(birth_dates) for day in days)


def is_retracted(resource: Resource) -> bool:
    """Return whether a record is marked as entered in error, so that another chart may have its identifier."""
    values = [resource.get(name) for name in STATUS_ELEMENTS]
    return "entered-in-error" in (*values, *(code for _, code in codings(values)))


def enclosing_stays(visits: Iterable[Resource]) -> set[str]:
    """Return the ids and numbers in these visits' `partOf`, by which FHIR ties a child's stay to the mother's."""
    references = (one["partOf"] for one in visits if isinstance(one.get("partOf"), dict))
    return {link.name for one in references for link in links_in(one, "partOf")}


def _own_visit(resource: Resource) -> str | None:
    """Return a record's only visit. One with a `focus` may be from a donor's, and a charge may go to the recipient."""
    kind, named = resource.get("resourceType"), resource.get("encounter") or resource.get("context")
    if kind == "ChargeItem" or (kind == "Observation" and resource.get("focus")):
        return None
    if kind == "DocumentReference" and isinstance(named, dict):
        named = named.get("encounter")
    references = (one for one in (named if isinstance(named, list) else [named]) if isinstance(one, dict))
    names = {x.name for one in references for x in links_in(one, "encounter") if x.kind in (None, "Encounter")}
    return names.pop() if len(names) == 1 else None


def _days(texts: Iterable[str]) -> list[int]:
    """Return the days since 1970 of the texts that start with a valid date."""
    days = list[int]()
    for found in filter(None, map(_DAY.match, texts)):
        with suppress(InvalidInput):
            days.append(instants(found[0], "date")[0] // DAY_MS)
    return days

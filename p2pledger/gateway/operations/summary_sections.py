"""Define the sections of an International Patient Summary, and select the records that belong in each."""

from collections.abc import Iterable
from dataclasses import dataclass

from p2pledger.fhir.spans import Resource
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.ranking import Ranking

_VOID = frozenset({"entered-in-error", "refuted", "not-done", "not-taken", "cancelled", "draft"})


@dataclass(frozen=True, slots=True)
class Section:
    """One section of the summary, and the records that belong in it."""

    title: str
    code: str
    """Its LOINC code."""
    types: tuple[str, ...]
    ended: frozenset[str] = frozenset()
    """The statuses of records that are no longer current, and are left out."""
    count_max: int | None = None
    """If given, only this many of the newest records are listed."""
    filters: tuple[tuple[str, str], ...] = ()

    def select(self, records: Iterable[GrantedRecord]) -> list[GrantedRecord]:
        """Return the records that belong in this section, the newest first."""
        ranking, left_out = Ranking(), _VOID | self.ended
        of_type = (one for one in records if one.item.resource_type in self.types)
        found = [one for one in of_type if left_out.isdisjoint(statuses_of(one.item.resource))]
        return ranking.merged(found, lambda one: ranking.rank(one.item.resource))


_OVER = frozenset({"completed", "stopped"})
_LABORATORY, _NEWEST = ("category", "laboratory"), ("_sort", "-date")
SECTIONS = (
    Section("Active problems", "11450-4", ("Condition",), frozenset({"inactive", "resolved"})),
    Section("Allergies and intolerances", "48765-2", ("AllergyIntolerance",)),
    Section("Current medication", "10160-0", ("MedicationStatement", "MedicationRequest"), _OVER),
    Section("Immunizations", "11369-6", ("Immunization",)),
    Section("Medical devices", "46264-8", ("DeviceUseStatement",)),
    Section("Procedures", "47519-4", ("Procedure",), count_max=50, filters=(_NEWEST,)),
    Section("Laboratory results", "30954-2", ("Observation",), count_max=50, filters=(_LABORATORY, _NEWEST)),
)


def references_of(resource: Resource) -> list[str]:
    """Return a record's references to its medication or device, without which it says too little."""
    paths = (["medicationReference", "reference"], ["device", "reference"])
    found = (one for path in paths for one in values_at(resource, path) if isinstance(one, str))
    return [] if resource.get("resourceType") == "Observation" else list(found)


def strings_at(resource: Resource, *paths: str) -> list[str]:
    """Return the texts and numbers at these dotted paths."""
    return [str(one) for path in paths for one in values_at(resource, path.split(".")) if isinstance(one, str | int)]


def statuses_of(resource: Resource) -> list[str]:
    """Return a record's status, clinical status and verification status."""
    return strings_at(resource, "status", "clinicalStatus.coding.code", "verificationStatus.coding.code")

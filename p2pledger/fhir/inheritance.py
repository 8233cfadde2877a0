"""Propagate sensitivity labels between records: from what a record refers to, and from what it is part of.

A bill for a sensitive condition is as sensitive as the condition, and a scanned letter as the record that presents it.
People and places pass on no labels, or a whole chart would be as sensitive as its patient. An encounter passes its
labels only to records that describe it in words, since a body weight, for example, reveals nothing about the ward.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any
from urllib.parse import parse_qs

from p2pledger.fhir.resources import local_id
from p2pledger.fhir.sensitivity import Label
from p2pledger.fhir.spans import Extracted, Resource

_PASS_NOTHING = frozenset(
    {"Patient", "RelatedPerson", "Person", "Group", "Practitioner", "PractitionerRole", "Organization", "Location"}
    | {"OrganizationAffiliation", "HealthcareService", "Endpoint"}
)
_ENCOUNTERS = frozenset({"Encounter", "EpisodeOfCare"})
_IN_WORDS = frozenset(
    {"Composition", "DocumentReference", "DocumentManifest", "DiagnosticReport", "ClinicalImpression", "Communication"}
    | {"Binary", "Bundle"}
)
_CONTENTS = frozenset({"Binary", "Media", "Medication", "Substance"})
"""Resource types that are part of whatever refers to them, and reveal little on their own."""
_PANELS = frozenset({"DiagnosticReport", "Observation"})
_PEOPLE_AND_PLACES = frozenset(
    {"actor", "asserter", "assigner", "attester", "authenticator", "author", "beneficiary", "custodian", "enterer"}
    | {"facility", "individual", "informationSource", "insurer", "interpreter", "location", "managingOrganization"}
    | {"manufacturer", "member", "onBehalfOf", "organization", "owner", "party", "patient", "payor", "performer"}
    | {"policyHolder", "provider", "recorder", "referrer", "requester", "serviceProvider", "subject", "subscriber"}
)
"""R4 elements that never refer to a clinical record. Their identifiers are ignored, even if one matches."""

Known = tuple[str, str, tuple[Label, ...]]
"""The type, the id or identifier, and the labels of a record that was ingested earlier."""


def nothing() -> Iterable[Known]:
    """Return no earlier records, as for a new chart."""
    return ()


@dataclass(frozen=True, slots=True)
class Related:
    """A record's type, names and references: all that is needed to find out which labels it inherits."""

    kind: str
    names: frozenset[str]
    """The ids and identifiers by which other records can refer to it."""
    references: tuple[tuple[str | None, str], ...]

    @staticmethod
    def of(item: Extracted) -> "Related":
        """Collect the type, names and references of an extracted resource."""
        resource = item.resource
        names = {resource.get("id"), local_id(item.full_url or ""), *identifiers_of(resource)}
        known = frozenset(name for name in names if isinstance(name, str) and name)
        return Related(item.resource_type, known, tuple(dict.fromkeys(_references(resource))))


def sources(item: Extracted) -> frozenset[tuple[str | None, str]]:
    """Return the references from which a record can inherit labels, as (type if given, id or identifier)."""
    record = Related.of(item)
    return frozenset((kind, name) for kind, name in record.references if _passes(kind or "", record.kind))


def inherited(
    records: Sequence[Related],
    own: Sequence[set[Label]],
    earlier: Callable[[], Iterable[Known]] = nothing,
    identified: Callable[[], Iterable[Known]] = nothing,
) -> list[set[Label]]:
    """Return each record's `own` labels, plus those inherited from the others and from records ingested earlier.

    `earlier` is called only if a record refers to something that is not among `records`. `identified`, which gives
    identifiers in place of ids, is called only if such a reference is by identifier.
    """
    labels = [set(found) for found in own]
    places: dict[str, list[int]] = defaultdict(list)
    for index, record in enumerate(records):
        for name in record.names:
            places[name].append(index)
    by_id, by_identifier = cache(lambda: _by_name(earlier())), cache(lambda: _by_name(identified()))
    shown = set()
    for source, record in enumerate(records):
        for kind, name in record.references:
            if name in places or not _passes(kind or "", record.kind):
                continue
            for known_kind, found in (by_identifier if "|" in name else by_id)().get(name, ()):
                if kind in (None, known_kind) and _passes(known_kind, record.kind):
                    labels[source].update(found)
                    shown.add(source)
    shown |= _spread_here(labels, records, places)
    for index, record in enumerate(records):
        if record.kind == "Binary" and index not in shown:
            labels[index].add("R")  # No record here refers to it, so its content could be sensitive.
    return labels


def _spread_here(labels: list[set[Label]], records: Sequence[Related], places: Mapping[str, list[int]]) -> set[int]:
    """Propagate labels among these records, and return the indices of those that are part of another."""
    above: dict[int, list[int]] = defaultdict(list)
    below: dict[int, list[int]] = defaultdict(list)
    parts = set()
    for source, record in enumerate(records):
        for kind, name in record.references:
            for target in places.get(name, ()):
                target_kind = records[target].kind
                if kind not in (None, target_kind):
                    continue
                if _passes(target_kind, record.kind):
                    above[target].append(source)
                if _is_part(target_kind, record.kind):
                    below[source].append(target)
                    parts.add(target)
    _spread(labels, above)
    _spread(labels, below)
    return parts


def _passes(target: str, source: str) -> bool:
    """Return whether a record of type `source` inherits the labels of a record of type `target` that it refers to."""
    return target not in _PASS_NOTHING and (target not in _ENCOUNTERS or source in _IN_WORDS)


def _is_part(target: str, source: str) -> bool:
    return target in _CONTENTS or (target == "Observation" and source in _PANELS)


def _spread(labels: list[set[Label]], heirs: Mapping[int, Sequence[int]]) -> None:
    """Propagate labels to the heirs until nothing changes."""
    waiting = [index for index in heirs if labels[index]]
    while waiting:
        index = waiting.pop()
        for heir in heirs.get(index, ()):
            if not labels[index] <= labels[heir]:
                labels[heir] |= labels[index]
                waiting.append(heir)


def _by_name(earlier: Iterable[Known]) -> Mapping[str, list[tuple[str, tuple[Label, ...]]]]:
    known: dict[str, list[tuple[str, tuple[Label, ...]]]] = defaultdict(list)
    for kind, name, labels in earlier:
        known[name].append((kind, labels))
    return known


def _references(value: Any, element: str = "") -> Iterator[tuple[str | None, str]]:
    """Yield (type if given, id or `system|value`) for every reference in a resource, at any depth."""
    if isinstance(value, dict):
        address = value.get("reference") or value.get("url")
        if isinstance(address, str) and not address.startswith("#"):
            yield from _addressed(address, is_reference="reference" in value)
        name = _identifier(value.get("identifier"))
        if name is not None and "resourceType" not in value and element not in _PEOPLE_AND_PLACES:
            kind = value.get("type")
            yield (local_id(kind) if isinstance(kind, str) else None), name
        for member, inner in value.items():
            yield from _references(inner, member)
    elif isinstance(value, list):
        for item in value:
            yield from _references(item, element)


def _addressed(address: str, *, is_reference: bool) -> Iterator[tuple[str | None, str]]:
    """Yield the targets of a literal or conditional reference. Any other URL counts only if it points to a Binary."""
    path, _, query = address.partition("?")
    parts = path.split("/_history/", maxsplit=1)[0].rsplit("/", 2)
    if query and is_reference:
        asked = parse_qs(query)
        yield from ((parts[-1], name) for key in ("_id", "identifier") for name in asked.get(key, ()))
    elif is_reference or parts[-2:-1] == ["Binary"]:
        yield (parts[-2] if len(parts) > 1 else None), local_id(path)


def identifiers_of(resource: Resource) -> Iterator[str]:
    """Yield all of a resource's identifiers as `system|value`."""
    found = resource.get("identifier")
    yield from filter(None, map(_identifier, found if isinstance(found, list) else [found]))


def _identifier(value: Any) -> str | None:
    is_one = isinstance(value, dict) and isinstance(value.get("value"), str)
    return f"{value.get('system') or ''}|{value['value']}" if is_one else None

"""Read the merge links of a Patient resource, and whom they name."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import target_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX

MERGE_LINKS = ("replaces", "replaced-by")
"""The types of `Patient.link` that mean a merge. `refer` and `seealso` do not."""


def merge_links(patient: ExtractedResource) -> list[dict[str, Any]]:
    """Return those of a Patient's links that mean a merge."""
    links = values_at(patient.resource, ["link"])
    return [one for one in links if isinstance(one, dict) and one.get("type") in MERGE_LINKS]


def linked_id(link: Mapping[str, Any], base: str) -> str | None:
    """Return the id in a link's reference, unless that is no Patient of the server at `base`."""
    target = target_of(next(values_at(link, ["other", "reference"]), None), base)
    return target[1] if target is not None and target[0] == "Patient" else None


def linked_identifier(link: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the identifier by which a link names its Patient, if it has one."""
    return next(identifier_pairs(values_at(link, ["other", "identifier"])), None)


def identifier_pairs(identifiers: Iterable[object]) -> Iterator[tuple[str, str]]:
    """Yield the system and value of those identifiers that say who assigned them."""
    for one in identifiers:
        system, value = (one.get("system"), one.get("value")) if isinstance(one, dict) else (None, None)
        if all(isinstance(part, str) and 0 < len(part) <= IDENTIFIER_MAX for part in (system, value)):
            yield str(system), str(value)


def link_targets(patient: ExtractedResource, base: str) -> set[tuple[str, str]]:
    """Return whom a Patient's merge links name, as `names_of_patient` writes it."""
    links = merge_links(patient)
    identifiers = filter(None, (linked_identifier(one) for one in links if not linked_id(one, base)))
    return names_of_patient(filter(None, (linked_id(one, base) for one in links)), identifiers)


def names_of_patient(ids: Iterable[str], identifiers: Iterable[tuple[str, str]]) -> set[tuple[str, str]]:
    """Return ids and identifiers in a form in which they can be compared. An id has no system."""
    return {("", one) for one in ids} | {(system.removesuffix("/"), value) for system, value in identifiers}

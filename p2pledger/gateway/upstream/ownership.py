"""Work out whose record an upstream record is: one patient's, several patients', or the directory's.

Most records name their patients. One that names none belongs to the patients of the records that it refers to, as a
worklist does to those whose visits it lists. A Provenance also belongs to the patients of its targets. A record is the
directory's only if it is known to concern no patient. `charts.place` fetches what these rules need.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import Name, addresses_in, referred_to, target_of
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.fhir.directory_types import DIRECTORY, EQUIPMENT
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import ABOUT, UNKNOWN, USUALLY

ADMINISTRATIVE = frozenset(
    {*EQUIPMENT, "Appointment", "CareTeam", "Group", "List", "SupplyDelivery", "SupplyRequest", "Task"}
)
"""The types of a chart whose records need no patient. A result or a letter without one has only not been filed yet."""
_THINGS = frozenset({"Device", "Location", "Medication", "Organization", "Substance"})
"""A record of any type is the directory's if its subject is one of these, as with a refrigerator's temperature."""
_FURTHER_SUBJECTS: Mapping[str, tuple[str, ...]] = {"List": ("entry.item",), "Task": ("focus",)}
_PATIENT_ADDRESS = re.compile(r"(^|/)Patient[/?]")
_PATIENT_TYPE = ("Patient", "http://hl7.org/fhir/StructureDefinition/Patient")


def patients_of(upstream: Upstream, item: ExtractedResource) -> frozenset[str]:
    """Return the patients that a record is about, or else those that it refers to anywhere."""
    if owners := upstream.owners(item):
        return owners
    referred = () if item.resource_type == "Provenance" else item.derived(referred_to, upstream.base)
    return frozenset(name for kind, name in referred if kind == "Patient")


def mentioned_patients(upstream: Upstream, item: ExtractedResource) -> frozenset[str]:
    """Return the patients that a record refers to or contains anywhere, with UNKNOWN for any without an id here."""
    return item.derived(_mentioned, upstream.base)


def _mentioned(item: ExtractedResource, base: str) -> frozenset[str]:
    return frozenset(name for value in item.resource.values() for name in _patients_in(value, base))


def _patients_in(value: object, base: str) -> Iterator[str]:
    if isinstance(value, dict):
        address, stated = value.get("reference"), value.get("type")
        is_named = isinstance(address, str) or "display" in value or isinstance(value.get("identifier"), dict)
        if isinstance(address, str) and _PATIENT_ADDRESS.search(address):
            yield (target_of(address, base) or ("", UNKNOWN))[1]
        elif value.get("resourceType") == "Patient" or (is_named and stated in _PATIENT_TYPE):
            yield UNKNOWN
    for inner in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from _patients_in(inner, base)


def refers_to_a_chart(upstream: Upstream, item: ExtractedResource) -> bool:
    """Return whether a directory record refers to what may be a patient's record, as a bed does to its stay.

    A study's Group does not count, because the reference says nothing about its members.
    """
    return any(name and name[0] != "Group" for name in anchors(upstream, item))


def refers_to_a_visit(item: ExtractedResource) -> bool:
    """Return whether a record names a visit or an episode, even by number. These always have a patient."""
    return any(kind in ("Encounter", "EpisodeOfCare") for kind, _ in item.derived(RecordLinks.of).references)


def needs_no_patient(upstream: Upstream, item: ExtractedResource) -> bool:
    """Return whether a record that concerns no patient belongs to the directory."""
    subject = target_of(next(values_at(item.resource, ["subject", "reference"]), None), upstream.base)
    is_about_a_thing = subject is not None and subject[0] in _THINGS
    return item.resource_type in ADMINISTRATIVE or item.resource_type in DIRECTORY or is_about_a_thing


def anchors(upstream: Upstream, item: ExtractedResource) -> Sequence[Name | None]:
    """Return the records whose patients are this record's too, with None for each that cannot be looked up."""
    if item.resource_type == "Provenance":
        return item.derived(_provenance_targets, upstream.base)
    return () if upstream.owners(item) else item.derived(_chart_references, upstream.base)


def _provenance_targets(item: ExtractedResource, base: str) -> list[Name | None]:
    targets = values_at(item.resource, ["target"])
    names = (target_of(one.get("reference") if isinstance(one, dict) else None, base) for one in targets)
    return [_in_a_chart(name) for name in names if name is None or name[0] not in DIRECTORY]


def _chart_references(item: ExtractedResource, base: str) -> list[Name | None]:
    found: list[Name | None] = [None] * (any(_vague_references(item)) or UNKNOWN in item.derived(_mentioned, base))
    for address in addresses_in(item.resource, "reference"):
        name, kind = target_of(address, base), address.partition("/_history/")[0].split("/")[-2:][0]
        if not address.startswith("#") and kind not in DIRECTORY and (name is None or name[0] != "Patient"):
            found.append(_in_a_chart(name))
    return found


def _vague_references(item: ExtractedResource) -> Iterator[bool]:
    """Yield, for each reference that could stand for a patient or her record, whether it leaves that open."""
    kind, resource = item.resource_type, item.resource
    for path in (*ABOUT.get(kind, USUALLY), *_FURTHER_SUBJECTS.get(kind, ())):
        for value in values_at(resource, path.split(".")):
            yield not isinstance(value, dict) or ("reference" not in value and value.get("type") not in DIRECTORY)
    yield from ("|" in name and stated not in DIRECTORY for stated, name in item.derived(RecordLinks.of).references)
    yield from (one not in DIRECTORY for one in values_at(resource, ["contained", "resourceType"]))


def _in_a_chart(name: Name | None) -> Name | None:
    served = None if name is None or name[0] == "Provenance" else OVERLAY.types.get(name[0])
    return name if served is not None and served.source == "chart" else None


def reached(
    upstream: Upstream, item: ExtractedResource, known: Mapping[Name, ExtractedResource]
) -> list[ExtractedResource] | None:
    """Return a record's anchors and theirs in turn, or None if one of them is not known."""
    found, waiting = dict[Name, ExtractedResource](), [item]
    for one in waiting:  # The list grows while we go through it.
        for name in anchors(upstream, one):
            if name is None or name not in known:
                return None
            if name not in found:
                found[name] = known[name]
                waiting.append(known[name])
    return [*found.values()]

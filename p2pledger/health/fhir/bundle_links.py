"""Resolve the `urn:` references of a Bundle while its entries' `fullUrl`s are still known.

A record is stored as it was received, without its `fullUrl`. If that was `urn:uuid:X` and the record's id is not X, no
reader could tell afterwards which drug a prescription means.
"""

from dataclasses import dataclass

from p2pledger.health.fhir.attachments import file_addresses
from p2pledger.health.fhir.identity import name_of
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.fhir.ties import TIED_TYPES
from p2pledger.primitives.crypto import sha256

SERVED_TYPES = frozenset({"Medication", "Device", "Observation", "Binary"})
"""The types that a summary looks up, and files. Readers are told of no other links."""
_TARGET_TYPES = SERVED_TYPES.union(("Encounter", "EpisodeOfCare", "Location", "Condition", "Appointment"), TIED_TYPES)
"""The custodian follows the others to label a stay, and to hide what belongs to a visit."""
_LINKS_MAX, _ADDRESS_MAX = 200, 128
"""These keep a manifest small."""


@dataclass(frozen=True, slots=True)
class LinkTarget:
    """The entry that a reference means."""

    resource_type: str
    name: str | bytes
    """Its name as in `identity.name_of`, or else the SHA-256 of its bytes."""


class BundleLinks:
    """The entries of one input whose `fullUrl` does not end in their id."""

    def __init__(self) -> None:
        self._targets: dict[str, LinkTarget | None] = {}
        """None for an address that different records have."""

    def add(self, item: ExtractedResource) -> None:
        """Note an entry's `fullUrl`."""
        address = item.full_url or ""
        is_urn = address.startswith("urn:") and "/" not in address and len(address) <= _ADDRESS_MAX
        if is_urn and item.resource_type in _TARGET_TYPES and name_of(item) != local_id(address):
            target = LinkTarget(item.resource_type, name_of(item) or sha256(item.data))
            self._targets[address] = target if self._targets.get(address, target) == target else None

    def of(self, resource: Resource) -> list[tuple[str, LinkTarget]]:
        """Return each of a record's references to these entries, with its target."""
        elements = objects_in(resource) if self._targets else ()
        addresses = dict.fromkeys(one["reference"] for one, _ in elements if isinstance(one.get("reference"), str))
        addresses = dict.fromkeys(file_addresses(resource) if self._targets else ()) | addresses
        return [(one, target) for one in addresses if (target := self._targets.get(one))][:_LINKS_MAX]

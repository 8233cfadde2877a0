"""Give a vault's records the ids and references that only their original Bundle had.

A vault stores a record as it was received: perhaps without an id, and with `urn:` references to other entries of its
Bundle. It notes what those references meant (`fhir/bundle_links.py`).
"""

import json
from dataclasses import replace

import msgspec
from cachetools import TTLCache

from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.vault_sessions import Readable, VaultUnreachable, substitute_id
from p2pledger.health.fhir.clinical.elements import text
from p2pledger.health.fhir.identity import is_server_id
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.reader import OpenedRecord
from p2pledger.records.wire.custodian_wire import ListCosigned, SummaryPageReply
from p2pledger.records.wire.summary_wire import WINDOW_RECORDS_MAX, ListSummaryPage, RecordOrigin, RecordWindow

_ELEMENTS = {
    **dict.fromkeys(("MedicationRequest", "MedicationStatement"), "medicationReference"),
    **dict.fromkeys(("MedicationAdministration", "MedicationDispense"), "medicationReference"),
    "DeviceUseStatement": "device",
}
"""The reference without which a record of each type has no name."""
_TARGET_CLASSES = {"Medication": "medication", "Device": "device"}
_REMEMBERED_MAX, _REMEMBERED_S = 100_000, 60
_MEMBERS = msgspec.json.Decoder(dict[str, msgspec.Raw])


class VaultLinks:
    """Adds missing ids, and rewrites the `urn:` references to drugs and devices as `Type/id`."""

    def __init__(self) -> None:
        self._known: TTLCache[tuple[bytes, str, RecordRef], dict[str, str]] = TTLCache(_REMEMBERED_MAX, _REMEMBERED_S)
        """Each record's links, by reader and purpose, because a link may name only what that reader can see."""

    async def resolved(self, requester: Requester, one: Readable, opened: OpenedRecord) -> OpenedRecord:
        """Return a record as the gateway serves it. All other elements keep their bytes. Raises VaultUnreachable."""
        if opened.media_type != FHIR_JSON:
            return opened
        members, changes = _MEMBERS.decode(opened.data), dict[str, object]()
        if "id" not in members and one.record.resource_id is not None:
            changes["id"] = one.record.resource_id
        element = _ELEMENTS.get(one.record.resource_type, "")
        reference = json.loads(bytes(members.get(element, b"null")))
        if isinstance(reference, dict) and (address := text(reference, "reference")).startswith("urn:"):
            target = (await self._links(requester, one)).get(address)
            changes |= {} if target is None else {element: {**reference, "reference": target}}
        return replace(opened, data=msgspec.json.encode({**members, **changes})) if changes else opened

    async def _links(self, requester: Requester, one: Readable) -> dict[str, str]:
        """Return a record's links, and remember those of the chart's other records of its type."""
        reader, record = (requester.keys.account, requester.purpose), one.record
        if (known := self._known.get((*reader, record.ref))) is not None:
            return known
        origins = await _origins(requester, one, record.resource_class, record.resource_type)
        served = await _served_names(requester, one, {target for origin in origins for _, target in origin.links})
        found: dict[RecordRef, dict[str, str]] = {record.ref: {}}
        for origin in origins:
            found[origin.ref] = {address: served[target] for address, target in origin.links if target in served}
        self._known.update(((*reader, ref), links) for ref, links in found.items())
        return found[record.ref]


async def source_server(requester: Requester, one: Readable) -> str:
    """Return the server that a record came from, or an empty string if that is unknown. Raises VaultUnreachable."""
    record = one.record
    origins = await _origins(requester, one, record.resource_class, record.resource_type, record.resource_id)
    return next((origin.server for origin in origins if origin.ref == record.ref), "")


async def _served_names(requester: Requester, one: Readable, targets: set[str]) -> dict[str, str]:
    """Return the `Type/id` under which the gateway serves each of these `Type/name`."""
    found = {target: target for target in targets if is_server_id(target.partition("/")[2])}
    for kind, resource_class in _TARGET_CLASSES.items():
        if any(target.startswith(f"{kind}/") for target in targets - found.keys()):
            for origin in await _origins(requester, one, resource_class, kind):
                found.setdefault(f"{kind}/{origin.name}", f"{kind}/{substitute_id(kind, origin.ref)}")
    return found


async def _origins(
    requester: Requester, one: Readable, resource_class: str, kind: str, identifier: str | None = None
) -> list[RecordOrigin]:
    """List the records of a type in the chart of `one`. A vault of release 0.3.0 has noted no links, and lists none."""
    keys, custodian, found = requester.keys, one.custodian, list[RecordOrigin]()
    while True:
        window = RecordWindow((resource_class,), (kind,), len(found), WINDOW_RECORDS_MAX, identifier, is_essential=True)
        listing = ListSummaryPage(Bytes16(keys.organisation), Bytes16(one.ticket.pid), requester.purpose, (window,))
        question = listing if requester.colleague is None else ListCosigned(requester.colleague, listing)
        try:
            page = await custodian.links.ask(custodian.address, question, SummaryPageReply, keys.signing)
        except (Unavailable, PeerFault) as error:
            raise VaultUnreachable(str(error)) from error
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return found
        found += page.origins
        if not (page.origins and any(window.has_more for window in page.windows)):
            return found

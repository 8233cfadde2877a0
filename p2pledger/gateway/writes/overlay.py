"""Write to the upstream server. Each record must be about one of its patients; the chain is not asked about a write.

No write reveals a hidden record: the writer must be allowed to read any record that it changes or refers to, and the
server's response bodies are not passed on.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import parse_qsl, urlencode
from weakref import WeakValueDictionary

import msgspec
import trio

from p2pledger.fhir.inheritance import identifiers_of, sources
from p2pledger.fhir.resources import local_id
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import versioned
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change, LogEntry, result_of
from p2pledger.gateway.errors import DENIED, NO_METHOD, NO_SCOPE, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.r4 import OVERLAY, Interface
from p2pledger.gateway.requests import NOBODY, parse, require, unsupported, valid_id
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.search.references import addresses_in, binaries_in, name_of
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.upstream.charts import ChartRecord
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.gateway.writes.overlay_patients import PatientWriter
from p2pledger.gateway.writes.sent_bundles import MALFORMED_BUNDLE, EntryRequest, SentBundle, SentEntry
from p2pledger.gateway.writes.stored import (
    BAD_REFERENCE,
    ETAG,
    MALFORMED,
    VERSION_CONFLICT,
    Stored,
    meta_version,
    parse_resource,
    version_read,
)
from p2pledger.gateway.writes.upstream_replies import require_all_stored, send_record, send_transaction
from p2pledger.http.auth.scopes import Permission
from p2pledger.http.errors import Fault, RequestError

_REFERENCES_MAX = 16
_REFERENCES_OF_BUNDLE_MAX = 64
_IDENTIFIERS_MAX = 4
"""The most references by identifier in one record, because each costs a search."""
_TEMPORARY = "urn"
"""Stands for the type of a `urn:` reference. Unless it names an entry of the same transaction, it is refused."""
_REFERENCE = re.compile(r"(?:^|/)([A-Z][A-Za-z]+)/([A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?$")
_ONE_PATIENT = Fault(422, "invalid", "A record must be about exactly one patient, and an update cannot change who.")
_AMBIGUOUS = Fault(412, "conflict", "Several records match If-None-Exist. Use a more specific query.")
_UNREADABLE = Fault(
    403,
    "forbidden",
    "If-None-Exist needs a search scope and a consent that let you read this record. Nothing was stored.",
)


@dataclass(frozen=True, slots=True)
class OverlayWriter:
    """Creates and updates records on the upstream server. All methods raise RequestError."""

    upstream: Upstream
    directory: MemberDirectory
    records: OverlayReader
    base: str
    """The gateway's public base URL."""
    _creating: WeakValueDictionary[str, trio.Lock] = field(default_factory=WeakValueDictionary)
    """A lock for each patient, so that a retry that overlaps the first attempt does not create a second record."""

    @property
    def _patients(self) -> PatientWriter:
        return PatientWriter(self.upstream, self.directory)

    async def offered(self, interface: Interface) -> Interface:
        """Return the part of the interface that the upstream server supports; all of it while that is unknown."""
        with suppress(RequestError):
            return interface.in_front_of(await self.upstream.capabilities())
        return interface

    async def can_transact(self) -> bool:
        """Return whether the upstream server supports transactions. Raises NO_UPSTREAM."""
        return "transaction" in OVERLAY.in_front_of(await self.upstream.capabilities()).bundles

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        item = self._parsed(data, resource_type)
        await self._require_visible(query, await self._check_and_list_references(query, "c", item), _REFERENCES_MAX)
        if resource_type == "Patient":
            return await self._create_patient(query, item)
        return await self._write(query, item, None)

    async def create_unless_exists(self, query: RecordQuery, resource_type: str, data: bytes, condition: str) -> Stored:
        """Create a record unless the writer can see one that matches an `If-None-Exist` query.

        The upstream server would also match hidden records and so reveal them, which is why the gateway searches.
        """
        item = self._parsed(data, resource_type)
        referred = await self._check_and_list_references(query, "c", item)
        given = parse_qsl(condition.removeprefix(self.base).lstrip("/").removeprefix(f"{resource_type}?").lstrip("?"))
        if resource_type == "Patient":
            await self._require_visible(query, referred, _REFERENCES_MAX)
            return await self._create_patient_unless_exists(query, item, given)
        (patient,) = self.upstream.owners(item)
        search = parse(await self.offered(OVERLAY), resource_type, given, is_strict=True, patient=patient)
        if not search.parameters or search.identifier is not None or search.patient != patient:
            raise unsupported("If-None-Exist")
        # References come first: whether the record is readable depends on its targets, and would reveal hidden ones.
        await self._require_visible(query, referred, _REFERENCES_MAX)
        await self._require_readable(query, patient, item)
        async with self._creating.setdefault(patient, trio.Lock()):
            found = await self.records.search(query, (resource_type,), patient, search.parameters, WHOLE)
            return await _existing(query, found, condition) or await self._write(query, item, None)

    async def _create_patient_unless_exists(
        self, query: RecordQuery, item: ExtractedResource, given: Sequence[tuple[str, str]]
    ) -> Stored:
        """Create a Patient unless the writer can see one with the identifier in an `If-None-Exist` query."""
        if [name for name, _ in given] != ["identifier"]:
            raise unsupported("If-None-Exist")
        if not query.caller.scopes.cover("Patient", "s") or not await self._patients.can_read_new(query):
            raise RequestError(_UNREADABLE)
        async with self._creating.setdefault(NOBODY, trio.Lock()):
            found = await self.records.across_charts(query, "Patient", given, WHOLE)
            return await _existing(query, found, urlencode(given)) or await self._create_patient(query, item)

    async def _create_patient(self, query: RecordQuery, item: ExtractedResource, chosen: str | None = None) -> Stored:
        """Create and enrol a patient, under an id of the client's choice or else of the server's."""
        if chosen is None:
            stored = await self._send(EntryRequest("POST", "Patient"), item)
        else:
            stored = await self._send(EntryRequest("PUT", f"Patient/{chosen}"), item)
        if stored.identifier is not None:
            name = _with_version(f"Patient/{stored.identifier}", stored.tag)
            await self._patients.enrol(query, stored.identifier, [Change(None, "create", name)])
        return replace(stored, is_created_by_put=chosen is not None)

    async def _require_readable(self, query: RecordQuery, patient: str, item: ExtractedResource) -> None:
        """Refuse a record that its writer could not read back, since every retry would then create another one."""
        caller = query.caller
        if not caller.scopes.cover(item.resource_type, "s") or not gate.within_limits(
            query, [ChartRecord(item, patient)]
        ):
            raise RequestError(_UNREADABLE)
        if not caller.is_patient:
            # The server assigns the id. With the writer's id, the record would get that stored record's labels.
            new = replace(item, resource={name: value for name, value in item.resource.items() if name != "id"})
            predicted = await self.records.by_consents(
                query, await self.records.authoriser.requester(query), patient, [new]
            )
            if not predicted.items:
                raise RequestError(_UNREADABLE)

    async def update(
        self, query: RecordQuery, resource_type: str, identifier: str, data: bytes, match: str | None
    ) -> Stored:
        """Replace a record, provided that the caller has read its latest version."""
        item = self._parsed(data, resource_type)
        if item.resource.get("id") != identifier:
            raise RequestError(MALFORMED)
        if resource_type == "Patient" and match is None and await self._patients.is_free(query, identifier):
            await self._require_visible(query, await self._check_and_list_references(query, "c", item), _REFERENCES_MAX)
            return await self._create_patient(query, item, identifier)
        earlier = (await self.records.read(query, resource_type, identifier)).items[0]
        await self._require_visible(
            query, await self._check_and_list_references(query, "u", item, earlier), _REFERENCES_MAX
        )
        tag = self._etag_to_replace(earlier, item, match)
        stored = await self._write(query, item, tag)
        if resource_type == "Patient":
            await self._patients.enrol(query, identifier, [])  # Its identifiers or links may have changed.
        return stored

    async def transact(self, query: RecordQuery, data: bytes) -> Sequence[Mapping[str, str]]:
        """Pass a transaction upstream, and return each entry's status, location and version if all are stored."""
        if not await self.can_transact():
            raise RequestError(NO_METHOD)
        entries, named, changes = list[dict[str, object]](), set[tuple[str, str]](), list[Change]()
        sent, requests = SentBundle.parse(self._with_upstream_urls(data)).entry, list[EntryRequest]()
        new = {_temporary_id(one) for one in sent if _creates_patient(one.request)} - {""}
        for entry in sent:
            request, referred = await self._check_entry(query, entry, new)
            named |= referred
            item = parse_resource(bytes(entry.resource), request.url.partition("/")[0])
            changes.append(await self._change(item, is_update=request.method == "PUT"))
            requests.append(request)
            entries.append(_upstream_entry(entry, request))
        named -= {(_TEMPORARY, entry.full_url) for entry in sent}
        await self._require_visible(query, named, _REFERENCES_OF_BUNDLE_MAX)
        bundle = msgspec.json.encode({"resourceType": "Bundle", "type": "transaction", "entry": entries})
        async with query.trail.writing(changes):
            results = await send_transaction(self.upstream, requests, bundle)
            for change, result in zip(changes, results, strict=True):
                change.name = _with_version(result.location or change.name, result.tag)
                change.result = "done" if result.fault is None else result_of(result.fault)
        await self._enrol_created(query, sent, changes)
        require_all_stored(results)
        return [one.response for one in results]

    async def _enrol_created(self, query: RecordQuery, sent: Sequence[SentEntry], changes: Sequence[Change]) -> None:
        """Enrol the patients that a transaction has created, and log what became of their new records."""
        records = defaultdict[str, list[Change]](list)
        for entry, change in zip(sent, changes, strict=True):
            if change.pid is None and not _creates_patient(entry.request):
                (patient,) = self.upstream.owners(parse_resource(bytes(entry.resource), change.name.partition("/")[0]))
                records[patient].append(change)
        for entry, change in zip(sent, changes, strict=True):
            if _creates_patient(entry.request) and "/" in change.name:
                await self._patients.enrol(query, change.name.split("/")[1], [change, *records[_temporary_id(entry)]])

    async def _check_entry(
        self, query: RecordQuery, entry: SentEntry, new_patients: Collection[str]
    ) -> tuple[EntryRequest, set[tuple[str, str]]]:
        """Check one entry, and return its upstream request and the records that it refers to."""
        asked = entry.request
        kind, _, identifier = asked.url.removeprefix(f"{self.upstream.base}/").strip("/").partition("/")
        if asked.method not in ("POST", "PUT") or kind not in OVERLAY.chart_types:
            raise RequestError(MALFORMED_BUNDLE)
        if asked.if_none_match or asked.if_modified_since:
            raise unsupported("ifNoneMatch" if asked.if_none_match else "ifModifiedSince")
        require(OVERLAY, kind, "create" if asked.method == "POST" else "update")
        item = parse_resource(bytes(entry.resource), kind)
        if asked.method == "POST":
            if identifier:
                raise RequestError(MALFORMED_BUNDLE)
            return EntryRequest("POST", kind), await self._check_and_list_references(
                query, "c", item, None, new_patients
            )
        if item.resource.get("id") != valid_id(identifier):
            raise RequestError(MALFORMED)
        earlier = (await self.records.read(query, kind, identifier)).items[0]
        referred = await self._check_and_list_references(query, "u", item, earlier)
        return EntryRequest(
            "PUT", f"{kind}/{identifier}", self._etag_to_replace(earlier, item, asked.if_match)
        ), referred

    def _etag_to_replace(self, earlier: ExtractedResource, item: ExtractedResource, match: str | None) -> str:
        """Return the ETag of the version to replace. Raises RequestError if it is stale or the patient would change."""
        if self.upstream.owners(earlier) != self.upstream.owners(item):
            raise RequestError(_ONE_PATIENT)
        version = version_read(match, item)
        if version is None or version != meta_version(earlier):
            raise RequestError(VERSION_CONFLICT)
        return f'W/"{version}"'

    def _parsed(self, data: bytes, resource_type: str) -> ExtractedResource:
        """Parse a resource, with the gateway's URLs replaced by the upstream server's."""
        return parse_resource(self._with_upstream_urls(data), resource_type)

    def _with_upstream_urls(self, data: bytes) -> bytes:
        return data.replace(f'"{self.base}/'.encode(), f'"{self.upstream.base}/'.encode())

    async def _check_and_list_references(
        self,
        query: RecordQuery,
        permission: Permission,
        item: ExtractedResource,
        earlier: ExtractedResource | None = None,
        new_patients: Collection[str] = (),
    ) -> set[tuple[str, str]]:
        """Check the record's scope and patient, and return the records that it refers to.

        `new_patients` has the temporary ids of the patients that the same transaction creates.
        """
        if not query.caller.scopes.permit(permission, item.resource):
            raise RequestError(NO_SCOPE)
        is_staff = not query.caller.is_patient
        if is_staff:
            await self.directory.member(query.caller)
        is_new_patient = item.resource_type == "Patient" and earlier is None
        owners = frozenset({NOBODY}) if is_new_patient else self.upstream.owners(item)
        if len(owners) != 1:
            raise RequestError(_ONE_PATIENT)
        (patient,) = owners
        if item.resource_type == "Patient":
            await self._patients.check(query, item, earlier)
        elif not query.is_about(patient) or (
            is_staff and patient not in new_patients and await self.directory.pid(patient) is None
        ):
            raise RequestError(DENIED)
        new = sources(item) - (frozenset() if earlier is None else sources(earlier))
        await self._require_identified(query, patient, [one for one in new if "|" in one[1]])
        # An attachment opens its Binary to the document's readers, so the writer must be able to read that already.
        binaries = binaries_in(item.resource, self.upstream.base)
        binaries -= set() if earlier is None else binaries_in(earlier.resource, self.upstream.base)
        named = {*_references(item.resource), *(("Binary", one) for one in binaries)} - {("Patient", patient)}
        if earlier is None:
            return named
        named -= {(_TEMPORARY, one) for one in addresses_in(earlier.resource, "reference")}
        # A patient's address must stay editable although a linked record is hidden. The caller has read these links.
        return named - {*_references(earlier.resource.get("link"))} if item.resource_type == "Patient" else named

    async def _require_identified(
        self, query: RecordQuery, patient: str, named: Sequence[tuple[str | None, str]]
    ) -> None:
        """Raise BAD_REFERENCE unless each identifier belongs to a record that the caller may see.

        A record is as sensitive as what it refers to, so a writer who could not read it back would learn of a hidden
        one.
        """
        if len(named) > _IDENTIFIERS_MAX:
            raise RequestError(BAD_REFERENCE)
        for kind, name in named:
            types = [one for one in OVERLAY.chart_types if kind in (None, one) and "identifier" in PARAMETERS[one]]
            parameters, found = (("identifier", name),), list[ExtractedResource]()
            with suppress(RequestError):
                found += (await self.records.search(query, types, patient, parameters, WHOLE)).items if types else ()
            if not any(name in identifiers_of(one.resource) for one in found):
                raise RequestError(BAD_REFERENCE)

    async def _require_visible(self, query: RecordQuery, named: set[tuple[str, str]], count_max: int) -> None:
        """Raise BAD_REFERENCE if one of these records is hidden from the caller or does not exist."""
        if len(named) > count_max or any(kind == _TEMPORARY for kind, _ in named):
            raise RequestError(BAD_REFERENCE)
        hidden = list[RequestError]()

        async def look(resource_type: str, identifier: str) -> None:
            try:
                await self.records.read(query, resource_type, identifier)
            except RequestError as failure:
                hidden.append(failure)

        async with trio.open_nursery() as nursery:
            for one in sorted(named):
                nursery.start_soon(look, *one)
        if hidden:
            raise RequestError(
                BAD_REFERENCE if all(one.fault in (NOT_FOUND, DENIED) for one in hidden) else hidden[0].fault
            )

    async def _write(self, query: RecordQuery, item: ExtractedResource, replaced: str | None) -> Stored:
        """Create a record, or replace the version with this ETag, and record that in the patient's log."""
        change = await self._change(item, is_update=replaced is not None)
        async with query.trail.writing([change]):
            if replaced is None:
                stored = await self._send(EntryRequest("POST", item.resource_type), item)
                change.name += "" if stored.identifier is None else f"/{stored.identifier}"
            else:
                stored = await self._send(EntryRequest("PUT", change.name, replaced), item)
            change.name = _with_version(change.name, stored.tag)
        return stored

    async def _change(self, item: ExtractedResource, *, is_update: bool) -> Change:
        if item.resource_type == "Patient" and not is_update:
            return Change(None, "create", "Patient")
        (patient,) = self.upstream.owners(item)
        pid = await self.directory.pid(patient)
        return Change(pid, "update", name_of(item)) if is_update else Change(pid, "create", item.resource_type)

    async def _send(self, request: EntryRequest, item: ExtractedResource) -> Stored:
        return await send_record(self.upstream, request, _as_sent_upstream(request, item.data))


def _upstream_entry(entry: SentEntry, request: EntryRequest) -> dict[str, object]:
    """Return an entry of a transaction for the server. Any `fullUrl` but a temporary one would give a create an id."""
    has_url = entry.full_url.startswith("urn:") or (entry.full_url and request.method != "POST")
    resource = msgspec.Raw(_as_sent_upstream(request, bytes(entry.resource)))
    return {**({"fullUrl": entry.full_url} if has_url else {}), "resource": resource, "request": request}


def _as_sent_upstream(request: EntryRequest, data: bytes) -> bytes:
    """Remove the client's id from a new resource, and keep all other text.

    Some servers keep that id. They would overwrite a hidden record that has it, or reveal that record by a refusal.
    """
    if request.method != "POST":
        return data
    members = msgspec.json.decode(data, type=dict[str, msgspec.Raw])
    kept = {name: value for name, value in members.items() if name not in ("id", "_id")}
    return data if len(kept) == len(members) else msgspec.json.encode(kept)


def _with_version(name: str, tag: str | None) -> str:
    found = ETAG.fullmatch(tag or "")
    return versioned(name, found[1]) if found and "/" in name else name


async def _existing(query: RecordQuery, found: Page, condition: str) -> Stored | None:
    """Return the record that a conditional create has found, or None if it may create one. Raises RequestError."""
    if len(found.items) > 1:
        raise RequestError(_AMBIGUOUS)
    if found.items:
        await gate.release(query, LogEntry("search-type", f"If-None-Exist: {condition}"), found)
        version = meta_version(found.items[0])
        return Stored(str(found.items[0].resource.get("id")), version and f'W/"{version}"', is_new=False)
    if failures_among(found.warnings):
        raise RequestError(NO_UPSTREAM)
    return None


def _temporary_id(entry: SentEntry) -> str:
    """Return the id by which other entries of a transaction refer to a new resource, or an empty string."""
    return local_id(entry.full_url) if entry.full_url.startswith("urn:uuid:") else ""


def _creates_patient(request: EntryRequest) -> bool:
    return request.method == "POST" and request.url.strip("/").rpartition("/")[2] == "Patient"


def _references(value: Any) -> Iterator[tuple[str, str]]:
    """Yield the patient records that a value refers to. Raises BAD_REFERENCE for a type that the gateway cannot check.

    Only the end of a URL counts, because the upstream server may treat any base URL as its own. A conditional
    reference is refused, because the server would search hidden records for it.
    """
    if isinstance(value, list):
        for one in value:
            yield from _references(one)
    elif isinstance(value, dict):
        name = value.get("reference")
        if isinstance(name, str) and name.startswith("urn:"):
            yield _TEMPORARY, name
        elif isinstance(name, str) and not name.startswith("#"):
            found = _REFERENCE.search(name)
            if found is None or "?" in name or found[1] not in OVERLAY.types:
                raise RequestError(BAD_REFERENCE)
            if OVERLAY.types[found[1]].source in ("chart", "attachment"):
                yield found[1], found[2]
        for one in value.values():
            yield from _references(one)

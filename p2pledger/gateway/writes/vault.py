"""Write to the vault: single records, new versions, and transaction Bundles, which are stored whole or not at all.

A record's id is derived from the request. A repeated request therefore stores nothing twice and gets the same answer,
and no request can choose the id of an existing record.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeVar

import msgspec
import structlog
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.fhir.identity import is_globally_unique
from p2pledger.fhir.inheritance import identifiers_of, sources
from p2pledger.fhir.kept_protection import is_same_content
from p2pledger.fhir.spans import ExtractedResource, extract_bundle
from p2pledger.fhir.subjects import subjects_inside, subjects_of
from p2pledger.gateway.disclosure.grants import versioned
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change
from p2pledger.gateway.errors import DENIED, NO_LEDGER, NO_METHOD, NO_SCOPE, NOT_FOUND
from p2pledger.gateway.files.binary import NO_FILES, Files
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.r4 import VAULT, Interface
from p2pledger.gateway.search.references import name_of, with_references_moved
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.gateway.sources.vault_files import STORED_FILE
from p2pledger.gateway.sources.vault_ids import UNNAMED_VERSION, without_chart_in_links
from p2pledger.gateway.sources.vault_sessions import Readable, version_id
from p2pledger.gateway.writes.authorship import as_written_by_patient
from p2pledger.gateway.writes.documents import (
    DUPLICATE_DOCUMENT,
    NEEDS_DOCUMENT,
    OTHER_PERSON,
    copied_numbers,
    replaced_documents,
)
from p2pledger.gateway.writes.next_version import next_version, require_whole
from p2pledger.gateway.writes.patching import patched
from p2pledger.gateway.writes.sent_bundles import SentBundle
from p2pledger.gateway.writes.stored import (
    BAD_REFERENCE,
    ETAG,
    MALFORMED,
    ONLY_A_NUMBER,
    VERSION_CONFLICT,
    Stored,
    WriteRequest,
    checked_sources,
    is_outdated,
    meta_version,
    parse_resource,
)
from p2pledger.gateway.writes.transaction_entries import write_request
from p2pledger.gateway.writes.vault_files import VaultUpload, fingerprint
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.http.auth.scopes import Permission
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected
from p2pledger.primitives.json_text import read_members
from p2pledger.vault.custodian_wire import ABOUT_ANOTHER_PERSON, SUBMITTED_BEFORE

_TEMPORARY = re.compile(rb'"(urn:uuid:[0-9A-Za-z-]{1,64})"')
T = TypeVar("T")
_MALFORMED = Fault(
    400, "invalid", "The body must be a resource of the type in the URL, or a transaction of new records."
)
_REFUSED = Fault(422, "invalid", "The vault refused these records. Each must be about a patient of this organisation.")
_NO_CONDITIONS = Fault(
    400,
    "not-supported",
    "Conditional writes are not supported for records in vaults. Search first; a repeated create stores nothing twice.",
)
_NO_VERSIONS = Fault(
    405, "not-supported", "Records cannot be updated until the consortium upgrades to protocol version 2."
)
_OLD_CUSTODIAN = Fault(405, "not-supported", "A source cannot update records until the vault service is upgraded.")
_FILTERED_SCOPE = Fault(403, "forbidden", "To update a record in a vault, a source needs a scope without a filter.")
_OTHER_CUSTODIAN = Fault(403, "forbidden", "Only the organisation that holds this record can change it.")
_OTHER_PATIENT = Fault(400, "invalid", "The record is about another patient than the one whose chart is being changed.")
_STORED_FILE = Fault(405, "not-supported", "This document was stored as a file. Change it with 'record document'.")
_log = structlog.get_logger()
_CACHED_S, _RETRY_S = 60.0, 1.0
_REFERENCES_MAX = 64
"""The most records that one request may refer to, because each is opened to check that it is visible."""
_OUTDATED = frozenset({Code.E_STATE, Code.E_NOT_FOUND, Code.E_ERASED})
"""The codes with which the custodian says that a version is no longer the latest."""


class VersionSupport:
    """Caches whether the chain's protocol version has record versions. An upgrade can add them, but not remove them."""

    def __init__(self, ledger: LedgerClient) -> None:
        self._ledger, self._lock = ledger, trio.Lock()
        self._is_supported: bool | None = None
        self._until_s = float("-inf")

    async def is_supported(self) -> bool:
        """Return whether records can be updated. Raise NO_LEDGER if no node can be asked."""
        async with self._lock:
            if not self._is_supported and trio.current_time() >= self._until_s:
                try:
                    self._is_supported, kept_s = await self._ledger.can(RecordSupersede), _CACHED_S
                except P2PLedgerError as error:
                    _log.warning("rules_unknown", reason=str(error))
                    self._is_supported, kept_s = None, _RETRY_S
                self._until_s = trio.current_time() + kept_s
        if self._is_supported is None:
            raise RequestError(NO_LEDGER)
        return self._is_supported


class _Request(msgspec.Struct):
    method: str
    url: str
    if_none_exist: str | None = msgspec.field(default=None, name="ifNoneExist")


class _Entry(msgspec.Struct):
    resource: dict[str, msgspec.Raw]
    request: _Request
    full_url: str = msgspec.field(default="", name="fullUrl")


class _Transaction(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    type: str
    entry: list[_Entry]


class _Update(NamedTuple):
    """A new version that has been checked."""

    item: ExtractedResource
    patient: str
    earlier: Readable | str
    """The version that it replaces. A source gives only its versionId, which is empty for whichever is the latest."""
    has_kept_labels: bool = False
    is_repeat: bool = False


@dataclass(frozen=True, slots=True)
class VaultWriter:
    """Creates and updates records in our vault. All methods raise RequestError, Unavailable or PeerFault."""

    directory: MemberDirectory
    records: VaultReader
    versions: VersionSupport
    base: str | None = None
    """The gateway's base URL, which clients copy into references."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the interface, without updates unless the chain is known to support record versions."""
        try:
            return interface if await self.versions.is_supported() else interface.without_updates()
        except RequestError:
            return interface.without_updates()

    async def write(self, query: RecordQuery, request: WriteRequest, files: Files = NO_FILES) -> Stored:
        """Create, update or patch one record. Only an erasure removes one from a vault."""
        kind, identifier = request.resource_type, request.identifier
        if request.method == "DELETE":
            raise RequestError(NO_METHOD)
        if files:
            raise RequestError(NEEDS_DOCUMENT)
        if request.condition is not None:
            raise RequestError(_NO_CONDITIONS)
        if identifier is None:
            return await self.create(query, kind, request.data)
        if not await self.versions.is_supported():
            raise RequestError(_NO_VERSIONS)
        stored = await self._revise(query, await self._check_update(query, request))
        return replace(stored, is_as_sent=request.method == "PUT")

    async def _check_update(self, query: RecordQuery, request: WriteRequest) -> _Update:
        """Check an update or a patch. Anybody but a source must have read the record's latest version."""
        if is_patch := request.method == "PATCH":
            query = await self._in_chart_of_version(query, request)
            _, request = await patched(self.records, query, request)
        identifier, match = str(request.identifier), request.match
        item = parse_resource(self._relative(request.data), request.resource_type)
        name = (request.resource_type, identifier)
        if item.resource.get("id") != identifier:
            raise RequestError(MALFORMED)
        patient = self._owner(query, "u", item)
        if query.chart not in (None, patient) and await self.records.chart_meant(query, *name) != patient:
            raise RequestError(_OTHER_PATIENT)
        if query.is_source:
            return _correction(query, item, patient, match)
        held = await self.records.find_records(query, patient, [name])
        if not held:
            raise RequestError(NOT_FOUND)
        own = [
            (one, before) for one, before in held if one.custodian.organisation == self.directory.custodian.organisation
        ]
        if not own:
            raise RequestError(_OTHER_CUSTODIAN)
        meant = [pair for pair in own if not is_outdated(version_id(pair[0].record.ref), match, item)]
        if len(meant) != 1 or (match or meta_version(item)) in (None, "*"):
            raise RequestError(VERSION_CONFLICT)
        ((earlier, before),) = meant
        if before.place == STORED_FILE:
            raise RequestError(_STORED_FILE)
        await self._require_visible(query, patient, checked_sources(item) - sources(before))
        new = next_version(before, item)
        return _Update(
            new, patient, earlier, new is not item, is_patch and is_same_content(before.resource, new.resource)
        )

    async def _in_chart_of_version(self, query: RecordQuery, request: WriteRequest) -> RecordQuery:
        """Name the chart that a patch is certain to mean, as by its `If-Match`, unless the request names one itself."""
        version = ETAG.fullmatch((request.match or "").strip())
        identifier = str(request.identifier)
        if query.chart is not None or (version is None and is_globally_unique(identifier)):
            return query
        named = UNNAMED_VERSION if version is None else version[1]
        chart = await self.records.chart_meant(query, request.resource_type, identifier, named)
        return replace(query, chart=chart)

    async def _revise(self, query: RecordQuery, update: _Update) -> Stored:
        item, patient, earlier, has_kept_labels, _ = update
        pid = await self.directory.pid(patient) if isinstance(earlier, str) else earlier.ticket.pid
        if pid is None or not query.is_about(patient):
            raise RequestError(NOT_FOUND)
        change = Change(pid, "update", name_of(item))
        async with query.trail.writing([change]):
            version = version_id(await self._store_version(update, pid))
            change.name = versioned(change.name, version)
        self.records.locator.note_ids(query, patient, [name_of(item)])
        return Stored(item.resource["id"], f'W/"{version}"', has_kept_labels=has_kept_labels, chart=patient)

    async def _store_version(self, update: _Update, pid: bytes) -> RecordRef:
        custodian, earlier, patient = self.directory.custodian, update.earlier, (update.patient, pid)
        try:
            if isinstance(earlier, str):
                return (await custodian.correct(update.item.data, patient, earlier)).ref
            if update.is_repeat:
                return earlier.record.ref
            return (await custodian.revise(update.item.data, patient, earlier.record.ref)).ref
        except Rejected as error:
            if isinstance(earlier, str) and error.code in (Code.E_NOT_FOUND, Code.E_FORMAT):
                raise RequestError(NOT_FOUND if error.code is Code.E_NOT_FOUND else _OLD_CUSTODIAN) from error
            raise (RequestError(VERSION_CONFLICT) if error.code in _OUTDATED else _client_error(error)) from error

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        resource = _read(dict[str, msgspec.Raw], data)
        entry = _Entry(resource, _Request("POST", resource_type))
        (((_, identifier), tag),) = (await self._ingest(query, [entry], data)).items()
        return Stored(identifier, tag)

    async def transact(self, query: RecordQuery, data: bytes, files: Files = NO_FILES) -> Sequence[Mapping[str, str]]:
        """Store a transaction of new records, and return each entry's status and location.

        It may also update the documents that these replace. That is checked first, but stored in a step of its own.
        """
        sent = _read(_Transaction, data)
        new = [one for one in sent.entry if one.request.method == "POST"]
        if sent.type != "transaction" or not new:
            raise RequestError(_MALFORMED)
        if any(one.request.if_none_exist for one in sent.entry):
            raise RequestError(_NO_CONDITIONS)
        updates = await self._check_replaced(query, data) if len(new) < len(sent.entry) else []
        stored = await self._ingest(query, new, await fingerprint(data, files), files)
        created = ({"status": "201 Created", "location": "/".join(name)} for name in stored)
        tags = [str((await self._revise(query, one)).tag) for one in updates]
        updated = (
            {"status": "200 OK", "location": name_of(x.item), "etag": y} for x, y in zip(updates, tags, strict=True)
        )
        return [next(created if one.request.method == "POST" else updated) for one in sent.entry]

    async def _check_replaced(self, query: RecordQuery, data: bytes) -> list[_Update]:
        """Check the entries of a transaction that create nothing. Each must update a document that is replaced."""
        entries, patients = SentBundle.parse(data).entry, dict[str, str]()
        for entry in (one for one in entries if (one.request.method, one.request.url) == ("POST", "DocumentReference")):
            document = parse_resource(self._relative(bytes(entry.resource)), "DocumentReference")
            patients |= dict.fromkeys(replaced_documents([document.resource]), self._owner(query, "c", document))
        updates = dict[str, _Update]()
        for entry in (one for one in entries if one.request.method != "POST"):
            name = entry.request.url.removeprefix(f"{self.base}/").strip("/")
            if name not in patients or name in updates or entry.request.method == "DELETE":
                raise RequestError(_MALFORMED)
            if not await self.versions.is_supported():
                raise RequestError(_NO_VERSIONS)
            request = write_request(entry, VAULT, self.base or "")
            await self._require_visible(query, patients[name], [(request.resource_type, str(request.identifier))])
            updates[name] = await self._check_update(replace(query, chart=patients[name]), request)
        return [*updates.values()]

    async def _ingest(
        self, query: RecordQuery, entries: Sequence[_Entry], data: bytes, files: Files = NO_FILES
    ) -> dict[tuple[str, str], str | None]:
        """Ingest the entries. Return the type and id of each, with its ETag unless it had been stored before."""
        if query.caller.is_patient:
            entries = [_Entry(as_written_by_patient(one.resource), one.request, one.full_url) for one in entries]
            data = b"patient:" + data  # Repeating a request of the hospital must not give her its records' ids.
        names = [(one.request.url, sha256(data + number.to_bytes(4))[:16].hex()) for number, one in enumerate(entries)]
        bundle = self._relative(_with_new_ids(entries, names))
        try:
            items = extract_bundle(bundle)
        except InvalidInput as error:
            raise RequestError(_MALFORMED) from error
        if [one.resource_type for one in items] != [kind for kind, _ in names]:
            raise RequestError(_MALFORMED)
        upload = VaultUpload(items, files)
        records = [*map(upload.record_of, items)]  # A file is checked and logged as the record that points to it is.
        if not all(query.caller.scopes.permit("c", one.resource) for one in items if one.resource_type == "Binary"):
            raise RequestError(NO_SCOPE)
        patients = await self._patients(query, records)
        own, named = {identifier for _, identifier in names}, defaultdict[str, set[tuple[str | None, str]]](set)
        own.update(name for item in items for name in identifiers_of(item.resource))
        owners = [self._owner(query, "c", one) for one in records]
        for item, owner in zip(items, owners, strict=True):
            copied = copied_numbers(item, query.caller.scopes)
            named[owner] |= {one for one in checked_sources(item) if one[1] not in own and one[1] not in copied}
        for patient, referred in named.items():
            await self._require_visible(query, patient, referred)
        pids = dict(patients)
        changes = [Change(pids[owner], "create", name_of(item)) for item, owner in zip(items, owners, strict=True)]
        async with query.trail.writing(changes):
            try:
                if files:
                    await upload.store_parts(self.directory.custodian, patients)
                taken = await self.directory.custodian.take_in(upload.bundle() if files else bundle, patients)
            except Rejected as error:
                raise _client_error(error) from error
        for name, owner in zip(names, owners, strict=True):
            self.records.locator.note_ids(query, owner, ["/".join(name)])
        tags = {(one.resource_type, one.resource_id): f'W/"{version_id(one.ref)}"' for one in taken}
        return {name: tags.get(name) for name in names}

    def _relative(self, data: bytes) -> bytes:
        """Remove the gateway's address from references, because vaults are also read through other gateways."""
        return without_chart_in_links(data if self.base is None else with_references_moved(data, f"{self.base}/", ""))

    async def _patients(self, query: RecordQuery, items: Sequence[ExtractedResource]) -> list[tuple[str, bytes]]:
        """Return the patient of each record. Each must be one patient of this organisation whom the token allows."""
        if not query.caller.is_patient:
            await self.directory.member(query.caller)
        found = dict[str, bytes]()
        for item in items:
            patient = self._owner(query, "c", item)
            pid = await self.directory.pid(patient)
            if pid is None or not query.is_about(patient):
                raise RequestError(ONLY_A_NUMBER if "|" in patient else DENIED)
            found[patient] = pid
        return sorted(found.items())

    async def _require_visible(
        self, query: RecordQuery, patient: str, named: Collection[tuple[str | None, str]]
    ) -> None:
        """Raise BAD_REFERENCE unless the caller may see every record that is referred to.

        A record is as sensitive as what it refers to, so its writer could otherwise learn about hidden records.
        """
        wanted = {*named}
        if not wanted or query.caller.is_patient or query.is_source:
            return
        if len(wanted) > _REFERENCES_MAX or any("|" in name for _, name in wanted):  # Identifiers are encrypted.
            raise RequestError(BAD_REFERENCE)
        held = [one.record for one, _ in await self.records.find_records(query, patient, wanted)]
        seen = {(kind, one.resource_id) for one in held for kind in (None, one.resource_type)}
        if not wanted <= seen:
            raise RequestError(BAD_REFERENCE)

    @staticmethod
    def _owner(query: RecordQuery, permission: Permission, item: ExtractedResource) -> str:
        """Return the one patient whom a record is about. Refuse a type that cannot be written, or a missing scope."""
        kind = VAULT.types.get(item.resource_type)  # A Consent stored as a record would have no effect.
        if kind is None or kind.source != "chart" or "create" not in kind.interactions:
            raise RequestError(_REFUSED)
        if not query.caller.scopes.permit(permission, item.resource):
            raise RequestError(NO_SCOPE)
        about = (subjects_of(item.resource), *subjects_inside(item.resource))
        owners = {name for subjects in about for name in subjects.names}
        if len(owners) != 1:
            raise RequestError(_REFUSED)
        return next(iter(owners))


def _correction(query: RecordQuery, item: ExtractedResource, patient: str, match: str | None) -> _Update:
    """Check a source's update as far as that is possible without the stored record."""
    require_whole(item)
    if all(one.conditions for one in query.caller.scopes.granted if one.covers(item.resource_type, "u")):
        raise RequestError(_FILTERED_SCOPE)
    tag = (match or (f'"{meta_version(item)}"' if meta_version(item) else "*")).strip()
    if (version := ETAG.fullmatch(tag)) is None and tag != "*":
        raise RequestError(VERSION_CONFLICT)
    return _Update(item, patient, "" if version is None else version[1])


def _read(kind: type[T], data: bytes) -> T:
    try:
        return read_members(kind, data, "a resource")
    except InvalidInput as error:
        raise RequestError(_MALFORMED) from error


def _client_error(error: Rejected) -> Exception:
    """Convert a rejection into an error without its text, which may mention other records."""
    for detail, fault in ((ABOUT_ANOTHER_PERSON, OTHER_PERSON), (SUBMITTED_BEFORE, DUPLICATE_DOCUMENT)):
        if error.detail.endswith(detail):
            return RequestError(fault)
    if error.code in (Code.E_FHIR_INVALID, Code.E_FORMAT, Code.E_TOO_LARGE):
        return RequestError(_REFUSED)
    return error


def _with_new_ids(entries: Sequence[_Entry], names: Sequence[tuple[str, str]]) -> bytes:
    """Return a Bundle of the records with their new ids, also in their references. All other text is unchanged."""
    places = {one.full_url.encode(): "/".join(name).encode() for one, name in zip(entries, names, strict=True)}
    resources = []
    for one, (_, identifier) in zip(entries, names, strict=True):
        text = msgspec.json.encode({**one.resource, "id": identifier})
        text = _TEMPORARY.sub(lambda found: b'"' + places.get(found[1], found[1]) + b'"', text)
        resources.append(b'{"resource":' + text + b"}")
    return b'{"resourceType":"Bundle","type":"collection","entry":[' + b",".join(resources) + b"]}"

"""Write to the vault: single records, new versions, and transaction Bundles, which are stored whole or not at all.

A record's id is derived from the request. A repeated request therefore stores nothing twice and gets the same answer,
and no request can choose the id of an existing record. If its records have been retracted since, it files them anew.
After any other change, or an erasure, it is refused.
"""

import re
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeVar
from uuid import NAMESPACE_URL, uuid5

import msgspec
import structlog
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.gateway.disclosure.grants import versioned
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change
from p2pledger.gateway.errors import NO_LEDGER, NO_METHOD, NO_SCOPE, NOT_FOUND, VAULT_FAULT
from p2pledger.gateway.files.binary import NO_FILES, Files
from p2pledger.gateway.formats.patches import Patch
from p2pledger.gateway.labels.stays import as_stored, with_hidden_parts
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.r4 import VAULT, Interface
from p2pledger.gateway.search.references import any_of, name_of, with_references_moved
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.gateway.sources.vault_files import STORED_FILE
from p2pledger.gateway.sources.vault_ids import UNNAMED_VERSION, without_chart_in_links
from p2pledger.gateway.sources.vault_sessions import Readable, version_id
from p2pledger.gateway.writes.authorship import as_written_by_patient
from p2pledger.gateway.writes.conditions import ConditionLocks, in_merged_chart, with_targets, without_repeats
from p2pledger.gateway.writes.documents import (
    DUPLICATE_DOCUMENT,
    NEEDS_DOCUMENT,
    OTHER_PERSON,
    copied_numbers,
    replaced_documents,
)
from p2pledger.gateway.writes.next_version import names_no_version, next_version, require_whole
from p2pledger.gateway.writes.patching import patched
from p2pledger.gateway.writes.sent_bundles import SentBundle
from p2pledger.gateway.writes.stored import (
    BAD_REFERENCE,
    ETAG,
    MALFORMED,
    ONLY_A_NUMBER,
    OTHERS_NUMBER,
    OTHERS_VISIT,
    VERSION_CONFLICT,
    Stored,
    WriteRequest,
    checked_sources,
    is_outdated,
    meta_version,
    parse_resource,
)
from p2pledger.gateway.writes.transaction_entries import write_request
from p2pledger.gateway.writes.upstream_replies import EntryResult, require_all_stored
from p2pledger.gateway.writes.vault_conditions import NOT_UPDATABLE, OLD_CUSTODIAN, VaultConditions, merged_patient
from p2pledger.gateway.writes.vault_files import VaultUpload, fingerprint
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.filing import is_retracted
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.fhir.inheritance import identifiers_of, sources
from p2pledger.health.fhir.kept_protection import is_same_content
from p2pledger.health.fhir.spans import ExtractedResource, extract_bundle
from p2pledger.health.fhir.subjects import subjects_inside, subjects_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.primitives.json_text import read_members
from p2pledger.records.wire.custodian_wire import (
    ABOUT_ANOTHER_PERSON,
    BAD_PATCH,
    CHANGED_SINCE,
    ERASED_SINCE,
    IN_MERGED_CHART,
    LOST_SINCE,
    NUMBER_OF_ANOTHER,
    RETRACTED_SINCE,
    SUBMITTED_BEFORE,
    VISIT_OF_ANOTHER,
    PatchRecord,
)
from p2pledger.service.http.auth.scopes import Permission
from p2pledger.service.http.errors import Fault, RequestError

_TEMPORARY = re.compile(rb'"(urn:uuid:[0-9A-Za-z-]{1,64})"')
T = TypeVar("T")
_MALFORMED = Fault(
    400, "invalid", "The body must be a resource of the type in the URL, or a transaction of new records."
)
_NOT_IN_TRANSACTION = Fault(
    400, "invalid", "A vault takes only new records in a transaction. Send updates alone, or in a Bundle of type batch."
)
_REFUSED = Fault(
    422, "invalid", "The vault refused these records. Each must be valid, and about a patient of this organisation."
)
_TOO_LARGE = Fault(422, "too-costly", "This is more than the vault takes at once. Send fewer or smaller records.")
_NO_VERSIONS = Fault(
    405, "not-supported", "Records cannot be updated until the consortium upgrades to protocol version 2."
)
_FILTERED_SCOPE = Fault(403, "forbidden", "To update a record in a vault, a source needs a scope without a filter.")
_OTHER_CUSTODIAN = Fault(403, "forbidden", "Only the organisation that holds this record can change it.")
_OTHER_PATIENT = Fault(400, "invalid", "The record is about another patient than the one whose chart is being changed.")
_STORED_FILE = Fault(405, "not-supported", "This document was stored as a file. Change it with 'record document'.")
_CHANGED = Fault(
    409,
    "conflict",
    "This request was stored before, and a record of it has been changed since. Nothing was stored. To go back to this "
    "content, update that record. To file a separate record, give it another identifier.",
)
_ERASED = Fault(
    409,
    "conflict",
    "This request was stored before, and a record of it has been erased since. Nothing was stored. If it must be filed "
    "again in spite of the erasure, give it another identifier.",
)
_RETRACTED = replace(_CHANGED, text="These records have been filed and retracted too often. Give them new identifiers.")
_LOST = replace(
    VAULT_FAULT,
    text="This request was stored before, but the vault has lost its records. It is confirmed once the operator has "
    "run 'p2pledger vault repair --restore'. If they are lost for good, send them with another identifier.",
)
_REFUSALS = {
    LOST_SINCE: _LOST,
    CHANGED_SINCE: _CHANGED,
    ERASED_SINCE: _ERASED,
    RETRACTED_SINCE: _RETRACTED,
    ABOUT_ANOTHER_PERSON: OTHER_PERSON,
    NUMBER_OF_ANOTHER: OTHERS_NUMBER,
    VISIT_OF_ANOTHER: OTHERS_VISIT,
    SUBMITTED_BEFORE: DUPLICATE_DOCUMENT,
}
_log = structlog.get_logger()
_CACHED_S, _RETRY_S = 60.0, 1.0
_REFERENCES_MAX = 64
"""The most records that one request may refer to, because each is opened to check that it is visible."""
_REFILINGS_MAX = 8
"""How often the same request can be filed anew after a retraction. Each time costs its repeats another attempt."""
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

    @staticmethod
    def of(create: WriteRequest) -> "_Entry":
        return _Entry(
            _read(dict[str, msgspec.Raw], create.data), _Request("POST", create.resource_type), create.full_url
        )

    def as_create(self) -> WriteRequest:
        data, condition = msgspec.json.encode(self.resource), self.request.if_none_exist or None
        return WriteRequest("POST", self.request.url, data=data, condition=condition, full_url=self.full_url)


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
    patch: bytes | None = None
    """A source's patch, which the vault service applies. `item` then has only the record's type and id."""


class _InMergedChart(RequestError):
    """The record that a source corrects is not in the chart that it names, but in this merged one."""

    def __init__(self, pid: bytes) -> None:
        super().__init__(NOT_FOUND)
        self.pid = pid


@dataclass(frozen=True, slots=True)
class VaultWriter:
    """Creates and updates records in our vault. All methods raise RequestError, Unavailable or PeerFault."""

    directory: MemberDirectory
    records: VaultReader
    versions: VersionSupport
    base: str | None = None
    """The gateway's base URL, which clients copy into references."""
    locks: ConditionLocks | None = None

    async def offered(self, interface: Interface) -> Interface:
        """Return the interface, without updates unless the chain is known to support record versions."""
        try:
            return interface if await self.versions.is_supported() else interface.without_updates()
        except RequestError:
            return interface.without_updates()

    async def write(self, query: RecordQuery, request: WriteRequest, files: Files = NO_FILES) -> Stored:
        """Create, update or patch one record. Only an erasure removes one from a vault."""
        if request.method == "DELETE":
            raise RequestError(NO_METHOD)
        if files:
            raise RequestError(NEEDS_DOCUMENT)
        async with self._conditions(query, [request]) as conditions:
            plain = await conditions.with_patient(request)
            if request.condition is not None:
                plain, patient = await conditions.resolve(plain)
                query = replace(query, chart=patient)
            if plain.identifier is None:
                stored = await self.create(query, plain.resource_type, plain.data)
                return replace(stored, is_created_by_put=request.method == "PUT", is_as_sent=plain.is_as_sent)
            if plain.method == "POST":
                return Stored(plain.identifier, plain.match, is_new=False, chart=query.chart)
            if not await self.versions.is_supported():
                raise RequestError(_NO_VERSIONS)
            update = await self._check_update(query, plain)
            conditions.found.clear()  # The update is logged.
            stored = await self._revise(query, update)
            return replace(stored, is_as_sent=stored.is_as_sent and plain.is_as_sent and plain.method == "PUT")

    @asynccontextmanager
    async def _conditions(self, query: RecordQuery, requests: Sequence[WriteRequest]) -> AsyncIterator[VaultConditions]:
        """Hold the locks of these requests' conditions, and log the records that were found but not written."""
        conditions = VaultConditions(self.directory, self.records, query, [self.base] if self.base else [])
        async with self.locks.holding(requests, conditions.bases) if self.locks else nullcontext():
            try:
                yield conditions
            finally:
                await conditions.log_unwritten()

    async def _check_update(self, query: RecordQuery, request: WriteRequest) -> _Update:
        """Check an update or a patch. Anybody but a source must have read the record's latest version."""
        may_skip, chart = (
            request.method == "PATCH" or request.condition is not None,
            query.chart or query.caller.patient,
        )
        if request.method == "PATCH":
            if query.is_source and chart and not Patch.parse(request.data).reads_values:
                named = edited({"resourceType": request.resource_type, "id": request.identifier})
                return _correction(query, named, chart, request.match)._replace(patch=request.data)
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
        if not query.caller.scopes.permit("u", before.resource):
            raise RequestError(NO_SCOPE)
        if before.place == STORED_FILE:
            raise RequestError(_STORED_FILE)
        await self._require_visible(query, patient, checked_sources(item) - sources(before))
        new = next_version(before, item)
        whole = with_hidden_parts(before, new)
        is_repeat = may_skip and is_same_content(as_stored(before).resource, whole.resource)
        if earlier.record.labels and not is_repeat and names_no_version(request, item):
            return _Update(whole, patient, version_id(earlier.record.ref), has_kept_labels=True)  # As from a source.
        return _Update(whole, patient, earlier, new is not item, is_repeat)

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
        """Store an update. A record in a merged chart stays there, although a source names the surviving patient."""
        try:
            return await self._revise_in_chart(query, update)
        except _InMergedChart as found:
            if (owner := await merged_patient(self.directory, query, found.pid)) is None:
                raise RequestError(NOT_UPDATABLE) from found
        kind = update.item.resource_type
        moved = in_merged_chart(WriteRequest("PUT", kind, data=update.item.data), update.patient, owner, ())
        update = update._replace(item=parse_resource(moved.data, kind), patient=owner)
        return replace(await self._revise_in_chart(query, update), is_as_sent=False)

    async def _revise_in_chart(self, query: RecordQuery, update: _Update) -> Stored:
        item, patient, earlier, has_kept_labels, *_ = update
        pid = await self.directory.pid(patient) if isinstance(earlier, str) else earlier.ticket.pid
        if pid is None or not query.is_about(patient):
            raise RequestError(NOT_FOUND)
        change = Change(pid, "update", name_of(item))
        async with query.trail.writing([change]):
            version = version_id(await self._store_version(update, pid))
            change.name = versioned(change.name, version)
        self.records.locator.note_ids(query, patient, [name_of(item)])
        self._note_filed(query, pid, item)
        return Stored(item.resource["id"], f'W/"{version}"', has_kept_labels=has_kept_labels, chart=patient)

    async def _store_version(self, update: _Update, pid: bytes) -> RecordRef:
        custodian, earlier, patient = self.directory.custodian, update.earlier, (update.patient, Bytes16(pid))
        try:
            if isinstance(earlier, str) and update.patch is not None:
                name = update.item.resource_type, update.item.resource["id"]
                return (await custodian.patch(PatchRecord(update.patch, patient, *name, earlier))).ref
            if isinstance(earlier, str):
                return (await custodian.correct(update.item.data, patient, earlier)).ref
            if update.is_repeat:
                return earlier.record.ref
            return (await custodian.revise(update.item.data, patient, earlier.record.ref)).ref
        except Rejected as error:
            if merged := error.detail.partition(IN_MERGED_CHART)[2]:
                raise _InMergedChart(bytes.fromhex(merged)) from error
            if isinstance(earlier, str) and error.code in (Code.E_NOT_FOUND, Code.E_FORMAT):
                raise RequestError(NOT_FOUND if error.code is Code.E_NOT_FOUND else OLD_CUSTODIAN) from error
            raise (RequestError(VERSION_CONFLICT) if error.code in _OUTDATED else _client_error(error)) from error

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        entry = _Entry.of(WriteRequest("POST", resource_type, data=data))
        (((_, identifier), tag),) = (await self._ingest(query, {0: entry}, data)).items()
        return Stored(identifier, tag)

    async def transact(self, query: RecordQuery, data: bytes, files: Files = NO_FILES) -> Sequence[Mapping[str, str]]:
        """Store a transaction of new records, and return each entry's status and location.

        It may also update the documents that these replace. That is checked first, but stored in a step of its own.
        """
        sent = _read(_Transaction, data)
        new = [one for one in sent.entry if one.request.method == "POST"]
        if sent.type != "transaction" or not sent.entry:
            raise RequestError(_MALFORMED)
        if not new:
            raise RequestError(_NOT_IN_TRANSACTION)
        updates = await self._check_replaced(query, data) if len(new) < len(sent.entry) else []
        created = iter(await self._create_all(query, new, await fingerprint(data, files), files))
        updated = iter([await self._supersede(query, one) for one in updates])
        results = [next(created if one.request.method == "POST" else updated) for one in sent.entry]
        require_all_stored(results)
        return [one.response for one in results]

    async def _supersede(self, query: RecordQuery, update: _Update) -> EntryResult:
        """Update a replaced document. A refusal is returned, because raising it would say that nothing is stored."""
        try:
            return EntryResult(None, name_of(update.item), (await self._revise(query, update)).tag)
        except RequestError as failure:
            if failure.fault.status >= 429:
                raise
            return EntryResult(failure.fault)

    async def _create_all(
        self, query: RecordQuery, entries: Sequence[_Entry], data: bytes, files: Files
    ) -> list[EntryResult]:
        """Ingest the entries whose conditions match no record, and return each entry's status and location."""
        requests = _with_usable_urns([one.as_create() for one in entries])
        if any(one.condition is not None for one in requests):
            _require_creatable(query, requests)
        async with self._conditions(query, requests) as conditions:
            requests, places = without_repeats([await conditions.with_patient(x) for x in requests], conditions.bases)
            requests = [one if one.condition is None else (await conditions.resolve(one))[0] for one in requests]
            names = {at: f"{one.resource_type}/{one.identifier}" for at, one in enumerate(requests) if one.identifier}
            targets = {requests[at].full_url: name for at, name in names.items() if requests[at].full_url}
            new = {at: _Entry.of(with_targets(one, targets)) for at, one in enumerate(requests) if at not in names}
            if new:
                names |= zip(new, map("/".join, await self._ingest(query, new, data, files)), strict=True)
        return [EntryResult(None, names[at], is_created=new.pop(at, None) is not None) for at in places]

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
                raise RequestError(_NOT_IN_TRANSACTION)
            if not await self.versions.is_supported():
                raise RequestError(_NO_VERSIONS)
            request = write_request(entry, VAULT, self.base or "")
            await self._require_visible(query, patients[name], [(request.resource_type, str(request.identifier))])
            updates[name] = await self._check_update(replace(query, chart=patients[name]), request)
        return [*updates.values()]

    async def _ingest(
        self, query: RecordQuery, placed: Mapping[int, _Entry], data: bytes, files: Files = NO_FILES
    ) -> dict[tuple[str, str], str | None]:
        """Ingest the entries, under the first ids that have not been retracted. Return each one's name and ETag."""
        seed = data
        for attempt in range(_REFILINGS_MAX):
            try:
                return await self._ingest_as(query, placed, seed, files)
            except RequestError as failure:
                if failure.fault is not _RETRACTED:
                    raise
            seed = b"refiled %d:%s" % (attempt, data)
        return await self._ingest_as(query, placed, seed, files)

    async def _ingest_as(
        self, query: RecordQuery, placed: Mapping[int, _Entry], data: bytes, files: Files
    ) -> dict[tuple[str, str], str | None]:
        """Ingest the entries with the ids that follow from `data`.

        An id follows from the entry's place in its request, so a retry that skips an entry gives the others the same.
        """
        entries = [*placed.values()]
        if query.caller.is_patient:
            entries = [_Entry(as_written_by_patient(one.resource), one.request, one.full_url) for one in entries]
            data = b"patient:" + data  # Repeating a request of the hospital must not give her its records' ids.
        names = [(one.request.url, sha256(data + number.to_bytes(4))[:16].hex()) for number, one in placed.items()]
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
                taken = await self.directory.custodian.create(
                    upload.bundle() if files else bundle, patients, sha256(data)
                )
            except Rejected as error:
                raise _client_error(error) from error
        for name, item, owner in zip(names, items, owners, strict=True):
            self.records.locator.note_ids(query, owner, ["/".join(name)])
            self._note_filed(query, pids[owner], item)
        tags = {(one.resource_type, one.resource_id): f'W/"{version_id(one.ref)}"' for one in taken}
        return {name: tags.get(name) for name in names}

    def _note_filed(self, query: RecordQuery, pid: bytes, item: ExtractedResource) -> None:
        """Remember the chart for `VaultConditions`. A patient's own record must not block another's result."""
        if not query.caller.is_patient and not is_retracted(item.resource):
            numbers = (any_of([one]) for one in identifiers_of(item.resource) if all(one.partition("|")))
            self.records.locator.note_filed(pid, item.resource_type, numbers)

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
                raise RequestError(ONLY_A_NUMBER if "|" in patient else query.unknown_patient_fault)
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


def _require_creatable(query: RecordQuery, requests: Sequence[WriteRequest]) -> None:
    for one in requests:
        if one.resource_type not in VAULT.types:
            raise RequestError(_REFUSED)
        if not query.caller.scopes.cover(one.resource_type, "c"):
            raise RequestError(NO_SCOPE)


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


def _client_error(error: Rejected) -> RequestError:
    """Convert a rejection into an error without its text, which may mention other records.

    A feed drops a message that gets a 4xx, so only the codes that are known to blame the request lead to one.
    """
    for detail, fault in _REFUSALS.items():
        if error.detail.endswith(detail):
            return RequestError(fault)
    if reason := error.detail.partition(BAD_PATCH)[2]:
        return RequestError(Fault(400, "invalid", reason))
    if error.code in (Code.E_FHIR_INVALID, Code.E_FORMAT, Code.E_TOO_LARGE):
        return RequestError(_TOO_LARGE if error.code is Code.E_TOO_LARGE else _REFUSED)
    return RequestError(VAULT_FAULT, f"the vault service refused a write with {error.code.name}")


def _with_usable_urns(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Rename the entries whose URN `_with_new_ids` would not replace, like `urn:oid:…`, and the references to them.

    Such a reference would lead nowhere once it is stored, so its record would not inherit the entry's labels.
    """
    urns = (one.full_url for one in requests if one.full_url.startswith("urn:"))
    new = {one: uuid5(NAMESPACE_URL, one).urn for one in urns if not _TEMPORARY.fullmatch(f'"{one}"'.encode())}
    return [replace(with_targets(one, new), full_url=new.get(one.full_url, one.full_url)) for one in requests]


def _with_new_ids(entries: Sequence[_Entry], names: Sequence[tuple[str, str]]) -> bytes:
    """Return a Bundle of the records with their new ids, also in their references. All other text is unchanged."""
    places = {one.full_url.encode(): "/".join(name).encode() for one, name in zip(entries, names, strict=True)}
    resources = []
    for one, (_, identifier) in zip(entries, names, strict=True):
        text = msgspec.json.encode({**one.resource, "id": identifier})
        text = _TEMPORARY.sub(lambda found: b'"' + places.get(found[1], found[1]) + b'"', text)
        resources.append(b'{"resource":' + text + b"}")
    return b'{"resourceType":"Bundle","type":"collection","entry":[' + b",".join(resources) + b"]}"

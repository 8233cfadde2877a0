"""List and open a patient's encrypted records in the vaults of one or more custodians, as one chart."""

import json
import math
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import TypeVar

import trio
from msgspec import structs

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.break_glass import refusal, refusal_as_warning, refusal_by_merge
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.number_holders import holders_in_table
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN, requester_of
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import (
    DAMAGED_RECORD,
    LOST_PATIENT,
    NEEDS_PATIENT,
    NO_LEDGER,
    NO_METHOD,
    NOT_FOUND,
)
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.labels.stays import like_reduced
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters, Slice
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.sources.failover import Failover
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.provenance import custodian_reference, provenance
from p2pledger.gateway.sources.remote import DOUBTFUL
from p2pledger.gateway.sources.same_ids import (
    PARTIES,
    SeveralRecords,
    different_records,
    is_one_party,
    require_one_file,
    several_records,
)
from p2pledger.gateway.sources.source import DAMAGED, MERGED_NOT_COVERED, MERGED_UNNAMED, RefusalWithWarning
from p2pledger.gateway.sources.table_links import TableLinks
from p2pledger.gateway.sources.vault_files import STORED_FILE, VaultFiles, document_for, is_file_named
from p2pledger.gateway.sources.vault_ids import (
    ChartChoice,
    Holding,
    Listed,
    SharedIds,
    linked_files,
    listed_as,
    may_be_hidden,
    other_patient_ids,
    types_listed_as,
    with_chart_in_links,
    with_patient_id,
)
from p2pledger.gateway.sources.vault_links import VaultLinks, source_server
from p2pledger.gateway.sources.vault_search import VaultSearch
from p2pledger.gateway.sources.vault_sessions import (
    CannotCosign,
    Readable,
    VaultSessions,
    VaultUnreachable,
    listing_of,
    served_part,
    version_id,
)
from p2pledger.gateway.time_budgets import waiting_for
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE, IN_DOUBT
from p2pledger.health.consent import proxies
from p2pledger.health.fhir.compartments import RELATED_CLASSES
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.meta import with_meta
from p2pledger.health.fhir.search.ranking import date_text
from p2pledger.health.fhir.spans import ExtractedResource, read
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.records.lost_labels import dump
from p2pledger.records.reader import OpenedRecord
from p2pledger.records.staff_access import SESSION_MS
from p2pledger.records.wire.custodian_wire import DOUBT_MARK, LOSS_MARK, OPEN_MARK
from p2pledger.service.http.errors import Fault, RequestError

T = TypeVar("T")
_Finish = Callable[[GrantedRecord, OpenedRecord], GrantedRecord]
_FROM_A_COPY = "may come from a copy, which can lack the newest, and withholds any that a restriction might cover"
_PARTLY_OPEN = "Records are missing, because this chart takes several accesses, and some were denied."
_NO_PATIENT = "This patient is registered, but the vault has no Patient record of hers that you may see."
_NO_LAST_UPDATED = Fault(400, "not-supported", "Records in vaults cannot be searched by the time of their last update.")
_CLASSES_LIMITED = (
    "Types without a consent class of their own, such as Invoice, Flag or Media, may be missing, because the consent "
    "covers only part of the chart."
)
_NOT_EXPORTED = "Documents that were stored as files are not exported. Search for DocumentReference to get them."
_EXPORT_BATCH_SIZE = 50
"""How many records an export decrypts at a time."""
_IDS_SHARE = 0.25
"""The part of a custodian's timeout that a request waits to learn about shared ids. It waits for the list too."""
_NO_PID = bytes(16)
_LOSSES = {
    LOSS_MARK: "has lost records or corrections of this patient, so this answer may be incomplete. Ask the patient",
    DOUBT_MARK: "has yet to check its vault for lost records, so this answer may be incomplete",
}
_NOT_FOUND_YET = "Records of this hospital may be missing, because a restore has lost the ids of some patients."
_SILENT = "does not answer just now"
_SOMEBODY_ELSE = "has another birth date for this patient, so its records are left out. Have the identifiers checked"
_UNCOMPARED = "has not confirmed the birth date. Check that its records are this patient's"
_HAS_DUPLICATE = "has merged this patient with another Patient, whose records are not included"
_DOUBTS = (_UNCOMPARED, _HAS_DUPLICATE)
"""What may be wrong with a list that has arrived and is used."""
_TOO_OLD = "runs a release that cannot take a second signature, so its records are missing. Ask again without one"


@dataclass(frozen=True, slots=True)
class VaultCustodian:
    """A custodian whose vault the gateway reads."""

    custodian: CustodianClient
    name: str
    people: str
    """The system under which our identifier table lists this custodian's patient ids."""
    timeout_s: float = math.inf
    """How long to wait for this custodian. After that, the answer is sent without its records and with a warning."""
    failover: Failover | None = None
    is_foreign: bool = False
    """Whether the custodian is a different organisation from the one that runs the gateway."""
    links: TableLinks | None = None
    """Checks that its patient is ours. None for the vault whose records say who our patient is."""

    @property
    def is_primary(self) -> bool:
        """Whether this is our own vault in vault mode, in which every patient of ours has her chart."""
        return not self.is_foreign and self.links is None

    @property
    def may_be_from_replica(self) -> bool:
        """Whether its failover replica answered so recently that an open session may rely on the replica's list."""
        return self.failover is not None and trio.current_time() - self.failover.served_s < SESSION_MS / 1000


@dataclass(frozen=True, slots=True)
class VaultReader:
    """Reads records from vaults. The custodians list the records, and the validators release their keys."""

    vaults: Sequence[VaultCustodian]
    directory: PeopleDirectory
    sessions: VaultSessions
    timing: DecisionTiming = field(default_factory=DecisionTiming)
    _links: VaultLinks = field(default_factory=VaultLinks)
    locator: Locator = field(default_factory=Locator)
    """Knows the records that a reader has written or been shown, and her latest charts, at whichever gateway."""
    file_space: FileSpace = field(default_factory=FileSpace)
    _missing: dict[str, str] | None = None
    """During a read by id: why each custodian has failed to list a chart. There is no time to wait for one again."""
    reduces_stays: Callable[[], bool] = bool

    @contextmanager
    def _one_read(self) -> Iterator["VaultReader"]:
        """Yield the reader for one read by id, and turn its NOT_FOUND into an outage if a list was incomplete."""
        if self._missing is not None:
            yield self
            return
        reader = replace(self, _missing={})
        try:
            yield reader
        except RequestError as failure:
            if failure.fault is NOT_FOUND:
                reader.require_complete_lists()
            raise

    def require_complete_lists(self) -> None:
        """Raise RequestError if a record that was not found may exist, because a custodian has failed."""
        if self._missing:
            raise RequestError(_fault_for(self._missing))
        if copied := [vault.name for vault in self.vaults if vault.may_be_from_replica]:
            text = f"Records of {', '.join(copied)} may come from a copy, which can lack this one. Try again later."
            raise RequestError(replace(NO_LEDGER, text=text))

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a record of a chart that the caller is reading, or one version of it. Raise NOT_FOUND for others."""
        if self._missing is None and (named := path[1] if path[0] == "Patient" else query.chart):
            self.locator.note_current(query, named)
        with self._one_read() as reader:
            if path[0] == "Binary":
                return await _with_retry(lambda: reader._file(query, path[1]))
            page = await _with_retry(lambda: reader._versions(query, path[0], path[1], *path[3:]))
        return gate.select_granted(query, page.records[:1])

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Return the versions that the caller may see. Only some purposes of use get more than the latest one."""
        with self._one_read() as reader:
            return await _with_retry(lambda: reader._versions(query, path[0], path[1], "*"))

    async def find_records(
        self, query: RecordQuery, patient: str, names: Collection[tuple[str | None, str]]
    ) -> list[tuple[Readable, ExtractedResource]]:
        """Return the visible records of a patient that have these (type, id) names. A type of None matches any type."""
        with self._one_read() as reader:
            found = await _with_retry(lambda: reader._find_records(query, patient, names))
        seen = {(kind, one.record.resource_id) for one, _ in found for kind in (None, one.record.resource_type)}
        if not seen.issuperset(names):
            reader.require_complete_lists()
        return found

    async def _find_records(
        self, query: RecordQuery, patient: str, names: Collection[tuple[str | None, str]]
    ) -> list[tuple[Readable, ExtractedResource]]:
        requester = await self._requester(query)
        wanted = {
            _version_key(one): one
            for one in (await self._readable(query, requester, patient))[0]
            if (one.record.resource_type, one.record.resource_id) in names or (None, one.record.resource_id) in names
        }
        page = gate.select_granted(query, await self._open(query, requester, patient, wanted))
        return [(wanted[one.key], one.item) for one in page.records]

    async def _versions(self, query: RecordQuery, resource_type: str, identifier: str, which: str = "") -> Page:
        """Return the latest version of a record, the version `which`, or all versions for `*`."""
        requester = await self._requester(query)
        async with aclosing(
            self._patients_with(query, requester, resource_type, identifier, which.strip("*"))
        ) as patients:
            async for patient in patients:
                readable = (await self._readable(query, requester, patient))[0]
                of_type = (one for one in readable if one.record.resource_type == resource_type)
                named = [one for one in of_type if await self._has_id(one, identifier)]
                is_unfiled = (resource_type, identifier, which) == ("Patient", patient, "") and not named
                if is_unfiled and (registered := await self._registered(query, requester, patient)):
                    return gate.select_granted(query, registered)
                if which.strip("*"):
                    named.sort(key=lambda one: version_id(one.record.ref) != which)
                elif len(named) > 1 and resource_type != "Patient":  # Each custodian has a Patient for the same person.
                    await self._require_copies(query, requester, patient, named)
                for one in named:
                    page = await self._open_versions(query, requester, patient, one, which)
                    if page.records:
                        return await self._remember(query, requester, page)
        await self.timing.wait()
        is_lost = resource_type == "Patient" and await self._may_be_lost(requester)
        raise RequestError(LOST_PATIENT if is_lost else NOT_FOUND)

    async def _require_copies(
        self, query: RecordQuery, requester: Requester, patient: str, named: Sequence[Readable]
    ) -> None:
        """Refuse to choose among the visible records with one id, unless they are copies of the same record."""
        kind, identifier = named[0].record.resource_type, named[0].record.resource_id or ""
        if is_one_party(kind, identifier):
            return
        by_key, stored = {_version_key(one): one for one in named}, dict[str, bytes]()

        def note_stored(record: GrantedRecord, content: OpenedRecord) -> GrantedRecord:
            stored[record.key] = content.data
            return record

        visible = gate.select_granted(query, await self._open(query, requester, patient, by_key, note_stored)).records
        # The same bytes can be served differently, because `VaultLinks` resolves references at each custodian.
        different = different_records({stored[one.key]: one for one in visible}.values())
        if len(different) < 2:
            return
        copies = [by_key[one.key] for one in different]
        # Two custodians' servers can have the same address, such as localhost.
        is_comparable = kind in PARTIES and all(one.custodian is copies[0].custodian for one in copies)
        sources = [await source_server(requester, one) for one in copies if is_comparable]
        if not is_one_party(kind, identifier, sources):
            raise several_records(different, visible)

    async def _has_id(self, one: Readable, identifier: str) -> bool:
        """Return whether a record is served under this id. For a Patient, `identifier` is the gateway's id for her."""
        stored = one.record.resource_id or ""
        if stored == identifier or one.record.resource_type != "Patient" or is_globally_unique(stored):
            return stored == identifier
        return await self._names_another_patient(one, stored)

    async def _names_another_patient(self, one: Readable, name: str) -> bool:
        """Return whether an id that a record's own server gave its patient is somebody else's at this gateway."""
        try:
            charts = [(vault.custodian.organisation, pid) for vault, pid in await self._charts(name)]
        except Unavailable, PeerFault:  # The gateway's own id for the patient is never wrong.
            return True
        return bool(charts) and (one.custodian.organisation, one.ticket.pid) not in charts

    async def _open_versions(
        self, query: RecordQuery, requester: Requester, patient: str, latest: Readable, which: str
    ) -> Page:
        wanted: Sequence[Readable] = [latest]
        if which and which != version_id(latest.record.ref):
            versions = await self.sessions.versions(requester, latest)
            wanted = [one for one in versions if which in ("*", version_id(one.record.ref))]
        opened = await self._open(query, requester, patient, {_version_key(one): one for one in wanted})
        return gate.select_granted(query, opened)

    async def _file(self, query: RecordQuery, identifier: str) -> Page:
        requester = await self._requester(query)
        open_records, is_within_limits = partial(self.sessions.open, requester), partial(gate.is_within_limits, query)
        source = partial(source_server, requester)
        async with aclosing(self._patients_with(query, requester, "Binary", identifier)) as patients:
            async for patient in patients:
                readable = (await self._readable(query, requester, patient))[0]
                files = VaultFiles(readable, open_records, source, is_within_limits, self.file_space)
                found = [
                    (one, file, gate.select_granted(query, [self._grant(requester, one).for_file(file, patient)]))
                    for one, file in await files.find(identifier)
                ]
                if visible := [each for each in found if each[2].records]:
                    await require_one_file(identifier, patient, [(one, file) for one, file, _ in visible])
                    return visible[0][2]
        await self.timing.wait()
        raise RequestError(NOT_FOUND)

    async def chart_meant(self, query: RecordQuery, kind: str, identifier: str, version: str = "") -> str | None:
        """Return the patient in whose chart a read would find a record. Raise what it does for an ambiguous id."""
        requester = await self._requester(query)
        with self._one_read() as reader:
            async with aclosing(reader._patients_with(query, requester, kind, identifier, version)) as patients:
                async for patient in patients:
                    if listed_as((await reader._readable(query, requester, patient))[0], kind, {identifier}):
                        return patient
        reader.require_complete_lists()
        return None

    async def _patients_with(
        self, query: RecordQuery, requester: Requester, kind: str, identifier: str, version: str = ""
    ) -> AsyncGenerator[str]:
        """Yield the patient in whose chart to look for a record, which its id does not tell. See `vault_ids`."""
        if query.caller.patient is not None or kind == "Patient":
            if query.chart in (None, patient := query.caller.patient or identifier):
                yield patient
            return
        look = partial(self._holding, query, requester, kind, identifier)
        is_visible, shared = partial(self._is_visible, query, kind, identifier), self._shared_ids(requester)
        choice = ChartChoice(
            query, requester, self.sessions, self.locator, shared, kind, identifier, version, look, is_visible
        )
        async with aclosing(choice.charts()) as patients:
            async for patient in patients:
                yield patient

    def _shared_ids(self, requester: Requester) -> SharedIds:
        def timeouts_s() -> list[tuple[CustodianClient, float]]:
            return [(x.custodian, 0 if self._is_silent(x) else _IDS_SHARE * x.timeout_s) for x in self.vaults]

        return SharedIds(requester, timeouts_s, self.locator)

    def _is_silent(self, vault: VaultCustodian) -> bool:
        return self._missing is not None and self._missing.get(vault.name) == _SILENT

    async def _holding(
        self, query: RecordQuery, requester: Requester, kind: str, identifier: str, patient: str
    ) -> Holding:
        kinds, merged = types_listed_as(kind), list[bytes]()

        async def ask(vault: VaultCustodian, pid: bytes) -> list[Listed]:
            records, others = await self.sessions.listed(requester, vault.custodian, pid)
            merged.extend(others)
            found = [Listed(vault.custodian, pid, one) for one in records]
            for other in others if vault.is_foreign else ():
                further, _ = await self.sessions.listed(requester, vault.custodian, other)
                found += (Listed(vault.custodian, other, one) for one in further)
            return found

        listed, _ = await self._ask_vaults(query, requester, patient, ask)
        of_type = (one for one in listed if one.record.resource_type in kinds)
        if kind == "Binary":
            named = [one for one in of_type if is_file_named(one.record, identifier)]
        else:
            named = [one for one in of_type if one.record.resource_id == identifier]
        duplicates = await self._merged(requester, patient, merged) if merged and not named else []
        return Holding(patient, named, [name for _, name, _ in duplicates])

    async def _is_visible(self, query: RecordQuery, kind: str, identifier: str, patient: str) -> bool:
        if not may_be_hidden(query, kind):
            readable, _ = await self._readable(query, await self._requester(query), patient)
            return bool(listed_as(readable, kind, {identifier}))
        try:
            return bool((await self.read(replace(query, chart=patient), kind, identifier)).records)
        except SeveralRecords:
            return True
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return False

    async def _remember(self, query: RecordQuery, requester: Requester, page: Page) -> Page:
        """Note whose records a page shows and refers to, so that the reader can read them by id at any gateway.

        Return the page with the chart in each link to a file that could be ambiguous without it.
        """
        if query.caller.patient is not None:
            return page
        files = defaultdict[str, set[str]](set)
        for one in page.records:
            self.locator.note_ids(query, one.patient or "", _names(one.item))
            files[one.patient or ""].update(linked_files(one.item))
        ambiguous = {patient: await self._ambiguous_files(requester, patient, ids) for patient, ids in files.items()}
        records = (
            replace(one, item=with_chart_in_links(one.item, ids, one.patient or ""))
            if (ids := ambiguous[one.patient or ""]) and linked_files(one.item)
            else one
            for one in page.records
        )
        return replace(page, records=tuple(records))

    async def _ambiguous_files(self, requester: Requester, patient: str, ids: set[str]) -> set[str]:
        """Return these ids of files, except those that are certain to be read in this patient's chart."""
        listed = listed_as(self.sessions.last_listed(requester, patient), "Binary", ids) if ids else {}
        if not listed or not self.locator.is_complete:
            return ids
        names = {f"Binary/{one}": records for one, records in listed.items()}
        sharing = await self._shared_ids(requester).among(names)
        if not sharing.is_confirmed:
            return ids
        return {one for one in ids if one not in listed or f"Binary/{one}" in sharing.shared}

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Refuse, because every record in a vault belongs to a chart."""
        raise RequestError(NO_METHOD)

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Refuse, because every record in a vault belongs to a chart."""
        raise RequestError(NO_METHOD)

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Refuse, because a vault can only be searched for one patient."""
        raise RequestError(NEEDS_PATIENT)

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> Sequence[str]:
        """Look the patient up in this organisation's own identifier table."""
        return await holders_in_table(query, self.directory, identifier)

    async def search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Parameters,
        part: Slice,
    ) -> Page:
        """Search a patient's records at all custodians, newest first. Refuse if the reader may see nothing."""
        self.locator.note_current(query, patient)
        return await _with_retry(lambda: self._search(query, resource_types, patient, parameters, part))

    async def _search(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: Parameters, part: Slice
    ) -> Page:
        filters = [(name, value) for name, value in parameters if name != "_id"]
        if any(name.partition(":")[0] == "_lastUpdated" for name, _ in filters):
            raise RequestError(_NO_LAST_UPDATED)
        LocalSearch.of(resource_types[0], filters)  # Refuses an unsupported search before anything is logged.
        requester = await self._requester(query)
        readable, chart_grant, warnings = await self._list_or_refuse(query, requester, patient, resource_types)
        if tuple(resource_types) != ("Patient",):
            if not any(one.duplicate for one in readable):
                readable += await self._of_duplicates(query, requester, patient)
            warnings += {_PARTLY_OPEN for one in readable if one.is_partial}
        elif all(one.record.resource_type != "Patient" for one in readable):
            if registered := await self._registered(query, requester, patient):
                found = LocalSearch.of("Patient", parameters).results(registered, lambda one: one.item.resource)
                return gate.select_granted(query, part.ranked(found), part, [chart_grant]).with_warnings(warnings)
            warnings.append(_NO_PATIENT)
        # A total or an empty result tells something about each chart that was searched, so each gets a log entry.
        others = {one.ticket.pid: one for one in reversed(readable) if one.ticket.pid != chart_grant.pid}
        chart_grants = [chart_grant, *(self._grant(requester, one) for one in others.values())]
        timeouts_s = {vault.custodian.organisation: vault.timeout_s for vault in self.vaults}
        open_records = partial(self._open_intact, query, requester, patient, warnings)
        search = VaultSearch(query, requester, resource_types[0], filters, open_records, chart_grants, timeouts_s)
        page = await search.page(_by_key(_newest_first(readable, {*resource_types}, parameters)), part)
        page = await self._remember(query, requester, page)
        return replace(page.with_warnings(warnings), is_merged=len(self.vaults) > 1)

    async def _list_or_refuse(
        self, query: RecordQuery, requester: Requester, patient: str, resource_types: Sequence[str]
    ) -> tuple[list[Readable], Grant, list[str]]:
        """Return what the reader may read of a chart, a grant for it, and why records may be missing, or refuse."""
        readable, missing = await self._readable(query, requester, patient)
        if not readable and _SOMEBODY_ELSE in missing.values():
            raise RequestError(DOUBTFUL)
        empty = await self._empty_charts(query, requester, patient, missing)
        listed = [
            vault for vault in self.vaults if vault.name not in missing or missing[vault.name].startswith(_DOUBTS)
        ]
        losses = self._losses(requester, patient, listed) if query.is_about(patient) else []
        if not readable and query.is_about(patient) and not any(vault.is_primary for vault in self.vaults):
            readable = await self._of_duplicates(query, requester, patient)  # Our vault may have only their records.
        if not readable and not empty:
            is_closed = query.is_about(patient) and any(
                self.sessions.is_closed_by_merge(requester, vault.custodian, pid)
                for vault, pid in await self._charts(patient)
            )
            error = (refusal_by_merge if is_closed else refusal)(query, await self.directory.member(query.caller))
            gaps = [*losses, *(f"{name} {why}." for name, why in sorted(missing.items()) if why == _HAS_DUPLICATE)]
            if gaps:  # No access has been allowed, so there is no page to put the warning on.
                raise RefusalWithWarning(error.fault, " ".join(gaps).removesuffix("."), losses)
            raise RequestError(LOST_PATIENT) if not is_closed and await self._may_be_lost(requester) else error
        warnings = [f"{name} {why}." for name, why in sorted(missing.items())]
        copied = (vault.name for vault in listed if vault.may_be_from_replica)
        warnings += [f"Records of {name} {_FROM_A_COPY}." for name in copied]
        warnings += losses
        if len(self.vaults) > 1 and not await self.may_have_chart(patient) and await self._may_be_lost(requester):
            warnings.append(_NOT_FOUND_YET)
        warnings += await self._closed_charts(query, requester, patient, readable, {*missing, *empty})
        if any(one.may_limit_classes for one in readable) and not RELATED_CLASSES.keys().isdisjoint(resource_types):
            warnings.append(_CLASSES_LIMITED)
        if any(one.is_partial for one in readable):
            warnings.append(_PARTLY_OPEN)
        if query.caller.patient is not None and await self._merged(requester, patient):
            warnings.append(MERGED_NOT_COVERED)
        if tuple(resource_types) != ("Patient",) and self.directory.people and query.is_about(patient):
            warnings += await self._unread_duplicates(requester, patient, listed)
        grant = self._grant(requester, readable[0]) if readable else next(iter(empty.values()))
        return readable, grant, [*warnings, *await self._doubts(requester, readable, empty, resource_types)]

    async def may_have_chart(self, patient: str) -> bool:
        """Return whether a refusal may concern records of ours. The patient may be known to other custodians only."""
        return any(vault.is_primary for vault, _ in await self._charts(patient))

    async def _may_be_lost(self, requester: Requester) -> bool:
        """Return whether, in an emergency, our vault may have a chart that cannot be found because of a restore.

        The answer does not depend on the patient, so one who forbids emergency access still looks like a stranger.
        """
        is_own = any(vault.is_primary and not vault.may_be_from_replica for vault in self.vaults)
        if requester.purpose == "BTG" and is_own and isinstance(self.directory, MemberDirectory):
            with suppress(Unavailable, PeerFault):  # The list of the chart has already reported this outage.
                return await self.directory.lacks_patients()
        return False

    async def _closed_charts(
        self, query: RecordQuery, requester: Requester, patient: str, readable: Sequence[Readable], skipped: set[str]
    ) -> list[str]:
        """Return the warnings for our own chart if it is closed, and for any other that only a merge has closed."""
        warnings = list[str]()
        for vault, pid in await self._charts(patient) if len(self.vaults) > 1 else ():
            if vault.name in skipped or any(one.custodian is vault.custodian for one in readable):
                continue
            is_by_merge = self.sessions.is_closed_by_merge(requester, vault.custodian, pid)
            if vault.is_primary:
                member = await self.directory.member(query.caller)
                warnings.append(refusal_as_warning((refusal_by_merge if is_by_merge else refusal)(query, member).fault))
            elif is_by_merge:
                warnings.append(CLOSED_BY_MERGE)
        return warnings

    def _losses(self, requester: Requester, patient: str, listed: Sequence[VaultCustodian]) -> list[str]:
        """Return a warning for each of these vaults that may have lost records of a chart which is open."""
        stamps = self.sessions.stamps(requester, patient)
        return [
            f"{vault.name} {text}."
            for vault in listed
            for mark, text in _LOSSES.items()
            if stamps.get(vault.custodian.organisation, b"").startswith(mark)
        ]

    async def _empty_charts(
        self, query: RecordQuery, requester: Requester, patient: str, missing: Collection[str]
    ) -> dict[str, Grant]:
        """Return a grant, by the custodian's name, for each chart that was just listed as open but empty."""
        return {
            vault.name: Grant(Basis.DECISION, access.pid, requester.purpose, (access.access_id,))
            for vault in self.vaults
            if query.is_about(patient) and vault.is_primary and vault.name not in missing
            if (pid := await self.directory.pid_at(vault.custodian.organisation, vault.people, patient))
            if (access := self.sessions.empty_access(requester, vault.custodian, pid))
        }

    async def _registered(self, query: RecordQuery, requester: Requester, patient: str) -> Sequence[GrantedRecord]:
        """Return a Patient with the details from her admission, if our vault has none and the reader may see one."""
        for vault, pid in await self._charts(patient) if query.is_about(patient) else ():
            is_open = vault.custodian.organisation in self.sessions.stamps(requester, patient)
            if not (is_open and vault.is_primary) or vault.may_be_from_replica:
                continue
            if not (details := await vault.custodian.registration(pid)):
                continue
            item = edited({**json.loads(details), "id": patient})
            load_chart = partial(self._own_chart, vault, pid, "Patient")
            if gate.is_within_limits(query, item) and (
                access := await self.sessions.registration_access(
                    requester, vault.custodian, pid, query.now_ms, load_chart
                )
            ):
                return Grant(Basis.DECISION, pid, requester.purpose, (access,)).for_records([item], patient)
        return ()

    async def _own_chart(
        self, vault: VaultCustodian, pid: bytes, kind: str = "AllergyIntolerance"
    ) -> PatientChart | None:
        """Return what decides access to a chart in the primary vault. A replica cannot say that it is empty."""
        if not vault.is_primary or vault.may_be_from_replica or not isinstance(self.directory, MemberDirectory):
            return None
        return await PatientChart.of(self.directory, pid, kind)

    async def _doubts(
        self, requester: Requester, readable: Sequence[Readable], empty: Mapping[str, Grant], types: Sequence[str]
    ) -> list[str]:
        """Return the warnings for what these records' custodians withhold in doubt, or because of a merge."""
        warnings = list[str]()
        for vault in (one for one in self.vaults if not one.may_be_from_replica):
            pid = next((one.ticket.pid for one in readable if one.custodian is vault.custodian), None)
            pid = empty[vault.name].pid if vault.name in empty else pid
            if pid is None or requester.purpose in ("BTG", *proxies.READING):
                continue
            try:
                with trio.fail_after(vault.timeout_s):
                    doubts = await self.sessions.doubts(requester, vault.custodian, pid)
            except Unavailable, PeerFault, Rejected, trio.TooSlowError:
                warnings.append(f"{vault.name} could not say whether records are missing.")
            else:
                warnings += [IN_DOUBT] * any(one in types for one in doubts.in_doubt)
                warnings += [CLOSED_BY_MERGE] * doubts.is_closed_by_merge
        return warnings

    async def _merged(
        self, requester: Requester, patient: str, pids: Sequence[bytes] = ()
    ) -> list[tuple[VaultCustodian, str, bytes]]:
        """Return the id and pid of each identity that is merged with a patient, by default as her last list says."""
        found = []
        for vault, pid in await self._charts(patient) if self.directory.people else ():
            for other in () if vault.is_foreign else pids or self.sessions.merged(requester, vault.custodian, pid):
                name = await vault.custodian.identifier(vault.people, other)
                if name and await self.directory.pid_at(vault.custodian.organisation, vault.people, name) == other:
                    found.append((vault, name, other))
        return found

    async def _unread_duplicates(
        self, requester: Requester, patient: str, listed: Sequence[VaultCustodian]
    ) -> list[str]:
        """Return the warnings for the merged identities that `_merged` leaves out."""
        warnings = list[str]()
        for vault in (one for one in listed if not one.is_foreign):
            pid = await self.directory.pid_at(vault.custodian.organisation, vault.people, patient)
            if pid is None or not (others := self.sessions.merged(requester, vault.custodian, pid)):
                continue
            unnamed = {*others} - {other for _, _, other in await self._merged(requester, patient)}
            if any([(await listing_of(requester, vault.custodian, one, b"")).parts for one in sorted(unnamed)]):
                warnings.append(MERGED_UNNAMED)
        return warnings

    async def duplicates(self, query: RecordQuery, patient: str) -> list[str]:
        """Return the ids that a patient whose chart was just listed is merged with, unless the token names her."""
        merged = [] if query.caller.patient else await self._merged(await self._requester(query), patient)
        return [name for _, name, _ in merged]

    async def _of_duplicates(self, query: RecordQuery, requester: Requester, patient: str) -> list[Readable]:
        """Return what the reader may read under merged ids. A closed chart is left out, without a denial in its log."""
        found = list[Readable]()
        for vault, name, pid in [] if query.caller.patient else await self._merged(requester, patient):
            if (await listing_of(requester, vault.custodian, pid, b"")).parts:
                records = await self.sessions.records(requester, vault.custodian, (name, pid), query.now_ms)
                found += (structs.replace(one, duplicate=name) for one in records)
                self.locator.note_chart(query, requester.purpose, name)
        return found

    async def pages_with_proofs(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        is_wanted: Callable[[GrantedRecord], bool],
    ) -> AsyncIterator[Page]:
        """Yield a patient's records of these types in parts, each with its proof. Raise what `search` does."""
        requester = await self._requester(query)
        readable, chart_grant, warnings = await self._list_or_refuse(query, requester, patient, resource_types)
        found = [one for one in readable if one.record.resource_type in resource_types]
        for start in range(0, len(found) or 1, _EXPORT_BATCH_SIZE):
            part = {_version_key(one): one for one in found[start : start + _EXPORT_BATCH_SIZE]}
            opened = await self._open_intact(query, requester, patient, warnings, part, _with_proof)
            if any(one.item.place == STORED_FILE for one in opened):  # No proof is about what the gateway has written.
                opened, warnings = [one for one in opened if one.item.place != STORED_FILE], [*warnings, _NOT_EXPORTED]
            files = (f"Binary/{name}" for one in opened for name in linked_files(one.item))
            self.locator.note_ids(query, patient, files)
            chart_grants = [self._grant(requester, one) for one in [*part.values()][:1]] or [chart_grant]
            yield gate.select_granted(query, [*filter(is_wanted, opened)], grants=chart_grants).with_warnings(warnings)

    async def allowed_versions(self, query: RecordQuery, patient: str) -> set[str]:
        """Return the version ids of the records that the reader could request now, without asking the chain."""
        requester, found = await self._requester(query), set[str]()
        for vault, pid in await self._charts(patient):
            listing = await listing_of(requester, vault.custodian, pid, b"")
            others = listing.merged if vault.is_foreign else ()
            listings = [listing, *[await listing_of(requester, vault.custodian, one, b"") for one in others]]
            for part in (part for one in listings for part in one.parts or ()):
                served = served_part(requester, part)
                found.update(version_id(record.ref) for record in (() if served is None else served.records))
        return found

    async def _requester(self, query: RecordQuery) -> Requester:
        return await requester_of(query, await self.directory.reader(query.caller), self.directory, SESSION_MS)

    async def _readable(
        self, query: RecordQuery, requester: Requester, patient: str
    ) -> tuple[list[Readable], dict[str, str]]:
        """Return what the reader may read at all custodians, and what is wrong with any custodian's list."""
        doubts = dict[str, str]()

        async def ask(vault: VaultCustodian, pid: bytes) -> Sequence[Readable]:
            records, doubt = await self._list_if_same_person(query, requester, vault, (patient, pid))
            if doubt:
                doubts[vault.name] = doubt
            return records

        readable, missing = await self._ask_vaults(query, requester, patient, ask)
        if readable and query.caller.patient is None:
            self.locator.note_chart(query, requester.purpose, patient)
        return readable, missing | doubts

    async def _list_if_same_person(
        self, query: RecordQuery, requester: Requester, vault: VaultCustodian, chart: tuple[str, bytes]
    ) -> tuple[Sequence[Readable], str]:
        """Return a custodian's list unless its patient has another birth date, and any doubt about who she is."""
        links, patient = vault.links, chart[0]

        async def read_patient() -> list[ExtractedResource]:
            wanted = {_version_key(one): one for one in records if one.record.resource_type == "Patient"}
            return [one.item for one in await self._open(query, requester, patient, wanted)]

        try:
            is_settled = links is None or await links.ask_source(query, patient)
            records: Sequence[Readable] = await self.sessions.records(
                requester, vault.custodian, chart, query.now_ms, partial(self._own_chart, vault, chart[1])
            )
            if links is not None and not is_settled and records:
                is_settled = await links.compare_record(query, patient, read_patient)
        except RequestError as failure:
            if failure.fault is not DOUBTFUL:
                raise
            return [], _SOMEBODY_ELSE
        further, has_closed = await self._of_foreign_duplicates(query, requester, vault, chart)
        if not records and not further:  # About a closed chart, a warning would reveal that the custodian knows her.
            is_open = not self.sessions.is_closed_by_merge(requester, vault.custodian, chart[1])
            return [], _HAS_DUPLICATE if has_closed and is_open else ""
        doubts = [_UNCOMPARED] * (not is_settled) + [_HAS_DUPLICATE] * has_closed
        return [*records, *further], ". It ".join(doubts)

    async def _of_foreign_duplicates(
        self, query: RecordQuery, requester: Requester, vault: VaultCustodian, chart: tuple[str, bytes]
    ) -> tuple[list[Readable], bool]:
        """Return what the reader may read of another member's duplicates, and whether any of them is closed.

        They have no ids of their own with us, so their records are listed as the patient's. Their Patients are left
        out, because an unidentified arrival has an invented name and birth date.
        """
        (patient, pid), found, has_closed = chart, list[Readable](), False
        for other in self.sessions.merged(requester, vault.custodian, pid) if vault.is_foreign else ():
            if query.caller.patient is not None:  # A merge must not widen a token that names one patient.
                has_closed = True
            elif (listing := await listing_of(requester, vault.custodian, other, b"")).parts:
                records = await self.sessions.records(requester, vault.custodian, (patient, other), query.now_ms)
                found += (one for one in records if one.record.resource_type != "Patient")
                has_closed |= not records
            else:
                has_closed |= not listing.stamp.endswith(OPEN_MARK)
        return found, has_closed

    async def _ask_vaults(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        ask: Callable[[VaultCustodian, bytes], Awaitable[Sequence[T]]],
    ) -> tuple[list[T], dict[str, str]]:
        """Join the lists that `ask` gets for the patient's pid at each custodian, and say why any gave none.

        A custodian is asked even if it does not know the patient, or its failure would reveal that it does.
        """
        if requester.is_waiting:  # `listing_of` would refuse too, but in several tasks at once.
            raise RequestError(NO_LEDGER)
        found, missing = dict[str, Sequence[T]](), dict[str, str]()

        async def at(vault: VaultCustodian, pid: bytes | None) -> None:
            try:
                with waiting_for(vault.custodian.organisation, vault.timeout_s):
                    if pid is None and vault.links is not None:
                        await vault.links.ask_source(query, patient)
                    if pid is not None:
                        found[vault.name] = await ask(vault, pid)
                    else:
                        with suppress(Rejected):
                            await listing_of(requester, vault.custodian, _NO_PID, b"")
            except CannotCosign:
                missing[vault.name] = _TOO_OLD
            except Unavailable, PeerFault, trio.TooSlowError:
                missing[vault.name] = _SILENT
            except Rejected as error:
                if error.code is not Code.E_COMMIT_MISMATCH:
                    raise
                missing[vault.name] = DAMAGED  # An altered manifest may be what hides the chart's other records.

        pids = {vault.name: pid for vault, pid in await self._charts(patient) if query.is_about(patient)}
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for vault in self.vaults:
                if self._is_silent(vault):
                    missing[vault.name] = _SILENT
                else:
                    nursery.start_soon(at, vault, pids.get(vault.name))
        if pids:
            self.timing.record(trio.current_time() - began)
        else:
            await self.timing.wait()
        listed = [one for vault in self.vaults for one in found.get(vault.name, ())]
        if self._missing is not None:
            self._missing.update(missing)
        if missing and not listed:
            raise RequestError(_fault_for(missing))
        return listed, missing

    async def _charts(self, patient: str) -> list[tuple[VaultCustodian, bytes]]:
        """Return the patient's chart at each custodian that knows them, with their pid there."""
        pids = [
            (vault, await self.directory.pid_at(vault.custodian.organisation, vault.people, patient))
            for vault in self.vaults
        ]
        return [(vault, pid) for vault, pid in pids if pid is not None]

    async def _open(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        wanted: Mapping[str, Readable],
        finish: _Finish = lambda record, _: record,
    ) -> list[GrantedRecord]:
        """Decrypt the records under these keys. Raise DAMAGED_RECORD unless all of them are intact."""
        opened = {one.ref: one for one in await self.sessions.open(requester, [*wanted.values()])}
        return [finish(*pair) for pair in await self._as_served(query, requester, patient, wanted, opened)]

    async def _open_intact(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        warnings: list[str],
        wanted: Mapping[str, Readable],
        finish: _Finish = lambda record, _: record,
    ) -> list[GrantedRecord]:
        """Decrypt the intact records under these keys, and add to `warnings` if any other is left out."""
        found = await self.sessions.open_intact(requester, patient, [*wanted.values()], query.now_ms)
        left_out = [one for one in wanted.values() if one.record.ref not in found.opened]
        for vault in self.vaults:
            if refs := {one.record.ref for one in left_out if one.custodian is vault.custodian}:
                warnings.append(_why_left_out(vault, refs & found.damaged))
        intact = {key: one for key, one in wanted.items() if one.record.ref in found.opened}
        return [finish(*pair) for pair in await self._as_served(query, requester, patient, intact, found.opened)]

    async def _as_served(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        wanted: Mapping[str, Readable],
        opened: Mapping[RecordRef, OpenedRecord],
    ) -> list[tuple[GrantedRecord, OpenedRecord]]:
        """Return each record as it is served and as it is stored. A file by itself becomes a DocumentReference."""
        found, is_taken = list[tuple[GrantedRecord, OpenedRecord]](), dict[tuple[bytes, str], bool]()
        for key, one in wanted.items():
            content = opened[one.record.ref]
            owner = one.duplicate or patient
            if (item := _item(one, owner, await self._links.resolved(requester, one, content))) is None:
                continue
            for name in other_patient_ids(item, owner):
                if (one.ticket.pid, name) not in is_taken:
                    is_taken[one.ticket.pid, name] = await self._names_another_patient(one, name)
                item = with_patient_id(item, name, owner) if is_taken[one.ticket.pid, name] else item
            if item.resource_type == "Encounter" and self._conceals_reduction(requester):
                item = like_reduced(item)
            (record,) = self._grant(requester, one).for_records([item], owner, [key])
            found.append((replace(record, provenance=self._provenance(one, query)), content))
        return found

    def _conceals_reduction(self, requester: Requester) -> bool:
        return requester.purpose not in ("BTG", *proxies.READING) and self.reduces_stays()

    def _grant(self, requester: Requester, one: Readable) -> Grant:
        """Return the grant of a record's access. Other custodians see their key releases on the chain."""
        is_ours = one.custodian.organisation == self.directory.custodian.organisation
        basis = Basis.DECISION if is_ours else Basis.OTHER_CUSTODIAN
        return Grant(basis, one.ticket.pid, requester.purpose, (one.ticket.access_id,))

    def _provenance(self, one: Readable, query: RecordQuery) -> ExtractedResource:
        """Return a Provenance that names a record's custodian, and the version by its handle on the chain.

        The record's place in its batch would tell how many hidden records lie between two visible ones.
        """
        record, vault = one.record, next(vault for vault in self.vaults if vault.custodian is one.custodian)
        version = version_id(record.ref)
        return provenance(
            version,
            f"{record.resource_type}/{record.resource_id}/_history/{version}",
            custodian_reference(vault.custodian.organisation, vault.name),
            {"system": "urn:p2pledger:record", "value": version},
            query.now_ms,
        )


def _why_left_out(vault: VaultCustodian, damaged: Collection[RecordRef]) -> str:
    """Return the warning for records that a vault has listed but not served, of which these are lost or altered."""
    if vault.may_be_from_replica and not damaged:  # It has yet to get a correction, which may have hidden the record.
        return f"Records of {vault.name} {_FROM_A_COPY}."
    return f"{vault.name} {DAMAGED}."


def _fault_for(missing: Mapping[str, str]) -> Fault:
    """Return the fault for a request that needs the lists of these custodians, given why each is missing."""
    silent = sorted(name for name, why in missing.items() if why == _SILENT)
    text = f"These custodians did not answer: {', '.join(silent)}."
    if silent:
        return replace(NO_LEDGER, text=text)
    return DAMAGED_RECORD if DAMAGED in missing.values() else CANNOT_COSIGN


async def _with_retry(read: Callable[[], Awaitable[T]]) -> T:
    """Run a read, and retry it once if a record was superseded or withheld meanwhile, or its vault went silent."""
    try:
        return await read()
    except VaultUnreachable:
        pass
    except Rejected as error:
        if error.code not in (Code.E_SUPERSEDED, Code.E_OBJECTION):
            raise
    try:
        return await read()
    except Rejected as error:
        if error.code is Code.E_SUPERSEDED:  # The vault still lists the old version, so it lacks the new one.
            raise RequestError(DAMAGED_RECORD) from error
        raise


def _item(one: Readable, patient: str, opened: OpenedRecord) -> ExtractedResource | None:
    """Parse a decrypted record and set its `meta.versionId`. Return None for a part of a file."""
    if opened.media_type != FHIR_JSON:
        return document_for(one, patient, opened) if one.record.resource_type == "DocumentReference" else None
    text = with_meta(opened.data, versionId=version_id(opened.ref)).decode()
    return next((one for one in read([text]) if isinstance(one, ExtractedResource)), None)


def _names(item: ExtractedResource) -> list[str]:
    """Return the `Type/id` of a record and of those that it refers to, except patients."""
    targets = (*item.derived(RecordLinks.of).references, (item.resource_type, item.resource.get("id")))
    return [f"{kind}/{name}" for kind, name in targets if kind not in (None, "Patient")]


def _newest_first(readable: Sequence[Readable], types: Collection[str], parameters: Parameters) -> list[Readable]:
    """Return the records of these types that match every `_id`."""
    found, text_of = [one for one in readable if one.record.resource_type in types], cache(date_text)
    for ids in ({*value.split(",")} for name, value in parameters if name == "_id"):
        found = [one for one in found if one.record.resource_id in ids]
    return sorted(found, key=lambda one: text_of(one.record.clinical_date), reverse=True)


def _by_key(found: Sequence[Readable]) -> dict[str, Readable]:
    """Give each of these records its own key for paging, which a new version keeps.

    Two custodians can use the same id, and so can two systems whose records one custodian has ingested.
    """
    keys = [f"{one.record.resource_type}/{one.record.resource_id}/{one.custodian.organisation.hex()}" for one in found]
    uses = Counter(keys)
    return {key if uses[key] == 1 else f"{key}/{one.record.ref}": one for key, one in zip(keys, found, strict=True)}


def _version_key(one: Readable) -> str:
    return f"{one.record.resource_type}/{version_id(one.record.ref)}"


def _with_proof(record: GrantedRecord, opened: OpenedRecord) -> GrantedRecord:
    """Add the proof as `record get --proofs` writes it, with the bytes that were committed to."""
    assert opened.proof is not None and opened.salt is not None, "records from a vault come with both"
    proof = json.loads(dump([(opened.ref, opened.proof)]))
    proof |= {"resource": name_of(record.item), "mediaType": opened.media_type, "salt": opened.salt.hex()}
    if record.item.place != STORED_FILE and b" ".join(record.item.data.splitlines()) != opened.data:
        proof["data"] = opened.data.decode()
    return replace(record, proof=json.dumps(proof, ensure_ascii=False).encode())

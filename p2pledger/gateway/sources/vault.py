"""Reads a patient's encrypted records from the vaults of one or more custodians, as one chart."""

import math
from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TypeVar

import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.fhir.compartments import RELATED_CLASSES
from p2pledger.fhir.meta import with_meta
from p2pledger.fhir.spans import ExtractedResource, read
from p2pledger.gateway.api.responses.bundles import remarks_of
from p2pledger.gateway.disclosure.break_glass import refusal, requester_for
from p2pledger.gateway.disclosure.query import RecordQuery, Slice, Visible
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import NEEDS_PATIENT, NO_LEDGER, NO_METHOD, NOT_FOUND
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.ranking import Rank, clinical_rank, date_text
from p2pledger.gateway.sources.failover import Failover
from p2pledger.gateway.sources.provenance import custodian_reference, provenance
from p2pledger.gateway.sources.vault_sessions import Readable, VaultSessions, VaultUnreachable, served_part
from p2pledger.gateway.sources.vault_sketches import CodeSketches
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef, record_handle
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.records.reader import OpenedRecord
from p2pledger.records.staff_access import SESSION_MS

T = TypeVar("T")
_OPENED_MAX = 1_000
"""Records that a search may open to look inside."""
_TOO_MANY_TO_OPEN = Fault(
    400,
    "too-costly",
    f"A vault cannot filter or sort more than {_OPENED_MAX} records of one type. Search by patient alone.",
)
_NO_TIMES = Fault(400, "not-supported", "Records in vaults cannot be searched by the time of their last update.")
_CLASSES_LIMITED = (
    "Types without a consent class of their own, such as Invoice, Flag or Media, may be missing, because the consent "
    "covers only part of the chart."
)
_WRITTEN_MAX = 10_000
_PART = 50
"""Records of an export that are opened together."""
_NO_PID = bytes(16)


@dataclass(frozen=True, slots=True)
class VaultCustodian:
    """A custodian whose records are read."""

    custodian: CustodianClient
    name: str
    people: str
    """The system under which our identifier table lists this custodian's patient ids."""
    patience_s: float = math.inf
    """After so long an answer leaves without its records, and says so."""
    failover: Failover | None = None
    is_foreign: bool = False
    """Whether this is another organisation than the gateway's."""

    @property
    def is_from_copies(self) -> bool:
        """Whether an access that is in use may rest on what its stand-in has listed."""
        return self.failover is not None and trio.current_time() - self.failover.served_s < SESSION_MS / 1000


@dataclass(frozen=True, slots=True)
class VaultReading:
    """Records in vaults."""

    vaults: Sequence[VaultCustodian]
    directory: PeopleDirectory
    sessions: VaultSessions
    pace: DecisionTiming = field(default_factory=DecisionTiming)
    _sketches: CodeSketches = field(default_factory=CodeSketches)
    _written: OrderedDict[tuple[str, str, str], str] = field(default_factory=OrderedDict)
    """The patient of each record that was created recently, by its writer's subject, its type and its id."""

    def note_created(self, query: RecordQuery, resource_type: str, identifier: str, patient: str) -> None:
        """Remember whose a new record is, so that its writer can read it by id without searching first."""
        self._written[query.caller.subject, resource_type, identifier] = patient
        if len(self._written) > _WRITTEN_MAX:
            self._written.popitem(last=False)

    async def read(self, query: RecordQuery, *path: str) -> Visible:
        """A record of a chart that the caller is reading, or a version of it; raises NOT_FOUND for all others."""
        found = await _in_last_version(lambda: self._versions(query, path[0], path[1], *path[3:]))
        return Visible(tuple(found[:1]), 1)

    async def history(self, query: RecordQuery, *path: str) -> Visible:
        """The versions that the caller may see: the last one, and earlier ones for those who keep records or judge."""
        found = await _in_last_version(lambda: self._versions(query, path[0], path[1], "*"))
        return Visible(tuple(found), len(found))

    async def held(
        self, query: RecordQuery, patient: str, names: Collection[tuple[str | None, str]]
    ) -> list[tuple[Readable, ExtractedResource]]:
        """Those of these records of a patient that the caller may see; by id, and by type where that is known."""
        return await _in_last_version(lambda: self._held(query, patient, names))

    async def _held(
        self, query: RecordQuery, patient: str, names: Collection[tuple[str | None, str]]
    ) -> list[tuple[Readable, ExtractedResource]]:
        requester, found = await self._requester(query), list[tuple[Readable, ExtractedResource]]()
        readable, _ = await self._readable(query, requester, patient)
        for one in readable:
            record = one.record
            if (record.resource_type, record.resource_id) in names or (None, record.resource_id) in names:
                found += [(one, item) for item in await self._opened(query, requester, [one])]
        return found

    async def _versions(
        self, query: RecordQuery, resource_type: str, identifier: str, which: str = ""
    ) -> list[ExtractedResource]:
        """One version of a record, the last one or all (`*`)."""
        requester = await self._requester(query)
        only = query.caller.patient
        patient = only or self._written.get((query.caller.subject, resource_type, identifier))
        if resource_type == "Patient" or patient is not None:
            await self._readable(query, requester, patient or identifier)
        pids = None if only is None else {pid for _, pid in await self._charts(only)}
        await self.sessions.renew(requester, query.now_ms)
        for one in self.sessions.open_to(requester, query.now_ms, pids):
            if (one.record.resource_type, one.record.resource_id) == (resource_type, identifier):
                wanted: Sequence[Readable] = [one]
                if which and which != version_id(one.record.ref):
                    versions = await self.sessions.versions(requester, one)
                    wanted = [each for each in versions if which in ("*", version_id(each.record.ref))]
                items = await self._opened(query, requester, wanted)
                if items:
                    return items
        await self.pace.wait()
        raise RequestError(NOT_FOUND)

    async def shared(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Every record in a vault belongs to a chart."""
        raise RequestError(NO_METHOD)

    async def across_charts(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Refuse, because a vault can only be searched for one patient."""
        raise RequestError(NEEDS_PATIENT)

    async def named(self, query: RecordQuery, identifier: str) -> str | None:
        """Look the patient up in this organisation's own identifier table."""
        known = await self.directory.identifiers(identifier)
        return next((value for system, value in known if system == self.directory.people), None)

    async def search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """A patient's records at all custodians, the newest first. Raises DENIED where nothing may be seen."""
        return await _in_last_version(lambda: self._search(query, resource_types, patient, parameters, part))

    async def _search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        filters = [(name, value) for name, value in parameters if name != "_id"]
        if any(name.partition(":")[0] == "_lastUpdated" for name, _ in filters):
            raise RequestError(_NO_TIMES)
        search, requester = LocalSearch.of(resource_types[0], filters), await self._requester(query)
        readable, silent = await self._readable(query, requester, patient)
        remarks = self._remarks(silent, readable, resource_types)
        if not readable:
            raise refusal(query, await self.directory.member(query.caller))
        self._note(query, requester, [(one, None) for one in readable[:1]])  # A search without results counts too.
        found = [one for one in readable if one.record.resource_type in resource_types and _is_named(one, parameters)]
        name, ranking = _names(found), part.ranking
        found.sort(key=lambda one: date_text(one.record.clinical_date), reverse=True)
        if filters or query.caller.scopes.has_conditions:
            if len(found) > _OPENED_MAX:
                raise RequestError(_TOO_MANY_TO_OPEN)
            async with self._sketches.turn((requester.keys.account, patient, resource_types[0])):
                candidates = self._sketches.candidates(found, resource_types[0], filters, query.now_ms)
                opened = await self._paired(query, requester, candidates)
                self._sketches.note(opened, query.now_ms)
            fitting = search.results(opened, lambda pair: pair[1].resource)
            if ranking is not None:
                fitting = ranking.sorted(
                    fitting, lambda pair: name(pair[0]), lambda pair: ranking.rank(pair[1].resource)
                )
            found, shown = [one for one, _ in fitting], part.of(fitting, lambda pair: name(pair[0]))
        else:
            if ranking is not None:  # The chart index has the dates, so only the page's records are opened.
                found = ranking.sorted(found, name, _clinical_rank)
            shown = await self._paired(query, requester, part.of(found, name))
        return Visible(
            tuple(item for _, item in shown),
            len(found),
            provenance=tuple(self._provenance(one, query) for one, _ in shown),
            remarks=remarks,
            order=tuple(map(name, found)),
            names=tuple(name(one) for one, _ in shown),
            is_merged=len(self.vaults) > 1,
        )

    def _remarks(
        self, silent: Collection[str], readable: Sequence[Readable], resource_types: Sequence[str]
    ) -> tuple[ExtractedResource, ...]:
        """One OperationOutcome about all that may be missing, or none."""
        texts = [f"{name} does not answer just now." for name in sorted(silent)]
        copied = (vault.name for vault in self.vaults if vault.is_from_copies and vault.name not in silent)
        texts += [f"Records of {name} may come from a copy, which can lack the newest." for name in copied]
        if any(one.may_limit_classes for one in readable) and not RELATED_CLASSES.keys().isdisjoint(resource_types):
            texts.append(_CLASSES_LIMITED)
        return remarks_of(texts)

    async def committed(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str
    ) -> AsyncIterator[Sequence[tuple[ExtractedResource, OpenedRecord | None]]]:
        """Yield warnings, and then a patient's records of these types in parts, each as it was committed to.

        Raises what `search` does.
        """
        requester = await self._requester(query)
        for _, pid in await self._charts(patient):
            self.sessions.outdate(pid)  # An access that is already in use would not list the newest records.
        readable, silent = await self._readable(query, requester, patient)
        if not readable:
            raise refusal(query, await self.directory.member(query.caller))
        yield [(one, None) for one in self._remarks(silent, readable, resource_types)]
        found = [one for one in readable if one.record.resource_type in resource_types]
        for start in range(0, len(found), _PART):
            opened = await self.sessions.open(requester, found[start : start + _PART])
            items = [(_item(one), one) for one in opened]
            self._note(
                query, requester, list(zip(found[start : start + _PART], (one for one, _ in items), strict=True))
            )
            yield [(item, one) for item, one in items if item is not None and query.caller.scopes.show(item.resource)]

    async def allowed_versions(self, query: RecordQuery, patient: str) -> set[str]:
        """Return the version ids of the records that the reader could request now, without asking the chain."""
        requester, found = await self._requester(query), set[str]()
        for vault, pid in await self._charts(patient):
            for part in await vault.custodian.allowed(requester.keys, pid, requester.purpose):
                served = served_part(requester, part)
                found.update(version_id(record.ref) for record in (() if served is None else served.records))
        return found

    async def _requester(self, query: RecordQuery) -> Requester:
        return requester_for(query, await self.directory.reader(query.caller), self.directory, SESSION_MS)

    async def _readable(
        self, query: RecordQuery, requester: Requester, patient: str
    ) -> tuple[list[Readable], list[str]]:
        """Return what the reader may read at all custodians, and the names of those that do not answer.

        Another custodian is contacted even if it does not know the patient, or its silence would reveal that it does.
        """
        found, silent = dict[str, tuple[Readable, ...]](), list[str]()

        async def at(vault: VaultCustodian, pid: bytes | None) -> None:
            try:
                with trio.fail_after(vault.patience_s):
                    if pid is not None:
                        found[vault.name] = await self.sessions.records(requester, vault.custodian, pid, query.now_ms)
                    elif vault.is_foreign:
                        with suppress(Rejected):
                            await vault.custodian.allowed(requester.keys, _NO_PID, requester.purpose)
            except (Unavailable, PeerFault, trio.TooSlowError):
                silent.append(vault.name)

        pids = {vault.name: pid for vault, pid in await self._charts(patient) if query.is_about(patient)}
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for vault in self.vaults:
                nursery.start_soon(at, vault, pids.get(vault.name))
        if pids:
            self.pace.took(trio.current_time() - began)
        else:
            await self.pace.wait()
        readable = [one for vault in self.vaults for one in found.get(vault.name, ())]
        if silent and not readable:
            text = f"These custodians did not answer: {', '.join(sorted(silent))}."
            raise RequestError(replace(NO_LEDGER, text=text))
        return readable, silent

    async def _charts(self, patient: str) -> list[tuple[VaultCustodian, bytes]]:
        """Return the patient's chart at each custodian that knows them, with their pid there."""
        pids = [
            (vault, await self.directory.pid_at(vault.custodian.organisation, vault.people, patient))
            for vault in self.vaults
        ]
        return [(vault, pid) for vault, pid in pids if pid is not None]

    async def _opened(
        self, query: RecordQuery, requester: Requester, wanted: Sequence[Readable]
    ) -> list[ExtractedResource]:
        return [item for _, item in await self._paired(query, requester, wanted)]

    async def _paired(
        self, query: RecordQuery, requester: Requester, wanted: Sequence[Readable]
    ) -> list[tuple[Readable, ExtractedResource]]:
        """Those that the token's scopes show, each with its content."""
        items = zip(wanted, map(_item, await self.sessions.open(requester, wanted)), strict=True)
        found = [(one, item) for one, item in items if item is not None and query.caller.scopes.show(item.resource)]
        self._note(query, requester, found)
        return found

    def _note(
        self, query: RecordQuery, requester: Requester, opened: Sequence[tuple[Readable, ExtractedResource | None]]
    ) -> None:
        """Tell the trail about our own vault's records. Other custodians see their key releases on the chain."""
        query.trail.purpose = requester.purpose
        for one, item in opened:
            if one.custodian.organisation == self.directory.custodian.organisation:
                query.trail.opened(one.ticket.pid, [] if item is None else [item], [one.ticket.access_id])

    def _provenance(self, one: Readable, query: RecordQuery) -> ExtractedResource:
        """Return a Provenance that names a record's custodian and its commitment on the chain."""
        record, vault = one.record, next(vault for vault in self.vaults if vault.custodian is one.custodian)
        return provenance(
            f"{record.ref.batch_id.hex()}-{record.ref.index}",
            f"{record.resource_type}/{record.resource_id}/_history/{version_id(record.ref)}",
            custodian_reference(vault.custodian.organisation, vault.name),
            {"system": "urn:p2pledger:record", "value": str(record.ref)},
            query.now_ms,
        )


async def _in_last_version(ask: Callable[[], Awaitable[T]]) -> T:
    """Asked once more where a record has had a new version since the chain was asked, or its vault has gone."""
    try:
        return await ask()
    except VaultUnreachable:
        pass
    except Rejected as error:
        if error.code is not Code.E_SUPERSEDED:
            raise
    return await ask()


def version_id(ref: RecordRef) -> str:
    """What FHIR calls this version of a record. It says nothing of others, not even of how many there are."""
    return record_handle(ref.batch_id, ref.index).hex()


def _item(opened: OpenedRecord) -> ExtractedResource | None:
    """A resource, which says its version; None for a document of another kind."""
    if opened.media_type != FHIR_JSON:
        return None
    text = with_meta(opened.data, versionId=version_id(opened.ref)).decode()
    return next((one for one in read([text]) if isinstance(one, ExtractedResource)), None)


def _is_named(one: Readable, parameters: Sequence[tuple[str, str]]) -> bool:
    return all(one.record.resource_id in value.split(",") for name, value in parameters if name == "_id")


def _clinical_rank(one: Readable) -> Rank:
    return clinical_rank(one.record.resource_type, one.record.clinical_date)


def _names(found: Sequence[Readable]) -> Callable[[Readable], str]:
    """Return a function that gives each of these records its own name for paging, which a new version keeps.

    Two custodians can use the same id, and so can two systems whose records one custodian has ingested.
    """

    def plain(one: Readable) -> str:
        return f"{one.record.resource_type}/{one.record.resource_id}/{one.custodian.organisation.hex()}"

    uses = Counter(map(plain, found))
    return lambda one: plain(one) if uses[plain(one)] == 1 else f"{plain(one)}/{one.record.ref}"

"""Resolve conditional writes and conditional references to plain ones. The upstream server never gets a condition.

A declared source's condition matches all records. Anybody else's matches what the same search would show them, and that
search is logged like any other. If it misses a hidden record, the write is refused instead of making an open copy.
"""

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import TypeAlias, TypeVar
from urllib.parse import parse_qsl, urlencode
from uuid import uuid4

import msgspec
import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.number_holders import holders_in_table, holders_with, only_holder
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DENIED, LOST_DUPLICATE, NO_SCOPE, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.people import cached_directory
from p2pledger.gateway.people.enrolment import is_fhir_id
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, parse, unsupported
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import Parameters, Slice
from p2pledger.gateway.search.references import addresses_in, name_of
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.source import MERGED_UNNAMED
from p2pledger.gateway.upstream.charts import ChartRecord
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.gateway.writes.overlay_directory import SHARED_THINGS
from p2pledger.gateway.writes.overlay_patients import PatientWriter
from p2pledger.gateway.writes.own_condition import not_met, require_met, stated_by
from p2pledger.gateway.writes.sent_ids import SentId
from p2pledger.gateway.writes.stored import (
    BAD_REFERENCE,
    VERSION_CONFLICT,
    WriteRequest,
    meta_version,
    parse_resource,
)
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords, has_numbers
from p2pledger.health.fhir.editing import editable
from p2pledger.health.fhir.filing import is_retracted
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.service.database.locks import Locks
from p2pledger.service.http.errors import Fault, RequestError

A = TypeVar("A")
T = TypeVar("T")
_Condition: TypeAlias = tuple[str, tuple[tuple[str, str], ...]]
"""A resource type, and search parameters in a fixed order."""
CONDITIONS_MAX = 256
"""The most searches for one request."""
_AT_ONCE = 16
_FEW_LOCKS, _MANY_LOCKS_AT_ONCE = 16, 2
"""Each lock takes a file descriptor or a thread, so only two requests at a time may hold more than a few."""
CONDITIONAL_REFERENCE = re.compile(r"([A-Z][A-Za-z]+)\?(.*)", re.DOTALL)
_COMMON_FILTERS = ("_id", "_lastUpdated", "_profile", "_security", "_source", "_tag")
_EMPTY = Fault(400, "invalid", "A condition needs at least one search parameter, and a value for each.")
TOO_MANY = Fault(
    400, "too-costly", f"One request can have at most {CONDITIONS_MAX} different conditions and conditional references."
)
_TANGLED = Fault(400, "invalid", "Two entries of this transaction have the same condition, or depend on each other's.")
AMBIGUOUS = Fault(412, "conflict", "Several records match a condition. Use a more specific query.")
NO_SEARCH = Fault(403, "forbidden", "A condition needs a search scope for its type. Nothing was stored.")
HIDDEN_MATCH = Fault(
    409,
    "conflict",
    "The condition may match a record that you may not read, so nothing was stored. If this is one of the hospital's "
    "own systems, its operator can declare it with 'source = true'.",
)
IN_ANOTHER_CHART = Fault(
    422,
    "invalid",
    "Another patient's record has this identifier. Mark that record as entered-in-error, or add the patient to the "
    "condition. Nothing was stored.",
)
_UNREADABLE = Fault(
    403,
    "forbidden",
    "A conditional write cannot create a record that you may not read, because each retry would create another. "
    "Nothing was stored.",
)


async def for_each(arguments: Sequence[A], call: Callable[[A], Awaitable[T]]) -> list[T]:
    """Make some calls at a time. Raise the RequestError of the first argument that has one, whichever fails sooner."""
    results, failures, limit = dict[int, T](), dict[int, RequestError](), trio.Semaphore(_AT_ONCE)

    async def run(place: int) -> None:
        async with limit:
            try:
                results[place] = await call(arguments[place])
            except RequestError as failure:
                failures[place] = failure

    async with trio.open_nursery() as nursery:
        for place in range(len(arguments)):
            nursery.start_soon(run, place)
    if failures:
        raise failures[min(failures)]
    return [results[place] for place in range(len(arguments))]


class ConditionLocks:
    """Has a lock for each condition, so that a retry that overlaps the first attempt creates no second record.

    The locks hold for all gateways that share a store.
    """

    def __init__(self, locks: Locks) -> None:
        self._locks, self._large_requests = locks, trio.Semaphore(_MANY_LOCKS_AT_ONCE)

    @asynccontextmanager
    async def holding(self, requests: Sequence[WriteRequest], bases: Sequence[str]) -> AsyncIterator[None]:
        """Hold the locks of these requests. Raises RequestError, StoreError or LockBusy.

        They are taken in one order, so that no two requests block each other.
        """
        conditions = sorted({condition_of(one, bases) for one in requests if one.condition is not None})
        if len(conditions) > CONDITIONS_MAX:
            raise RequestError(TOO_MANY)
        async with AsyncExitStack() as stack:
            if len(conditions) > _FEW_LOCKS:
                await stack.enter_async_context(self._large_requests)
            for condition in conditions:
                await stack.enter_async_context(self._locks.hold("conditions", json.dumps(condition).encode()))
            yield


@dataclass(slots=True)
class Conditions:
    """Resolves the conditions of one request. All methods raise RequestError."""

    records: OverlayReader
    interface: Interface
    query: RecordQuery
    stored: UnfilteredRecords
    _targets: dict[str, str] = field(default_factory=dict)
    """The `Type/id` that stands for the temporary id of each entry whose condition has matched."""
    _entries: dict[_Condition, str] = field(default_factory=dict)
    """The temporary id of the entry that has each condition."""
    _new_patients: set[str] = field(default_factory=set)
    """The temporary ids of patients, whose charts are empty."""
    _searches: int = 0

    async def resolve(self, sent: Sequence[WriteRequest]) -> list[WriteRequest]:
        """Give each conditional request the id of its match, and make all references literal or temporary.

        Without a match, a conditional update becomes a create. With one, a create has its id and ETag, and must not be
        carried out.
        """
        requests = self._named_for_each_other(sent)
        requests = await self._with_references(requests, lambda kind: kind == "Patient")
        waiting = [place for place, one in enumerate(requests) if one.condition is not None]
        self._count_searches(len(waiting))
        while waiting:
            ready = self._ready(requests, waiting)
            for place, one in zip(ready, await for_each([requests[at] for at in ready], self._match), strict=True):
                requests[place] = one
                if one.identifier is not None and one.full_url.startswith("urn:"):
                    self._targets[one.full_url] = f"{one.resource_type}/{one.identifier}"
            requests = [with_targets(one, self._targets) for one in requests]
            waiting = [place for place in waiting if place not in ready]
        return await self.with_references(requests)

    async def with_references(self, requests: Sequence[WriteRequest]) -> list[WriteRequest]:
        """Return the requests with the one visible match of each conditional reference in its place."""
        return [with_targets(one, self._targets) for one in await self._with_references(requests, lambda _: True)]

    async def search(self, kind: str, parameters: Parameters, patient: str | None, count: int = 2) -> Page:
        """Return the first matches, from one chart if the parameters or `patient` name one, and log the search."""
        query = self._searching(kind)
        (named, filters), part = await self._chart_and_filters(kind, parameters, patient), Slice(0, count)
        if self.interface.types[kind].source == "directory":
            page = await self.records.search_directory(query, kind, filters, part)
        elif named is not None:
            page = await self.records.search(query, (kind,), named, filters, part)
        else:
            page = await self.records.across_charts(query, kind, filters, part)
        await gate.release(query, LogEntry("search-type", f"{kind}?{urlencode(parameters)}", named is None), page)
        return page

    async def _chart_and_filters(
        self, kind: str, parameters: Parameters, patient: str | None
    ) -> tuple[str | None, Parameters]:
        in_token = self.query.caller.patient
        search = parse(self.interface, kind, parameters, is_strict=True, patient=patient or in_token)
        if kind == "Patient":  # A search that names its patient refuses an unknown one, and takes several for none.
            return in_token, tuple(parameters)
        if search.identifier is None:
            return search.patient, search.parameters
        found = only_holder(await self.records.resolve_identifier(self.query, search.identifier))
        return found if found is not None and search.patient in (None, found) else NOBODY, search.parameters

    async def check_create(
        self, request: WriteRequest, item: ExtractedResource, patient: str | None, *, is_new_patient: bool
    ) -> None:
        """Refuse to create a record unless a retry would find it, and no hidden record is what the writer means."""
        if not self.query.is_source:
            await self._require_readable(item, patient, is_new_patient=is_new_patient)
        kind, parameters = self._condition(request)
        parameters = tuple((name, self._targets.get(value, value)) for name, value in parameters)
        chart = None if kind == "Patient" else patient
        named, filters = await self._chart_and_filters(kind, parameters, chart)
        if chart and not is_new_patient and named not in (None, chart) and named not in await self.stored.charts(chart):
            raise not_met("patient")
        require_met(item.resource, filters)
        names_new_record = (chart and is_new_patient) or not self._targets.keys() >= {*self._temporary_ids(request)}
        if not self.query.is_source and not names_new_record:
            await self._require_no_hidden_match(item, chart, filters)

    async def _require_no_hidden_match(self, item: ExtractedResource, patient: str | None, filters: Parameters) -> None:
        asked = filters if patient is None else stated_by(item.resource, filters)
        found = await self.stored.search(item.resource_type, asked, patient)
        if len(asked) < len(filters):
            found = await self.stored.hidden_among(found)
        if found:
            self.stored.note(found[:1])
            raise RequestError(HIDDEN_MATCH)

    async def _require_readable(self, item: ExtractedResource, patient: str | None, *, is_new_patient: bool) -> None:
        """Refuse to create a record that its condition would not find, since every retry would create another one.

        The records of a new patient are not checked. Their retry is, once it finds the patient.
        """
        query, authoriser = replace(self._searching(item.resource_type), may_lease=False), self.records.authoriser
        if item.resource_type == "Patient":
            is_readable = await PatientWriter(self.records.upstream, authoriser.directory).can_read_new(query)
        elif patient is None:
            is_readable = await authoriser.labeller.are_marked([item]) == [False]
        elif is_new_patient or query.caller.is_patient:
            is_readable = True
        else:
            # The server assigns the id. With the writer's id, the record would get that stored record's labels.
            new = replace(item, resource={name: value for name, value in item.resource.items() if name != "id"})
            predicted = await self.records.by_consents(query, await authoriser.requester(query), patient, [new])
            is_readable = bool(predicted.items)
        if not is_readable or not gate.within_limits(query, [ChartRecord(item, patient or "")]):
            raise RequestError(_UNREADABLE)

    def _searching(self, kind: str) -> RecordQuery:
        """Return the query that a search of this type by the same caller would have."""
        caller = self.query.caller
        self._require_searchable(kind)
        if not caller.scopes.cover(kind, "s"):
            raise RequestError(NO_SEARCH)
        if caller.scopes.has_conditions:
            caller = replace(caller, scopes=replace(caller.scopes, asked=(kind, "s"), is_listing=True))
        return replace(self.query, caller=caller, trail=self.query.trail.fork(), may_lease=True)

    def _require_searchable(self, kind: str) -> None:
        if kind not in self.interface.types or self.interface.types[kind].source not in ("chart", "directory"):
            raise RequestError(BAD_REFERENCE)

    def _count_searches(self, count: int) -> None:
        self._searches += count
        if self._searches > CONDITIONS_MAX:
            raise RequestError(TOO_MANY)

    # The conditions of requests

    def _named_for_each_other(self, sent: Sequence[WriteRequest]) -> list[WriteRequest]:
        """Give each conditional entry a temporary id, for the references that have the same condition."""
        requests = [*sent]
        for place, one in enumerate(requests):
            if one.condition is not None and len(requests) > 1:
                condition = self._condition(one)
                if condition in self._entries:
                    raise RequestError(_TANGLED)
                self._entries[condition] = one.full_url if one.full_url.startswith("urn:") else f"urn:uuid:{uuid4()}"
                requests[place] = replace(one, full_url=self._entries[condition])
        self._new_patients = {local_id(one.full_url) for one in requests if _may_be_new_patient(one)}
        return requests

    def _ready(self, requests: Sequence[WriteRequest], waiting: Sequence[int]) -> list[int]:
        """Return the requests whose conditions depend on no other's. Each may depend on that of its patient."""
        unresolved = {requests[place].full_url for place in waiting}
        patients = [place for place in waiting if requests[place].resource_type == "Patient"]
        ready = [at for at in patients or waiting if unresolved.isdisjoint(self._temporary_ids(requests[at]))]
        if not ready:
            raise RequestError(_TANGLED)
        return ready

    async def _match(self, request: WriteRequest) -> WriteRequest:
        kind, parameters = self._condition(request)
        has_body, is_create = request.method in ("POST", "PUT"), request.method == "POST"
        item = parse_resource(request.data, kind) if has_body else None
        sent_id = SentId(self.records.locator.hints, item, parameters)
        targets = {name: self._targets.get(name) for name in self._temporary_ids(request)}
        if None in targets.values():  # Nothing refers to a record that is yet to be created.
            found = None
        else:
            parameters = tuple((name, targets.get(value) or value) for name, value in parameters)
            found = await self._only_match((kind, parameters), self._patient_of(item, kind))
        if found is None:
            if not has_body:
                raise RequestError(NOT_FOUND)
            if not is_create and not self.query.caller.scopes.cover(kind, "c"):
                raise RequestError(NO_SCOPE)
            if request.match is not None:
                raise RequestError(VERSION_CONFLICT)
            sent_id.note_replaced()
            return replace(request, method="POST")
        identifier, version = str(found.resource.get("id")), meta_version(found)
        if is_create:
            return replace(request, identifier=identifier, match=version and f'W/"{version}"')
        await sent_id.require_that_of(identifier)
        data = request.data if item is None else msgspec.json.encode({**editable(item), "id": identifier})
        request = replace(request, identifier=identifier, data=data)
        if not self.query.is_source:
            await self._require_no_hidden_twin(found, parameters)
        return await self.in_chart_of(found, request, item)

    async def in_chart_of(
        self, stored: ExtractedResource, request: WriteRequest, item: ExtractedResource | None
    ) -> WriteRequest:
        """Return a source's update with the patient of the stored record, if its `item` names her by a merged id."""
        named, owner = (self._patient_of(one, stored.resource_type) for one in (item, stored))
        if self.query.is_source and named and owner and named != owner and owner in await self.stored.charts(named):
            return in_merged_chart(request, named, owner, self.records.upstream.bases)
        return request

    async def _require_no_hidden_twin(self, found: ExtractedResource, parameters: Parameters) -> None:
        """Refuse to change a visible match if a hidden record has its identifier too, and may be the one meant."""
        kind = found.resource_type
        patient = self._patient_of(found, kind)
        _, filters = await self._chart_and_filters(kind, parameters, patient)
        if "identifier" in dict(filters) and len(stated_by(found.resource, filters)) == len(filters):
            others = [one for one in await self.stored.search(kind, filters, patient) if name_of(one) != name_of(found)]
            if hidden := await self.stored.hidden_among(others):
                self.stored.note(hidden[:1])
                raise RequestError(HIDDEN_MATCH)

    async def _only_match(self, condition: _Condition, patient: str | None) -> ExtractedResource | None:
        if self.query.is_source:
            found = await self._matches_for_source(*condition, patient)
            self.stored.note(found[:2])
            if len(found) > 1:
                raise RequestError(AMBIGUOUS)
            return next(iter(found), None)
        if patient in self._new_patients:
            return None
        page = await self.search(*condition, patient)
        if page.total > len(page.records) and not all(has_numbers(one, condition[1]) for one in page.items):
            page = await self.search(*condition, patient, page.total)  # A former identifier has taken a match's place.
        if len(found := [one for one in page.items if has_numbers(one, condition[1])]) > 1:
            raise RequestError(AMBIGUOUS)
        if failures_among(page.warnings):  # The match, or a second one, may be among the missing records.
            raise RequestError(LOST_DUPLICATE if MERGED_UNNAMED in page.warnings else NO_UPSTREAM)
        return next(iter(found), None)

    async def _matches_for_source(
        self, kind: str, parameters: Parameters, patient: str | None
    ) -> list[ExtractedResource]:
        self._require_searchable(kind)
        named, filters = await self._chart_and_filters(kind, parameters, patient)
        is_empty = named is not None and (patient in self._new_patients or named == NOBODY or not is_fhir_id(named))
        found = [] if is_empty else await self.stored.search(kind, filters, named)
        is_unique = any(name == "identifier" and re.fullmatch(r".+\|.+", value) for name, value in filters)
        if not found and named is not None and is_unique and len(filters) == len(parameters):
            await self._require_in_no_chart(kind, filters)
        return found

    async def _require_in_no_chart(self, kind: str, filters: Parameters) -> None:
        """Refuse a correction of whose result this is, which would leave the result in the wrong chart too."""
        try:
            found = await self.stored.search(kind, filters, None)
        except RequestError as failure:
            if failure.fault in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM):  # This server searches only within a chart.
                return
            raise
        if found := [one for one in found if not is_retracted(one.resource)]:
            self.stored.note(found[:1])
            raise RequestError(IN_ANOTHER_CHART)

    def _condition(self, request: WriteRequest) -> _Condition:
        return condition_of(request, self.records.upstream.bases)

    def _temporary_ids(self, request: WriteRequest) -> list[str]:
        """Return the entries that a request's condition refers to."""
        kind, parameters = self._condition(request)
        return [value for name, value in parameters if _is_reference(kind, name) and value.startswith("urn:uuid:")]

    def _patient_of(self, item: ExtractedResource | None, kind: str) -> str | None:
        """Return the patient in whose chart to look for a record of this type, on behalf of `item`."""
        owners = frozenset[str]() if item is None else self.records.upstream.owners(item)
        if item is None or len(owners) != 1 or kind not in self.interface.chart_types:
            return None
        may_be_shared = kind in SHARED_THINGS and item.resource_type != kind
        return None if may_be_shared or "Patient" in (kind, item.resource_type) else next(iter(owners))

    # Conditional references

    async def _with_references(
        self, requests: Sequence[WriteRequest], is_wanted: Callable[[str], bool]
    ) -> list[WriteRequest]:
        searches = [
            {address: search for address, search in self._references_in(one) if is_wanted(search[0][0])}
            for one in requests
        ]
        distinct = [*dict.fromkeys(search for one in searches for search in one.values())]
        self._count_searches(len(distinct))
        found = dict(zip(distinct, await for_each(distinct, self._target), strict=True))
        return [
            with_targets(request, {address: found[search] for address, search in own.items()})
            for request, own in zip(requests, searches, strict=True)
        ]

    def _references_in(self, request: WriteRequest) -> Iterator[tuple[str, tuple[_Condition, str | None]]]:
        """Yield each conditional reference in a record that is to be stored, with its search and its patient."""
        is_stored = request.method == "PUT" or (request.method == "POST" and request.identifier is None)
        if is_stored and b"?" in request.data:
            item = parse_resource(request.data, request.resource_type)
            for address in addresses_in(item.resource, "reference"):
                if found := CONDITIONAL_REFERENCE.fullmatch(address.removeprefix(f"{self.records.upstream.base}/")):
                    condition = self._condition(WriteRequest("PUT", found[1], condition=found[2]))
                    yield address, (condition, self._patient_of(item, found[1]))

    async def _target(self, search: tuple[_Condition, str | None]) -> str:
        if search[0] in self._entries:
            return self._entries[search[0]]
        try:
            number = self._patient_number(search[0])
            found = await (self._only_match(*search) if number is None else self._patient_with(number))
        except RequestError as failure:
            if failure.fault.status == 400:
                raise RequestError(replace(failure.fault, status=422)) from failure
            raise (RequestError(BAD_REFERENCE) if failure.fault is DENIED else failure) from failure
        if found is None:
            raise RequestError(BAD_REFERENCE)
        return name_of(found)

    def _patient_number(self, condition: _Condition) -> str | None:
        """Return the identifier in a condition that asks only for the Patient who has it."""
        kind, parameters = condition
        is_by_number = kind == "Patient" and [name for name, _ in parameters] == ["identifier"]
        return parse(self.interface, kind, parameters, is_strict=True).identifier if is_by_number else None

    async def _patient_with(self, number: str) -> ExtractedResource | None:
        """Return the Patient that a reference means by a number, which perhaps only the identifier table has."""
        parameters, directory = (("identifier", number),), self.records.authoriser.directory
        if self.query.is_source:
            listed = await self._matches_for_source("Patient", parameters, None)
            self.stored.note(listed[:2])
            if listed:
                return await self._only_patient(number, {str(one.resource.get("id")): one for one in listed})
        elif (visible := await self._only_match(("Patient", parameters), None)) is not None:
            return visible
        patient = only_holder(await holders_in_table(self.query, directory, number))
        return None if patient is None else await self._only_match(("Patient", (("_id", patient),)), None)

    async def _only_patient(self, number: str, listed: Mapping[str, ExtractedResource]) -> ExtractedResource:
        """Return a Patient that lists a number. Raise AMBIGUOUS if somebody else has it too, if only in the table."""
        holders = [*listed]
        # An outage of the vault service must not stop a result.
        with trio.move_on_after(cached_directory.REPLY_TIMEOUT_S), suppress(Unavailable, PeerFault):
            holders = await holders_with(self.query, self.records.authoriser.directory, number, listed)
        if (patient := only_holder(holders) or NOBODY) not in listed:
            raise RequestError(AMBIGUOUS)
        return listed[patient]


def without_repeats(sent: Sequence[WriteRequest], bases: Sequence[str]) -> tuple[list[WriteRequest], list[int]]:
    """Keep the first of a transaction's equal conditional creates. Also return where each entry is among those kept."""
    kept, renamed, first, places = [*sent], dict[str, str](), dict[object, int](), [*range(len(sent))]
    for place, one in sorted(enumerate(sent), key=lambda pair: pair[1].resource_type != "Patient"):
        if one.method == "POST" and one.condition is not None:
            resource = parse_resource(with_targets(one, renamed).data, one.resource_type).resource
            about = None if one.resource_type == "Patient" else subjects_of(resource).names
            places[place] = at = first.setdefault((condition_of(one, bases), about), place)
            if at != place and one.full_url.startswith("urn:"):
                if not kept[at].full_url.startswith("urn:"):
                    kept[at] = replace(kept[at], full_url=one.full_url)
                renamed[one.full_url] = kept[at].full_url
    order = {at: number for number, at in enumerate(sorted({*places}))}
    return [with_targets(kept[at], renamed) for at in order], [order[at] for at in places]


def _may_be_new_patient(request: WriteRequest) -> bool:
    return request.resource_type == "Patient" and request.full_url.startswith("urn:uuid:") and not request.identifier


def condition_of(request: WriteRequest, bases: Sequence[str]) -> _Condition:
    """Parse a condition. It has only filters, and none without a value, which a search would ignore."""
    kind = request.resource_type
    text = _relative(request.condition or "", bases).lstrip("/").removeprefix(f"{kind}?").lstrip("?")
    pairs = [pair for pair in parse_qsl(text, keep_blank_values=True) if pair[0] not in ("_format", "_pretty")]
    if not pairs or not all(value for _, value in pairs):
        raise RequestError(_EMPTY)
    for name, _ in pairs:
        if name.startswith("_") and name.partition(":")[0] not in _COMMON_FILTERS:
            raise unsupported(name)
    return kind, tuple(sorted((name, _relative(x, bases) if _is_reference(kind, name) else x) for name, x in pairs))


def _is_reference(kind: str, parameter: str) -> bool:
    name, _, modifier = parameter.partition(":")
    defined = PARAMETERS.get(kind, {}).get(name)
    return defined is not None and defined.kind == "reference" and modifier != "identifier"


def _relative(address: str, bases: Sequence[str]) -> str:
    return next((address.removeprefix(f"{one}/") for one in bases if address.startswith(f"{one}/")), address)


def in_merged_chart(request: WriteRequest, named: str, owner: str, bases: Sequence[str]) -> WriteRequest:
    """Return an update that leaves its record with `owner`, although it names the patient's other id.

    After a merge, a source knows only her surviving id. Restrictions name records under the id that has them.
    """
    prefixes = ("", *(f"{one}/" for one in bases))
    return with_targets(request, {f"{one}Patient/{named}": f"Patient/{owner}" for one in prefixes})


def with_targets(request: WriteRequest, targets: Mapping[str, str]) -> WriteRequest:
    """Return a request in whose record the references with these addresses have the new ones."""
    if not targets or request.method not in ("POST", "PUT"):
        return request
    item = parse_resource(request.data, request.resource_type)
    if targets.keys().isdisjoint(addresses_in(item.resource, "reference")):
        return request
    resource = editable(item)
    for one, _ in objects_in(resource):
        if isinstance(address := one.get("reference"), str):
            one["reference"] = targets.get(address, address)
    return replace(request, data=msgspec.json.encode(resource), is_as_sent=False)

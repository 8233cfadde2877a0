"""Read from the upstream server for a bulk export: page by page, so that neither a chart nor a group can be too large.

The upstream server's own `$export` is not used. Records are found by ordinary searches, and `OverlayReader` decides on
them as it does for any other reader.
"""

import json
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from msgspec import structs

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.number_holders import only_holder
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.export_terms import OUTCOMES
from p2pledger.gateway.labels.stays import as_stored
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import patient_filter, values_at
from p2pledger.gateway.search.matching import search_range
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.search.references import comma_lists, name_of, referred_to, target_of
from p2pledger.gateway.sources.export_source import NO_PATIENT, Cohort, ExportLine, ExportTask
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.source import MERGED_NOT_COVERED
from p2pledger.gateway.upstream.charts import read_if_exists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, UpstreamResult
from p2pledger.gateway.upstream.notices import failures_among, outage_warning
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_BATCH_RECORDS, _BATCH_BYTES = 2_000, 8 * 1024 * 1024
"""A chart is decided on in batches of about this size. Each is one entry in the patient's log."""
_LOOKUPS_S = 60.0
"""The time limit for looking up the labels of one batch."""
_GROUPS_MAX = 100
_TOO_NESTED = Fault(400, "too-costly", f"A Group can be exported only if it contains at most {_GROUPS_MAX} groups.")
_NOT_LISTED = Fault(
    400, "not-supported", "The upstream server refuses to list all patients. Export a Group, or name the patients."
)
_PageHandler = Callable[[ResultPage], Awaitable[None]]


class OverlayExport:
    """The source of exports in overlay mode."""

    def __init__(self, records: OverlayReader) -> None:
        # Care goes on with cached consents while the custodian service is down. Exports and downloads must not.
        authoriser, custodian = records.authoriser, records.authoriser.directory.custodian
        directory, labeller = copy(authoriser.directory), replace(authoriser.labeller, time_limit_s=_LOOKUPS_S)
        directory.custodian = CustodianClient(custodian.links, custodian.address, custodian.organisation)
        self._authoriser = replace(authoriser, directory=directory, labeller=labeller)
        self._records, self._upstream = replace(records, authoriser=self._authoriser), records.upstream

    async def cohort(self, task: ExportTask) -> Cohort:
        """Return the current members of the task's group, or all patients. An unknown group has no members."""
        await self._authoriser.requester(task.query())
        if task.criteria.group is not None:
            return await self._members(task, task.criteria.group)
        patients = dict[str, None]()

        async def handle_page(page: ResultPage) -> None:
            if page.is_incomplete:
                raise RequestError(NO_UPSTREAM)
            patients.update((str(item.resource.get("id")), None) for item in page.items)

        try:
            await self._each_page(task, "Patient", (), handle_page)
        except RequestError as failure:
            raise RequestError(_NOT_LISTED) if failure.fault is SEARCH_REFUSED else failure from None
        return Cohort([*patients])

    async def _members(self, task: ExportTask, group_id: str) -> Cohort:
        """Return the patients in a group and in the groups that it contains."""
        group_ids, patients, sensitive = [group_id], dict[str, None](), list[str]()
        for identifier in group_ids:  # The list grows while we go through it.
            try:
                group = await task.attempt(partial(self._upstream.read, "Group", identifier))
            except RequestError as failure:
                if failure.fault is not NOT_FOUND:
                    raise
                continue
            rest = {name: value for name, value in group.resource.items() if name not in ("id", "member")}
            labels = await self._authoriser.labeller.begin("", [_item(rest)], "")
            if labels.has_failed or labels.own != [("N",)]:
                sensitive.append(json.dumps(rest, default=str))
            for entity in _current_members(group.resource, task.query().now_ms):
                kind, name = await self._resolve_member(task, entity)
                if kind == "Patient":
                    patients[name] = None
                elif kind == "Group" and name not in group_ids:
                    group_ids.append(name)
            if len(group_ids) > _GROUPS_MAX:
                raise RequestError(_TOO_NESTED)
        return Cohort([*patients], tuple(sensitive))

    async def _resolve_member(self, task: ExportTask, entity: Mapping[str, Any]) -> tuple[str, str]:
        """Return the type and id of a group's member; empty if the upstream server does not have it."""
        identifier = entity.get("identifier")
        if "reference" not in entity and isinstance(identifier, dict) and entity.get("type", "Patient") == "Patient":
            token = f"{identifier.get('system', '')}|{identifier.get('value')}"
            found = only_holder(await task.attempt(lambda: self._records.resolve_identifier(task.query(), token)))
            return ("", "") if found is None else ("Patient", found)
        return target_of(entity.get("reference"), self._upstream.base) or ("", "")

    async def includes(self, task: ExportTask, cohort: Cohort, patient: str) -> bool:
        """Return whether the reader may open the patient's chart, and may know that the patient is in the cohort."""

        async def check() -> bool:
            query = task.query()
            await self._follow_links(query, patient)
            is_open = await self._records.is_open(query, patient, task.types[0])
            return is_open and await self._shows_membership(query, patient, cohort.sensitive_groups)

        return await task.attempt(check)

    async def _follow_links(self, query: RecordQuery, patient: str) -> Sequence[str]:
        """Return the ids that the patient is merged with by now. Their objections apply from here on."""
        return await self._authoriser.merged(query, None, patient)

    async def _shows_membership(self, query: RecordQuery, patient: str, groups: Sequence[str]) -> bool:
        """Return whether the reader may know that the patient is in these groups.

        Membership in a sensitive group, such as an HIV register, is treated as one of the patient's records.
        """
        if not groups:
            return True
        member = [{"entity": {"reference": f"Patient/{patient}"}}]
        items = [_item({**json.loads(group), "member": member}) for group in groups]
        shown = await self._records.by_consents(query, await self._authoriser.requester(query), patient, items)
        return len(shown.items) == len(items)

    async def write_chart(self, task: ExportTask, patient: str) -> Sequence[str]:
        """Write one chart, and return the ids that it is merged with. If it is closed, log the denial and raise."""
        types = await self._types(task, "chart")
        if not types:
            return ()
        others = await task.attempt(lambda: self._follow_links(task.query(), patient))
        batch = _Batch(partial(self._disclose, task, patient, types))
        if await task.attempt(lambda: self._records.is_open(task.query(), patient, types[0])):
            for resource_type in types:
                await self._fetch(task, resource_type, [patient_filter(resource_type, patient)], batch)
        if others and task.query().caller.patient is not None:  # A merge must not widen a token that names one patient.
            batch.warnings.append(MERGED_NOT_COVERED)
            others = ()
        await batch.finish()
        return others

    async def _disclose(self, task: ExportTask, patient: str, types: Sequence[str], found: UpstreamResult) -> None:
        # A warning about a withheld Group would tell whether the cohort has members who are hidden.
        kept = [one for one in found.items if one.resource_type != "Group" or len(self._upstream.owners(one)) <= 1]
        found = structs.replace(found, items=kept)
        page = await task.attempt(lambda: self._records.search(task.query(), types, patient, (), WHOLE, fetched=found))
        page = replace(page, records=tuple(one for one in page.records if one.key not in task.shared))
        task.shared.update(one.key for one in page.records if one.other_grants)
        targets = (referred_to(item, self._upstream.base) for item in (page.items if task.labelled else ()))
        wanted, included = task.labelled & frozenset().union(*targets), list[GrantedRecord]()
        for kind in sorted({kind for kind, _ in wanted}):
            ids = {identifier for one, identifier in wanted if one == kind}
            directory_page = await task.attempt(
                partial(self._records.referenced, task.query(), page.records, kind, ids)
            )
            page, included = page.with_warnings(directory_page.warnings), [*included, *directory_page.records]
        included = [one for one in included if (one.item.resource_type, one.item.resource["id"]) in task.labelled]
        task.labelled.difference_update((one.item.resource_type, one.item.resource["id"]) for one in included)
        await task.add(patient, page, included)

    async def write_directory(self, task: ExportTask) -> None:
        """Write the public organisations, practitioners and the like, and note which ones are labelled."""

        async def write(found: UpstreamResult) -> None:
            results = await self._records.directory.split_by_label(found)
            task.labelled.update((item.resource_type, str(item.resource.get("id"))) for item in results.labelled)
            await task.add(
                NO_PATIENT, gate.select_granted(task.query(), results.public).with_warnings(results.warnings)
            )

        await self._authoriser.requester(task.query())
        batch = _Batch(write)
        for resource_type in await self._types(task, "directory"):
            await self._fetch(task, resource_type, [], batch)
        await batch.finish()

    async def _types(self, task: ExportTask, source: str) -> list[str]:
        """Return the task's chart or directory types, without those that the upstream server does not have."""
        listed = await self._upstream.listed_types()  # Without a CapabilityStatement, try every type.
        return [name for name in task.types if OVERLAY.types[name].source == source and (name in listed or not listed)]

    async def _fetch(
        self, task: ExportTask, resource_type: str, patient_filters: Sequence[tuple[str, str]], batch: "_Batch"
    ) -> None:
        """Add the matching records of one type to the batch, or a warning if the upstream server refuses."""
        changed = [] if task.criteria.since is None else [("_lastUpdated", f"gt{task.criteria.since}")]
        changed += [] if task.criteria.until is None else [("_lastUpdated", f"lt{task.criteria.until}")]
        for parameters in task.criteria.searches(resource_type):
            try:
                filters = [*patient_filters, *changed, *parameters]
                is_found = await self._each_page(task, resource_type, filters, batch.add)
                # For a type that is not listed, 404 means that the server does not have it.
                if not is_found and resource_type in await self._upstream.listed_types():
                    batch.warnings.append(outage_warning(resource_type))
            except RequestError as failure:
                if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM):
                    raise
                batch.warnings.append(f"The upstream server refuses to list {resource_type} records.")

    async def _each_page(
        self, task: ExportTask, resource_type: str, parameters: Sequence[tuple[str, str]], handle_page: _PageHandler
    ) -> bool:
        """Pass each page of a search to the handler. Return False if the server answers the search with 404."""
        page: ResultPage | None
        try:
            page = await task.attempt(partial(self._upstream.first_page, (resource_type,), parameters))
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return False
        if page is not None and page.searched_at is not None:
            with suppress(RequestError):  # The time is malformed, so the gateway's own clock has to do.
                task.note_search_time(int(search_range(page.searched_at)[0]))
        while page is not None:
            if any(item.resource_type != resource_type for item in page.items):
                raise RequestError(WRONG_PATIENT)
            await handle_page(page)
            page = await task.attempt(partial(self._upstream.next_page, page))
        return True

    async def still_allowed(
        self, query: RecordQuery, patient: str, lines: Sequence[ExportLine], sensitive_groups: Sequence[str]
    ) -> list[bool]:
        """Check exported records against the present consents, and the labels that the records have by now."""
        await self._authoriser.requester(query)
        if lines[0].kind == OUTCOMES:
            return [True] * len(lines)
        items = [ExtractedResource(0, line.data, json.loads(line.data)) for line in lines]
        if patient == NO_PATIENT:
            return await self._still_public(items)
        await self._follow_links(query, patient)
        if not await self._shows_membership(query, patient, sensitive_groups):
            return [False] * len(lines)
        names = [line.version or name_of(item) for line, item in zip(lines, items, strict=True)]
        is_directory, exported = lines[0].kind in DIRECTORY, items
        if is_directory:  # Each is as visible as the record that refers to it.
            items = [item for name in dict.fromkeys(names) for item in await read_if_exists(self._upstream, name)]
        shown = await self._records.preview(query, patient, items)
        if failures_among(shown.warnings):  # The reader should try again instead of getting less.
            raise RequestError(NO_UPSTREAM)
        if is_directory:
            targets = {"/".join(one) for item in shown.items for one in referred_to(item, self._upstream.base)}
            return [name_of(item) in targets for item in exported]
        # The file cannot be reduced now.
        allowed = {name_of(one) for one in shown.items if as_stored(one).resource == one.resource}
        return [name in allowed for name in names]

    async def _still_public(self, items: Sequence[ExtractedResource]) -> list[bool]:
        """Return whether each directory record is without a label, both as it was exported and as it is now."""
        directory = self._records.directory
        results = [await directory.split_by_label(UpstreamResult([*items]))]
        for some in comma_lists(str(item.resource.get("id")) for item in items):
            results.append(await directory.search(items[0].resource_type, [("_id", some)]))
        if any(failures_among(one.warnings) for one in results):
            raise RequestError(NO_UPSTREAM)
        labelled = {name_of(item) for one in results for item in one.labelled}
        return [name_of(item) not in labelled for item in items]


@dataclass(slots=True)
class _Batch:
    """Collects pages of search results, and passes them on in batches without duplicates."""

    handle_batch: Callable[[UpstreamResult], Awaitable[None]]
    warnings: list[str] = field(default_factory=list)
    _items: list[ExtractedResource] = field(default_factory=list)
    _seen: set[str] = field(default_factory=set)
    _size: int = 0

    async def add(self, page: ResultPage) -> None:
        new = {name: item for item in page.items if (name := name_of(item)) not in self._seen}
        if new and (len(self._items) >= _BATCH_RECORDS or self._size >= _BATCH_BYTES):
            await self.finish()
        self._seen.update(new)
        self._items += new.values()
        self._size += sum(len(item.data) for item in new.values())
        self.warnings += page.warnings

    async def finish(self) -> None:
        found = UpstreamResult(self._items, tuple(dict.fromkeys(self.warnings)))
        self._items, self.warnings, self._size = [], [], 0
        await self.handle_batch(found)


def _current_members(group: Mapping[str, Any], now_ms: int) -> Iterator[Mapping[str, Any]]:
    """Yield the reference to each member who is in the group at this time."""
    for member in values_at(group, ["member"]):
        starts, ends = (
            [search_range(str(time)) for time in values_at(member, ["period", limit])] for limit in ("start", "end")
        )
        is_current = all(first <= now_ms for first, _ in starts) and all(now_ms < last for _, last in ends)
        if is_current and True not in values_at(member, ["inactive"]):
            yield from (entity for entity in values_at(member, ["entity"]) if isinstance(entity, dict))


def _item(resource: dict[str, Any]) -> ExtractedResource:
    return ExtractedResource(0, json.dumps(resource, default=str).encode(), resource)

"""Fetch the related records that the labels of one answer depend on, within limits, and asking for nothing twice.

`lookup` decides which records are needed. This module finds them with the searches that the server has, and tells a
record that does not exist from a lookup that has failed.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import TypeAlias, TypeVar

import trio

from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND, TOO_SLOW
from p2pledger.gateway.labels.found import Found, Key, Referrer, key_of, referrals
from p2pledger.gateway.labels.referrers import ALL_REFERRERS, Filters, Searches, by_sensitive_code, narrowed
from p2pledger.gateway.labels.sharing import SharedLookups
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.definitions import patient_filter, values_at
from p2pledger.gateway.search.references import any_of
from p2pledger.gateway.upstream.bundles import in_bundle, lists_of
from p2pledger.gateway.upstream.client import (
    FORBIDDEN_UPSTREAM,
    SEARCH_REFUSED,
    TooManyRecords,
    Upstream,
    UpstreamResult,
)
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.gateway.upstream.reverse_searches import ReverseSearch
from p2pledger.gateway.upstream.scans import Scan
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.file_contents import files_that_may_have_codes, may_be_examined
from p2pledger.health.fhir.inheritance import RecordLinks, identifiers_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import TOO_MANY, Fault, RequestError
from p2pledger.service.http.turns import Turn

T = TypeVar("T")
_Found: TypeAlias = Sequence[ExtractedResource] | Fault
_Named: TypeAlias = dict[Key, Sequence[ExtractedResource] | None]

_REQUESTS_MAX = 1_000
"""The most lookups for one answer. The referrers of 5,000 observations take about half as many."""
_REQUESTS_AT_ONCE = 4
_NAMES_AT_ONCE = 40
"""The most ids in one search. Forty ids of the greatest length keep the URL below 4 KiB."""
_QUICK_BYTES = 128 * 1024
"""Records up to this total size are processed without switching to a thread."""
_REVERSE_PARAMETERS = frozenset(name for kinds in ALL_REFERRERS.values() for some in kinds.values() for name in some)
_SELDOM_USED = frozenset({"has-member", "derived-from", "focus"})
"""The references that few of a chart's observations have, so that one search can find all of those."""
_OPTIONAL_REFERRERS = frozenset({"Appointment", "CarePlan", "ImagingStudy", "Procedure", "ServiceRequest", "Specimen"})
"""The referring types that are skipped if the server does not let the gateway list them. Many servers do not."""


@dataclass(slots=True)
class Wanted:
    """What has to be looked up among the records of one type."""

    names: set[str] = field(default_factory=set)
    """Ids and identifiers."""
    guesses: set[str] = field(default_factory=set)
    """Ids and identifiers from references that give no type."""
    referring_to: list[ExtractedResource] = field(default_factory=list)
    named_by: list[ExtractedResource] = field(default_factory=list)
    """The records that have the `names`."""


class Fetcher:
    """Makes the upstream requests for one answer. No method raises because a request has failed."""

    def __init__(
        self, upstream: Upstream, patients: tuple[str, ...], time_limit_s: float, listed_max: int, *, reads_files: bool
    ) -> None:
        """Look in the charts of these `patients`, which are the ids of one person.

        With `reads_files`, a file that cannot be searched for is downloaded to learn its security labels.
        """
        self._upstream, self.patients, self._listed_max = upstream, patients, listed_max
        self._reads_files = reads_files
        self.shared: SharedLookups | None = None
        """The same reader's recent lookups in this chart, if the answer may use them."""
        self._deadline = trio.current_time() + time_limit_s
        self._requests_left, self._slots = _REQUESTS_MAX, trio.Semaphore(_REQUESTS_AT_ONCE)
        self._scanned = defaultdict[str, set[str]](set)
        """By type, the ids and identifiers whose referrers were found by reading the whole list."""
        self._finds_identifiers = True
        """False once the server has failed a search with the modifier `:identifier`, which is optional in FHIR."""
        self._named: _Named = {}
        """The records that were found for each id or identifier. None if the lookup has failed."""
        self._referrers = defaultdict[Key, list[Referrer]](list)
        """The records of a type that refer to a name, each with the type that its reference gives."""
        self._unknown_referrers = set[tuple[str, Key]]()
        """Each type that could not be searched for references to a record, with that record."""
        self._lists: dict[str, _Found] = {}
        """For each type that was tried, all of the patient's records, or the reason why they were not listed."""
        self._searched: dict[tuple[str, Filters, int | None], _Found] = {}

    async def fetch(self, wanted: Mapping[str, Wanted]) -> None:
        """Look up records by type, so that `named` and `referring` can answer for them."""
        await _run_concurrently([partial(self._fetch_type, kind, some) for kind, some in wanted.items()])

    def named(self, key: Key) -> Sequence[ExtractedResource] | None:
        """Return the records with this id or identifier, or None if the lookup has failed."""
        return self._named[key]

    def referring(self, kind: str, target: ExtractedResource) -> Sequence[ExtractedResource] | None:
        """Return the records of one type that refer to the target, or None if the lookup has failed."""
        if self._unknown_referrers and (kind, key_of(target)) in self._unknown_referrers:
            return None
        found = (one for name in target.derived(RecordLinks.of).names for one in self._referrers.get((kind, name), ()))
        return [item for stated, item in found if stated in (None, target.resource_type)]

    async def _fetch_type(self, kind: str, wanted: Wanted) -> None:
        if wanted.referring_to:
            await self._find_referrers(kind, wanted.referring_to)
        elif len(wanted.names) > _NAMES_AT_ONCE and kind in OVERLAY.chart_types:  # One list saves several searches.
            await self._list(kind, max(self._listed_max, 2 * len(wanted.names)))
        names, guesses = (
            {one for one in some if (kind, one) not in self._named}
            for some in (wanted.names, wanted.guesses - wanted.names)
        )
        identifiers = {one for one in names | guesses if "|" in one}
        lookups: list[Callable[[], Awaitable[None]]] = []
        if kind == "Binary":
            lookups += (partial(self._find_files, wanted.named_by, some) for some in _batches(names - identifiers))
        elif keys := {(kind, one) for one in names - identifiers}:
            lookups.append(partial(self._find_records, kind, keys))
        lookups += (partial(self._find_in_chart, kind, "identifier", some) for some in _batches(identifiers))
        lookups += (partial(self._find_in_chart, kind, "_id", some) for some in _batches(guesses - identifiers))
        await _run_concurrently(lookups)
        if guesses and _is_refusal(self._lists.get(kind)) and await self._may_skip_guesses(kind):
            self._named.update({(kind, one): [] for one in guesses if self._named[kind, one] is None})

    async def _may_skip_guesses(self, kind: str) -> bool:
        """Return whether a reference without a type is taken to name no record of a type that the server refuses.

        Many servers always refuse some types, which would otherwise hide every record with such a reference. But one
        that has visits lists them, and a visit passes its labels on to all of its care.
        """
        if kind != "Encounter":
            return True
        listed = await self.attempt(self._upstream.listed_types)
        return not isinstance(listed, Fault) and bool(listed) and kind not in listed

    # The targets of references

    async def _find_records(self, kind: str, keys: set[Key]) -> None:
        """Find records by id. Only those that exist are shared, so a missing one is looked for every time."""

        async def fetch(missing: set[Key]) -> list[ExtractedResource]:
            batches = _batches(name for _, name in missing)
            find = self._find_in_directory if kind in DIRECTORY else self._find_by_id
            await _run_concurrently([partial(find, kind, some) for some in batches])
            return [item for key in missing for item in self._named[key] or ()]

        if self.shared is None:
            await fetch(keys)
        else:
            self._named.update({key: [item] for key, item in (await self.shared.records(keys, fetch)).items()})

    async def _find_in_directory(self, kind: str, ids: Sequence[str]) -> None:
        """Find records that many patients of a list may refer to, such as their ward, once for all who wait."""

        async def find(wanted: Sequence[tuple[str, ...]]) -> dict[tuple[str, ...], _Named]:
            joint = Fetcher(self._upstream, self.patients, inf, self._listed_max, reads_files=False)
            for batch in _batches({name for some in wanted for name in some}):
                await joint._find_by_id(kind, batch)
            # A Bundle's security labels count for all its records, and could stem from another patient's ward.
            if any(found is None or any("meta" in x.around for x in found) for found in joint._named.values()):
                return {}
            return {some: {(kind, name): joint.named((kind, name)) for name in some} for some in wanted}

        if (shared := await in_bundle((kind, "_id"), tuple(ids), find)) is None:
            await self._find_by_id(kind, ids)
        else:
            self._named.update(shared)

    async def _find_by_id(self, kind: str, ids: Sequence[str]) -> None:
        """Search for several records at once, and read those that the search does not return one by one."""
        found = await self._search_by_id(kind, ids)
        by_key = {} if isinstance(found, Fault) else {key_of(item): item for item in found}
        self._named.update({(kind, name): [by_key[kind, name]] for name in ids if (kind, name) in by_key})
        await _run_concurrently([partial(self._read, kind, name) for name in ids if (kind, name) not in by_key])

    async def _search_by_id(self, kind: str, ids: Sequence[str], *more: tuple[str, str]) -> _Found:
        if not self._upstream.traits.can_search(kind, "_id"):
            return SEARCH_REFUSED
        search = replace(self._upstream, records_max=len(ids)).search  # The server might ignore `_id`.
        return await self._request(partial(search, (kind,), [("_id", ",".join(ids)), *more]))

    async def _find_files(self, pointing: Sequence[ExtractedResource], ids: Sequence[str]) -> None:
        """Search for files without their data, and download as much of each as its labels depend on.

        Every file is looked at, because one that is called a PDF may be a CDA document.
        """
        found = await self._search_by_id("Binary", ids, ("_summary", "true"))
        summaries = {} if isinstance(found, Fault) else {key_of(item): item for item in found}
        reads_all = self._reads_files or (found is not SEARCH_REFUSED and found is not NOT_FOUND)
        with_codes = files_that_may_have_codes(pointing)

        async def examined(name: str) -> ExtractedResource:
            download, summary = FileDownload(self._upstream, name), summaries.get(("Binary", name))
            needs_labels = summary is None and reads_all
            try:
                return await download.labelled(summary, needs_security_labels=needs_labels)
            except RequestError as failure:
                # A scan that the server keeps from the gateway is not served, and counts as what it claims to be.
                is_coded = name in with_codes or (summary and may_be_examined(summary.resource.get("contentType")))
                if failure.fault is not FORBIDDEN_UPSTREAM or needs_labels or is_coded:
                    raise
                return summary or download.placeholder()

        whole = {key: [one] for key, one in summaries.items() if "data" in one.resource and key[1] in ids}
        self._named.update(whole)
        others = (name for name in ids if ("Binary", name) not in whole)
        await _run_concurrently([partial(self._read, "Binary", name, partial(examined, name)) for name in others])

    async def _read(self, kind: str, name: str, read: Callable[[], Awaitable[ExtractedResource]] | None = None) -> None:
        found = await self._request(read or partial(self._upstream.read, kind, name))
        if isinstance(found, Fault):
            self._named[kind, name] = [] if found is NOT_FOUND else None
        else:
            self._named[kind, name] = [found] if key_of(found) == (kind, name) else None

    async def _find_in_chart(self, kind: str, parameter: str, names: Sequence[str]) -> None:
        """Find records by `identifier` or `_id`, in the list of their type if the server has no such search."""
        found, filters = self._lists.get(kind), ((parameter, any_of(names)),)
        if kind in DIRECTORY:
            found = await self._request(partial(self._upstream.search, (kind,), filters))
        elif found is None or isinstance(found, Fault):
            found = await self._search_chart(kind, filters)
            if _is_refusal(found):
                found = await self._list(kind, self._upstream.records_max)
        named = defaultdict[str, list[ExtractedResource]](list)
        for item in () if isinstance(found, Fault) else found:
            for name in (key_of(item)[1], *identifiers_of(item.resource)):
                named[name].append(item)
        self._named.update({(kind, name): None if isinstance(found, Fault) else named[name] for name in names})

    # The records that refer to others

    async def _find_referrers(self, kind: str, targets: Sequence[ExtractedResource]) -> None:
        """Find the records of one type that refer to the targets.

        A short list of all such records is best: it takes one request, and also reveals references in extensions and
        by identifier, which no search parameter finds. In a longer chart we search for the references. If the server
        cannot do that, we list the part of the chart in which they should be, and as a last resort read all of it.
        """
        short = max(self._listed_max, 2 * len(targets))
        listed = self._lists[kind] if kind in self._lists else await self._list(kind, short)
        if not isinstance(listed, Fault) or (kind in _OPTIONAL_REFERRERS and _is_refusal(listed)):
            return
        by_type = defaultdict[str, list[ExtractedResource]](list)
        for item in targets:
            by_type[item.resource_type].append(item)
        for some in by_type.values():
            fault = await self._search_referrers(kind, some)
            # A passing failure must not narrow the search. A server that ignores the parameter finds too much.
            if listed is TOO_MANY and (fault is SEARCH_REFUSED or fault is TOO_MANY):
                fault = await self._search_nearby(kind, some, short)
            if fault is None:
                continue
            # If a part of the list is too long to hold, so is the whole.
            whole = fault if fault is TOO_MANY else await self._list(kind, self._upstream.records_max)
            if not isinstance(whole, Fault):
                continue
            is_lasting = whole is TOO_MANY and (fault is SEARCH_REFUSED or fault is TOO_MANY)
            if not (is_lasting and await self._scan_for_referrers(kind, some)):
                self._unknown_referrers.update((kind, key_of(item)) for item in some)

    async def _scan_for_referrers(self, kind: str, targets: Sequence[ExtractedResource]) -> bool:
        """Read a list that is too long to hold, and keep what refers to the targets. Return whether all was read."""
        names = {name for item in targets for name in item.derived(RecordLinks.of).names}
        if names <= self._scanned[kind]:
            return True

        def choose(items: list[ExtractedResource]) -> list[ExtractedResource]:
            return [one for one in items if any(name in names for _, name in one.derived(referrals)[1])]

        for patient in self.patients:
            scan = Scan(self._upstream, kind, patient, ())
            found = await self._request(partial(scan.select, choose))
            if isinstance(found, Fault) or failures_among([*scan.warnings]):
                return False
            self._keep(Found.of(found, may_be_shared=False))
        self._scanned[kind] |= names
        return True

    async def _search_referrers(self, kind: str, targets: Sequence[ExtractedResource]) -> Fault | None:
        """Search by each parameter that can refer to the targets, which are of one type. Return the first failure."""
        parameters = ALL_REFERRERS[targets[0].resource_type][kind]
        if not parameters or not all(self._upstream.traits.can_search(kind, one) for one in parameters):
            return SEARCH_REFUSED
        for parameter in parameters:
            if parameter in _SELDOM_USED and await self._list_with(kind, parameter, len(targets)):
                continue
            for batch in _batches({"/".join(key_of(item)) for item in targets}):
                if isinstance(found := await self._search_chart(kind, ((parameter, ",".join(batch)),)), Fault):
                    return found
        identifiers = {name for item in targets for name in identifiers_of(item.resource)}
        for parameter in parameters:
            for batch in _batches(identifiers):
                if self._finds_identifiers:
                    filters = ((f"{parameter}:identifier", any_of(batch)),)
                    found = await self._search_chart(kind, filters, self._listed_max)
                    self._finds_identifiers &= not isinstance(found, Fault)
        return None

    async def _list_with(self, kind: str, parameter: str, targets: int) -> bool:
        """List the records that have any reference by a parameter, if that saves requests. Return whether it is done.

        A server that ignored `:missing` would take `false` for an id and find nothing, and labels would be lost. So it
        must first find something for `true`.
        """
        known, name = self._upstream.understands_missing, f"{parameter}:missing"
        search = kind, ((name, "false"),), self._listed_max
        if targets <= _NAMES_AT_ONCE and search not in self._searched:
            return False
        if (is_understood := known.get((kind, parameter))) is None:
            filters = [patient_filter(kind, self.patients[0]), (name, "true")]
            page = await self._request(partial(self._upstream.limited(0).exact_page, kind, filters))
            is_understood = known[kind, parameter] = not isinstance(page, Fault) and bool(page.items)
        return is_understood and not isinstance(await self._search_chart(*search), Fault)

    async def _search_nearby(self, kind: str, targets: Sequence[ExtractedResource], short: int) -> Fault | None:
        """List the parts of a long chart in which the targets' referrers should be. Return the first failure.

        Records with a well-known sensitive code are found wherever they are, if the server can search by code.
        """
        for ways in narrowed(kind, targets, self._upstream.traits):
            if (fault := await self._search_part(kind, ways, short)) is not None:
                return fault
        for filters in by_sensitive_code() if kind in ("Observation", "DiagnosticReport") else ():
            found = await self._search_chart(kind, filters, short)
            if isinstance(found, Fault) and found is not TOO_MANY and not _is_refusal(found):
                return found
        return None

    async def _search_part(self, kind: str, ways: Sequence[Searches], short: int) -> Fault | None:
        """List a part of the chart in the widest way that does not find too much. Return the first failure."""
        *wider, narrowest = ways
        for searches, count_max in (*((one, short) for one in wider), (narrowest, self._upstream.records_max)):
            fault = await self._search_each(kind, searches, count_max)
            if fault is not TOO_MANY:
                return fault
        return TOO_MANY

    async def _search_each(self, kind: str, searches: Searches, count_max: int) -> Fault | None:
        for filters in searches:
            if isinstance(found := await self._search_chart(kind, filters, count_max), Fault):
                return found
        return None

    # Requests

    async def _list(self, kind: str, count_max: int) -> _Found:
        self._lists[kind] = found = await self._search_chart(kind, (), count_max)
        return found

    async def _search_chart(self, kind: str, filters: Filters, count_max: int | None = None) -> _Found:
        """Return and index the patient's matching records. More than `count_max` in a chart are the fault TOO_MANY."""
        if (kind, filters, count_max) in self._searched:
            return self._searched[kind, filters, count_max]
        if not all(self._upstream.traits.can_search(kind, name) for name, _ in (("", ""), *filters)):
            return SEARCH_REFUSED
        lengths = (self._upstream.long_lists.get((one, kind, filters), -1) for one in self.patients)
        if count_max is not None and count_max <= max(lengths):
            return TOO_MANY
        result = await self._search_under(self.patients[0], kind, filters, count_max)
        for patient in self.patients[1:]:
            if not isinstance(result, Fault):
                more = await self._search_under(patient, kind, filters, count_max)
                result = more if isinstance(more, Fault) else [*result, *more]
        self._searched[kind, filters, count_max] = result
        return result

    async def _search_under(self, patient: str, kind: str, filters: Filters, count_max: int | None) -> _Found:
        send = partial(self._send_search, patient, kind, filters, count_max)
        found: Found | Fault = TOO_SLOW
        if self.shared is None:
            found = await send()
        else:
            with trio.move_on_at(self._deadline):  # It may wait for another answer's search.
                found = await self.shared.search((patient, kind, filters, count_max), send)
        return found if isinstance(found, Fault) else self._keep(found)

    def _keep(self, found: Found) -> _Found:
        for key, item in found.by_key.items():
            if key not in self._named:
                self._named[key] = [item]
        for key, referrer in found.referrers:
            self._referrers[key].append(referrer)
        return TOO_MANY if found.is_too_long else found.items

    async def _send_search(self, patient: str, kind: str, filters: Filters, count_max: int | None) -> Found | Fault:
        upstream = self._upstream if count_max is None else replace(self._upstream, records_max=count_max)

        async def search() -> UpstreamResult | Found:
            if not filters and count_max == self._listed_max:
                listed = await in_bundle(kind, patient, partial(lists_of, upstream, kind))
                if listed is not None:
                    return listed
            if (own := await self._find_without_patient(patient, kind, filters)) is not None:
                return own
            try:
                return await upstream.find((kind,), [patient_filter(kind, patient), *filters])
            except TooManyRecords as failure:
                if count_max is not None and not failures_among(failure.warnings):
                    upstream.long_lists[patient, kind, filters] = count_max
                return Found((), {}, (), may_be_shared=not failure.warnings, is_too_long=True)
            except RequestError as failure:
                if failure.fault is not NOT_FOUND:
                    raise
                if kind in values_at(await upstream.capabilities(), ["rest", "resource", "type"]):
                    raise
                return UpstreamResult([])  # The server does not have this type.

        result = await self._request(search)
        if not isinstance(result, UpstreamResult):
            return result
        if failures_among(result.warnings):
            return NO_UPSTREAM
        new = [item for item in result.items if not item.has_derived(referrals)]
        return await compute(partial(Found.of, result.items, may_be_shared=not result.warnings), new)

    async def _find_without_patient(self, patient: str, kind: str, filters: Filters) -> UpstreamResult | None:
        """Try a faster way if this is a search for the referrers of several records."""
        parameter, targets = filters[0] if len(filters) == 1 else ("", "")
        if parameter not in _REVERSE_PARAMETERS or "," not in targets:
            return None
        search = ReverseSearch(self._upstream, kind, parameter, patient)
        return await search.find(targets, probe_s=(self._deadline - trio.current_time()) / 2)

    async def _request(self, send: Callable[[], Awaitable[T]]) -> T | Fault:
        async with Turn(self._slots):
            self._requests_left -= 1
            return await self.attempt(send) if self._requests_left >= 0 else TOO_SLOW

    async def attempt(self, call: Callable[[], Awaitable[T]]) -> T | Fault:
        """Return the call's result, or its fault if it fails or the time for this answer's lookups is up."""
        if trio.current_time() < self._deadline:
            with trio.move_on_at(self._deadline):
                try:
                    return await call()
                except RequestError as failure:
                    return failure.fault
                except InvalidInput:
                    return NO_UPSTREAM
        return TOO_SLOW


async def compute(function: Callable[[], T], items: Collection[ExtractedResource]) -> T:
    """Return the result of a computation over records, in a thread if it would hold up other requests."""
    is_quick = sum(len(item.data) for item in items) <= _QUICK_BYTES
    return function() if is_quick else await trio.to_thread.run_sync(function)


def _is_refusal(found: _Found | None) -> bool:
    return found is SEARCH_REFUSED or found is FORBIDDEN_UPSTREAM


def _batches(names: Iterable[str]) -> Iterator[Sequence[str]]:
    ordered = sorted(names)
    return (ordered[start : start + _NAMES_AT_ONCE] for start in range(0, len(ordered), _NAMES_AT_ONCE))


async def _run_concurrently(lookups: Sequence[Callable[[], Awaitable[None]]]) -> None:
    """Run lookups concurrently. Most answers need one or none, which saves the cost of tasks."""
    if len(lookups) == 1:
        await lookups[0]()
    elif lookups:
        async with trio.open_nursery() as nursery:
            for lookup in lookups[1:]:
                nursery.start_soon(lookup)
            await lookups[0]()

"""Find the sensitivity labels of upstream records, by looking up only the records that they can inherit labels from.

For example, a bill is as sensitive as the diagnosis that it refers to. The rules are in `fhir.inheritance`, and `record
ingest` applies them too; this module fetches the part of the chart that they need. That part is fetched for every
answer, so a record is hidden as soon as the upstream server has whatever makes it sensitive. Only what follows from a
record's own bytes is kept between requests (`record_cache`).

If a reference leads nowhere, or a lookup fails or runs out of time, the records that depend on it are labelled
`UNRESOLVED`, and the other records are not affected. No lookup ever fails a request.
"""

import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeAlias, TypeVar

import structlog
import trio

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.fhir.code_tables import Labels, codings
from p2pledger.fhir.inheritance import REFERRERS, Link, RecordLinks, identifiers_of, inherited, links
from p2pledger.fhir.sensitivity import Label, has_security_label, restricted
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.search.definitions import patient_filter, values_at
from p2pledger.gateway.upstream.client import SEARCH_REFUSED, Upstream
from p2pledger.http.errors import RequestError
from p2pledger.http.turns import Turn
from p2pledger.primitives.errors import InvalidInput

_log = structlog.get_logger()
T = TypeVar("T")

UNRESOLVED = "UNRESOLVED"
"""The label of a record that could have any label. No consent lists it, so only a consent for all labels covers it."""
EMERGENCY_S = 1.0
"""The time limit for lookups when breaking the glass. Labels then decide nothing, and only go into the log."""
_REQUESTS_MAX = 1_000
"""The most lookups for one answer. The referrers of 5,000 observations take about half as many."""
_REQUESTS_AT_ONCE = 4
_NAMES_AT_ONCE = 40
"""The most ids in one search. Forty ids of the greatest length keep the URL below 4 KiB."""
SHORT_LIST = 499
"""The default for how many of a patient's records of one type are listed in full. This many fit on one page."""
_QUICK_RECORDS, _QUICK_BYTES = 500, 128 * 1024
"""Records up to this number and total size are labelled without switching to a thread."""
_ID = re.compile(r"(?!\.+$)[\w.-]{1,256}")
_TYPE = re.compile(r"[A-Z][A-Za-z]{1,63}")
_WITHOUT_PATIENT = frozenset({"Medication", "Substance"})
_IDENTIFIED = (
    *("AllergyIntolerance", "CarePlan", "CareTeam", "Claim", "Condition", "Coverage", "Device", "DiagnosticReport"),
    *("DocumentReference", "Encounter", "ExplanationOfBenefit", "Goal", "ImagingStudy", "Immunization", "Observation"),
    *("MedicationAdministration", "MedicationRequest", "MedicationStatement", "Procedure", "ServiceRequest"),
)
"""The types that are searched for an identifier if the reference does not give a type."""
_CATEGORIES = (
    *("activity", "exam", "imaging", "laboratory", "procedure", "social-history", "survey", "therapy", "vital-signs"),
    *("cognitive-status", "disability-status", "functional-status", "sdoh"),
)
"""The categories of observations in R4 and US Core."""

_Key: TypeAlias = tuple[str, str]
"""A resource type, and an id or an identifier (`system|value`)."""


@dataclass(frozen=True, slots=True)
class Labeller:
    """Labels the records of one upstream server."""

    upstream: Upstream
    policy: LabellingPolicy
    time_limit_s: float
    """How long the lookups for one answer may take."""
    listed_max: int = SHORT_LIST

    async def begin(self, patient: str, items: Sequence[ExtractedResource], purpose: str) -> "LabelLookup":
        """Label a patient's records by their own content, and return the lookup that can complete these labels."""
        limit_s = min(self.time_limit_s, EMERGENCY_S) if purpose == "BTG" else self.time_limit_s
        lookup = LabelLookup(
            self.policy, _Fetcher(self.upstream, patient, limit_s, _categories(items), self.listed_max), items
        )
        await lookup.label_items()
        return lookup

    async def are_marked(self, items: Sequence[ExtractedResource]) -> list[bool | None]:
        """Return whether each directory record has a security label, or None if the labelling program has failed.

        Code tables do not count here. A drug in the formulary says nothing about a patient, whatever it treats.
        """
        marked = [item.derived(_is_marked) for item in items]
        if items and self.policy.program is not None:
            with trio.move_on_after(self.time_limit_s), suppress(InvalidInput):
                answers = await trio.to_thread.run_sync(self.policy.ask, items, abandon_on_cancel=True)
                return [own or bool({*(answer or ())} - {"N"}) for own, answer in zip(marked, answers, strict=True)]
            _log.warning("labels_not_resolved")
            return [own or None for own in marked]
        return [*marked]


def _is_marked(item: ExtractedResource) -> bool:
    return has_security_label(item.resource)


@dataclass(slots=True)
class _Record:
    """One record's own labels, and its links to the records from which it may inherit more."""

    key: _Key
    related: RecordLinks
    links: Sequence[Link]
    own: set[Label]
    is_unresolved: bool
    """Whether a record that it directly inherits labels from could not be looked up."""


class LabelLookup:
    """The labels of the records that were found for one answer."""

    def __init__(self, policy: LabellingPolicy, fetcher: "_Fetcher", items: Sequence[ExtractedResource]) -> None:
        self.items = items
        self._policy, self._fetcher = policy, fetcher
        self._answer: list[_Record] = []

    @property
    def own(self) -> list[tuple[str, ...]]:
        """The labels that each item has by its own content. It may inherit more."""
        return [restricted(record.own) if record.own else ("N",) for record in self._answer]

    @property
    def has_failed(self) -> bool:
        """Whether a lookup has failed, so that asking again later might resolve more."""
        return self._fetcher.has_failed

    async def label_items(self) -> None:
        """Find the items' own labels, without asking the upstream server."""
        self._answer = await self._label_by_content(self.items)

    async def complete(self, places: Sequence[int]) -> list[tuple[str, ...]]:
        """Return the full labels of the items at these positions. Nothing is looked up for the other items."""
        answer = [self._answer[place] for place in places]
        # A record that was not found by a search may be an old version, and lacks the marks of the search's Bundle.
        current = {self._answer[place].key for place in places if self.items[place].around.get("type") == "searchset"}
        for record in answer:
            if record.key not in current:
                record.links = [*record.links, Link(*record.key, is_required=False)]
        records, new = list(answer), answer
        while new:
            found = {_key(item): item for item in await self._fetcher.sources_of(new, current)}
            unseen = [item for key, item in found.items() if key not in current]
            new = await self._label_by_content(unseen) if unseen else []
            current.update(found)
            records += new
            new = new or _with_other_identifiers(records)
        if self.has_failed:
            _log.warning("labels_not_resolved")
        is_quick = len(records) <= _QUICK_RECORDS
        labels = _labels(records) if is_quick else await trio.to_thread.run_sync(_labels, records)
        return [labels[record.key] for record in answer]

    async def _label_by_content(self, items: Sequence[ExtractedResource]) -> list[_Record]:
        """Label records by their own content. If the labelling program fails, they are unresolved."""
        answers: Sequence[Labels | None] | None = [None] * len(items)
        if items and self._policy.program is not None:
            ask = partial(trio.to_thread.run_sync, self._policy.ask, items, abandon_on_cancel=True)
            answers = await self._fetcher.attempt(ask)
            self._fetcher.has_failed |= answers is None

        def label() -> list[_Record]:
            return [
                _Record(
                    _key(item),
                    item.derived(RecordLinks.of),
                    item.derived(links),
                    self._policy.own_labels(item, answer)[0],
                    is_unresolved=answers is None,
                )
                for item, answer in zip(items, answers or [None] * len(items), strict=True)
            ]

        return await _compute(label, [item for item in items if not item.has_derived(links)])


def _with_other_identifiers(records: Sequence[_Record]) -> list[_Record]:
    """Add a link for each reference whose identifier its target lacks, and return the changed records.

    Such an identifier may name a different record, whose labels must be inherited too.
    """
    names, changed = {record.key: record.related.names for record in records}, list[_Record]()
    for record in records:
        others = [
            one.also
            for one in record.links
            if one.also and one.also.name not in names.get((one.kind or "", one.name), ())
        ]
        if others:
            record.links = [*(replace(one, also=None) for one in record.links), *others]
            changed.append(record)
    return changed


def _labels(records: Sequence[_Record]) -> Mapping[_Key, tuple[str, ...]]:
    """Return the labels by type and id.

    UNRESOLVED is inherited like a label, and all versions of a record share both.
    """
    if not any(record.own or record.is_unresolved or record.key[0] == "Binary" for record in records):
        return {record.key: ("N",) for record in records}  # There is nothing to inherit.
    related = [record.related for record in records]
    labels = inherited(related, [record.own for record in records])
    doubts = inherited(related, [{"R"} if record.is_unresolved else set() for record in records])
    found, unresolved = defaultdict[_Key, set[Label]](set), set[_Key]()
    for record, own, doubt in zip(records, labels, doubts, strict=True):
        found[record.key] |= own | doubt
        if doubt:
            unresolved.add(record.key)
    return {key: (*restricted(own), *([UNRESOLVED] if key in unresolved else [])) for key, own in found.items()}


class _Fetcher:
    """Makes the upstream requests for one answer, within its limits, and asks for nothing twice."""

    def __init__(
        self, upstream: Upstream, patient: str, time_limit_s: float, categories: Collection[str], listed_max: int
    ) -> None:
        self.has_failed, self._listed_max = False, listed_max
        self._finds_identifiers = True
        """False once the server has failed a search with the modifier `:identifier`, which is optional in FHIR."""
        self._upstream, self._patient, self._categories = upstream, patient, categories
        self._deadline = trio.current_time() + time_limit_s
        self._requests_left, self._slots = _REQUESTS_MAX, trio.Semaphore(_REQUESTS_AT_ONCE)
        self._named: dict[_Key, list[ExtractedResource] | None] = {}
        """The records that were found for each id or identifier. None if the lookup has failed."""
        self._referrers = defaultdict[_Key, list[tuple[str | None, ExtractedResource]]](list)
        """The records of a type that refer to a name, each with the type that its reference gives."""
        self._is_listed: dict[str, bool] = {}
        """For each type that was tried, whether all of the patient's records of that type are known."""

    async def sources_of(self, records: Sequence[_Record], known: Collection[_Key]) -> list[ExtractedResource]:
        """Return the records that these inherit from directly, and mark those for which some cannot be found."""
        wanted, referred = defaultdict[str, set[str]](set), defaultdict[str, list[_Record]](list)
        for record in records:
            for key in (key for link in record.links for key in _keys(link)):
                if key not in known and key not in self._named:
                    wanted[key[0]].add(key[1])
            for kind in REFERRERS.get(record.key[0], ()):
                referred[kind].append(record)
        lookups = [
            partial(self._find_referrers, kind, some)
            for kind, some in referred.items()
            if not self._is_listed.get(kind)
        ]
        for kind, names in wanted.items():
            ids, identifiers = (one for one in names if "|" not in one), (one for one in names if "|" in one)
            lookups += (partial(self._find_by_id, kind, some) for some in _batches(ids))
            lookups += (partial(self._find_by_identifier, kind, some) for some in _batches(identifiers))
        await _run_concurrently(lookups)
        return [item for record in records for item in (*self._targets(record, known), *self._referring(record))]

    def _targets(self, record: _Record, known: Collection[_Key]) -> Iterator[ExtractedResource]:
        """Yield the records that this one refers to, and mark it if a reference is left unresolved."""
        for link in record.links:
            keys = _keys(link)
            found = [self._named[key] for key in keys if key not in known]
            # A record with the same id on our server says nothing about a record on another server.
            is_found = (len(found) < len(keys) or any(found)) and link.server in ("", self._upstream.base)
            if None in found or (link.is_required and not is_found):
                record.is_unresolved = True
            yield from (item for items in found for item in items or ())

    def _referring(self, record: _Record) -> Iterator[ExtractedResource]:
        """Yield the records that pass their labels to this one by referring to it."""
        for kind in REFERRERS.get(record.key[0], ()):
            for name in record.related.names:
                referrers = self._referrers.get((kind, name), ())
                yield from (item for target, item in referrers if target in (None, record.key[0]))

    async def _find_by_id(self, kind: str, ids: Sequence[str]) -> None:
        """Search for several records at once, and read those that the search does not return one by one."""
        parameters = [("_id", ",".join(ids)), *([("_summary", "true")] if kind == "Binary" else [])]
        search = replace(self._upstream, records_max=len(ids)).search  # The server might ignore `_id`.
        found = {_key(item): item for item in await self._request(partial(search, (kind,), parameters)) or ()}
        self._named.update({(kind, name): [found[kind, name]] for name in ids if (kind, name) in found})
        await _run_concurrently([partial(self._read, kind, name) for name in ids if (kind, name) not in found])

    async def _read(self, kind: str, name: str) -> None:
        async def read() -> list[ExtractedResource]:
            try:
                item = await self._upstream.read(kind, name)
            except RequestError as failure:
                if failure.fault is not NOT_FOUND:
                    raise
                return []
            return [item] if _key(item) == (kind, name) else []

        self._named[kind, name] = found = await self._request(read)
        self.has_failed |= found is None

    async def _find_by_identifier(self, kind: str, identifiers: Sequence[str]) -> None:
        parameters = [("identifier", _any_of(identifiers))]
        if kind in _WITHOUT_PATIENT:
            found = await self._request(partial(self._upstream.search, (kind,), parameters))
        else:
            found = await self._search_chart(kind, parameters)
        self.has_failed |= found is None
        named = defaultdict[str, list[ExtractedResource]](list)
        for item in found or ():
            for name in identifiers_of(item.resource):
                named[name].append(item)
        self._named.update({(kind, name): None if found is None else named[name] for name in identifiers})

    async def _find_referrers(self, kind: str, targets: Sequence[_Record]) -> None:
        """Find the records of one type that refer to the targets, or else mark the targets as unresolved.

        A short list of all such records is best: it takes one request, and also reveals references in extensions and
        by identifier, which no search parameter finds. In a longer chart we search for the references. If the server
        cannot do that, the full list is the last resort.
        """
        if kind not in self._is_listed:
            await self._list(kind, max(self._listed_max, 2 * len(targets)))
        if self._is_listed[kind] or await self._search_referrers(kind, targets):
            return
        await self._list(kind, self._upstream.records_max)
        if not self._is_listed[kind]:
            self.has_failed = True
            for record in targets:
                record.is_unresolved = True

    async def _list(self, kind: str, count_max: int) -> None:
        found = await self._search_chart(kind, (), count_max)
        self._is_listed[kind] = found is not None
        await self._keep(found or ())

    async def _search_referrers(self, kind: str, targets: Sequence[_Record]) -> bool:
        """Search by each parameter that can refer to the targets, and return whether all searches succeeded."""
        references = defaultdict[str, set[str]](set)
        for record in targets:
            for parameter in REFERRERS[record.key[0]][kind]:
                references[parameter].add("/".join(record.key))
        for parameter, names in references.items():
            for batch in _batches(names):
                found = await self._search_chart(kind, [(parameter, ",".join(batch))])
                if found is None:
                    return False
                await self._keep(found)
        await self._search_by_identifier(kind, targets)
        return True

    async def _search_by_identifier(self, kind: str, targets: Sequence[_Record]) -> None:
        """Search for the records that refer to the targets by identifier, if the server can."""
        identifiers = defaultdict[str, set[str]](set)
        for record in targets:
            for parameter in REFERRERS[record.key[0]][kind]:
                identifiers[parameter].update(name for name in record.related.names if "|" in name)
        for parameter, names in identifiers.items():
            for batch in _batches(names):
                if self._finds_identifiers:
                    found = await self._search_chart(kind, [(f"{parameter}:identifier", _any_of(batch))], SHORT_LIST)
                    self._finds_identifiers &= found is not None
                    await self._keep(found or ())

    async def _keep(self, items: Sequence[ExtractedResource]) -> None:
        """Index records by their ids and by the names that they refer to."""
        new = [item for item in items if not item.has_derived(_referrals)]
        found = await _compute(lambda: [item.derived(_referrals) for item in items], new)
        for item, (key, referrals) in zip(items, found, strict=True):
            self._named.setdefault(key, [item])
            for kind, name in referrals:
                self._referrers[key[0], name].append((kind, item))

    async def _search_chart(
        self, kind: str, parameters: Sequence[tuple[str, str]], count_max: int | None = None
    ) -> list[ExtractedResource] | None:
        """Return the patient's matching records, or None if the search fails or finds more than `count_max`."""
        upstream = self._upstream if count_max is None else replace(self._upstream, records_max=count_max)

        async def search() -> list[ExtractedResource]:
            try:
                return await upstream.search((kind,), [patient_filter(kind, self._patient), *parameters])
            except RequestError as failure:
                if failure.fault is NOT_FOUND and not _lists_type(await upstream.capabilities(), kind):
                    return []
                if failure.fault is not SEARCH_REFUSED or kind != "Observation":
                    raise
            # US Core lets a server insist on a category when observations are searched.
            category = ("category", _any_of(sorted(self._categories)))
            return await upstream.search((kind,), [patient_filter(kind, self._patient), category, *parameters])

        return await self._request(search)

    async def _request(self, send: Callable[[], Awaitable[T]]) -> T | None:
        async with Turn(self._slots):
            self._requests_left -= 1
            return await self.attempt(send) if self._requests_left >= 0 else None

    async def attempt(self, call: Callable[[], Awaitable[T]]) -> T | None:
        """Return the call's result, or None if it fails or the time for this answer's lookups is up."""
        if trio.current_time() < self._deadline:
            with trio.move_on_at(self._deadline), suppress(RequestError, InvalidInput):
                return await call()
        return None


def _referrals(item: ExtractedResource) -> tuple[_Key, list[tuple[str | None, str]]]:
    """Return a record's key, and those of its references along which it may pass its labels on."""
    references = item.derived(RecordLinks.of).references
    return _key(item), [one for one in references if one[0] is None or item.resource_type in REFERRERS.get(one[0], ())]


def _keys(link: Link) -> list[_Key]:
    """Return the names to look up for a link. There are none if the upstream server cannot be asked for it."""
    if link.kind is None:
        return [(kind, link.name) for kind in _IDENTIFIED] if "|" in link.name else []
    is_valid = _TYPE.fullmatch(link.kind) and ("|" in link.name or _ID.fullmatch(link.name))
    return [(link.kind, link.name)] if is_valid else []


def _categories(items: Sequence[ExtractedResource]) -> set[str]:
    observations = (item for item in items if item.resource_type == "Observation")
    return {*_CATEGORIES, *(code for one in observations for code in one.derived(_category_codes))}


def _category_codes(item: ExtractedResource) -> tuple[str, ...]:
    return tuple(code for _, code in codings(item.resource.get("category")))


def _lists_type(statement: Mapping[str, Any], kind: str) -> bool:
    return kind in values_at(statement, ["rest", "resource", "type"])


def _any_of(values: Iterable[str]) -> str:
    """Return the value of a search parameter that matches any of these values."""
    return ",".join(re.sub(r"[\\,$]", r"\\\g<0>", value) for value in values)


def _key(item: ExtractedResource) -> _Key:
    return item.resource["resourceType"], str(item.resource.get("id"))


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


async def _compute(compute: Callable[[], T], items: Sequence[ExtractedResource]) -> T:
    """Return the result of a computation over records, in a thread if it would hold up other requests."""
    is_quick = sum(len(item.data) for item in items) <= _QUICK_BYTES
    return compute() if is_quick else await trio.to_thread.run_sync(compute)

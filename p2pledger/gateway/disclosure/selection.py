"""Filters each page of a patient's chart to what a reader may see, and builds the access requests for it.

The chain is asked about the records that may be shown. If there are none, it is asked about an ordinary record that any
chart might have, so neither the answer nor the log reveals that hidden records exist.
"""

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.coalescing import Asked
from p2pledger.gateway.disclosure.query import Slice, name_of
from p2pledger.gateway.labels.handles import has_readable_date, is_plain
from p2pledger.gateway.labels.lookup import UNRESOLVED, LabelLookup
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import Consent
from p2pledger.records.chart_index import ChartIndex

_ISSUE = {
    "severity": "warning",
    "code": "incomplete",
    "details": {"text": "Records may be missing, because a lookup needed to check them against consent has failed."},
}
_OUTCOME = {"resourceType": "OperationOutcome", "id": "labels-unresolved", "issue": [_ISSUE]}
_WITHHELD = ExtractedResource(0, json.dumps(_OUTCOME).encode(), _OUTCOME)


@dataclass(frozen=True, slots=True)
class ChartSelection:
    """Before the chain has decided."""

    rules: Chart
    requester: Requester
    index: ChartIndex
    """The records to ask the chain about."""
    items: Sequence[ExtractedResource] = ()
    """The same records, unless the index has only the ordinary one."""
    page: frozenset[int] = frozenset()
    """Those of them that the answer should have."""
    total: int = 0
    """How many should be allowed on all pages."""
    remarks: tuple[ExtractedResource, ...] = ()
    """A warning, if a record is withheld that might have been shown had a lookup of labels not failed."""
    order: tuple[str, ...] = ()
    """The names of those records."""

    @property
    def asked(self) -> Asked:
        """Newly signed requests for the records."""
        return Asked(self.index, self.rules.plan(self.requester, self.index))

    def shown(self, decided: Collection[int]) -> list[ExtractedResource]:
        """What may leave, by the numbers that the chain has allowed."""
        return [self.items[number] for number in sorted(decided) if number in self.page]

    def left(self, shown: int) -> int:
        """How many there are on all pages, after the chain has let so many of this one leave."""
        return self.total - (len(self.page) - shown)


@dataclass(frozen=True, slots=True)
class PatientChart:
    """The state that decides access to one patient's records at their custodian."""

    directory: MemberDirectory
    pid: bytes
    rules: Chart
    ordinary: ChartIndex
    """One ordinary record of the type that was asked for."""
    is_plain: bool = False
    """Whether records are checked without asking the custodian service for their handles."""

    @staticmethod
    async def of(directory: MemberDirectory, pid: bytes, resource_type: str) -> "PatientChart":
        """Fetch the current state from the vault service. Raise Unavailable."""
        return PatientChart(directory, pid, await directory.chart(pid), await directory.ordinary(pid, resource_type))

    @staticmethod
    async def for_lease(directory: MemberDirectory, pid: bytes, resource_type: str, rules: Chart) -> "PatientChart":
        """Return a chart with this state, which asks the vault service as little as its consents allow."""
        if not is_plain(rules.all_consents):
            return PatientChart(directory, pid, rules, await directory.ordinary(pid, resource_type))
        return PatientChart(directory, pid, rules, await directory.handles.plain_of_type(pid, resource_type), True)

    def is_open_to(self, requester: Requester) -> bool:
        """Whether there may be anything to see; depends on no record."""
        return self.rules.is_open_to(requester, self.ordinary)

    async def is_open_by_policies(self, requester: Requester) -> bool:
        """Like `is_open_to`, but False if policies refuse everything that the consents allow."""
        return self.is_open_to(requester) and not await self.rules.is_closed_by_policies(requester, self.ordinary)

    def nothing(self, requester: Requester) -> ChartSelection:
        """For an answer without records."""
        return ChartSelection(self.rules, requester, self.ordinary)

    async def select(self, requester: Requester, lookup: LabelLookup, part: Slice) -> ChartSelection:
        """Return a page of the lookup's records that the reader should be allowed to see."""
        places = await self._candidates(requester, lookup)
        items, labels = [lookup.items[place] for place in places], await lookup.complete(places)
        index = await self._index(items, deciding_consents(self.rules, requester), labels)
        rules = await self.rules.judged(requester, index)
        predicted = rules.predict(requester, index)
        withheld = [
            places[number] for number, own in enumerate(labels) if UNRESOLVED in own and number not in predicted
        ]
        # A warning about a record that is hidden whatever it inherits, for example by its class, would reveal it.
        is_incomplete = lookup.has_failed and bool(await self._allowed_by_own_labels(requester, lookup, withheld))
        remarks, allowed = (_WITHHELD,) if is_incomplete else (), sorted(predicted)
        if not allowed:
            return ChartSelection(
                await rules.judged(requester, self.ordinary), requester, self.ordinary, remarks=remarks
            )
        page = part.of(allowed, lambda place: name_of(items[place]))
        asked = page if 0 < len(page) < len(allowed) else allowed  # A bare total is logged as an access to all.
        shown, index = [items[place] for place in asked], index.at(asked)
        if self.is_plain and any(entry.labels for entry in index.entries):
            own = [labels[place] for place in asked]
            index = await self.directory.handles.plain_index(self.pid, shown, self.rules.consents, own)
        order = tuple(name_of(items[place]) for place in allowed)
        on_page = frozenset(range(len(page)))
        return ChartSelection(rules, requester, index, shown, on_page, len(allowed), remarks, order)

    async def _index(
        self, items: Sequence[ExtractedResource], consents: Sequence[Consent], labels: Sequence[Sequence[str]]
    ) -> ChartIndex:
        if not self.is_plain:
            return await self.directory.index(self.pid, items, consents, labels)
        await self.directory.handles.prefetch(self.pid)
        return self.directory.handles.draft_index(self.pid, items, consents, labels)

    async def _candidates(self, requester: Requester, lookup: LabelLookup) -> list[int]:
        """Return the places of the records that their own content does not hide.

        Nothing is looked up for the others, so the time that an answer takes does not reveal them.
        """
        sensitive = [place for place, labels in enumerate(lookup.own) if labels != ("N",)]
        hidden = set(sensitive) - await self._allowed_by_own_labels(requester, lookup, sensitive)
        return [place for place in decidable(self.rules, requester, lookup.items) if place not in hidden]

    async def _allowed_by_own_labels(
        self, requester: Requester, lookup: LabelLookup, places: Sequence[int]
    ) -> set[int]:
        """Return those of these places whose records would be allowed if they inherited no label."""
        if self.is_plain and not places:
            return set()
        own = lookup.own
        items, labels = [lookup.items[place] for place in places], [own[place] for place in places]
        index = await self._index(items, self.rules.consents, labels)
        return {places[number] for number in self.rules.predict(requester, index)}


def deciding_consents(chart: Chart, requester: Requester) -> Sequence[Consent]:
    """Return the consents whose scopes apply to this reader's request. None do when the glass is broken."""
    return () if requester.purpose == "BTG" else chart.consents


def decidable(chart: Chart, requester: Requester, items: Sequence[ExtractedResource]) -> list[int]:
    """Return the places of all records, except those with an unreadable date if a consent depends on dates."""
    consents = () if requester.purpose == "BTG" else chart.all_consents
    terms = [one.terms for one in consents if one.revoked is None]
    needs_dates = any(one.months or any(part.months for part in one.exceptions) for one in terms)
    return [place for place, item in enumerate(items) if not needs_dates or has_readable_date(item)]

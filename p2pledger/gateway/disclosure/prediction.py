"""Label a patient's upstream records, and predict which of them the chain will let a reader see.

The chain is then asked about the records that would be shown. If there are none, it is asked about an ordinary record
that any chart might have, so neither the answer nor the log reveals that hidden records exist.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from p2pledger.gateway.labels.handles import has_readable_date, is_plain
from p2pledger.gateway.labels.lookup import LabelLookup
from p2pledger.gateway.labels.stays import is_stay, like_reduced, unmarked
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Chart, NamedByConsents
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE, IN_DOUBT
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.fhir.sensitivity import UNRESOLVED
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value
from p2pledger.records.chart_index import ChartIndex

_Labels = Sequence[str]


class Prediction(Value, frozen=True, eq=False):
    """The records of one chart that the chain should allow. Nothing may be shown on this basis alone."""

    chart: "PatientChart"
    requester: Requester
    index: ChartIndex
    """An entry for each of the records, or for the ordinary record if there are none."""
    items: Sequence[ExtractedResource] = ()
    """The records in the form that may be shown, which for a stay can be a reduced one."""
    labels: Sequence[_Labels] = ()
    hidden: Sequence[tuple[ExtractedResource, _Labels]] = ()
    """The other records, with the labels that are known of them."""
    warnings: tuple[str, ...] = ()
    """A warning, if a record is hidden that might have been shown had its labels, visit or author been known."""
    lookup: LabelLookup | None = None

    async def index_for(self, places: Sequence[int]) -> ChartIndex:
        """Return the index of the records at these positions, or that of the ordinary record if there are none."""
        if not places:
            return self.chart.ordinary
        chart, index = self.chart, self.index.at(places)
        if chart.is_plain and any(entry.labels for entry in index.entries):  # The entries may have placeholders.
            items, labels = [self.items[place] for place in places], [self.labels[place] for place in places]
            return await chart.directory.handles.plain_index(chart.pid, items, chart.rules.scopes, labels)
        return index


class PatientChart(Value, frozen=True):
    """The state that decides access to one patient's records at their custodian."""

    directory: MemberDirectory
    pid: bytes
    rules: Chart
    ordinary: ChartIndex
    """The index of an imaginary record without labels, of the type that was requested."""
    is_plain: bool = False
    """Whether records are checked without asking the custodian service for their handles."""

    @staticmethod
    async def of(directory: MemberDirectory, pid: bytes, resource_type: str) -> "PatientChart":
        """Fetch the current state from the custodian service. Raise Unavailable."""
        return PatientChart(directory, pid, await directory.chart(pid), await directory.ordinary(pid, resource_type))

    @staticmethod
    async def for_lease(directory: MemberDirectory, pid: bytes, resource_type: str, rules: Chart) -> "PatientChart":
        """Return a chart with this state, which asks the custodian service as little as its consents permit."""
        if not is_plain(rules.all_scopes):
            return PatientChart(directory, pid, rules, await directory.ordinary(pid, resource_type))
        return PatientChart(directory, pid, rules, await directory.handles.plain_of_type(pid, resource_type), True)

    def is_open_to(self, requester: Requester) -> bool:
        """Return whether the consents could allow the reader anything. This does not depend on which records exist."""
        return self.rules.is_open_to(requester, self.ordinary)

    async def is_open_by_policies(self, requester: Requester) -> bool:
        """Return what `is_open_to` returns, or False if policies deny everything that the consents allow."""
        return self.is_open_to(requester) and not await self.rules.is_closed_by_policies(requester, self.ordinary)

    def nothing(self, requester: Requester) -> Prediction:
        """Return the prediction for an answer without records."""
        return Prediction(self, requester, self.ordinary)

    async def predict(self, requester: Requester, lookup: LabelLookup) -> Prediction:
        """Complete the labels of a lookup's records, and return those that the chain should allow, in their order."""
        if self.is_plain and not lookup.items and not self.rules.judge.has_policies:  # Many searches find nothing.
            return self.nothing(requester)
        places = await self._candidates(requester, lookup)
        items, labels = [lookup.items[place] for place in places], await lookup.complete(places)
        index, rules, allowed = await self._judged(requester, items, labels, lookup)
        if reduced := {
            at: lookup.reduced[x] for at, x in enumerate(places) if x in lookup.reduced and at not in allowed
        }:
            labels = [reduced[at][1] if at in reduced else own for at, own in enumerate(labels)]
            index, rules, allowed = await self._judged(requester, items, labels, lookup)  # With all of their links.
            items = [reduced[at][0] if at in reduced else item for at, item in enumerate(items)]
        unresolved = [places[at] for at, own in enumerate(labels) if UNRESOLVED in own and at not in allowed]
        # A warning about a record that is hidden whatever it inherits, for example by its class, would reveal it.
        is_incomplete = lookup.warnings and bool(await self._allowed_by_own_labels(requester, lookup, unresolved))
        is_incomplete = is_incomplete or lookup.may_lack_permitted
        denied = index.at(at for at in range(len(items)) if at not in allowed)
        is_in_doubt = self._hides_in_doubt(requester, denied) or bool(self._allowed_by_roles(requester, denied, lookup))
        warnings = (*(lookup.warnings if is_incomplete or is_in_doubt else ()), *[IN_DOUBT] * is_in_doubt)
        ordinary = index.at(at for at, own in enumerate(labels) if at not in allowed and own == ("N",))
        warnings += (CLOSED_BY_MERGE,) * self._hides_by_merge(requester, ordinary)
        if self.rules.separated and (tied := await self._tied_to_separated(requester, items, allowed, lookup)):
            allowed, warnings = allowed - tied, (*dict.fromkeys((*warnings, *lookup.warnings, IN_DOUBT)),)
        hidden = list[tuple[ExtractedResource, _Labels]]()
        if len(allowed) < len(lookup.items):
            known = dict(enumerate(lookup.own)) | dict(zip(places, labels, strict=True))
            hidden = [(lookup.items[place], known[place]) for place in known.keys() - {places[at] for at in allowed}]
        if not allowed:
            chart = replace(self, rules=await rules.with_policies(requester, self.ordinary))
            return Prediction(chart, requester, self.ordinary, hidden=hidden, warnings=warnings, lookup=lookup)
        kept = sorted(allowed)
        items, labels = [items[at] for at in kept], [labels[at] for at in kept]
        if self.conceals_reduction(requester, lookup):
            items = [*map(like_reduced, items)]
        if any(unmarked(one) is not one for one in items) and not self._sees_all_sensitive(requester):
            items = [*map(unmarked, items)]
        return Prediction(
            replace(self, rules=rules), requester, index.at(kept), items, labels, hidden, warnings, lookup
        )

    async def _tied_to_separated(
        self, requester: Requester, items: Sequence[ExtractedResource], allowed: Collection[int], lookup: LabelLookup
    ) -> set[int]:
        """Return those allowed records that belong to a visit or record which a former duplicate hides.

        They are withheld in doubt, because we cannot know whose they are.
        """
        places, tied = sorted(allowed), set[int]()
        for pid in self.rules.separated if places and requester.purpose != "BTG" and not requester.is_proxy else ():
            if hidden := (await self.directory.chart(pid)).hidden_from(requester):
                found = await self.directory.handles.belonging_to(pid, hidden, [items[at] for at in places], lookup)
                tied.update(places[at] for at in found)
        return tied

    def conceals_reduction(self, requester: Requester, lookup: LabelLookup) -> bool:
        """Return whether there are stays, and this reader must not be able to tell a reduced one from the others."""
        return lookup.is_narrow and any(map(is_stay, lookup.items)) and not self._sees_all_sensitive(requester)

    def _sees_all_sensitive(self, requester: Requester) -> bool:
        return requester.purpose == "BTG" or self.rules.opens_all_sensitive(requester)

    async def _judged(
        self, requester: Requester, items: Sequence[ExtractedResource], labels: Sequence[_Labels], lookup: LabelLookup
    ) -> tuple[ChartIndex, Chart, frozenset[int]]:
        index = await self._index(items, deciding_consents(self.rules, requester), labels, lookup)
        rules = await self.rules.with_policies(requester, index)
        return index, rules, rules.predict(requester, index)

    def _hides_in_doubt(self, requester: Requester, hidden: ChartIndex) -> bool:
        """Return whether any of these records is hidden only because its visit or author is unclear."""
        cleared = hidden if self.is_plain else self.directory.handles.without_doubt(hidden)
        return cleared != hidden and bool(self.rules.predict(requester, cleared))

    def _allowed_by_roles(self, requester: Requester, index: ChartIndex, lookup: LabelLookup) -> set[int]:
        """Return the positions that a permission for an author would allow, if the refused roles were that author's."""
        places = set[int]()
        for author in NamedByConsents.of(self.rules.scopes).authors if lookup.refused_roles else ():
            assumed = self.directory.handles.with_author(index, lookup.refused_roles, author)
            changed = {at for at, one in enumerate(index.entries) if one != assumed.entries[at]}
            places |= changed & self.rules.predict(requester, assumed)
        return places

    def _hides_by_merge(self, requester: Requester, hidden: ChartIndex) -> bool:
        """Return whether to warn of a closed chart. The warning must not reveal what the patient has chosen to hide."""
        if not (hidden.entries and self.rules.is_closed_by_merge(requester)):
            return False
        return self.rules.would_open_without_merge(requester, self.directory.handles.without_doubt(hidden))

    async def _index(
        self,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
        lookup: LabelLookup,
    ) -> ChartIndex:
        if not self.is_plain:
            return await self.directory.index(self.pid, items, consents, labels, lookup)
        await self.directory.handles.prefetch(self.pid)
        return self.directory.handles.draft_index(self.pid, items, consents, labels)

    async def _candidates(self, requester: Requester, lookup: LabelLookup) -> list[int]:
        """Return the positions of the records that their own content does not hide.

        Nothing is looked up for the others, so the time that an answer takes does not reveal them.
        """
        sensitive = [place for place, labels in enumerate(lookup.least) if labels != ("N",)]
        hidden = set(sensitive) - await self._allowed_by_own_labels(requester, lookup, sensitive)
        return [place for place in decidable(self.rules, requester, lookup.items) if place not in hidden]

    async def _allowed_by_own_labels(
        self, requester: Requester, lookup: LabelLookup, places: Sequence[int]
    ) -> set[int]:
        """Return the positions, out of these, whose records would be allowed if they inherited no label."""
        if self.is_plain and not places:
            return set()
        own = lookup.least
        items, labels = [lookup.items[place] for place in places], [own[place] for place in places]
        index = await self._index(items, self.rules.scopes, labels, lookup)
        by_roles = self._allowed_by_roles(requester, index, lookup)
        index = index if self.is_plain else self.directory.handles.without_doubt(index)
        return {places[number] for number in self.rules.predict(requester, index) | by_roles}


def deciding_consents(chart: Chart, requester: Requester) -> Sequence[Consent]:
    """Return the consents whose scopes apply to this reader's request. None do when the glass is broken."""
    return () if requester.purpose == "BTG" else chart.scopes


def decidable(chart: Chart, requester: Requester, items: Sequence[ExtractedResource]) -> list[int]:
    """Return the positions of all records, except those with an unreadable date if a consent depends on dates."""
    consents = () if requester.purpose == "BTG" else chart.all_scopes
    terms = [one.terms for one in consents if one.revoked is None]
    needs_dates = any(one.months or any(part.months for part in one.exceptions) for one in terms)
    return [place for place, item in enumerate(items) if not needs_dates or has_readable_date(item)]

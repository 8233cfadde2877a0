"""Preview which records of a vault a reader would be allowed now."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

import trio
from msgspec import structs

from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.reads.record_safeguards import RecordSafeguards, in_compartments
from p2pledger.custodian.reads.related_classes import Related
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.health.wire.dry_run_api import FORESEE_MAX
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import Manifest
from p2pledger.records.request_search import RecordGroup, RequestSearch, RequestTerms, unsigned_request, variants
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import with_wholes
from p2pledger.wallet.consents import ConsentCard

NOT_AFTER_MS = 2**50


@dataclass(frozen=True, slots=True)
class AccessPreview:
    """Previews the decisions for one reader and purpose."""

    judge: ReaderJudge
    terms: RequestTerms
    safeguards: RecordSafeguards
    manifests: Sequence[Manifest]
    codes: set[int] = field(default_factory=set)
    """The codes of the decisions so far."""
    _related: dict[RecordRef, Related] = field(default_factory=dict)
    _first_versions: dict[bytes, bytes] = field(default_factory=dict)

    async def allowed(self, chart: ChartIndex, cards: Sequence[ConsentCard]) -> list[RecordGroup]:
        """Return the groups of a chart's records that the reader would be allowed to read. Raise Unavailable."""
        if self.safeguards.apply:
            chart = await trio.to_thread.run_sync(self._with_related, chart)
        groups = await self._search(chart, cards)
        if tied := self.safeguards.tied:
            groups = _without(groups, {place for place, one in enumerate(chart.entries) if one.ref in tied})
        return _without_needless_copies(groups, chart)

    async def in_doubt(
        self, chart: ChartIndex, cards: Sequence[ConsentCard], unknown: tuple[bytes, bytes]
    ) -> set[RecordRef]:
        """Return the records that are denied only in doubt, given the handles of the unknown author and visit."""
        chart = await trio.to_thread.run_sync(self._with_related, chart)
        cleared = await trio.to_thread.run_sync(chart.without_doubt, *unknown)
        unclear = [place for place, one in enumerate(chart.entries) if one != cleared.entries[place]]

        async def allowed(index: ChartIndex) -> set[RecordRef]:
            return {ref for group in await self._search(index, cards) for ref in index.at(group.places).refs}

        tied = [place for place, one in enumerate(chart.entries) if one.ref in self.safeguards.tied]
        found = await allowed(chart.at(tied)) if tied else set()
        return found | (await allowed(cleared.at(unclear)) - await allowed(chart.at(unclear))) if unclear else found

    async def _search(self, chart: ChartIndex, cards: Sequence[ConsentCard]) -> list[RecordGroup]:
        by_name = self.judge.names_records
        if by_name:
            self._first_versions.update(await trio.to_thread.run_sync(_first_versions, self.manifests))
        search = RequestSearch(chart, self.terms.purpose, variants(cards, by_name=by_name))
        return await search.run_remotely(partial(self._are_allowed, chart))

    def _with_related(self, chart: ChartIndex) -> ChartIndex:
        found = (
            (one.ref(entry.index), self.safeguards.related(entry)) for one in self.manifests for entry in one.entries
        )
        self._related.update((ref, related) for ref, related in found if related.classes)
        entries = (
            replace(one, related_classes=self._related[one.ref].classes) if one.ref in self._related else one
            for one in chart.entries
        )
        wholes = self.safeguards.wholes
        return replace(
            chart, entries=tuple(replace(x, wholes=wholes[x.ref]) if x.ref in wholes else x for x in entries)
        )

    async def _are_allowed(self, chart: ChartIndex, groups: Sequence[RecordGroup]) -> list[bool]:
        allowed = set[int]()
        for start in range(0, len(groups), FORESEE_MAX):
            numbers = range(start, min(start + FORESEE_MAX, len(groups)))
            requests = await trio.to_thread.run_sync(self._requests, chart, {one: groups[one] for one in numbers})
            decisions = await self.judge.decide([*requests.values()])
            self.codes.update(one.code for one in decisions)
            for (number, request), decision in zip(requests.items(), decisions, strict=True):
                if not self._safeguarded(decision, request, chart.at(groups[number].places)).code:
                    allowed.add(number)
        return [number in allowed for number in range(len(groups))]

    def _safeguarded(self, decision: Decision, request: AccessRequest, records: ChartIndex) -> Decision:
        related, wholes = [self._related[one] for one in records.refs if one in self._related], records.wholes
        if not related and not wholes:
            return decision
        return self.judge.restrict(decision, with_wholes(in_compartments(request, related), wholes))

    def _requests(self, chart: ChartIndex, groups: Mapping[int, RecordGroup]) -> dict[int, AccessRequest]:
        """Build a request for each group, except those whose declarations do not fit into one."""
        found = dict[int, AccessRequest]()
        for number, group in groups.items():
            with suppress(InvalidInput):
                request = unsigned_request(self.terms, chart.at(group.places), group.variant)
                request = decode(AccessRequest, encode(request), limits.TRANSACTION_BYTES_MAX)
                records = dict.fromkeys(self._first_versions.get(one, one) for one in request.records)
                found[number] = structs.replace(request, records=tuple(records))
        return found


def _without_needless_copies(groups: list[RecordGroup], chart: ChartIndex) -> list[RecordGroup]:
    """Leave out the reduced copy of each stay that the reader may read whole."""
    if not (copies := {place: one.original for place, one in enumerate(chart.entries) if one.original}):
        return groups
    allowed = {chart.entries[place].ref for group in groups for place in group.places}
    return _without(groups, {place for place, original in copies.items() if original in allowed})


def _without(groups: Sequence[RecordGroup], places: Collection[int]) -> list[RecordGroup]:
    rest = (structs.replace(one, places=tuple(x for x in one.places if x not in places)) for one in groups)
    return [one for one in rest if one.places]


def _first_versions(manifests: Sequence[Manifest]) -> dict[bytes, bytes]:
    """Map each record's handle to that of its first version."""
    lineage = Lineage(manifests)
    pairs = ((ref, lineage.first(ref)) for one in manifests for ref in (one.ref(entry.index) for entry in one.entries))
    return {record_handle(ref.batch_id, ref.index): record_handle(first.batch_id, first.index) for ref, first in pairs}


__getattr__ = names_of(__name__)

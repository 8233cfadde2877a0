"""Filter and sort the records of a vault chart, and open only those on the page.

The custodians evaluate the search. The gateway opens and evaluates what they cannot: files, the records of an old
service or a failover replica, and elements that it changes before it serves them.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice

import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Opened, Page, Unopened
from p2pledger.gateway.disclosure.grants import Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_SERVICE
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters, Slice
from p2pledger.gateway.sources.vault_sessions import Readable
from p2pledger.gateway.time_limits import RECORD_S, allow_time_for
from p2pledger.health.fhir.search.ranking import Rank, Ranking, clinical_rank
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import PeerFault, Rejected, Unavailable
from p2pledger.records.wire.search_wire import FILTER_TEXT_MAX, FILTERS_MAX, FilterRecords, MatchesReply, RecordFilter
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import reserve

_OPENED_MAX = 1_000
"""The most records that one search may decrypt in order to filter or sort them."""
_GROWTH = 8
_TOO_MANY_TO_OPEN = Fault(
    400,
    "too-costly",
    f"The vault service cannot evaluate this search, and the gateway opens at most {_OPENED_MAX} records to do so. "
    "Narrow the search by code, category or date, or search by patient alone.",
)
_REWRITTEN_TARGETS = ("Patient", "Medication", "Device")
"""References to these types may be served otherwise than they are stored (`vault_ids`, `vault_links`)."""


@dataclass(slots=True)
class VaultSearch:
    """One page of one search. Methods raise RequestError, and what `open_records` does."""

    query: RecordQuery
    requester: Requester
    kind: str
    filters: Parameters
    """The search's filters and `_sort`."""
    open_records: Callable[[Mapping[str, Readable]], Awaitable[list[GrantedRecord]]]
    grants: Sequence[Grant]
    """The grants under which even an empty result is logged."""
    timeouts_s: Mapping[bytes, float]
    """How long to wait for each custodian, by organisation."""
    _failed: set[bytes] = field(default_factory=set)

    async def page(self, found: Mapping[str, Readable], part: Slice) -> Page:
        """Return a page of the matches among these records, which are given newest first under their keys."""
        if part.order is not None:
            return await self._evaluate_here({key: found[key] for key in part.keys if key in found}, part)
        if part.only_counts:  # One record is opened, so that the log shows a release.
            part = replace(part, count=1)
        if part.listed and part.ranking is None:
            found = {key: one for key, one in found.items() if key not in part.listed}
        has_conditions = self.query.caller.scopes.has_conditions
        if not self.filters and not has_conditions:  # The chart index has the dates.
            return await self._select(found, _ranked(found, {}, part.ranking), part, {})
        plain = [(name, value) for name, value in self.filters if name != "_sort"]
        sent = tuple(pair for pair in plain if _can_delegate(self.kind, *pair))[:FILTERS_MAX]
        ranking = Ranking.of(self.kind, ",".join(value for name, value in self.filters if name == "_sort"))
        if ranking is None or has_conditions or len(sent) < len(plain) or len(ranking.sort) > FILTER_TEXT_MAX:
            if sent:
                ranks, unsearched = await self._ask(found, RecordFilter(self.kind, sent, "", 0))
                found = {key: one for key, one in found.items() if key in ranks or key in unsearched}
            return await self._evaluate_here(found, part)
        search = RecordFilter(self.kind, sent, ranking.sort, part.latest or 0)
        if part.enough is not None and part.enough < len(found) and part.ranking is None and not ranking.keys:
            return await self._newest(found, search, part, max(part.enough, part.start + (part.count or 0)))
        ranks, unsearched = await self._ask(found, search)
        opened = {one.key: one for one in await self._matches(self._few(unsearched))}
        ranks |= {key: ranking.rank(one.item.resource) if ranking.keys else () for key, one in opened.items()}
        matches = {key: one for key, one in found.items() if key in ranks}
        if part.ranking is None and ranking.keys:
            return await self._select(found, ranking.merged([*matches], ranks.__getitem__), part, opened)
        return await self._select(found, _ranked(matches, ranks, part.ranking), part, opened)

    async def _newest(self, found: Mapping[str, Readable], search: RecordFilter, part: Slice, enough: int) -> Page:
        """Search ever larger parts of the records, newest first, until more than enough match."""
        waiting, size, order = iter(found.items()), _GROWTH * enough, list[str]()
        opened, all_unsearched = dict[str, GrantedRecord](), dict[str, Readable]()
        while len(order) <= enough and (some := dict(islice(waiting, size))):
            ranks, unsearched = await self._ask(some, search)
            all_unsearched |= unsearched
            self._few(all_unsearched)
            opened |= {one.key: one for one in await self._matches(unsearched)}
            order += (key for key in some if key in ranks or key in opened)
            size *= _GROWTH
        return replace(await self._select(found, order[:enough], part, opened), is_cut=len(order) > enough)

    async def _select(
        self, found: Mapping[str, Readable], order: Sequence[str], part: Slice, opened: Mapping[str, GrantedRecord]
    ) -> Page:
        async def open_page(wanted: Sequence[Unopened], _: Sequence[Unopened]) -> Opened:
            new = await self._matches({one.key: found[one.key] for one in wanted if one.key not in opened})
            if self.filters and not wanted:  # An empty result tells something too, so the log must show a release.
                await self.open_records(dict(islice(found.items(), 1)))
            return Opened([*opened.values(), *new], self.grants)

        return await gate.select(self.query, [Unopened(key, found[key].record.month) for key in order], part, open_page)

    async def _evaluate_here(self, found: Mapping[str, Readable], part: Slice) -> Page:
        return gate.select_granted(self.query, part.ranked(await self._matches(self._few(found))), part, self.grants)

    async def _matches(self, wanted: Mapping[str, Readable]) -> list[GrantedRecord]:
        """Open records, and return those that match. No custodian can thus put another record into the results."""
        opened, waiting = list[GrantedRecord](), iter(wanted.items())
        while some := dict(islice(waiting, _OPENED_MAX)):
            new = await self.open_records(some)
            if opened:  # This is far more than a page, as for a large `_offset` in a merged chart.
                reserve(sum(len(one.item.data) for one in new))
            opened += new
        return LocalSearch.of(self.kind, self.filters).results(opened, lambda one: one.item.resource)

    def _few(self, records: Mapping[str, Readable]) -> Mapping[str, Readable]:
        if len(records) > _OPENED_MAX:
            raise RequestError(NO_SERVICE if self._failed else _TOO_MANY_TO_OPEN)
        return records

    async def _ask(
        self, found: Mapping[str, Readable], search: RecordFilter
    ) -> tuple[dict[str, Rank], dict[str, Readable]]:
        """Return the rank of each match that the custodians find, and the records that they have not searched."""
        accesses = defaultdict[bytes, dict[RecordRef, str]](dict)
        for key, one in found.items():
            accesses[one.ticket.access_id][one.record.ref] = key
        ranks, unsearched = dict[str, Rank](), dict[str, Readable]()
        for keys in accesses.values():
            allow_time_for(len(keys))
            reply = await self._ask_one(found[next(iter(keys.values()))], tuple(keys), search)
            if reply is None or not _fits(reply, keys, search):
                reply = MatchesReply((), tuple(keys))
            ranks.update((keys[ref], rank) for ref, rank in reply.matches)
            unsearched.update((keys[ref], found[keys[ref]]) for ref in reply.unsearched)
        return ranks, unsearched

    async def _ask_one(
        self, access: Readable, wanted: tuple[RecordRef, ...], search: RecordFilter
    ) -> MatchesReply | None:
        """Return None if the custodian does not answer. If it refuses, opening the records brings out the reason."""
        ticket, custodian, colleague = access.ticket, access.custodian, self.requester.colleague
        request = FilterRecords(ticket.pid, ticket.access_id, ticket.salt, ticket.scope, wanted, search, colleague)
        if custodian.organisation not in self._failed:
            try:
                with trio.fail_after(self.timeouts_s[custodian.organisation] + len(wanted) * RECORD_S):
                    return await custodian.matches(self.requester.keys, request)
            except Rejected, Unavailable, PeerFault, trio.TooSlowError:
                self._failed.add(custodian.organisation)
        return None


def _can_delegate(kind: str, name: str, value: str) -> bool:
    """Return whether a filter looks only at elements that are served as the custodian stores them."""
    plain = name.partition(":")[0]
    is_rewritten = plain == "_id" or any(map(PARAMETERS[kind][plain].may_refer_to, _REWRITTEN_TARGETS))
    return not is_rewritten and len(value) <= FILTER_TEXT_MAX


def _fits(reply: MatchesReply, wanted: Mapping[RecordRef, str], search: RecordFilter) -> bool:
    width = len(search.sort.split(",")) if search.sort else 0
    return all(ref in wanted and len(rank) == width for ref, rank in reply.matches) and {*reply.unsearched} <= {*wanted}


def _ranked(matches: Mapping[str, Readable], ranks: Mapping[str, Rank], ranking: Ranking | None) -> list[str]:
    """Return the keys in the order of a merged chart, or else as they are."""

    def rank(key: str) -> Rank:
        return ranks.get(key) or clinical_rank(matches[key].record.resource_type, matches[key].record.clinical_date)

    return [*matches] if ranking is None else ranking.sorted(matches, str, rank)

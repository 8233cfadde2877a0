"""Fetch the visits and other records that an answer's records may belong to. The rules are in `fhir.belonging`.

The requests go through the answer's `Fetcher`, so whatever the labels need too is fetched only once.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from p2pledger.gateway.labels.fetcher import Fetcher, Wanted
from p2pledger.gateway.labels.found import Key, key_of
from p2pledger.gateway.labels.referrers import ALL_REFERRERS, types_of
from p2pledger.health.fhir.belonging import ChartGraph, RecordTies, may_have_part, with_refiled_visits
from p2pledger.health.fhir.inheritance import Link
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.ties import LETTERS, LISTED_PARTS, Tie
from p2pledger.primitives.codec import Value
from p2pledger.records.wholes import Whole


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The graph around some records, which come first in it."""

    graph: ChartGraph
    incomplete: frozenset[int]
    """The records for which a lookup has failed, so that they could belong to anything."""


class _Need(Value, frozen=True):
    place: int
    kind: str
    link: Link | None
    """None stands for all records of this type that refer to the record."""
    is_for_visit: bool = False
    """Whether nothing but the visit of what is found matters."""


class _Step(NamedTuple):
    """A record whose links are to be followed."""

    place: int
    only_visits: bool
    needs_members: bool
    """False for a report that was found by way of one of its results. If all of them are hidden, so is that one."""


class BelongingLookup:
    """One walk from some records to all that they may belong to."""

    def __init__(
        self, fetcher: Fetcher, items: Sequence[ExtractedResource], hidden: Whole, *, is_separated: bool = False
    ) -> None:
        """If nothing is `hidden`, only the visits are looked up, on which a permission depends.

        `is_separated` says that a former duplicate hides it, whose visits may have been filed again in this chart.
        """
        self._follows_numbers = is_separated and bool(hidden.encounters)
        self._fetcher, self._items, self._hidden = fetcher, [*items], hidden
        self.only_visits = not hidden
        self._current = {key_of(x): place for place, x in enumerate(items) if x.around.get("type") == "searchset"}
        """Where each record's current version is. One that no search has found may be an earlier version."""
        self._incomplete = set[int]()
        self._without_visit = set[int]()
        """Those of the incomplete records whose visit or order could not be looked up."""

    async def surroundings(self) -> Surroundings:
        """Look the records up, in one batch for each type and step."""
        followed, waiting = set[_Step](), {_Step(x, self.only_visits, True) for x in range(len(self._items))}
        while waiting:
            followed |= waiting
            needs = [need for one in sorted(waiting) for need in self._needs(*one)]
            await self._fetch(needs)
            waiting = {self._step(need, item) for need in needs for item in self._found(need)} - followed
        latest = ((place, self._current.get(key_of(item), place)) for place, item in enumerate(self._items))
        ties = [item.derived(RecordTies.of) for item in self._items]
        ties = with_refiled_visits(ties) if self._follows_numbers else ties
        graph = ChartGraph(ties, {x: y for x, y in latest if x != y})
        if self._without_visit:
            self._incomplete.update(x for x in range(len(ties)) if self._lacks_visit(graph, x))
        if self._incomplete:  # A source passes on only visits, and any failed lookup could have led to one.
            self._incomplete.update(x for x in range(len(ties)) if graph.sources(x))
        return Surroundings(graph, frozenset(self._incomplete))

    def _lacks_visit(self, graph: ChartGraph, place: int) -> bool:
        """Return whether a lookup has failed for a record whose visit counts for this one."""
        counting = [one for x in (place, *graph.members(place)) for one in (x, *graph.orders(x))]
        if self._follows_numbers:  # A visit whose number could not be looked up may be the hidden one.
            counting += [visit for one in counting for visit in graph.enclosing(one)]
        return not self._without_visit.isdisjoint(counting)

    def _step(self, need: _Need, found: ExtractedResource) -> _Step:
        is_by_result = need.link is None and self._items[need.place].resource_type == "Observation"
        return _Step(self._add(found), need.is_for_visit, not is_by_result)

    def _needs(self, place: int, only_visits: bool, needs_members: bool) -> Iterator[_Need]:
        record = self._items[place].derived(RecordTies.of)
        to_visits = record.targets(Tie.VISIT) if self.only_visits else record.targets(Tie.VISIT, Tie.ORDER)
        if needs_members and self._hidden.encounters:
            to_visits += record.targets(Tie.MEMBER)
        if self._follows_numbers:
            to_visits += (Link("Encounter", number) for number in record.numbers)
        for link in to_visits:
            yield from (_Need(place, kind, link, is_for_visit=True) for kind in types_of(link))
        if only_visits or record.kind == "Patient":
            return
        itself = [] if (record.kind, record.id) in self._current else [Link(record.kind, record.id)]
        # A record that names its own visit can be hidden as a part only with an excluded record.
        may_be_part = self._hidden.records or not record.targets(Tie.VISIT)
        wholes = record.targets(Tie.WHOLE, Tie.SOURCE) if may_be_part else []
        for link in (*itself, *wholes, *record.targets(Tie.VERSION, Tie.SUBJECT)):
            yield from (_Need(place, kind, link) for kind in types_of(link))
        for kind in ALL_REFERRERS.get(record.kind, ()):
            if not may_be_part and (kind, record.kind) in LISTED_PARTS:
                continue
            is_settled = kind == "Encounter" and (record.is_lasting or record.targets(Tie.VISIT))
            if record.kind in LETTERS or (may_have_part(kind, record.kind) and not is_settled):
                yield _Need(place, kind, None)

    async def _fetch(self, needs: Sequence[_Need]) -> None:
        wanted = defaultdict[str, Wanted](Wanted)
        for need in needs:
            if need.link is None:
                wanted[need.kind].referring_to.append(self._items[need.place])
            elif (need.kind, need.link.name) not in self._current:
                (wanted[need.kind].names if need.link.kind else wanted[need.kind].guesses).add(need.link.name)
        await self._fetcher.fetch(wanted)

    def _found(self, need: _Need) -> Sequence[ExtractedResource]:
        if need.link is None:
            found = self._fetcher.referring(need.kind, self._items[need.place])
        elif (key := (need.kind, need.link.name)) in self._current:
            found = [self._items[self._current[key]]]
        else:
            found = self._fetcher.named(key)
        if found is None:
            self._incomplete.add(need.place)
            if need.is_for_visit:
                self._without_visit.add(need.place)
        return found or ()

    def _add(self, item: ExtractedResource) -> int:
        key: Key = key_of(item)
        if key not in self._current:
            self._current[key] = len(self._items)
            self._items.append(item)
        return self._current[key]

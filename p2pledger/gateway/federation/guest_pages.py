"""Translate a guest's request into the search parameters and the page that our own staff would ask for.

A guest knows results only by hashes, so that a listing reveals no ids. We remember the ids behind them, which lets a
later page fetch just its own records. If they are forgotten, the search is repeated.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.hints import Hints, HintTable, Key
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, parse, unsupported
from p2pledger.gateway.search.page_orders import PAGE_LINK_S
from p2pledger.gateway.search.paging import COUNTED_MAX, Parameters, Slice
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import THE_PATIENT, AskChart, AskRecords, Extent, listed_name, name_hash

_RESULTS = HintTable("guests' results", PAGE_LINK_S, 500_000, combine=lambda new, old: (*dict.fromkeys((*old, *new)),))
_FOR_ALL_TYPES = ("_id", "_lastUpdated")


@dataclass(frozen=True, slots=True)
class GuestPages:
    """Pages through our results for guests."""

    hints: Hints

    async def part(self, ask: AskChart, extent: Extent) -> tuple[Slice, Callable[[str], bool]]:
        """Return the page to search for, and a test of whether a result's key is wanted. Raises RequestError."""
        search, pid = ask.search, ask.search.pid
        ranking = None if ask.sort is None else Ranking.of(search.types[0], ask.sort)
        if ask.sort is not None and ranking is None:
            raise unsupported("_sort")
        if ask.names is not None:
            known, names = {listed_name(pid, key): key for key in await self._known(search)}, frozenset(ask.names)
            order = [known[one] for one in dict.fromkeys(ask.names)] if names <= known.keys() else None
            return Slice(search.start, search.count, order, ranking), lambda key: listed_name(pid, key) in names
        hashes = frozenset(extent.listed)
        listed = frozenset(
            key for key in (await self._known(search) if hashes else ()) if name_hash(pid, key) in hashes
        )
        enough = None if extent.enough is None else min(extent.enough + len(hashes) - len(listed), COUNTED_MAX)
        part = Slice(search.start, search.count, None, ranking, enough, listed, extent.latest)
        return part, lambda key: not hashes or name_hash(pid, key) not in hashes

    def remember(self, search: AskRecords, part: Slice, page: Page) -> None:
        """Note the results that a page lists, unless the whole search fits on it."""
        if page.is_cut or part.listed or len(page.order) > len(page.records):
            by_type = groupby(sorted(page.order), lambda key: key.partition("/")[0])
            self.hints.note(_RESULTS, {_key(search, kind): tuple(keys) for kind, keys in by_type})

    async def _known(self, search: AskRecords) -> list[str]:
        asked = [_key(search, kind) for kind in search.types]
        found = self.hints.own(_RESULTS, asked)
        with suppress(RequestError):
            found = await self.hints.find(_RESULTS, asked)
        return [key for keys in found.values() for key in keys]


def upstream_parameters(interface: Interface, types: Sequence[str], search: AskRecords, patient: str) -> Parameters:
    """Return the parameters for the upstream server. Refuse any that is not a plain filter or a sort order."""
    given = [(name, value.replace(THE_PATIENT, f"Patient/{patient}")) for name, value in search.parameters]
    for kind in types if given else ():
        if "search-type" not in interface.types[kind].interactions:
            raise unsupported("_type")
        accepted = parse(interface, kind, given, is_strict=True, patient=NOBODY).parameters
        for name, value in given:
            if (value and (name, value) not in accepted) or (len(types) > 1 and name not in _FOR_ALL_TYPES):
                raise unsupported(name)
    return [(name, value) for name, value in given if value]


def _key(search: AskRecords, resource_type: str) -> Key:
    return search.reader.hex(), search.pid.hex(), resource_type

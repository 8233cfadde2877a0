"""Find the latest value of each of a patient's tests, without opening every earlier one.

The scan takes the newest results, and then searches again without the tests that were frequent among them. So a day of
hourly blood gases costs one page, and cannot hide yesterday's INR.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.search.paging import PAGE_MAX, Parameters, Slice
from p2pledger.gateway.search.references import any_of
from p2pledger.health.fhir.clinical.elements import objects, text
from p2pledger.health.fhir.clinical.results import other_subject, result_facts
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.service.http.errors import RequestError

UNFINISHED = "Older results could not all be searched, so a test that was last done earlier may be missing."
_PAGES_MAX = 5
_EXCLUDED_MAX = 30
"""Few enough for a URL, and for a request to another organisation's gateway."""
_CATEGORIES = ("laboratory", "vital-signs", "social-history")


@dataclass(slots=True)
class ResultScan:
    """Collects Observations. What it has found remains usable if it fails or is cancelled."""

    search: Callable[[Parameters, Slice], Awaitable[Page]]
    recent: str
    """The day from which to search if the source refuses to search a whole category."""
    found: dict[str, GrantedRecord] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    is_complete: bool = False

    async def run(self) -> None:
        """Search until the latest value of every test is among the records found. Raises RequestError."""
        if await self._is_accepted(()):
            return
        # Some servers demand a category.
        for category in _CATEGORIES:
            if not await self._is_accepted([("category", category)]):
                await self._is_accepted([("category", category), ("date", f"ge{self.recent}")])
        self.is_complete = False

    async def _is_accepted(self, filters: Parameters) -> bool:
        """Scan the results that match these filters. Return False if the source refuses the search."""
        seen, excluded, may_exclude = dict[str, GrantedRecord](), list[str](), True
        for _ in range(_PAGES_MAX):
            start = sum(_tokens(one).isdisjoint(excluded) for one in seen.values())
            parameters = [*filters, *(("code:not", one) for one in excluded)]
            try:
                page = await self.search(parameters, Slice(start, PAGE_MAX, ranking=Ranking(), enough=PAGE_MAX))
            except RequestError as failure:
                if failure.fault.status != 400:
                    raise
                if not excluded:
                    return bool(seen)
                excluded, may_exclude = [], False
                continue
            seen |= {one.key: one for one in page.records}
            self.found |= seen
            self.warnings += page.warnings
            if start + PAGE_MAX >= page.total and not page.is_cut:
                self.is_complete = True
                break
            excluded = _frequent(seen.values()) if may_exclude else []
        return True


def _frequent(records: Collection[GrantedRecord]) -> list[str]:
    """Return the most frequent codes among those whose latest values have certainly all been seen."""
    times, counts = defaultdict[str, set[float]](set), Counter[str]()
    for record in records:
        facts = result_facts(record.item.resource)
        if facts is not None and facts.kind != "none" and not other_subject(record.item.resource):
            for token in sorted(_tokens(record))[:1]:
                times[token].add(facts.time_ms)
                counts[token] += 1
    return [token for token, _ in counts.most_common() if len(times[token]) > 1][:_EXCLUDED_MAX]


def _tokens(record: GrantedRecord) -> set[str]:
    pairs = ((text(one, "system"), text(one, "code")) for one in objects(record.item.resource, "code.coding"))
    return {any_of([f"{system}|{code}"]) for system, code in pairs if system and code and "|" not in system + code}

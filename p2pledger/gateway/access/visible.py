"""What of a patient's chart somebody may see, page by page, and the requests that have it decided.

The chain is asked for what may be shown. Where that is nothing it is asked for an ordinary record, as every chart might
have: so neither answer nor log tells of records that are there and hidden.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from p2pledger.fhir.spans import Extracted
from p2pledger.gateway.access.chart_labels import Sensitive
from p2pledger.gateway.access.coalescing import Asked
from p2pledger.gateway.access.member_directory import FrontDesk
from p2pledger.gateway.access.precheck import Chart, Requester
from p2pledger.gateway.access.query import Slice
from p2pledger.records.chart_index import ChartIndex


@dataclass(frozen=True, slots=True)
class ChartSelection:
    """Before the chain has decided."""

    asked: Asked
    items: Sequence[Extracted] = ()
    """The records that the requests number."""
    page: frozenset[int] = frozenset()
    """Those of them that the answer should have."""
    total: int = 0
    """How many should be allowed on all pages."""

    def shown(self, decided: Collection[int]) -> list[Extracted]:
        """What may leave, by the numbers that the chain has allowed."""
        return [self.items[number] for number in sorted(decided) if number in self.page]

    def left(self, shown: int) -> int:
        """How many there are on all pages, after the chain has let so many of this one leave."""
        return self.total - (len(self.page) - shown)


@dataclass(frozen=True, slots=True)
class PatientChart:
    """What decides about one patient's records, at the house that has them."""

    desk: FrontDesk
    pid: bytes
    rules: Chart
    ordinary: ChartIndex
    """One ordinary record of the type that was asked for."""

    @staticmethod
    async def of(desk: FrontDesk, pid: bytes, resource_type: str) -> "PatientChart":
        """As the house's office says now. Raises Unavailable."""
        return PatientChart(desk, pid, await desk.chart(pid), await desk.ordinary(pid, resource_type))

    def is_open_to(self, asker: Requester) -> bool:
        """Whether there may be anything to see; depends on no record."""
        return self.rules.is_open_to(asker, self.ordinary)

    def nothing(self, asker: Requester) -> ChartSelection:
        """For an answer without records."""
        return ChartSelection(Asked(self.ordinary, self.rules.plan(asker, self.ordinary)))

    async def select(
        self, asker: Requester, items: Sequence[Extracted], known: Sensitive, part: Slice
    ) -> ChartSelection:
        """A page of these records; `known` are the chart's sensitive ones."""
        index = await self.desk.index(self.pid, items, self.rules, known)
        requests = self.rules.plan(asker, index) if items else []
        foreseen = sorted(frozenset[int]().union(*(one.places for one in requests if one.is_foreseen)))
        if not foreseen:
            return self.nothing(asker)
        page = part.of(foreseen)
        if not 0 < len(page) < len(foreseen):
            return ChartSelection(Asked(index, requests), items, frozenset(page), len(foreseen))
        some = ChartIndex(index.pid, index.custodian, tuple(index.entries[place] for place in page))
        shown = [items[place] for place in page]
        asked = Asked(some, self.rules.plan(asker, some))
        return ChartSelection(asked, shown, frozenset(range(len(shown))), len(foreseen))

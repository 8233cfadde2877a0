"""Look up the records that a write depends on, whether or not its writer may read them.

They have no grant, so the gate lets none of them into an answer. A declared source's conditions and references resolve
against them. For any other writer, they serve only to refuse a second copy or a misfiled document.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change
from p2pledger.gateway.errors import LOST_DUPLICATE, NO_SERVICE, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.labels.stays import as_stored
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.upstream.charts import read_if_exists, search_chart, search_type
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.health.fhir.kept_marks import without_marks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError


def has_numbers(item: ExtractedResource, filters: Parameters) -> bool:
    """Return False if a search has found a record only by a former identifier, which another record may get."""
    stored, numbers = as_stored(item).resource, [one for one in filters if one[0] == "identifier"]
    if not numbers or (current := without_marks(stored)) is stored:
        return True
    return bool(LocalSearch.of(item.resource_type, numbers).results([current], lambda one: one))


@dataclass(slots=True)
class UnfilteredRecords:
    """The upstream server's records, for one request. All methods raise RequestError."""

    records: OverlayReader
    query: RecordQuery
    found: dict[str, frozenset[str]] = field(default_factory=dict)
    """The patients of each record whose existence the answer may reveal, by its `Type/id`."""
    _charts: dict[str, tuple[str, ...]] = field(default_factory=dict)

    async def read(self, kind: str, identifier: str) -> ExtractedResource:
        """Return the latest version of a record. Raises NOT_FOUND."""
        items = self._within_token(await read_if_exists(self.records.upstream, f"{kind}/{identifier}"))
        if not items:
            raise RequestError(NOT_FOUND)
        self.note(items)
        return items[0]

    async def search(self, kind: str, filters: Parameters, patient: str | None) -> list[ExtractedResource]:
        """Return all matches, or those in a patient's charts. The caller must `note` those that affect the answer."""
        upstream = self.records.upstream
        if patient is None:
            results = [await search_type(upstream, kind, filters)]
        else:
            results = [await search_chart(upstream, (kind,), one, filters) for one in await self.charts(patient)]
        if any(failures_among(one.warnings) for one in results):
            raise RequestError(NO_UPSTREAM)
        found = {name_of(item): item for one in results for item in one.items}.values()
        return self._within_token(one for one in found if has_numbers(one, filters))

    async def charts(self, patient: str) -> tuple[str, ...]:
        """Return a patient's id, and those that she is merged with."""
        if patient not in self._charts:
            directory = self.records.authoriser.directory
            merged = await directory.merged(patient)
            if directory.unrecorded.lacks_charts(patient):  # A condition could miss its match.
                raise RequestError(NO_SERVICE, "a duplicate of this patient cannot be enrolled just now")
            if directory.unrecorded.has_lost_chart(patient):
                raise RequestError(LOST_DUPLICATE)
            self._charts[patient] = (patient, *merged)
        return self._charts[patient]

    async def hidden_among(self, items: Sequence[ExtractedResource]) -> list[ExtractedResource]:
        """Return those of these patients' records that the writer may not read."""
        query, shown = replace(self.query, may_lease=False), set[str]()
        for patient in sorted({name for one in items for name in self.records.upstream.owners(one)}):
            shown.update(map(name_of, (await self.records.preview(query, patient, items)).items))
        return [one for one in items if name_of(one) not in shown]

    async def as_shown(self, item: ExtractedResource) -> ExtractedResource:
        """Return a record in the form in which consents show it to the writer, or as it is if they hide it."""
        query, patient = replace(self.query, may_lease=False), min(self.records.upstream.owners(item), default="")
        try:
            requester = await self.records.authoriser.requester(query)
        except RequestError as failure:
            if failure.fault.status >= 429:
                raise
            return item  # It has no purpose for which it could read.
        shown = await self.records.by_consents(query, requester, patient, [item])
        if failures_among(shown.warnings):
            raise RequestError(NO_UPSTREAM)
        return next(iter(shown.items), item)

    def note(self, items: Iterable[ExtractedResource]) -> None:
        """Remember that the answer depends on these records."""
        self.found |= {name_of(one): self.records.upstream.owners(one) for one in items}

    async def log_unwritten(self, names: Iterable[str]) -> None:
        """Log a refused write of each of these records that was found, so that nobody can probe a chart unseen."""
        directory = self.records.authoriser.directory
        named = [(patient, name) for name in names for patient in sorted(self.found.get(name, ()))]
        if changes := [Change(await directory.pid(one), "update", name, result="refused") for one, name in named]:
            async with self.query.trail.fork().writing(changes):
                pass

    def _within_token(self, items: Iterable[ExtractedResource]) -> list[ExtractedResource]:
        return [one for one in items if all(map(self.query.is_about, self.records.upstream.owners(one)))]

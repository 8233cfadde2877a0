"""Remember where to look for a record whose id does not say whose it is.

A location only tells a source what to fetch. Whether the record may be shown is decided afresh on every read.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.hints import Hint, Hints, HintTable
from p2pledger.service.http.errors import RequestError

_LIFETIME_S = 12 * 3600
_RECENT_CHARTS_MAX = 16
_PERIOD_MS = 10_000
"""Visits to a chart within one period count as one, so that a burst of requests writes one hint."""


def _latest_visits(new: Hint, old: Hint) -> Hint:
    """Return the last visit to each of the most recent charts. A visit is a period, a space and a patient's id."""
    if {*new} <= {*old}:
        return old
    latest = dict[str, str]()
    for visit in sorted((*new, *old), key=lambda one: -int(one.partition(" ")[0])):
        latest.setdefault(visit.partition(" ")[2], visit)
    return tuple(latest.values())[:_RECENT_CHARTS_MAX]


_LOCATIONS = HintTable("locations", _LIFETIME_S, texts_max=600_000)
_RECENT_CHARTS = HintTable("recent charts", _LIFETIME_S, texts_max=100_000, combine=_latest_visits)
_CHARTS_WITH_ID = HintTable("charts with id", _LIFETIME_S, texts_max=300_000, combine=_latest_visits)
_CURRENT_CHART = HintTable("current chart", _LIFETIME_S, texts_max=100_000)
_FILED = HintTable("filed numbers", 30 * 24 * 3600, texts_max=100_000)
_SHARED_IDS = HintTable("shared ids", 365 * 24 * 3600, texts_max=100_000, is_constant=True)


@dataclass(frozen=True, slots=True)
class Location:
    """Where a record was last seen."""

    patient: str
    referrer: str = ""
    """The `Type/id` of the patient's record that referred to it, for a file or a directory record."""


@dataclass(frozen=True, slots=True)
class Locator:
    """Keeps the locations of the records in each reader's results, by reader and `Type/id`.

    A lookup raises NO_STORE if only the database could tell, and it is down.
    """

    hints: Hints = field(default_factory=Hints)
    source: str = ""
    """The name of the source, since two sources can use the same id."""

    def note(self, query: RecordQuery, locations: Mapping[str, Location]) -> None:
        """Remember the locations of records for the caller."""
        reader = self.source, query.caller.subject
        self.hints.note(_LOCATIONS, {(*reader, name): (one.patient, one.referrer) for name, one in locations.items()})

    async def find(self, query: RecordQuery, name: str) -> Location | None:
        """Return where the caller has seen a record, if that is still known."""
        return (await self.find_all(query, [name])).get(name)

    async def find_all(self, query: RecordQuery, names: Collection[str]) -> dict[str, Location]:
        """Return the known locations of these records."""
        found = await self.hints.find(_LOCATIONS, [(self.source, query.caller.subject, name) for name in names])
        return {key[-1]: Location(*hint) for key, hint in found.items()}

    def note_ids(self, query: RecordQuery, patient: str, names: Iterable[str]) -> None:
        """Add a chart to those in which the caller has met each `Type/id`, where an id is not unique."""
        visit = (f"{query.now_ms // _PERIOD_MS} {patient}",)
        self.hints.note(_CHARTS_WITH_ID, {(self.source, query.caller.subject, name): visit for name in names})

    async def charts_with(self, query: RecordQuery, names: Collection[str]) -> dict[str, list[str]]:
        """Return the charts in which the caller has met each name, the latest first. See also `is_complete`."""
        keys = [(self.source, query.caller.subject, name) for name in names]
        try:
            found = await self.hints.find(_CHARTS_WITH_ID, keys)
        except RequestError:
            found = self.hints.own(_CHARTS_WITH_ID, keys)
        return {key[-1]: [visit.partition(" ")[2] for visit in visits] for key, visits in found.items()}

    def note_filed(self, pid: bytes, kind: str, numbers: Iterable[str]) -> None:
        """Remember for all writers in which chart a record with these identifiers was stored."""
        self.hints.note(_FILED, {(self.source, kind, one): (pid.hex(),) for one in numbers})

    async def filed_under(self, kind: str, numbers: Iterable[str]) -> set[bytes]:
        """Return the pids under which records with these identifiers were last stored, as far as that is known."""
        found = await self.hints.find(_FILED, [(self.source, kind, one) for one in numbers])
        return {bytes.fromhex(pid) for (pid,) in found.values()}

    def note_shared(self, names: Iterable[str]) -> None:
        """Remember for all readers that several charts use each `Type/id`."""
        self.hints.note(_SHARED_IDS, {(self.source, name): ("",) for name in names})

    async def shared_among(self, names: Collection[str]) -> set[str]:
        """Return the names that several charts are known to use. See also `is_complete`."""
        keys = [(self.source, name) for name in names]
        try:
            found = await self.hints.find(_SHARED_IDS, keys)
        except RequestError:
            found = self.hints.own(_SHARED_IDS, keys)
        return {key[-1] for key in found}

    @property
    def is_complete(self) -> bool:
        """Whether the last lookup had the knowledge of all gateways."""
        return not self.hints.is_down

    def note_chart(self, query: RecordQuery, purpose: str, patient: str) -> None:
        """Remember that the caller has opened a chart."""
        visit = f"{query.now_ms // _PERIOD_MS} {patient}"
        self.hints.note(_RECENT_CHARTS, {(self.source, query.caller.subject, purpose): (visit,)})

    async def recent_charts(self, query: RecordQuery, purpose: str) -> list[str]:
        """Return the patients whose charts the caller has last opened for this purpose, the latest first."""
        found = await self.hints.find(_RECENT_CHARTS, [(self.source, query.caller.subject, purpose)])
        return [visit.partition(" ")[2] for visits in found.values() for visit in visits]

    def note_current(self, query: RecordQuery, patient: str) -> None:
        """Remember that the caller has turned to this patient, whether or not her chart opens."""
        if query.caller.patient is None:
            self.hints.note(_CURRENT_CHART, {(self.source, query.caller.subject): (patient,)})

    async def current_chart(self, query: RecordQuery) -> str | None:
        """Return the patient whom the caller has last asked for, if that is still known."""
        found = await self.hints.find(_CURRENT_CHART, [(self.source, query.caller.subject)])
        return next((hint[0] for hint in found.values()), None)

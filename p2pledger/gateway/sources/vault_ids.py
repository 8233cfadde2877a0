"""Find out which chart a reader means by the id of a record in a vault.

Charts that came from different servers can use the same id. A request can name its chart with `?patient=ID`. Otherwise
the reader's hints and open charts say where to look, but not what she means, since the id may come from an old link or
from a colleague. So the custodians are asked whether another chart uses the id (`custodian/reads/record_ids.py`), and
the gateway remembers each id that one does. If a custodian cannot tell, an id is served only if it is not among those,
and the reader has met it in exactly one chart. That is still a guess, and so is an id that she has not met: it may
be a reference to a record that her patient's chart lacks. So a guess never leaves the patient whom she last asked for.
To spare readers a refusal, a link to a file names its chart unless all custodians confirm its id.
"""

import json
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import NoReturn
from urllib.parse import quote, unquote

import trio

from p2pledger.client.concurrency import gather
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_STORE, NOT_FOUND
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.references import target_of
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.vault_sessions import Readable, VaultSessions, version_id
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.primitives.errors import PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.custodian_wire import RECORD_NAMES_MAX, AllowedRecord, FindSharedIds, ListAllowed
from p2pledger.service.http.errors import Fault, RequestError

_NAME_THE_CHART = "Add ?patient=ID to this URL, or search with patient and _id."
_AMBIGUOUS = Fault(409, "multiple-matches", f"This id does not say which chart is meant. {_NAME_THE_CHART}")
_UNKNOWN_CHART = replace(
    NO_STORE,
    text=f"The gateway's database is down, so it cannot tell in which chart you have met this id. {_NAME_THE_CHART}",
)
_UNCONFIRMED = replace(
    NO_STORE,
    text="A vault service cannot confirm that only one chart uses this id, because it is unavailable, is still "
    f"building its index, or needs an upgrade. {_NAME_THE_CHART}",
)
UNNAMED_VERSION = "*"
"""Stands for the version of a patch that names none. A change is never made on a guess, as a read may be."""
_CHARTS_AT_ONCE = 8
_FILE_LINK = re.compile(rb'"url"\s*:\s*"Binary\\?/([A-Za-z0-9.-]{1,64})(?=")')
_LINK_WITH_CHART = re.compile(rb'("url"\s*:\s*"Binary\\?/[A-Za-z0-9.-]{1,64})\?patient=([\w.~%-]+)(?=")')


@dataclass(frozen=True, slots=True)
class Listed:
    """A record that a custodian would let the reader open."""

    custodian: CustodianClient
    pid: bytes
    record: AllowedRecord


@dataclass(frozen=True, slots=True)
class Holding:
    """What the custodians list under one id in one chart. Asking for that is not an access, and is not logged."""

    patient: str
    records: Sequence[Listed]
    duplicates: Sequence[str] = ()
    """The patients who are merged with this one."""


@dataclass(frozen=True, slots=True)
class Sharing:
    """What is known about some ids of one chart."""

    shared: Collection[str]
    """The `Type/id` that another chart uses too."""
    is_confirmed: bool
    """Whether all custodians have said that no other chart uses the remaining ones."""


@dataclass(frozen=True, slots=True)
class SharedIds:
    """Asks the custodians whether other charts use the ids of one chart."""

    requester: Requester
    timeouts_s: Callable[[], Sequence[tuple[CustodianClient, float]]]
    """Returns how long to wait for each custodian. One with no time is not asked."""
    locator: Locator

    async def among(self, names: Mapping[str, Sequence[Listed]]) -> Sharing:
        """Find out which `Type/id` another chart uses, given this chart's records under each."""
        if len(names) > RECORD_NAMES_MAX:
            return Sharing((), is_confirmed=False)
        steps = [partial(self._ask, custodian, timeout_s, names) for custodian, timeout_s in self.timeouts_s()]
        replies = await gather(steps, len(steps) or 1)
        shared = {name for reply in replies for name in reply or () if name in names}
        self.locator.note_shared(shared)
        if None in replies:
            return Sharing(shared | await self.locator.shared_among(names), is_confirmed=False)
        return Sharing(shared, is_confirmed=True)

    async def _ask(
        self, custodian: CustodianClient, timeout_s: float, names: Mapping[str, Sequence[Listed]]
    ) -> Sequence[str] | None:
        reader = self.requester
        pids = {name: one.pid for name, records in names.items() for one in records if one.custodian is custodian}
        pid = Bytes16(next(iter(pids.values()), bytes(16)))
        chart = ListAllowed(Bytes16(reader.keys.organisation), pid, reader.purpose)
        question = FindSharedIds(chart, (*pids,), tuple(one for one in names if one not in pids), reader.colleague)
        if not timeout_s:
            return None
        with suppress(Unavailable, PeerFault, Rejected), trio.move_on_after(timeout_s):
            return await custodian.shared_ids(reader.keys, question)
        return None


@dataclass(frozen=True, slots=True)
class ChartChoice:
    """Chooses the chart for one read by id. All methods raise RequestError."""

    query: RecordQuery
    requester: Requester
    sessions: VaultSessions
    locator: Locator
    shared: SharedIds
    kind: str
    identifier: str
    version: str
    """The version that a vread or a patch names, which no other chart has."""
    look: Callable[[str], Awaitable[Holding]]
    is_visible: Callable[[str], Awaitable[bool]]
    """Tells whether a read in one patient's chart would return the record. This needs an access."""

    @property
    def _name(self) -> str:
        return f"{self.kind}/{self.identifier}"

    @property
    def _is_unmistakable(self) -> bool:
        return self.query.chart is not None or is_globally_unique(self.identifier)

    async def charts(self) -> AsyncGenerator[str]:
        """Yield the chart that is meant, and then the merged chart that has the record if the first one lacks it.

        A guess must not write to a patient's log, so a chart that is not open here is yielded only if it lists the id.
        """
        named = self.query.chart
        meant = await self._met() if named is None else [named]
        listing = self.sessions.patients_with(self.requester, self.kind, self.identifier)
        opened = self.sessions.open_patients(self.requester, self.query.now_ms)
        charts = _distinct(meant, listing if named is None else ()) or _distinct(opened, await self._recent())
        is_at_hand = len(charts) == 1 and charts[0] in (*listing, *opened)
        tried = charts if is_at_hand and await self._may_try(charts[0], meant) else []
        for patient in tried:
            yield patient
        held, lacking = await self._holders(charts, meant)
        if named is None and self._is_unmistakable:  # Such a reference can safely lead into another patient's chart.
            others = [] if held else [one for one in _distinct(opened, await self._recent()) if one not in charts]
            held, lacking = held or (await self._holders(others, ()))[0], 0
        chosen = await self._choose(held, lacking, meant)
        if chosen is not None and chosen not in tried:
            yield chosen
        if named is None and not self.locator.is_complete:
            raise RequestError(_UNKNOWN_CHART)

    async def _may_try(self, patient: str, meant: Sequence[str]) -> bool:
        """Return whether the reader's last list of a chart settles the choice, which spares asking for a new one."""
        if self._is_unmistakable:
            return True
        known = self.sessions.last_listed(self.requester, patient)
        records = [] if self.version else listed_as(known, self.kind, {self.identifier}).get(self.identifier)
        if records and (fault := await self._doubt(Holding(patient, records), meant)) is not None:
            if fault is _AMBIGUOUS and not await self.is_visible(patient):  # The consents may have changed since.
                return False
            await self._refuse(fault, [patient])
        return bool(records)

    async def _met(self) -> list[str]:
        """Return the charts in which the reader has met the id. Other gateways' knowledge may be needed to be sure."""
        met = await self.locator.charts_with(self.query, [self._name])
        if not (self.locator.is_complete or self.version or self._is_unmistakable):
            raise RequestError(_UNKNOWN_CHART)
        return met.get(self._name, [])

    async def _recent(self) -> list[str]:
        with suppress(RequestError):  # `charts` reports the outage if nothing is found.
            return await self.locator.recent_charts(self.query, self.requester.purpose)
        return []

    async def _holders(self, charts: Sequence[str], meant: Sequence[str]) -> tuple[list[Holding], int]:
        """Return the charts that have the record, and the number of those that only refer to it."""
        held, lacking = dict[str, Holding](), 0
        for chart in await self._look_at(charts):
            is_meant = chart.patient in meant
            family = await self._look_at(chart.duplicates) if is_meant and not chart.records else [chart]
            found = {one.patient: one for one in family if one.records}
            held |= found
            lacking += is_meant and not found
        # A document may have the id of a Binary just because it comes from a server that counts each type from 1.
        exact = [one for one in held.values() if one.patient in meant or self._has_exact_type(one)]
        return exact or [*held.values()], lacking

    def _has_exact_type(self, chart: Holding) -> bool:
        return any(one.record.resource_type == self.kind for one in chart.records)

    async def _look_at(self, charts: Sequence[str]) -> list[Holding]:
        return await gather([partial(self.look, one) for one in charts], _CHARTS_AT_ONCE)

    async def _choose(self, held: Sequence[Holding], lacking: int, meant: Sequence[str]) -> str | None:
        """Return the only chart that the reader can mean, or None if none has the record. Refuse to guess."""
        for chart in held:
            if any(version_id(one.record.ref) == self.version for one in chart.records):
                return chart.patient
        if not held:
            return None
        if len(held) > 1 and self.kind not in CORE_DIRECTORY:  # A custodian of release 0.3.0 would never say so.
            self.locator.note_shared([self._name])
        if lacking or (len(held) > 1 and (self.kind not in CORE_DIRECTORY or self.query.chart is not None)):
            await self._refuse(_AMBIGUOUS, [one.patient for one in held])
        if not self._is_unmistakable and (fault := await self._doubt(held[0], meant)) is not None:
            await self._refuse(fault, [one.patient for one in held])
        return held[0].patient

    async def _doubt(self, chart: Holding, meant: Sequence[str]) -> Fault | None:
        """Return the reason, if there is any, not to serve the record from this chart."""
        sharing = await self.shared.among({self._name: chart.records})
        if sharing.shared:
            return _AMBIGUOUS
        is_only_chart_met = {*meant} == {chart.patient} and self.locator.is_complete
        if sharing.is_confirmed and is_only_chart_met:
            return None
        may_guess = self.version != UNNAMED_VERSION and (sharing.is_confirmed or is_only_chart_met)
        if may_guess and await self._is_current(chart.patient):
            return None
        return _AMBIGUOUS if sharing.is_confirmed else _UNCONFIRMED

    async def _is_current(self, patient: str) -> bool:
        """Return whether a record of this chart fits the patient whom the reader has last asked for."""
        if (current := await self.locator.current_chart(self.query)) in (None, patient):
            return True
        other = await self.look(str(current))
        return patient in other.duplicates or (self.kind in CORE_DIRECTORY and bool(other.records))

    async def _refuse(self, fault: Fault, patients: Sequence[str]) -> NoReturn:
        """Raise the fault, unless it would reveal a record that the reader may not see in any of these charts."""
        for patient in patients:
            if not may_be_hidden(self.query, self.kind) or await self.is_visible(patient):
                raise RequestError(fault)
        raise RequestError(NOT_FOUND)


def may_be_hidden(query: RecordQuery, kind: str) -> bool:
    """Return whether the token's scopes could hide a record that a custodian lists."""
    scopes = query.caller.scopes
    return scopes.has_conditions or (kind == "Binary" and not scopes.show_type("DocumentReference"))


def types_listed_as(kind: str) -> tuple[str, ...]:
    """Return the types under which a record may be listed. A file that was stored by itself is listed as a document."""
    return (kind, "DocumentReference") if kind == "Binary" else (kind,)


def listed_as(readable: Iterable[Readable], kind: str, ids: Collection[str]) -> dict[str, list[Listed]]:
    """Return the records that could be served under each of these ids."""
    found, kinds = dict[str, list[Listed]](), types_listed_as(kind)
    for one in readable:
        if one.record.resource_type in kinds and (name := one.record.resource_id) is not None and name in ids:
            found.setdefault(name, []).append(Listed(one.custodian, one.ticket.pid, one.record))
    return found


def _distinct(*groups: Iterable[str]) -> list[str]:
    return [*dict.fromkeys(one for group in groups for one in group)]


def linked_files(item: ExtractedResource) -> list[str]:
    """Return the ids in a record's links to the gateway's files, as far as another chart could use them too."""
    names = (one.decode() for one in _FILE_LINK.findall(item.data)) if b'"Binary' in item.data else ()
    return [one for one in names if not is_globally_unique(one)]


def with_chart_in_links(item: ExtractedResource, files: Collection[str], patient: str) -> ExtractedResource:
    """Return a record whose links to these files name the patient's chart. All other text is unchanged."""
    chart = f"?patient={quote(patient, safe='')}".encode()
    data = _FILE_LINK.sub(lambda link: link[0] + chart * (link[1].decode() in files), item.data)
    return ExtractedResource(item.index, data, json.loads(data, parse_float=str), place=item.place)


def without_chart_in_links(data: bytes) -> bytes:
    """Undo `with_chart_in_links` in records that a client sends back, if they are still about that patient."""

    def plain(link: re.Match[bytes]) -> bytes:
        patient = re.escape(unquote(link[2].decode()).encode())
        return link[1] if re.search(rb'(Patient\\?/|urn:uuid:)%b"' % patient, data) else link[0]

    return _LINK_WITH_CHART.sub(plain, data) if b"?patient=" in data else data


def other_patient_ids(item: ExtractedResource, patient: str) -> set[str]:
    """Return the ids besides the gateway's by which a record names its patient, if another server could use them."""
    if item.resource_type == "Patient":
        names = {str(item.resource.get("id"))}
    else:
        names = {name for one in subjects_of(item.resource).names for name in one.split("\n")}
    return {one for one in names - {patient} if target_of(f"Patient/{one}", None) and not is_globally_unique(one)}


def with_patient_id(item: ExtractedResource, other: str, patient: str) -> ExtractedResource:
    """Return a record that names its patient by the gateway's id instead of the other one."""
    resource = editable(item)
    if item.resource_type == "Patient":
        resource["id"] = patient
    for element, _ in objects_in(resource):
        if target_of(element.get("reference"), None) == ("Patient", other):
            element["reference"] = f"Patient/{patient}"
    return edited(resource)

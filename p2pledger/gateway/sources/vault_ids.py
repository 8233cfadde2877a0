"""Find out which chart a reader means by the id of a record in a vault.

Charts that came from different servers can use the same id. A request can name its chart with `?patient=ID`. Otherwise
every chart counts in which the reader has met the id, or which she has open and which lists it. If that leaves a
choice, the read is refused. To spare readers that refusal, a link to a file names its chart whenever it would arise.
"""

import json
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from urllib.parse import quote, unquote

from p2pledger.custodian.client import CustodianClient
from p2pledger.fhir.directory_types import CORE_DIRECTORY
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.concurrency import gather
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_STORE, NOT_FOUND
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.vault_sessions import VaultSessions, version_id
from p2pledger.http.errors import Fault, RequestError
from p2pledger.vault.custodian_wire import AllowedRecord

_ASK_AGAIN = "Add ?patient=ID to this URL, or search by patient again."
_AMBIGUOUS = Fault(409, "multiple-matches", f"This id occurs in several charts that you have opened. {_ASK_AGAIN}")
_UNKNOWN_CHART = replace(
    NO_STORE,
    text=f"The gateway's database is down, so it cannot tell in which chart you have met this id. {_ASK_AGAIN}",
)
_CHARTS_AT_ONCE = 8
_is_unique = re.compile(r"[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}").search
"""Whether an id contains a UUID or a hash, so that two servers do not both choose it."""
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
    duplicates: Sequence[str]
    """The patients who are merged with this one."""
    is_complete: bool
    """Whether all custodians have answered."""


@dataclass(frozen=True, slots=True)
class ChartChoice:
    """Chooses the chart for one read by id. All methods raise RequestError."""

    query: RecordQuery
    requester: Requester
    sessions: VaultSessions
    locator: Locator
    kind: str
    identifier: str
    version: str
    """The version that a vread names, which no other chart has."""
    look: Callable[[str], Awaitable[Holding]]
    are_copies: Callable[[Sequence[Holding]], Awaitable[bool]]
    """Tells whether charts hold the same directory record, such as a doctor who treats all of these patients."""

    async def charts(self) -> AsyncGenerator[str, None]:
        """Yield the chart that is meant, and then the merged chart that has the record if the first one lacks it.

        A guess must not write to a patient's log, so a chart that is not open here is yielded only if it lists the id.
        """
        named, is_unique = self.query.chart, bool(_is_unique(self.identifier))
        meant = await self._met() if named is None else [named]
        listing = self.sessions.patients_by_id(self.requester, self.kind, {self.identifier}).get(self.identifier, [])
        opened = self.sessions.open_patients(self.requester, self.query.now_ms)
        charts = _distinct(meant, listing if named is None else ())
        if not meant and not (listing and is_unique):
            charts = _distinct(charts, () if listing else opened, await self._recent(opened if listing else ()))
        tried = charts if len(charts) == 1 and charts[0] in (*listing, *opened) else []
        for patient in tried:
            yield patient
        held, lacking = await self._holders(charts, meant, listing)
        if is_unique and named is None:  # A reference with such an id can safely lead into another patient's chart.
            others = [] if held else [one for one in _distinct(opened, await self._recent()) if one not in charts]
            held, lacking = held or (await self._holders(others, (), ()))[0], 0
        chosen = await self._choose(held, lacking)
        if chosen is not None and chosen not in tried:
            yield chosen
        if named is None and not self.locator.is_complete:
            raise RequestError(_UNKNOWN_CHART)

    async def _met(self) -> list[str]:
        """Return the charts in which the reader has met the id. Other gateways' knowledge may be needed to be sure."""
        name = f"{self.kind}/{self.identifier}"
        met = await self.locator.charts_with(self.query, [name])
        if not (self.locator.is_complete or self.version or _is_unique(self.identifier)):
            raise RequestError(_UNKNOWN_CHART)
        return met.get(name, [])

    async def _recent(self, known: Sequence[str] = ()) -> list[str]:
        with suppress(RequestError):  # `charts` reports the outage if nothing is found.
            return [x for x in await self.locator.recent_charts(self.query, self.requester.purpose) if x not in known]
        return []

    async def _holders(
        self, charts: Sequence[str], meant: Sequence[str], listing: Sequence[str]
    ) -> tuple[list[Holding], int]:
        """Return the charts that have the record, and the number of further ones that the reader could mean."""
        held, lacking = dict[str, Holding](), 0
        for chart in await self._look_at(charts):
            is_meant = chart.patient in meant
            family = await self._look_at(chart.duplicates) if is_meant and not chart.records else [chart]
            found = {one.patient: one for one in family if one.records}
            held |= found
            lacking += not found and (is_meant or (chart.patient in listing and not chart.is_complete))
        # A document may have the id of a Binary just because it comes from a server that counts each type from 1.
        exact = [one for one in held.values() if one.patient in meant or self._has_exact_type(one)]
        return exact or [*held.values()], lacking

    def _has_exact_type(self, chart: Holding) -> bool:
        return any(one.record.resource_type == self.kind for one in chart.records)

    async def _look_at(self, charts: Sequence[str]) -> list[Holding]:
        return await gather([partial(self.look, one) for one in charts], _CHARTS_AT_ONCE)

    async def _choose(self, held: Sequence[Holding], lacking: int) -> str | None:
        """Return the only chart that the reader can mean, or None if none has the record. Refuse to guess."""
        for chart in held:
            if any(version_id(one.record.ref) == self.version for one in chart.records):
                return chart.patient
        if not held or len(held) + lacking == 1:
            return held[0].patient if held else None
        if not lacking and self.kind in CORE_DIRECTORY and await self.are_copies(held):
            return held[0].patient
        # A custodian's list ignores the token's scopes, so a refusal that rests on it could reveal a hidden record.
        scopes = self.query.caller.scopes
        may_be_hidden = scopes.has_conditions or (self.kind == "Binary" and not scopes.show_type("DocumentReference"))
        raise RequestError(NOT_FOUND if may_be_hidden else _AMBIGUOUS)


def _distinct(*groups: Iterable[str]) -> list[str]:
    return [*dict.fromkeys(one for group in groups for one in group)]


def linked_files(item: ExtractedResource) -> list[str]:
    """Return the ids in a record's links to the gateway's files, as far as another chart could use them too."""
    names = (one.decode() for one in _FILE_LINK.findall(item.data)) if b'"Binary' in item.data else ()
    return [one for one in names if not _is_unique(one)]


def with_chart_in_links(item: ExtractedResource, files: Sequence[str], patient: str) -> ExtractedResource:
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

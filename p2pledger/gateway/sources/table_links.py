"""Compare birth dates before another source's chart is merged in by a row of the identifier table.

A wrong row would show another person's records as our patient's. The other source makes the comparison before any
access, and answers only if its chart is open to the reader. Without a row, we send it a random pid, so that
a closed chart takes as many requests as none. A source of release 0.4.0 and a failover replica cannot compare, so the
gateway reads their Patient record instead. A birth date that either side lacks confirms nothing.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from secrets import token_bytes
from typing import Literal

import trio
from cachetools import TTLCache

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import requester_of
from p2pledger.gateway.federation.discovery import BY_PID, Demographics, may_be_born_on
from p2pledger.gateway.federation.exchange import Exchange, OldRelease
from p2pledger.gateway.people.expiring_cache import ExpiringCache
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.remote import DOUBTFUL, RemoteGatewayReader
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.records.wire.discovery_wire import ChartFound, ConfirmChart, FindChart, SharedIdentity
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import FindPatient

Outcome = Literal["found", "none", "doubtful", "unsupported", "undated"]
UNCOMPARED = "The birth dates could not be compared. Check that the other source's records are this patient's."
_REMEMBERED_MAX, _REMEMBERED_S = 10_000, 300
_TIME_SHARE = 0.15
"""The part of a source's timeout for each attempt to compare. It leaves time to turn to a failover replica."""
_Row = tuple[str, bytes | None]


@dataclass(frozen=True, slots=True)
class TableLinks:
    """The rows that link our patients to one other source."""

    ours: Demographics
    organisation: bytes
    system: str
    compare: Callable[[Requester, Bytes16, str], Awaitable[Outcome]]
    """Asks the source whether its patient with this pid was born on this date."""
    timeout_s: float
    is_foreign: bool = True
    """Whether the source is another member's."""
    _birth_dates: ExpiringCache[str, str] = field(default_factory=ExpiringCache)
    _agreed: TTLCache[_Row, bool] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _REMEMBERED_S, trio.current_time)
    )
    """Whether a row's birth dates agree, or else one is unknown. Dates that differ are not remembered."""

    @staticmethod
    def to_gateway(reader: RemoteGatewayReader, timeout_s: float) -> "TableLinks | None":
        """Return the links to another member's server, unless it has no rows."""
        if not (remote := reader.remote).people:
            return None
        ours = Demographics(reader.directory, reader.upstream)
        return TableLinks(ours, remote.organisation, remote.people, partial(_at_gateway, reader), timeout_s)

    @staticmethod
    def to_vault(ours: Demographics, custodian: CustodianClient, system: str, timeout_s: float) -> "TableLinks":
        """Return the links to a vault."""
        return TableLinks(ours, custodian.organisation, system, partial(_at_vault, custodian), timeout_s)

    async def ask_source(self, query: RecordQuery, patient: str) -> bool:
        """Have the source compare birth dates, and return whether that settles it. Raise DOUBTFUL if they differ."""
        if not query.is_about(patient):
            return True
        if (is_agreed := self._agreed.get(row := await self._row(patient))) is not None:
            return is_agreed or not await self._joins_members(patient)
        directory, pid, born, outcome = self.ours.directory, row[1], None, None
        with trio.move_on_after(_TIME_SHARE * self.timeout_s), suppress(RequestError, P2PLedgerError):
            requester = await requester_of(query, await directory.reader(query.caller), directory, ACCESS_MS)
            born = await self._birth_date(patient, query.now_ms)
            outcome = await self.compare(requester, Bytes16(pid or token_bytes(16)), born if pid else "")
        if outcome == "doubtful":
            raise RequestError(DOUBTFUL)
        if outcome in ("found", "undated"):
            self._agreed[row] = outcome == "found" and bool(born)
        if pid is not None and (born == "" or outcome == "undated"):
            return not await self._joins_members(patient)
        return outcome == "found" or pid is None

    async def compare_record(
        self, query: RecordQuery, patient: str, read: Callable[[], Awaitable[Sequence[ExtractedResource]]]
    ) -> bool:
        """Do the same with the source's Patient records, as far as `read` can get them for this reader."""
        if (is_agreed := self._agreed.get(row := await self._row(patient))) is not None:
            return is_agreed
        theirs: Sequence[ExtractedResource] = ()
        with trio.move_on_after(2 * _TIME_SHARE * self.timeout_s), suppress(RequestError, P2PLedgerError):
            born = await self._birth_date(patient, query.now_ms)
            theirs = await read() if born else ()
        if not theirs:
            return False
        dated = [one for one in theirs if one.resource.get("birthDate")]
        if dated and not any(may_be_born_on(one, born) for one in dated):
            raise RequestError(DOUBTFUL)
        self._agreed[row] = bool(dated)
        return bool(dated) or not await self._joins_members(patient)

    async def _joins_members(self, patient: str) -> bool:
        """Return whether the row adds another member's chart to one of ours. Other rows often have only one date."""
        if not self.is_foreign or self.ours.upstream is not None:
            return self.is_foreign
        directory = self.ours.directory
        return await directory.pid_at(directory.custodian.organisation, directory.people, patient) is not None

    async def _row(self, patient: str) -> _Row:
        return patient, await self.ours.directory.pid_at(self.organisation, self.system, patient)

    async def _birth_date(self, patient: str, now_ms: int) -> str:
        async def ask() -> tuple[int, str]:
            return now_ms + 1000 * _REMEMBERED_S, await self.ours.birth_date(patient)

        return await self._birth_dates.get(patient, now_ms, ask)


async def _at_gateway(reader: RemoteGatewayReader, requester: Requester, pid: Bytes16, born: str) -> Outcome:
    remote, ledger = reader.remote, reader.directory.ledger
    asking = Bytes16(remote.organisation), requester.keys.account, requester.purpose, Millis(ledger.time.now_ms())
    exchange = Exchange(reader.http, remote.base, ledger.founding.chain, reader.decisions, requester)
    try:
        found = await exchange.find(FindPatient(*asking, ((BY_PID, pid.hex()),), born))
    except OldRelease:
        return "unsupported"
    return "doubtful" if found.is_doubtful else "found" if found.pid else "none"


async def _at_vault(custodian: CustodianClient, requester: Requester, pid: Bytes16, born: str) -> Outcome:
    keys = requester.keys
    request = FindChart(Bytes16(keys.organisation), requester.purpose, pid, SharedIdentity(birth_date=born))
    found = await custodian.links.ask(custodian.address, ConfirmChart(request), ChartFound, keys.signing)
    return "undated" if found.outcome == "unsupported" else found.outcome

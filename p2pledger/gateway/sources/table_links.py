"""Compare birth dates before another source's chart is merged in by a row of the identifier table.

A wrong row would show another person's records as our patient's. The other source makes the comparison, and answers
only if its chart is open to the reader. It is asked about a random pid if there is no row, so that a closed chart takes
as many requests as none. A source of release 0.4.0 or earlier never finds a difference.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from secrets import token_bytes
from typing import Literal

import trio
from cachetools import TTLCache

from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import requester_of
from p2pledger.gateway.federation.discovery import BY_PID, birth_date_of
from p2pledger.gateway.federation.exchange import Exchange, OldRelease
from p2pledger.gateway.people.expiring_cache import ExpiringCache
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.remote import DOUBTFUL, RemoteGatewayReader
from p2pledger.gateway.sources.vault import VaultCustodian
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.http.errors import RequestError
from p2pledger.http.federation_wire import FindPatient
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.vault.discovery_wire import ChartFound, FindChart, SharedIdentity

Outcome = Literal["found", "none", "doubtful", "unsupported"]
_REMEMBERED_MAX, _REMEMBERED_S = 10_000, 300
_UNCOMPARED = "The birth dates could not be compared just now. Check that these records are this patient's."


@dataclass(frozen=True, slots=True)
class TableLinks:
    """The rows that link our patients to one other source."""

    directory: MemberDirectory
    upstream: Upstream
    organisation: bytes
    system: str
    compare: Callable[[Requester, Bytes16, str], Awaitable[Outcome]]
    """Asks the source whether its patient with this pid was born on this date."""
    _birth_dates: ExpiringCache[str, str] = field(default_factory=ExpiringCache)
    _agreed: TTLCache[tuple[str, bytes | None], bool] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _REMEMBERED_S, trio.current_time)
    )

    @staticmethod
    def to_gateway(reader: RemoteGatewayReader) -> "TableLinks | None":
        """Return the links to another member's server, unless it has no rows or we have no birth dates."""
        if reader.upstream is None or not (remote := reader.remote).people:
            return None
        compare = partial(_at_gateway, reader)
        return TableLinks(reader.directory, reader.upstream, remote.organisation, remote.people, compare)

    @staticmethod
    def to_vault(vault: VaultCustodian, directory: MemberDirectory, upstream: Upstream) -> "TableLinks":
        """Return the links to a vault."""
        return TableLinks(directory, upstream, vault.custodian.organisation, vault.people, partial(_at_vault, vault))

    async def check(self, query: RecordQuery, patient: str, within_s: float) -> list[str]:
        """Raise DOUBTFUL if the birth dates differ. Return a warning if an outage keeps them from being compared."""
        if not query.is_about(patient):
            return []
        pid, outcome = await self.directory.pid_at(self.organisation, self.system, patient), None
        if (patient, pid) in self._agreed:
            return []
        with trio.move_on_after(within_s), suppress(RequestError, P2PLedgerError):
            requester = await requester_of(query, await self.directory.reader(query.caller), self.directory, ACCESS_MS)
            born = await self._birth_date(patient, query.now_ms)
            outcome = await self.compare(requester, Bytes16(pid or token_bytes(16)), born if pid else "")
        if outcome == "doubtful":
            raise RequestError(DOUBTFUL)
        if outcome == "found":
            self._agreed[patient, pid] = True
        return [_UNCOMPARED] if pid and outcome is None else []

    async def _birth_date(self, patient: str, now_ms: int) -> str:
        async def ask() -> tuple[int, str]:
            return now_ms + 1000 * _REMEMBERED_S, await birth_date_of(self.upstream, patient)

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


async def _at_vault(vault: VaultCustodian, requester: Requester, pid: Bytes16, born: str) -> Outcome:
    custodian, keys = vault.custodian, requester.keys
    request = FindChart(Bytes16(keys.organisation), requester.purpose, pid, SharedIdentity(birth_date=born))
    try:
        return (await custodian.links.ask(custodian.address, request, ChartFound, keys.signing)).outcome
    except Rejected as error:
        if error.code is not Code.E_FORMAT:
            raise
        return "unsupported"

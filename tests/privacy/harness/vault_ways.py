"""Read from the vault without a gateway, by the requests that the console, the carer's portal and `record get` send.

No browser and no staff server runs, so this tests what the vault service enforces by itself.
"""

import json
from dataclasses import dataclass

import trio

from p2pledger.client import open_ledger
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.client import RequestableRecords
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.consents.pending import proposed_cards
from p2pledger.custodian.reads.chart_pages import page_within
from p2pledger.custodian.reads.release_judge import WITHHELD
from p2pledger.health.fhir.compartments import CLASSES
from p2pledger.health.identity.credentials import credentials_of
from p2pledger.health.key_release import policy
from p2pledger.primitives.errors import Code, Refused, Rejected, Unavailable
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import OpenedRecord, ask_for, read_records, read_unrefused
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault_service import VaultSource
from p2pledger.records.wire.custodian_wire import PageReply
from p2pledger.records.wire.proxy_wire import DraftProxyRead, ProxyReadReply
from p2pledger.records.wire.summary_wire import ListSummaryPage, RecordWindow
from p2pledger.service.role_limits import RoleLimits, stored_role_limits
from p2pledger.wallet.keyring import Persona
from tests.privacy.harness import web
from tests.privacy.harness.custodian import Custodian
from tests.privacy.harness.installation import Installation
from tests.privacy.harness.machine import now_s
from tests.privacy.oracle.queries import Open
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.state import DAMAGE

_WINDOWS = (RecordWindow(CLASSES, (), 0, 100),)
_DAMAGED = (Code.E_NOT_FOUND, Code.E_COMMIT_MISMATCH)


async def open_chart(installation: Installation, caller: Caller, query: Open) -> web.Response:
    """Return the records that open as a Bundle, or a status as a gateway would."""
    keys, custodian = installation.keys_of(caller.subject), installation.custodians[OURS]
    if (pid := custodian.pid(query.patient)) is None:
        return web.Response(403)
    timeouts = ClientTimeouts(silence_s=2, total_s=4)
    async with open_ledger(installation.chain.founding, installation.nodes, keys.signing, timeouts, now_s) as ledger:
        roles = [one.role for one in credentials_of(keys.did, installation.chain.state)]
        role = stored_role_limits(custodian.tables).for_reader("", roles, installation.chain.now_ms)
        reader = _Reader(custodian, ledger, keys, pid, caller.purpose or "PWATRNY", role)
        try:
            records = await {"console": reader.console, "carer": reader.carer, "record get": reader.command}[
                query.way
            ]()
        except (Rejected, Refused) as error:
            statuses = {Code.E_QUOTA: 429, Code.E_STALE: 503, Code.E_BUSY: 503}
            statuses |= dict.fromkeys(_DAMAGED if installation.state.outages & DAMAGE else (), 503)
            return web.Response(statuses.get(error.code, 403), error.code.name.encode())
        except Unavailable, trio.TooSlowError:
            return web.Response(503)
    entries = [{"resource": json.loads(data)} for data in sorted(one.data for one in records)]
    if reader.is_limited and installation.state.outages & DAMAGE:
        entries.append({"resource": {"resourceType": "OperationOutcome", "issue": [{"severity": "warning"}]}})
    return web.Response.of({"resourceType": "Bundle", "entry": entries}) if entries else web.Response(403)


@dataclass
class _Reader:
    custodian: Custodian
    ledger: LedgerClient
    keys: Persona
    pid: bytes
    purpose: str
    role: RoleLimits
    is_limited: bool = False
    """Whether the console would refrain from calling the chart complete."""

    async def console(self) -> list[OpenedRecord]:
        page = await self._ask(ListSummaryPage(self.keys.organisation, self.pid, self.purpose, _WINDOWS), PageReply)
        found, page = [], page_within(self.role, page)
        self.is_limited = any(one.coverage != "full" for one in page.windows)
        for part in (RequestableRecords.of(self.pid, self.custodian.organisation, one) for one in page.parts):
            ticket = await self._access(part.index, card=part.card, declared=part.declared, by_name=part.by_name)
            assert ticket is not None, "the vault has listed records that the chain denies"
            found += (await read_records(self.ledger, self._source, ticket)).records
        return found

    async def carer(self) -> list[OpenedRecord]:
        found = []
        for drafted in (await self._ask(DraftProxyRead(self.pid, _WINDOWS), ProxyReadReply)).accesses:
            ticket = await self._access(self._index.of_records(drafted.scope))
            assert ticket is not None, "the vault has listed records that the chain denies"
            found += (await read_records(self.ledger, self._source, ticket)).records
        return found

    async def command(self) -> list[OpenedRecord]:
        """Take the whole index, and ask for each record by every card under which the chain would allow it."""
        index, found = self._index, []
        cards = [*Cards.stored(self.custodian.tables, self.pid), *proposed_cards(self.custodian.tables, self.pid)]
        for one in (index.at([place]) for place in range(len(index.entries))):
            for card in (None, *cards):
                if ticket := await self._access(one, card=card, declared=True, by_name=True):
                    try:
                        found += (await read_unrefused(self.ledger, self._source, ticket, WITHHELD))[0].records
                        break
                    except Rejected as error:
                        if error.code not in WITHHELD:
                            raise
        return found

    async def _access(self, index: ChartIndex, **how: object) -> Ticket | None:
        """Return None instead of sending a request that the chain would deny, which would use up the quota."""
        chain = self.custodian.chain
        request, ticket = ask_for(self.keys, chain.chain, index, self.purpose, chain.now_ms + 60_000, **how)
        if policy.foresee(chain.state, request, self.keys.account, chain.clock).code not in (Code.OK, Code.E_QUOTA):
            return None
        await self.ledger.submit(request)
        return ticket

    async def _ask(self, request: object, kind: type) -> object:
        return await self.custodian.client.links.ask(self.custodian.address, request, kind, self.keys.signing)

    @property
    def _index(self) -> ChartIndex:
        return ChartIndex.of([*self.custodian.vault.chart(self.pid)])

    @property
    def _source(self) -> VaultSource:
        custodian = self.custodian
        return VaultSource(custodian.address, self.keys.signing, custodian.chain.chain, custodian.client.links)

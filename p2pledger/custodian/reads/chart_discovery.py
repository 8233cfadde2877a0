"""Tell another hospital's staff server where a patient's chart is, so that its reader gets one summary.

Nothing on the chain links a patient's ids at two custodians. As between gateways, the custodian reveals the patient
only if her chart is open to that reader, so one who has not consented looks like one who was never there.
"""

from collections.abc import Callable
from dataclasses import dataclass

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.emergency.summaries import Summaries
from p2pledger.custodian.patients.enrolment_rows import COPIED
from p2pledger.custodian.patients.link_lookups import following
from p2pledger.custodian.patients.shared_identities import SharedIdentities
from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.deciding_state import own_patient
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import ListAllowed
from p2pledger.records.wire.discovery_wire import ChartFound, FindChart, SharedIdentity
from p2pledger.records.wire.summary_wire import Coverage
from p2pledger.wallet.keyring import Custodian

_NOBODY = bytes(16)
"""A pid that no patient has."""


@dataclass(frozen=True, slots=True)
class ChartDiscovery:
    """The handler for `FindChart`."""

    ledger: Callable[[], LedgerClient]
    custodian: Custodian
    vault: Vault
    cards: Cards
    lists: ChartLists
    summaries: Summaries
    identities: SharedIdentities

    async def find(self, reader: AccountKey, request: FindChart) -> ChartFound:
        """Find the chart by its pid, or else by shared identifiers. Raises Unavailable or StoreError."""
        identifiers = self.identities.shared(request.identity.identifiers)
        if request.pid is None and not identifiers:
            return ChartFound("unsupported")
        pids = await self.identities.holders(identifiers) if request.pid is None else [request.pid]
        # Without a match, ask the node as for a closed chart, so that the answer takes about as long.
        for pid in pids or [_NOBODY]:
            with following(None):  # Links only restrict, and waiting for them would reveal a closed chart.
                if await self._coverage_if_open(reader, request, Bytes16(pid)) is None:
                    continue
            coverage = await self._coverage_if_open(reader, request, Bytes16(pid))
            if coverage is None:
                continue
            is_compared = request.pid is None or request.identity.birth_date
            if is_compared and not await self.identities.is_one_person(pids, request.identity):
                return ChartFound("doubtful")
            return await self._describe(Bytes16(pid), coverage)
        if request.pid is None:
            await self.identities.require_complete()  # For a closed chart too, which must look like no chart.
        return ChartFound("none")

    async def confirm(self, reader: AccountKey, request: FindChart) -> ChartFound:
        """Like `find`, but the outcome is `unsupported` for an open chart that has no birth date to compare."""
        found = await self.find(reader, request)
        return found if found.pid is None or await self.identities.birth_date(found.pid) else ChartFound("unsupported")

    async def _coverage_if_open(
        self, reader: AccountKey, request: FindChart, pid: Bytes16
    ) -> dict[str, Coverage] | None:
        """Return the reader's coverage of a chart, or None if not even a second signature would open any of it."""
        ledger, organisation, purpose = self.ledger(), request.organisation, request.purpose
        query = CoverageQuery(ledger, self.custodian, self.cards, reader, organisation, purpose)
        coverage = await query.of(pid)
        is_open = (
            any(level != "none" for level in coverage.values())
            # A permission for particular records or periods has no coverage.
            or (await self.lists.allowed(reader, ListAllowed(organisation, pid, purpose))).parts
            or (await query.cosigners(pid, ())).closed != "nothing"
            # She has not chosen this, so the reader must learn that the chart is missing.
            or await self.lists.is_closed_by_merge(reader, pid, purpose)
        )
        return coverage if await own_patient(ledger, self.custodian.organisation, pid) and is_open else None

    async def _describe(self, pid: Bytes16, coverage: dict[str, Coverage]) -> ChartFound:
        def places() -> tuple[bool, bool]:
            is_in_vault = next(self.vault.chart(pid), None) is not None or self.summaries.has_note(pid)
            return is_in_vault, self.cards.tables.get(COPIED, pid) is not None

        is_in_vault, is_on_server = await trio.to_thread.run_sync(places)
        identity = SharedIdentity() if coverage["demographics"] == "none" else await self.identities.of(pid)
        return ChartFound("found", pid, is_in_vault, is_on_server, tuple(coverage.items()), identity)

"""Answer many requests under one decision of the chain for each reader, patient and purpose (docs/leases.md).

Every record is still checked against the patient's consents. A lease only replaces the transaction that would follow.
If no lease is available, the caller asks the chain about the single answer instead. `closer.py` closes the leases.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from p2pledger.client.links import Node
from p2pledger.gateway.config import LeasesSection
from p2pledger.gateway.disclosure import rounds
from p2pledger.gateway.disclosure.decisions import AccessOutcome, Decisions
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.disclosure.leases.plan import may_lease, plan_leases, plan_unnamed_leases, signed_lease
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.disclosure.trail import NOT_RECORDED
from p2pledger.gateway.errors import NO_LEDGER, NO_SERVICE
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Code, StoreError
from p2pledger.records.chart_index import ChartIndex
from p2pledger.service.http.errors import RequestError

OPEN_MAX = 8_192
"""The most visits whose leases are in use: 27 chart openings a second for five minutes."""
_Key = tuple[bytes, str, str]


class Visit(Value, frozen=True):
    """A reader and the patient whose chart they are reading. Together with the purpose, these identify a lease."""

    requester: Requester
    patient: str
    """The patient's id on the upstream server."""

    @property
    def key(self) -> _Key:
        return self.requester.guest_key or self.requester.keys.account, self.requester.purpose, self.patient


@dataclass(slots=True)
class _Opening:
    """Leases that the chain is deciding on. Other requests of the same reader, patient and purpose wait for them."""

    decided: trio.Event = field(default_factory=trio.Event)
    is_allowed: bool = False


@dataclass(eq=False)
class Leases:
    """The open leases of one gateway."""

    settings: LeasesSection
    directory: MemberDirectory
    decisions: Decisions
    ledgers: Ledgers
    details: DetailQueue
    own: Node | None
    """The organisation's node. Without it there are no leases, because only it is trusted to confirm them."""
    timing: DecisionTiming = field(default_factory=DecisionTiming)
    is_ready: bool = False
    """Whether the gateway knows the consortium's limit, and has the registered key that it needs to close leases."""
    _open: OrderedDict[_Key, list[Lease]] = field(default_factory=OrderedDict)
    _opening: dict[_Key, _Opening] = field(default_factory=dict)

    @property
    def length_ms(self) -> int:
        """How long a lease lasts, within the organisation's and the consortium's limits. 0 if leases are disabled."""
        parameters = self.directory.ledger.epochs.charters.newest.parameters
        return min(int(self.settings.length_s * 1000), parameters.extended.lease_ms) if self.is_ready else 0

    def all(self) -> list[Lease]:
        """Forget the leases that have ended, and return the others, newest last."""
        self._open = OrderedDict((key, left) for key, some in self._open.items() if (left := self.usable(some)))
        return [lease for some in self._open.values() for lease in some]

    def of(self, visit: Visit) -> list[Lease]:
        """Return the leases that a visit could use, before they are confirmed."""
        return self.usable(self._open.get(visit.key, ()) if self._is_connected else ())

    def usable(self, leases: Sequence[Lease]) -> list[Lease]:
        """Return those of these leases that have not ended."""
        now_ms, owner = self.directory.ledger.time.now_ms(), self.details.chains.stores.owner
        return [one for one in leases if not one.is_over and now_ms < one.request.not_after_ms and one.owner == owner]

    @property
    def _is_connected(self) -> bool:
        """Whether the chain is deciding, and our node is healthy enough to hear of revocations."""
        is_stalled = self.directory.copy is not None and self.directory.copy.is_node_stalled
        return not (is_stalled or self.decisions.is_degraded) and self.directory.ledger.nodes[0] == self.own

    async def confirm(self, visit: Visit, lease: Lease) -> bool:
        """Confirm a lease. If the node gives no verdict, end the visit's other leases instead of waiting for each."""
        if not lease.is_over and not await lease.confirm() and not lease.is_denied:
            for other in self._open.get(visit.key, ()):
                other.is_over = True
        return not lease.is_over

    async def admitted(self, visit: Visit, pid: bytes, chart: Chart) -> Chart:
        """Return the chart with the cases that policies allowed for the visit's leases, so that none counts twice."""
        if not chart.judge.has_policies:
            return chart
        leases = [one for one in self.of(visit) if one.request.pid == pid]
        for lease in leases:
            lease.last_chart = chart
        leased = frozenset([one.case for one in leases if await self.confirm(visit, one)])
        return chart.with_leased(leased)

    async def cover(self, visit: Visit, chart: Chart, index: ChartIndex) -> AccessOutcome | None:
        """Cover records that the consents allow with leases, opening some if necessary. Return None if that fails.

        Raise NOT_RECORDED, or what `Decisions.decide` raises.
        """
        while True:
            before = self._open.get(visit.key)
            used, left = await self.existing(visit, chart, index)
            if left and (opening := self._opening.get(visit.key)) is not None:
                rounds.leave()
                await opening.decided.wait()
                if not opening.is_allowed:
                    return None
            elif not left or self._open.get(visit.key) is before:
                break
        if not left:
            every, access_ids = frozenset(range(len(index.entries))), tuple(one.request.access_id for one in used)
            return AccessOutcome(every, access_ids=access_ids, leases=(*used,))
        opened = await self._open_new(visit, chart, index.at(left))
        if opened is None:
            return None
        used += opened.leases
        left = [place for place in left if not any(one.covers(index.entries[place]) for one in opened.leases)]
        places = frozenset(range(len(index.entries))).difference(left)
        return replace(opened, places=places, access_ids=tuple(one.request.access_id for one in used), leases=(*used,))

    async def existing(self, visit: Visit, chart: Chart, index: ChartIndex) -> tuple[list[Lease], list[int]]:
        """Return the confirmed leases that cover some of the records, and the places of the other records."""
        used, left = list[Lease](), list(range(len(index.entries)))
        for lease in self.of(visit):
            others = [place for place in left if not lease.covers(index.entries[place])]
            is_useful = len(others) < len(left) and lease.request.pid == index.pid
            if is_useful and may_lease(chart, visit.requester, lease.request) and await self.confirm(visit, lease):
                used.append(lease)
                left = others
        return used, left

    def can_open(self, visit: Visit, chart: Chart) -> bool:
        """Return whether the chain could decide on a new lease now."""
        return self._is_connected and not (visit.requester.is_waiting or chart.is_waiting)

    async def _open_new(self, visit: Visit, chart: Chart, index: ChartIndex) -> AccessOutcome | None:
        """Ask the chain for leases on these records. Return its decision with those that it allows, or else None."""
        if not self.can_open(visit, chart):
            return None
        opening = self._opening[visit.key] = _Opening()
        try:
            requests = await self.plan_requests(visit.requester, chart, index)
            opened = await self._submit(visit.requester, chart, requests) if requests else None
            if opened is not None and opened.leases:
                opening.is_allowed = True
                self.add(visit, opened.leases)
            return opened
        finally:
            del self._opening[visit.key]
            opening.decided.set()

    async def plan_requests(self, requester: Requester, chart: Chart, index: ChartIndex) -> list[Request]:
        """Return the requests for leases on all these records, or none if any needs a decision of its own."""
        ledger = self.directory.ledger
        ends_ms = ledger.time.now_ms() + self.length_ms
        if requester.caller is not None:
            ends_ms = min(ends_ms, int(requester.caller.ends_s * 1000))
        # The log should not suggest that a program which is limited to claims could see the whole chart.
        classes = () if requester.role_limits.types else await self.directory.handles.classes(index.pid)
        planned = plan_leases(chart, requester, index, classes)
        if not planned and self.settings.trust_s:  # Without that second, the chain must test the visits of each answer.
            planned = plan_unnamed_leases(chart, requester, index, classes)
        requests = [signed_lease(one, requester, chart.chain, ledger.account, ends_ms) for one in planned]
        # A policy that limits the number of records refuses every lease, but may allow the single answer.
        checks = await chart.check(requester, [one.operation for one in requests])
        return [] if any(one.code for one in checks) else requests

    async def begin(
        self,
        requester: Requester,
        chart: Chart,
        requests: Sequence[Request],
        recheck: Callable[[bytes], Awaitable[Code]],
    ) -> list[Lease]:
        """Store leases that the chain has yet to allow. Return none if the store has just switched to the spool."""
        chains = self.details.chains
        store = chains.stores.current
        try:  # Store them first: after a crash, every lease that the chain has must still be closed.
            owner = await chains.begin([one.operation for one in requests])
        except StoreError as error:
            if chains.stores.current is not store:  # The spool can record this answer, under a decision of its own.
                return []
            raise RequestError(NOT_RECORDED, str(error)) from error
        who, trust_s, now_s = requester.applicant, self.settings.trust_s, trio.current_time()
        return [
            Lease(one.operation, who, recheck, trust_s, now_s, chart, chart.case_of(requester, one.operation), owner)
            for one in requests
        ]

    async def _submit(self, requester: Requester, chart: Chart, requests: Sequence[Request]) -> AccessOutcome | None:
        assert self.own is not None
        recheck = partial(self.ledgers.of(requester.keys.signing).recheck_access, node=self.own)
        if not (leases := await self.begin(requester, chart, requests, recheck)):
            return None
        asked_s = trio.current_time()
        try:
            outcome = await self.decisions.decide(requester, requests, may_wait=False)
        except RequestError as failure:
            if failure.fault in (NO_LEDGER, NO_SERVICE):
                return None
            raise
        self.timing.record(trio.current_time() - asked_s)
        return replace(outcome, leases=tuple(one for one in leases if one.request.access_id in outcome.access_ids))

    def add(self, visit: Visit, opened: Sequence[Lease]) -> None:
        """Begin to use leases that the chain has allowed."""
        self._open[visit.key] = [*self.of(visit), *opened]
        self._open.move_to_end(visit.key)
        if len(self._open) > OPEN_MAX:
            self._open.popitem(last=False)

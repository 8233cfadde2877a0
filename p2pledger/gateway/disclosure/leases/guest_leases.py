"""Open leases for other members' readers: we plan and close a lease, and the reader's own gateway signs it.

Once the chain has it, it is a lease like any other. Only the process that has offered a lease uses it, because only one
process can vouch for its list of answers (`chains.py`).
"""

from dataclasses import dataclass, field
from functools import partial
from weakref import WeakValueDictionary

import trio
from cachetools import TTLCache

from p2pledger.gateway.disclosure.decisions import AccessOutcome
from p2pledger.gateway.disclosure.guest import Guest, as_offered, declared_in
from p2pledger.gateway.disclosure.leases.lease import Lease
from p2pledger.gateway.disclosure.leases.open_leases import OPEN_MAX, Leases, Visit
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.chart_index import ChartIndex

_OFFERED_S = 60
"""How long an offer is remembered. A lease that is signed later is closed without answers."""


@dataclass(frozen=True, slots=True)
class GuestLeases:
    """The leases that this process has offered. Methods raise NOT_RECORDED, and the custodian service's errors."""

    leases: Leases
    _offered: TTLCache[object, dict[Lease, bytes]] = field(
        default_factory=lambda: TTLCache(OPEN_MAX, _OFFERED_S, trio.current_time)
    )
    """For each visit, the leases that the chain is not known to have, and the process that is to sign each."""
    _locks: WeakValueDictionary[object, trio.Lock] = field(default_factory=WeakValueDictionary)

    async def cover(self, guest: Guest, visit: Visit, chart: Chart, index: ChartIndex) -> AccessOutcome | None:
        """Cover records with leases, or note those that the guest must sign first. Return None if there can be none."""
        used, left = await self.leases.existing(visit, chart, index)
        if left:
            async with self._locks.setdefault(visit.key, trio.Lock()):
                await self._adopt_signed(visit)
                used, left = await self.leases.existing(visit, chart, index)
                if left:
                    offered = await self._offer(guest.lease_holder, visit, chart, index.at(left))
                    guest.needed += offered
                    return AccessOutcome(frozenset()) if offered else None
        access_ids = tuple(one.request.access_id for one in used)
        return AccessOutcome(frozenset(range(len(index.entries))), access_ids=access_ids, leases=tuple(used))

    async def adopt(self, visit: Visit, allowed: AccessRequest) -> bool:
        """Begin to use a lease that the chain has just confirmed. Return False if this process cannot use it."""
        async with self._locks.setdefault(visit.key, trio.Lock()):
            self._adopt(visit, allowed)
        return any(one.request.access_id == allowed.access_id for one in self.leases.of(visit))

    def _adopt(self, visit: Visit, allowed: AccessRequest) -> None:
        offered = self._offered.get(visit.key, {})
        for lease in [one for one in offered if _is_signed_form(allowed, one.request)]:
            del offered[lease]
            lease.request = allowed
            self.leases.add(visit, [lease])

    async def _adopt_signed(self, visit: Visit) -> None:
        """Look for the offered leases on the chain, since the guest may have come back to another of our gateways."""
        offered = self._offered.get(visit.key, {})
        for lease in [*offered]:
            found = await self.leases.directory.custodian.access(lease.request.access_id, lease.applicant.account)
            if found.code == Code.OK and found.request is not None:
                self._adopt(visit, found.request)
            if found.code != Code.E_NOT_FOUND or not self.leases.usable([lease]):
                offered.pop(lease, None)

    async def _offer(self, holder: bytes | None, visit: Visit, chart: Chart, index: ChartIndex) -> list[Request]:
        """Return requests for leases. The concurrent searches of an opening get the same one, which is signed once."""
        if holder is None or not self.leases.can_open(visit, chart):
            return []
        requester, offered, requests = visit.requester, self._offered.get(visit.key, {}), list[Request]()
        for planned in await self.leases.plan_requests(requester, chart, index):
            same = (one for one in offered if declared_in(one.request) == declared_in(planned.operation))
            lease = next((one for one in same if offered[one] == holder), None)
            if lease is None:
                recheck = partial(self._recheck, requester.applicant.account)
                if not (begun := await self.leases.begin(requester, chart, [planned], recheck)):
                    return []
                (lease,) = begun
                offered[lease], self._offered[visit.key] = holder, offered
            requests.append(Request(lease.request, planned.places, should_allow=True))
        return requests

    async def _recheck(self, reader: AccountKey, access_id: bytes) -> Code:
        """Ask through the custodian service, because a node tells only members about another reader's access."""
        return Code((await self.leases.directory.custodian.access(access_id, reader)).code)


def _is_signed_form(allowed: AccessRequest, offered: AccessRequest) -> bool:
    """Return whether the guest has signed a lease as it was offered, or at most made it shorter."""
    can_close = allowed.reader_eph_x25519 == offered.reader_eph_x25519
    return can_close and allowed.not_after_ms <= offered.not_after_ms and as_offered(allowed) == as_offered(offered)

"""Cache a patient's consents and merges during a lease, to save requests to the node and the custodian service.

The copy shows changes on the chain. What it cannot know is looked up again after a time: `Patient.link` on the
upstream server, and the consent cards and patient index of the custodian service.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from functools import partial
from math import inf

import trio
from cachetools import TTLCache

from p2pledger.gateway.disclosure.leases.lease import Lease, Lookups
from p2pledger.gateway.disclosure.leases.open_leases import Leases, Visit
from p2pledger.gateway.people.charts import lacks_cards
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.single_flight import SingleFlight

_OPENING_S, _OPENINGS_MAX = 5, 1_024


@dataclass(frozen=True, slots=True)
class LeaseLookups:
    """Looks up a patient's consents and merges, using a lease's cache. Errors of the directory propagate."""

    leases: Leases
    _flights: SingleFlight = field(default_factory=SingleFlight)
    _before_lease: TTLCache[object, Lookups] = field(
        default_factory=lambda: TTLCache(_OPENINGS_MAX, _OPENING_S, trio.current_time)
    )
    """What a visit's first request has looked up, for the lease that it is about to open."""
    _results: TTLCache[object, int] = field(
        default_factory=lambda: TTLCache(_OPENINGS_MAX, _OPENING_S, trio.current_time)
    )
    """The hash of each recent search's results."""

    async def chart(self, visit: Visit, pid: bytes) -> Chart:
        """Return the state that decides access to a patient."""
        directory, lease = self.leases.directory, await self._confirmed(visit)
        if lease is None or lease.request.pid != pid:
            return await self._flights.run((visit.key, pid), partial(self._first_chart, visit, pid))
        kept, now_s = lease.lookups, trio.current_time()
        if kept.chart is None or now_s >= kept.chart_until_s or not await kept.chart.judge.chain.is_current():
            lease.last_chart = kept.chart = await self._flights.run((kept, pid), partial(directory.chart, pid))
            kept.chart_until_s = now_s + (lease.trust_s if _lacks_cards(kept.chart) else inf)
        return kept.chart.at_present()

    async def _first_chart(self, visit: Visit, pid: bytes) -> Chart:
        """Load a chart, and note it for the coming lease. It must not be older than the lookup of the merges."""
        found = self._before_lease.get(visit.key)
        chart = await self.leases.directory.chart(pid)
        if found is not None and not _lacks_cards(chart):
            found.chart = chart
        return chart

    async def merged(self, visit: Visit) -> tuple[str, ...]:
        """Return the FHIR ids of the patient's other records."""
        lease = await self._confirmed(visit)
        if lease is None:
            return await self._flights.run(visit.key, partial(self._follow_first_links, visit))
        self._take_over(visit, lease)
        links_found = await self.leases.directory.links_found()
        if trio.current_time() < lease.lookups.merged_until_s and links_found == lease.lookups.links_found:
            return lease.lookups.merged
        return await self._flights.run(lease.lookups, partial(self._follow_links, lease, visit.patient))

    async def has_new_links(self, visit: Visit, search: Hashable, results: Hashable) -> bool:
        """Look up the merges at once if a search has other results than a moment ago, since a merge moves records.

        Return whether the patient's links have changed.
        """
        now = hash(results)
        earlier, self._results[visit.key, search] = self._results.get((visit.key, search), now), now
        if earlier == now or (lease := await self._confirmed(visit)) is None:
            return False
        kept = lease.lookups
        await self._follow_links(lease, visit.patient)
        return lease.lookups is not kept

    async def _follow_first_links(self, visit: Visit) -> tuple[str, ...]:
        found = Lookups(merged_until_s=trio.current_time() + self.leases.settings.trust_s)
        found.links_found = await self._links_found()
        found.merged = await self.leases.directory.merged(visit.patient, found.enrolments)
        self._before_lease[visit.key] = found
        return found.merged

    def _take_over(self, visit: Visit, lease: Lease) -> None:
        """Copy into a new lease the first request's chart, and its finding that the patient has no merges."""
        found, kept = self._before_lease.pop(visit.key, None), lease.lookups
        if found is None or lease.may_have_merged(found.began_s):  # A lease sees changes only from its first use on.
            return
        if not found.merged and not kept.enrolments and kept.chart is None:
            kept.merged_until_s, kept.enrolments = found.merged_until_s, found.enrolments
            kept.links_found = found.links_found
            if found.chart is not None and found.chart.held.pid == lease.request.pid and not found.chart.is_waiting:
                kept.chart, kept.chart_until_s, kept.began_s = found.chart, inf, found.began_s

    async def _follow_links(self, lease: Lease, patient: str) -> tuple[str, ...]:
        kept, now_s = lease.lookups, trio.current_time()
        replies, links_found = dict(kept.enrolments), await self._links_found()
        merged = await self.leases.directory.merged(patient, replies)
        if replies != kept.enrolments and lease.lookups is kept:
            # A new link brings a duplicate's objections. Earlier replies are dropped, since a link can change back.
            kept = lease.lookups = Lookups(enrolments={} if kept.enrolments else replies)
        kept.merged, kept.merged_until_s, kept.links_found = merged, now_s + lease.trust_s, links_found
        return merged

    async def _links_found(self) -> int:
        """Return 0 if no lookup is ever reused, which saves a search."""
        return await self.leases.directory.links_found() if self.leases.settings.trust_s else 0

    async def _confirmed(self, visit: Visit) -> Lease | None:
        for lease in self.leases.of(visit):
            if lease.trust_s and await self.leases.confirm(visit, lease):
                return lease
        return None


def _lacks_cards(chart: Chart) -> bool:
    """Return whether a consent names a reader whose card has not arrived. It may at any moment, without a block."""
    return lacks_cards(chart.judge, (one for identity in chart.held.identities for one in identity.consents))

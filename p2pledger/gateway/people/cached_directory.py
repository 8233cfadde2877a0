"""Cache the custodian service's replies, so that staff can keep reading recently opened charts while it is down.

The cache grants no access. The chain still decides each access; the cached replies only say how to ask for it.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeVar

import structlog
import trio
from cachetools import LRUCache

from p2pledger.custodian.client import CustodianClient, DescribedChart
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.deployed.catalogue import Outage
from p2pledger.health_wire.dry_run_api import PolicyCheck
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.vault.custodian_wire import HandleKind
from p2pledger.vault.enrolment_wire import EnrolledPatient, PatientEntry

T = TypeVar("T")
REPLY_LIFETIME_S = 3600.0
REPLY_TIMEOUT_S = 2.0
"""How long to wait before falling back on a cached reply. A running service answers within milliseconds."""
SKIP_SERVICE_S = 3.0
"""After a timeout, requests that have a cached reply skip the service for this long."""
_REPLIES_MAX = 10_000
_log = structlog.get_logger()


class ReplyCache:
    """Keeps the last reply to each request, as a fallback for when the service does not answer."""

    def __init__(self) -> None:
        self._replies = LRUCache[Hashable, tuple[float, Any]](_REPLIES_MAX)
        self._down_until_s = float("-inf")
        self._outage_rule: Outage | None = None

    @property
    def is_down(self) -> bool:
        """Whether the service has failed to answer within the last few seconds."""
        return trio.current_time() < self._down_until_s

    async def ask(self, key: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `ask`, or a cached reply from the last hour if the service does not answer.

        If no reply is cached, the errors of `ask` propagate.
        """
        now, (cached_s, last) = trio.current_time(), self._replies.get(key, (float("-inf"), None))
        is_known = now - cached_s < REPLY_LIFETIME_S
        if not is_known:
            found = await ask()
        elif now < self._down_until_s:
            return last  # type: ignore[no-any-return]
        else:
            try:
                with trio.fail_after(REPLY_TIMEOUT_S):
                    found = await ask()
            except (Unavailable, PeerFault, trio.TooSlowError) as error:
                self._down_until_s = trio.current_time() + SKIP_SERVICE_S
                _log.warning("office_silent", reason=str(error) or "no answer in time")
                return last  # type: ignore[no-any-return]
        self._replies[key] = trio.current_time(), found
        return found

    async def ask_chart(self, key: Hashable, ask: Callable[[], Awaitable[DescribedChart]]) -> DescribedChart:
        """Like `ask`. A cached chart is marked as stale, and is subject to the policies in any newer reply."""
        fresh: DescribedChart | None = None

        async def ask_and_note() -> DescribedChart:
            nonlocal fresh
            fresh = await ask()
            if fresh.held is not None and not fresh.is_waiting:
                self._outage_rule = fresh.held.outage_rule
            return fresh

        chart = await self.ask(key, ask_and_note)
        if chart is not fresh:
            chart = replace(chart, is_stale=True)
        if chart.held is None or chart.is_waiting or self._outage_rule in (None, chart.held.outage_rule):
            return chart
        return replace(chart, held=replace(chart.held, outage_rule=self._outage_rule))


@dataclass(frozen=True, slots=True)
class CachingCustodianClient(CustodianClient):
    """A custodian client that caches the replies needed to read a chart, and passes other requests through."""

    cache: ReplyCache = field(default_factory=ReplyCache)

    async def chart(self, pid: bytes) -> DescribedChart:
        return await self.cache.ask_chart(("chart", pid), partial(CustodianClient.chart, self, pid))

    async def chart_of(self, system: str, value: str) -> DescribedChart:
        ask = partial(CustodianClient.chart_of, self, system, value)
        return await self.cache.ask_chart(("chart", system, value), ask)

    async def check_policies(
        self, reader: AccountKey, requests: Sequence[AccessRequest], cosigners: tuple[AccountKey, ...] = ()
    ) -> list[PolicyCheck]:
        if self.cache.is_down:  # A policy's result depends on the time and on counters, so it is never cached.
            raise Unavailable("the vault service does not answer")
        return await CustodianClient.check_policies(self, reader, requests, cosigners)

    async def person(self, system: str, value: str) -> tuple[bytes, bytes] | None:
        return await self.cache.ask(("person", system, value), partial(CustodianClient.person, self, system, value))

    async def enrol_patients(
        self, system: str, entries: Sequence[PatientEntry], wait_s: float
    ) -> Sequence[EnrolledPatient] | None:
        ask = partial(CustodianClient.enrol_patients, self, system, entries, wait_s)
        return await self.cache.ask(("enrol", system, *entries), ask)

    async def handles(self, pid: bytes, names: Sequence[tuple[HandleKind, str]]) -> tuple[bytes, ...]:
        ask = partial(CustodianClient.handles, self, pid, names)
        return await (ask() if len(names) > 1 else self.cache.ask(("handles", pid, *names), ask))

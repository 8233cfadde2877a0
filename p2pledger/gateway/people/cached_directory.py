"""Caches the vault service's answers, so that staff can keep reading their current charts while it is down.

The cache grants no access. The chain still decides each access; the cached answers only say how to ask for it.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

import structlog
import trio
from cachetools import LRUCache

from p2pledger.custodian.client import CustodianClient, DescribedChart
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.network.dry_run_api import PolicyCheck
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.vault.custodian_wire import HandleKind
from p2pledger.vault.enrolment_wire import EnrolledPatient, PatientEntry

T = TypeVar("T")
KEPT_S = 3600.0
ANSWER_S = 2.0
"""A running vault service answers within milliseconds."""
AGAIN_S = 3.0
"""After a silence others do not wait for it."""
_KEPT = 10_000
_log = structlog.get_logger()


class ReplyCache:
    """What somebody has said to each question."""

    def __init__(self) -> None:
        self._said = LRUCache[Hashable, tuple[float, Any]](_KEPT)
        self._silent_until = float("-inf")

    @property
    def is_silent(self) -> bool:
        """Whether a request has just gone unanswered."""
        return trio.current_time() < self._silent_until

    async def ask(self, question: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        """The answer, or that of the last hour while there is none. Raises what `ask` raises."""
        now, (said_s, last) = trio.current_time(), self._said.get(question, (float("-inf"), None))
        is_known = now - said_s < KEPT_S
        if not is_known:
            found = await ask()
        elif now < self._silent_until:
            return last  # type: ignore[no-any-return]
        else:
            try:
                with trio.fail_after(ANSWER_S):
                    found = await ask()
            except (Unavailable, PeerFault, trio.TooSlowError) as error:
                self._silent_until = trio.current_time() + AGAIN_S
                _log.warning("office_silent", reason=str(error) or "no answer in time")
                return last  # type: ignore[no-any-return]
        self._said[question] = trio.current_time(), found
        return found


@dataclass(frozen=True, slots=True)
class CachingCustodianClient(CustodianClient):
    """What reading a chart needs is remembered; all else is asked as ever."""

    said: ReplyCache = field(default_factory=ReplyCache)

    async def chart(self, pid: bytes) -> DescribedChart:
        return await self.said.ask(("chart", pid), partial(CustodianClient.chart, self, pid))

    async def chart_of(self, system: str, value: str) -> DescribedChart:
        return await self.said.ask(("chart", system, value), partial(CustodianClient.chart_of, self, system, value))

    async def check_policies(self, reader: AccountKey, requests: Sequence[AccessRequest]) -> list[PolicyCheck]:
        if self.said.is_silent:  # A judgement depends on the time and on counters, so it is never cached.
            raise Unavailable("the vault service does not answer")
        return await CustodianClient.check_policies(self, reader, requests)

    async def person(self, system: str, value: str) -> tuple[bytes, bytes] | None:
        return await self.said.ask(("person", system, value), partial(CustodianClient.person, self, system, value))

    async def enrol_patients(
        self, system: str, entries: Sequence[PatientEntry], wait_s: float
    ) -> Sequence[EnrolledPatient] | None:
        ask = partial(CustodianClient.enrol_patients, self, system, entries, wait_s)
        return await self.said.ask(("enrol", system, *entries), ask)

    async def handles(self, pid: bytes, names: Sequence[tuple[HandleKind, str]]) -> tuple[bytes, ...]:
        ask = partial(CustodianClient.handles, self, pid, names)
        return await (ask() if len(names) > 1 else self.said.ask(("handles", pid, *names), ask))

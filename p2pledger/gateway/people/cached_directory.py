"""Cache the names that the custodian service supplies, so that staff can read recently opened charts while it is down.

Names are pids, identifiers, consent cards and handles. They permit nothing: consents are never cached here.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

import structlog
import trio
from cachetools import LRUCache

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.reads.deciding_state import NOBODY
from p2pledger.gateway.labels.handles import DUMMY_NAME
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.records.wire.custodian_wire import HandleKind
from p2pledger.records.wire.discovery_wire import IdentityReply
from p2pledger.records.wire.enrolment_wire import PatientEntry, ReadEnrolment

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

    def has_fallen_back(self, since_s: float) -> bool:
        """Return whether a cached reply may have stood in for the service's since this time."""
        return self._down_until_s > since_s

    def last(self, key: Hashable) -> Any:
        """Return a cached reply from the last hour, or None."""
        cached_s, reply = self._replies.get(key, (float("-inf"), None))
        return reply if trio.current_time() - cached_s < REPLY_LIFETIME_S else None

    async def ask_or(self, key: Hashable, ask: Callable[[], Awaitable[T]], fallback: T) -> T:
        """Return the result of `ask`, or `fallback` if the service does not answer."""
        self._replies[key] = trio.current_time(), fallback
        return await self.ask(key, ask)


@dataclass(frozen=True, slots=True)
class CachingCustodianClient(CustodianClient):
    """A custodian client that caches the replies needed to read a chart, and passes other requests through."""

    cache: ReplyCache = field(default_factory=ReplyCache)

    async def person(self, system: str, value: str) -> tuple[bytes, bytes] | None:
        return await self.cache.ask(("person", system, value), partial(CustodianClient.person, self, system, value))

    async def identity(
        self, pid: bytes, systems: tuple[str, ...], on_server: tuple[tuple[str, str], ...] | None, is_alone: bool
    ) -> IdentityReply:
        ask = partial(CustodianClient.identity, self, pid, systems, on_server, is_alone)
        return await self.cache.ask(("identity", pid, systems, on_server, is_alone), ask)

    def cached_pid(self, system: str, value: str) -> bytes | None:
        """Return the pid of one of our patients if `person` has found it lately, without asking the service."""
        found: tuple[bytes, bytes] | None = self.cache.last(("person", system, value))
        return found[1] if found is not None and found[0] == self.organisation else None

    async def require_answering(self, since_s: float) -> None:
        """Raise Unavailable or PeerFault if the service is down or hangs, or was taken for down since this time."""
        if self.cache.has_fallen_back(since_s):
            raise Unavailable("the vault service has just failed to answer")
        with trio.move_on_after(REPLY_TIMEOUT_S) as limit:
            await CustodianClient.handles(self, NOBODY, [DUMMY_NAME])
        if limit.cancelled_caught:
            raise Unavailable("the vault service does not answer in time")

    async def enrol_for_read(self, system: str, entries: Sequence[PatientEntry], wait_s: float) -> ReadEnrolment:
        ask = partial(CustodianClient.enrol_for_read, self, system, entries, wait_s)
        return await self.cache.ask(("enrol", system, *entries), ask)

    async def with_duplicates(self, system: str, values: Sequence[str]) -> Sequence[str] | None:
        ask = partial(CustodianClient.with_duplicates, self, system, values)
        return await self.cache.ask_or(("merged", system, *values), ask, None)

    async def handles(self, pid: bytes, names: Sequence[tuple[HandleKind, str]]) -> tuple[bytes, ...]:
        ask = partial(CustodianClient.handles, self, pid, names)
        if [*names] == [DUMMY_NAME]:  # Nobody uses the reply, so its loss must not close a chart.
            return await self.cache.ask_or(DUMMY_NAME, ask, ())
        return await (ask() if len(names) > 1 else self.cache.ask(("handles", pid, *names), ask))

"""Notifies subscribers with an empty request, after which they search for what is new.

Gateways may not follow the chain's event feed, so they ask the vault service for the length of a patient's log and the
list of consents. A subscriber who has lost access is not notified. One that does not answer is retried with increasing
pauses for about a day.
"""

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b

import httpx2
import structlog
import trio
from msgspec.structs import replace

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED, NOT_ENROLLED, OURS, fault_of
from p2pledger.gateway.operations.subscription_store import Allowed, Subscription, SubscriptionFolder
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.sources.ledger import authorised_pid
from p2pledger.http.auth.scopes import Scopes
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import RequestError
from p2pledger.network.api import ConsentsReply, GetConsents, GetLog, LogReply
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16

LOOK_AGAIN_S = 5.0
PAUSE_FIRST_MS, PAUSE_MOST_MS = 10_000, 3_600_000
FAILURES_MAX = 32
_AT_ONCE = 8
_ANSWER_S = 10.0
_NO_RELEASES = 2**62
"""Beyond the end of every log: they are not wanted."""
_log = structlog.get_logger()


class SubscriptionSender:
    """Of one gateway."""

    def __init__(
        self,
        folder: SubscriptionFolder,
        directory: MemberDirectory,
        http: httpx2.AsyncClient,
        may_reach: Allowed,
        now_s: Callable[[], float],
    ) -> None:
        self.folder, self.may_reach = folder, may_reach
        self._directory, self._http, self._now_s = directory, http, now_s

    async def tell_always(self) -> None:
        """For as long as the gateway runs."""
        while True:
            await self.tell_once()
            await trio.sleep(LOOK_AGAIN_S)

    async def tell_once(self) -> None:
        """Everybody for whom there is news, and whose pause is over."""
        limit = trio.Semaphore(_AT_ONCE)

        async def one(subscription: Subscription) -> None:
            async with limit:
                try:
                    await self._tell(subscription)
                except Exception as error:  # none of them ends the gateway; it is looked at again soon
                    _log.warning("subscription_not_served", exc_info=error if fault_of(error) is OURS else None)

        async with trio.open_nursery() as nursery:
            for subscription in self.folder.all():
                if not subscription.is_over and subscription.next_ms <= self._now_ms:
                    nursery.start_soon(one, subscription)

    async def news(self, subscription: Subscription) -> str:
        """What there is now, as `Subscription.told` has it. Raises DENIED and NOT_ENROLLED for who may not know."""
        subscriber = Bearer(
            issuer=subscription.issuer,
            subject=subscription.subject,
            scopes=Scopes(()),
            patient=subscription.about if subscription.is_patient else None,
            is_patient=subscription.is_patient,
            purpose=None,
            ends_s=self._now_s(),
        )
        pid = Bytes16(
            await authorised_pid(self._directory, RecordQuery(subscriber, None, self._now_ms), subscription.about)
        )
        if subscription.type == "Consent":
            return await self._consents(pid)
        return str(await self._lines(pid, int(subscription.told or "0")))

    async def _lines(self, pid: Bytes16, known: int) -> int:
        """How many the log has, up to the last checkpoint: what a search for AuditEvents finds."""
        while True:
            reply = await self._directory.custodian.ask_node(GetLog(0, pid, known + 1, _NO_RELEASES))
            if not isinstance(reply, LogReply):
                raise Unavailable("this organisation's node did not return the access log")
            if not reply.lines:
                return known
            known += len(reply.lines)

    async def _consents(self, pid: Bytes16) -> str:
        """Granted ones, and those that wait for a signature."""
        reply = await self._directory.custodian.ask_node(GetConsents(0, pid))
        if not isinstance(reply, ConsentsReply):
            raise Unavailable("this organisation's node did not return the list of consents")
        waiting = tuple(one.consent_id for one in await self._directory.custodian.proposed(pid))
        return blake2b(encode((reply.consents, waiting)), digest_size=16).hexdigest()

    async def _tell(self, subscription: Subscription) -> None:
        try:
            news = await self.news(subscription)
        except RequestError as failure:
            if failure.fault not in (DENIED, NOT_ENROLLED):
                raise
            await self.folder.change(replace(subscription, is_over=True))
            return
        if news == subscription.told:
            return
        if await self._reached(subscription.endpoint):
            await self.folder.change(replace(subscription, told=news, failures=0, next_ms=0))
            return
        failures = subscription.failures + 1
        pause_ms = min(PAUSE_FIRST_MS * 2 ** (failures - 1), PAUSE_MOST_MS)
        is_over, next_ms = failures >= FAILURES_MAX, self._now_ms + pause_ms
        await self.folder.change(replace(subscription, failures=failures, next_ms=next_ms, is_over=is_over))

    async def _reached(self, endpoint: str) -> bool:
        """Whether the subscriber has taken the news; its answer is not read. The settings may have changed."""
        if not self.may_reach(endpoint):
            return False
        with trio.move_on_after(_ANSWER_S), suppress(httpx2.HTTPError, httpx2.InvalidURL, OSError):
            async with self._http.stream("POST", endpoint, content=b"") as response:
                return bool(response.is_success)
        return False

    @property
    def _now_ms(self) -> int:
        return int(self._now_s() * 1000)

"""Notify subscribers with an empty POST request, after which they search for what is new.

Gateways are not allowed to follow the chain's event feed, so they poll the custodian service for the length of a
patient's log and the list of consents. A subscriber who has lost access is not notified. One that does not answer is
retried with increasing pauses for about a day.
"""

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b

import httpx2
import structlog
import trio
from msgspec.structs import replace

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED, INTERNAL_ERROR, NOT_ENROLLED, SUSPENDED, fault_of
from p2pledger.gateway.operations.subscription_store import EndpointCheck, Subscription, SubscriptionStore
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.single_jobs import run_single
from p2pledger.gateway.sources.ledger import authorised_pid
from p2pledger.health.access.log import decode_head
from p2pledger.health.wire.api import ConsentsReply, GetConsents, GetLog, LogReply
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError

POLL_EVERY_S = 5.0
PAUSE_FIRST_MS, PAUSE_MAX_MS = 10_000, 3_600_000
FAILURES_MAX = 32
_NOTIFICATIONS_AT_ONCE = 8
_TIMEOUT_S = 10.0
_BEYOND = 2**62
"""A position beyond the end of every log, so that the node sends no lines."""
_log = structlog.get_logger()


class SubscriptionSender:
    """Polls for changes, and notifies the subscribers of all gateways that share a store."""

    def __init__(
        self,
        subscriptions: SubscriptionStore,
        directory: MemberDirectory,
        http: httpx2.AsyncClient,
        is_allowed_endpoint: EndpointCheck,
        now_s: Callable[[], float],
    ) -> None:
        self.subscriptions, self.is_allowed_endpoint = subscriptions, is_allowed_endpoint
        self._directory, self._http, self._now_s = directory, http, now_s

    async def notify_always(self) -> None:
        """Send notifications periodically whenever no other gateway does, until cancelled."""
        await run_single(self.subscriptions.store, "subscriptions", self._notify_periodically)

    async def _notify_periodically(self) -> None:
        while True:
            await self.notify_once()
            await trio.sleep(POLL_EVERY_S)

    async def notify_once(self) -> None:
        """Notify every subscriber who has something new to fetch and is not waiting for a retry. Raises StoreError."""
        subscriptions, limit = await self.subscriptions.all(), trio.Semaphore(_NOTIFICATIONS_AT_ONCE)

        async def one(subscription: Subscription) -> None:
            async with limit:
                try:
                    await self._notify(subscription)
                except Exception as error:  # One subscription must not stop the gateway. It is retried soon.
                    _log.warning(
                        "subscription_not_served", exc_info=error if fault_of(error) is INTERNAL_ERROR else None
                    )

        async with trio.open_nursery() as nursery:
            for subscription in subscriptions:
                if not subscription.is_over and subscription.next_ms <= self._now_ms:
                    nursery.start_soon(one, subscription)

    async def current_state(self, subscription: Subscription) -> str:
        """Return the current state of what a subscription watches, in the form of `Subscription.told`.

        Raise DENIED, NOT_ENROLLED or SUSPENDED if the subscriber may not see it.
        """
        subscriber = self._subscriber(subscription)
        pid = Bytes16(
            await authorised_pid(self._directory, RecordQuery(subscriber, None, self._now_ms), subscription.about)
        )
        if subscription.type == "Consent":
            return await self._consents_hash(pid)
        return str(await self._log_length(pid, int(subscription.told or "0")))

    def _subscriber(self, subscription: Subscription) -> Bearer:
        return Bearer(
            issuer=subscription.issuer,
            subject=subscription.subject,
            scopes=Scopes(()),
            patient=subscription.about if subscription.is_patient else None,
            is_patient=subscription.is_patient,
            purpose=None,
            ends_s=self._now_s(),
        )

    async def _follow_rename(self, subscription: Subscription) -> Subscription:
        """Return a subscription under its owner's present account, so that a name's next holder does not keep it alive.

        Raise NOT_ENROLLED if the owner has no account.
        """
        if subscription.is_patient:
            return subscription
        if (subject := await self._directory.staff.present_name(subscription.owner, subscription.subject)) is None:
            raise RequestError(NOT_ENROLLED)
        if subject != subscription.subject:
            subscription = replace(subscription, subject=subject, holder=subscription.owner)
            await self.subscriptions.change(subscription)
        return subscription

    async def _log_length(self, pid: Bytes16, known: int) -> int:
        """Return the length of a patient's log at the last checkpoint, which is what a search for AuditEvents finds."""
        # Only the head is asked for, so that a lost line does not end the notifications.
        reply = await self._directory.custodian.ask_node(GetLog(0, pid, _BEYOND, _BEYOND))
        if not isinstance(reply, LogReply):
            raise Unavailable("this organisation's node did not return the access log")
        return max(known, 0 if reply.head is None else decode_head(reply.head).count)

    async def _consents_hash(self, pid: Bytes16) -> str:
        """Return a hash of a patient's consents, including those that are waiting for a signature."""
        reply = await self._directory.custodian.ask_node(GetConsents(0, pid))
        if not isinstance(reply, ConsentsReply):
            raise Unavailable("this organisation's node did not return the list of consents")
        waiting = tuple(one.consent_id for one in await self._directory.custodian.proposed(pid))
        return blake2b(encode((reply.consents, waiting)), digest_size=16).hexdigest()

    async def _notify(self, subscription: Subscription) -> None:
        try:
            subscription = await self._follow_rename(subscription)
            state = await self.current_state(subscription)
        except RequestError as failure:
            if failure.fault not in (DENIED, NOT_ENROLLED, SUSPENDED):
                raise
            await self.subscriptions.change(replace(subscription, is_over=True))
            return
        if state == subscription.told:
            return
        if await self._post(subscription.endpoint):
            await self.subscriptions.change(replace(subscription, told=state, failures=0, next_ms=0))
            return
        failures = subscription.failures + 1
        pause_ms = min(PAUSE_FIRST_MS * 2 ** (failures - 1), PAUSE_MAX_MS)
        is_over, next_ms = failures >= FAILURES_MAX, self._now_ms + pause_ms
        await self.subscriptions.change(replace(subscription, failures=failures, next_ms=next_ms, is_over=is_over))

    async def _post(self, endpoint: str) -> bool:
        """Send a notification, and return whether the subscriber accepted it. The response body is not read.

        The endpoint is checked against the settings again, because they may have changed since it was registered.
        """
        if not self.is_allowed_endpoint(endpoint):
            return False
        with trio.move_on_after(_TIMEOUT_S), suppress(httpx2.HTTPError, httpx2.InvalidURL, OSError):
            async with self._http.stream("POST", endpoint, content=b"") as response:
                return bool(response.is_success)
        return False

    @property
    def _now_ms(self) -> int:
        return int(self._now_s() * 1000)

"""Send a notice to each patient whose access log has grown, and a warning if somebody is recovering their key.

Whether a notice is due follows from the log itself: its length is compared with the last line that the patient was
notified of. The event feed only says which log to check right away. So no notice is lost while this process, a node or
the mail server is down. If this process stops while it is sending a notice, that notice may be sent twice.

Only the process that holds the store's lock sends. What it keeps in memory is rebuilt by whoever takes over.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from functools import partial
from time import time

import structlog
import trio

from p2pledger.client.feed import Notice
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.leases import is_close
from p2pledger.health.access.log import decode_head, decode_line
from p2pledger.health.enrolment.desk_recovery import DeskRecovery, RecoveryOffered
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.health.identity.recovery import RecoveryStarted
from p2pledger.health.wire.feed_api import Cursor
from p2pledger.moved import names_of
from p2pledger.portal.notices.addresses import AddressBook, Addressee
from p2pledger.portal.notices.codes import ConfirmationCodes
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.smtp import DeliveryUnconfirmed, MailServer, OutgoingMail, RecipientRefused
from p2pledger.primitives.codec import decode
from p2pledger.primitives.ids import Height
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.service.database.errors import StoreUnavailable

_log = structlog.get_logger()
SWEEP_S = 3600.0
"""How often all logs are checked, in case the feed missed an event."""
NEW_ADDRESSES_S, PURGE_S = 1.0, 60.0
"""How often the sender looks for newly confirmed addresses, and deletes those that were not confirmed in time."""
RETRY_FIRST_S, RETRY_MAX_S = 1.0, 60.0
REFUSED_RETRY_S = 900.0
"""How long to wait before retrying a notice that the mail server refused or did not confirm.

No refusal is treated as final, because a misconfigured server refuses everybody.
"""

AccessFeed = Callable[[Cursor], AbstractAsyncContextManager[AsyncIterator[Notice]]]


async def log_length(ledger: LedgerClient, pid: bytes) -> int:
    """Return the number of lines in a patient's access log, according to the node and without a proof."""
    letterhead = await ledger.current(state_keys.log_head(pid))
    return 0 if letterhead is None else decode_head(letterhead).count


async def pending_recoveries(ledger: LedgerClient, pid: bytes) -> set[bytes]:
    """Return an id for each unfinished recovery of a patient's key, at the desk or by guardians."""
    found = set[bytes]()
    at_desk = await ledger.current(state_keys.desk_recovery(pid))
    if at_desk and (code := decode(DeskRecovery, at_desk, STATE_VALUE_BYTES_MAX).pending):
        found.add(code.code_key + code.due_ms.to_bytes(8))  # A cancelled code can be issued again.
    guardians = await ledger.current(state_keys.guardianship(pid))
    if guardians and (recovery := decode(Guardianship, guardians, STATE_VALUE_BYTES_MAX).pending):
        found.add(recovery)
    return found


@dataclass(slots=True)
class _Due:
    line: int = 0
    """The log is known to have at least this many lines, even if a lagging node reports fewer."""
    not_before: float = 0.0
    """The earliest time for the next attempt, on trio's clock."""
    is_urgent: bool = False
    """Whether a recovery has started since the last attempt."""


@dataclass(eq=False)
class NoticeSender:
    """Sends a notice for the first access at once, and bundles those of the next `bundle_s` into one more notice."""

    ledger: LedgerClient
    feed: AccessFeed
    book: AddressBook
    server: MailServer
    letterhead: Letterhead
    bundle_s: float
    _due: dict[bytes, _Due] = field(default_factory=dict)
    _subscribers: set[bytes] = field(default_factory=set)
    """Every patient who has an address, so that the accesses to all others cost no query. It may have more."""
    _woken: trio.Event = field(default_factory=trio.Event)
    _unconfirmed: set[bytes] = field(default_factory=set)
    """The patients whose last notice the mail server received but never confirmed."""

    def schedule_check(self, pid: bytes, line: int = 0) -> None:
        """Schedule a check of whether this patient is due a notice."""
        waiting = self._due.get(pid, _Due(not_before=trio.current_time()))
        self._due[pid] = _Due(max(line, waiting.line), waiting.not_before, waiting.is_urgent)
        self._woken.set()

    def warn(self, pid: bytes) -> None:
        """Schedule a check for recoveries now, even if a notice is waiting to be bundled."""
        self._due[pid] = _Due(self._due.get(pid, _Due()).line, trio.current_time(), is_urgent=True)
        self._woken.set()

    async def run(self) -> None:
        """Wait until no other process sends notices, and then send them until cancelled. Raises StoreError."""
        await self.book.store.locks.run_single("sender", self._lead)

    async def _lead(self) -> None:
        _log.info("notice_sender_started")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._deliver)
            nursery.start_soon(self._watch_addresses)
            while True:
                try:
                    await self._follow()
                except StoreUnavailable:
                    await trio.sleep(RETRY_FIRST_S)  # `_watch_addresses` reports it.
                except FAULTS as error:
                    _log.warning("notices_without_ledger", cause=type(error).__name__)
                    await trio.sleep(5 * RETRY_FIRST_S)

    async def _watch_addresses(self) -> None:
        """Check the log of each patient who confirms an address, whichever process has stored it.

        A short outage of the store must not cancel a notice that is being sent. A long one costs the lock.
        """
        purge_at, is_failing = trio.current_time(), False
        while True:
            try:
                await self.book.announce_new(self._subscribe)
                if trio.current_time() >= purge_at:
                    await trio.to_thread.run_sync(ConfirmationCodes(self.book).purge)
                    purge_at = trio.current_time() + PURGE_S
                is_failing = False
            except StoreUnavailable as error:
                if not is_failing:
                    _log.error("store_failed", error=str(error))
                is_failing = True
            await trio.sleep(NEW_ADDRESSES_S)

    def _subscribe(self, pid: bytes) -> None:
        self._subscribers.add(pid)
        self.schedule_check(pid)

    async def _follow(self) -> None:
        """Check all logs, and then follow the feed.

        The feed's starting point is fixed before the logs are checked, so no access can fall between the two.
        """
        start = Cursor(Height((await self.ledger.status()).executed + 1), 0)
        progress = await trio.to_thread.run_sync(self.book.progress)
        self._subscribers.update(progress)
        for pid, notified_line in progress.items():
            if await self._unwarned(pid):
                self.warn(pid)
            elif await log_length(self.ledger, pid) > notified_line:
                self.schedule_check(pid)
        with trio.move_on_after(SWEEP_S):
            async with self.feed(start) as notices:
                async for notice in notices:
                    if isinstance(notice.event, AccessDecided) and notice.event.pid in self._subscribers:
                        self.schedule_check(notice.event.pid, notice.event.sequence)
                    elif isinstance(notice.event, RecoveryOffered | RecoveryStarted):
                        self.warn(notice.event.pid)

    async def _deliver(self) -> None:
        wait_s = RETRY_FIRST_S
        while True:
            pid = await self._next_due()
            due = self._due.pop(pid)
            try:
                await self._warn_of_recoveries(pid)
                again_s = await self._notify(pid, due.line)
                wait_s = RETRY_FIRST_S
            except RecipientRefused as error:
                _log.warning("notice_refused", cause=str(error))
                again_s = REFUSED_RETRY_S
            except DeliveryUnconfirmed as error:
                _log.warning("notice_delayed", cause=str(error), waiting=len(self._due) + 1)
                again_s = REFUSED_RETRY_S
            except FAULTS as error:
                _log.warning("notice_delayed", cause=str(error), waiting=len(self._due) + 1)
                await trio.sleep(wait_s)
                again_s, wait_s = 0.0, min(2 * wait_s, RETRY_MAX_S)
            if again_s is not None:
                self.schedule_check(pid, due.line)
                if not self._due[pid].is_urgent:
                    self._due[pid].not_before = trio.current_time() + again_s

    async def _next_due(self) -> bytes:
        """Wait until a patient is due, and return the one who has waited longest."""
        while True:
            self._woken = trio.Event()
            pid = min(self._due, key=lambda one: self._due[one].not_before, default=None)
            with trio.move_on_at(float("inf") if pid is None else self._due[pid].not_before):
                await self._woken.wait()
            if pid is not None and self._due[pid].not_before <= trio.current_time():
                return pid

    async def _unwarned(self, pid: bytes) -> set[bytes]:
        pending = await pending_recoveries(self.ledger, pid)
        return pending and pending - await trio.to_thread.run_sync(self.book.warned_of, pid)

    async def _addressee(self, pid: bytes) -> Addressee | None:
        return await trio.to_thread.run_sync(self.book.get, pid)

    async def _warn_of_recoveries(self, pid: bytes) -> None:
        """Send one warning for each recovery. These are never bundled, because the time to object is limited."""
        for recovery in await self._unwarned(pid) if await self._addressee(pid) else ():
            if (known := await self._addressee(pid)) is not None:
                is_confirmed = await self._send(pid, self.letterhead.warning(known.address, known.language))
                await _record(partial(self.book.add_warning, pid, recovery))
                if is_confirmed:
                    _log.info("notice_sent")

    async def _notify(self, pid: bytes, line: int) -> float | None:
        """Send a notice if one is due. Return the seconds until the next check, or None if none is needed."""
        known = await self._addressee(pid)
        if known is None:
            return None
        if 0 <= (since_s := time() - known.mailed_s) < self.bundle_s:
            return self.bundle_s - since_s
        length = await log_length(self.ledger, pid)
        needs_notice = await self._has_foreign_access(pid, known.notified_line, length)
        if await self._addressee(pid) != known:  # The patient changed the address while we queried the node.
            return 0.0
        if needs_notice:
            is_confirmed = await self._send(pid, self.letterhead.notice(known.address, known.language))
            await _record(partial(self.book.advance, pid, length, time()))
            if is_confirmed:
                _log.info("notice_sent")
        elif length > known.notified_line:
            await _record(partial(self.book.advance, pid, length, known.mailed_s))
        return None if length >= line else 5 * RETRY_FIRST_S

    async def _send(self, pid: bytes, mail: OutgoingMail) -> bool:
        """Send a notice, and return whether the server confirmed it. Raise Unavailable if it should be retried.

        An unconfirmed notice is retried only once, so that a server that never replies in time cannot flood a mailbox.
        """
        try:
            await self.server.send(mail)
        except DeliveryUnconfirmed as error:
            if pid not in self._unconfirmed:
                self._unconfirmed.add(pid)
                raise
            self._unconfirmed.remove(pid)
            _log.warning("notice_unconfirmed", cause=str(error))
            return False
        self._unconfirmed.discard(pid)
        return True

    async def _has_foreign_access(self, pid: bytes, notified_line: int, length: int) -> bool:
        """Return whether any new line is somebody else's request. Own reads and the ends of leases need no notice."""
        for sequence in range(notified_line + 1, length + 1):
            line = await self.ledger.current(state_keys.log_line(pid, sequence))
            if line is None or not ((entry := decode_line(line)).basis == "owner" or is_close(entry)):
                return True
        return False


async def _record(write: Callable[[], None]) -> None:
    """Store what has been sent, waiting for the store if necessary. Giving up would send the notice again."""
    while True:
        try:
            return await trio.to_thread.run_sync(write)
        except StoreUnavailable:
            await trio.sleep(RETRY_FIRST_S)


__getattr__ = names_of(__name__)

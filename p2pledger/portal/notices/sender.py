"""Writes to a patient whose access log has grown.

The log itself says what is owed: its length against the last line that was told. The feed only says where to look at
once. So nothing is lost when this process, a node or the mail server is away; after a crash a notice may come twice.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from time import time

import structlog
import trio

from p2pledger.client.feed import Notice
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.log import decode_head, decode_line
from p2pledger.network.feed_api import Cursor
from p2pledger.portal.notices.addresses import AddressBook
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.smtp import MailServer, ReaderRefused
from p2pledger.primitives.ids import Height

_log = structlog.get_logger()
SWEEP_S = 3600.0
"""So often all logs are measured, in case a feed has left something out."""
RETRY_FIRST_S, RETRY_MOST_S = 1.0, 60.0
REFUSED_RETRY_S = 900.0
"""For one reader. No refusal is final: a server that is set up wrongly refuses everybody."""

AccessFeed = Callable[[Cursor], AbstractAsyncContextManager[AsyncIterator[Notice]]]


async def log_length(ledger: LedgerClient, pid: bytes) -> int:
    """How many lines a patient's log has now, as the node says."""
    head = await ledger.current(state_keys.log_head(pid))
    return 0 if head is None else decode_head(head).count


@dataclass(slots=True)
class _Due:
    line: int = 0
    """The log has at least so many, whatever a node that lags may say."""
    not_before: float = 0.0
    """By trio's clock."""


@dataclass(eq=False)
class NoticeSender:
    """The first access is told at once; all within the next `bundle_s` make one more notice, at its end."""

    ledger: LedgerClient
    feed: AccessFeed
    book: AddressBook
    server: MailServer
    head: Letterhead
    bundle_s: float
    _due: dict[bytes, _Due] = field(default_factory=dict)
    _woken: trio.Event = field(default_factory=trio.Event)

    def look_at(self, pid: bytes, line: int = 0) -> None:
        """This patient may be owed a notice."""
        waiting = self._due.get(pid, _Due(not_before=trio.current_time()))
        self._due[pid] = _Due(max(line, waiting.line), waiting.not_before)
        self._woken.set()

    async def run(self) -> None:
        """Until it is cancelled; raises StoreError."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._deliver)
            while True:
                try:
                    await self._follow()
                except FAULTS as error:
                    _log.warning("notices_without_ledger", cause=type(error).__name__)
                    await trio.sleep(5 * RETRY_FIRST_S)

    async def _follow(self) -> None:
        """What was before the feed's start is in the logs' lengths, which are measured after that start is fixed."""
        start = Cursor(Height((await self.ledger.status()).executed + 1), 0)
        for pid, told in self.book.progress().items():
            if await log_length(self.ledger, pid) > told:
                self.look_at(pid)
        with trio.move_on_after(SWEEP_S):
            async with self.feed(start) as notices:
                async for notice in notices:
                    if isinstance(notice.event, AccessDecided) and self.book.get(notice.event.pid) is not None:
                        self.look_at(notice.event.pid, notice.event.sequence)

    async def _deliver(self) -> None:
        wait_s = RETRY_FIRST_S
        while True:
            pid = await self._next()
            due = self._due.pop(pid)
            try:
                again_s = await self._tell(pid, due.line)
                wait_s = RETRY_FIRST_S
            except ReaderRefused as error:
                _log.warning("notice_refused", cause=str(error))
                again_s = REFUSED_RETRY_S
            except FAULTS as error:
                _log.warning("notice_delayed", cause=str(error), waiting=len(self._due) + 1)
                await trio.sleep(wait_s)
                again_s, wait_s = 0.0, min(2 * wait_s, RETRY_MOST_S)
            if again_s is not None:
                self.look_at(pid, due.line)
                self._due[pid].not_before = trio.current_time() + again_s

    async def _next(self) -> bytes:
        """The patient who has waited longest, when their time has come."""
        while True:
            self._woken = trio.Event()
            pid = min(self._due, key=lambda one: self._due[one].not_before, default=None)
            with trio.move_on_at(float("inf") if pid is None else self._due[pid].not_before):
                await self._woken.wait()
            if pid is not None and self._due[pid].not_before <= trio.current_time():
                return pid

    async def _tell(self, pid: bytes, line: int) -> float | None:
        """In how many seconds to look again; None if nothing is left."""
        known = self.book.get(pid)
        if known is None:
            return None
        if 0 <= (since_s := time() - known.mailed_s) < self.bundle_s:
            return self.bundle_s - since_s
        length = await log_length(self.ledger, pid)
        is_news = await self._have_others_asked(pid, known.told, length)
        if self.book.get(pid) != known:  # switched off, or another address, while the node was asked
            return 0.0
        if is_news:
            await self.server.send(self.head.notice(known.address, known.language))
            self.book.advance(pid, length, time())
            _log.info("notice_sent")
        elif length > known.told:
            self.book.advance(pid, length, known.mailed_s)
        return None if length >= line else 5 * RETRY_FIRST_S

    async def _have_others_asked(self, pid: bytes, told: int, length: int) -> bool:
        """Patients are not told of their own reading."""
        for sequence in range(told + 1, length + 1):
            line = await self.ledger.current(state_keys.log_line(pid, sequence))
            if line is None or decode_line(line).basis != "owner":
                return True
        return False

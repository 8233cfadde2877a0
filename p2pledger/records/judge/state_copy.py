"""Keep a service's copy of the deciding rows up to date, and say when it may be used (docs/reference/outages.md).

A copy is used only while nothing suggests that it lacks a change: it is full, its feed has had no gap, nobody whom we
trust has got further, and the service has not slept through blocks. Otherwise the service asks a node, or fails.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing, suppress
from math import inf
from pathlib import Path
from typing import Any, TypeAlias

import structlog
import trio
from msgspec import structs

from p2pledger.client.requests import FAULTS
from p2pledger.health.wire.copy_api import WAIT_MS_MAX, FeedPass, FollowRows, Row, RowChanges
from p2pledger.home.layout import STATE_COPIES
from p2pledger.home.paths import exists
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import AccountKey, ChainId, Millis
from p2pledger.records.judge.copy_file import CopiedState, CopyFile, CopyProgress
from p2pledger.records.judge.node_feeds import REPLY_S, Connections, News, NodeFeeds, height_of
from p2pledger.records.wire.judge_wire import CopyReply, CopyStatus
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.file_locks import FileLocks
from p2pledger.service.database.files import remove_side_files
from p2pledger.service.database.keys import StoreKeys

AGE_MS_MAX = 24 * 3_600_000
"""How long a copy is used after a node last confirmed it."""
PASS_MS = 2 * AGE_MS_MAX
"""How long a gateway's pass is valid, and so how long its feed outlasts the vault service."""
RETRY_S = 0.5
"""Under a second, because a node that comes back may execute a restriction at once."""
REOPEN_S = 5.0
FOLDER, LOCK = STATE_COPIES, "state copy"
_RENEW_PASS_MS, _SAVE_EVERY_MS = 3_600_000, 30_000
_log = structlog.get_logger()

AskCustodian: TypeAlias = Callable[[], Awaitable[CopyReply | None]]
"""Asks a gateway's vault service about its own copy, and for a pass. Returns None if the service is too old."""


def copy_keys(secret: bytes, chain: ChainId) -> StoreKeys:
    """Return the keys of a copy. A copy of another chain does not open with them."""
    return StoreKeys.derive(secret, f"state copy of {chain.hex()}")


class StateCopy:
    """The copy of one process. It is unusable unless `follow` runs."""

    def __init__(
        self,
        path: Path,
        keys: StoreKeys,
        connections: Callable[[], Connections],
        ask_custodian: AskCustodian | None = None,
        last_change: Callable[[], int | None] = lambda: None,
    ) -> None:
        """`last_change` reads the own node's mark (`home/change_mark.py`). A gateway cannot, and asks its custodian."""
        self._last_change = last_change
        self._path, self._keys, self._connections, self._ask_custodian = path, keys, connections, ask_custodian
        self._feeds, self._progress = NodeFeeds(connections), CopyProgress()
        self._file: CopyFile | None = None
        self._has_watched = False
        """Whether the copy has been confirmed since the start, or is known to have slept through no change."""
        self._synced_s, self._is_own_current = -inf, True
        self._syncing, self._syncs_begun, self._last_sync = trio.Lock(), 0, 0
        self.has_tried = trio.Event()
        """Set after the first attempt to reach a node."""

    # Using the copy

    async def catch_up(self, max_age_s: float = 0) -> None:
        """Fetch the latest changes, unless that was done this recently. Nobody waits for nodes that are down."""
        if trio.current_time() - self._synced_s < max_age_s:
            return
        if self._file is not None and not self.has_tried.is_set():
            await self.has_tried.wait()
        arrived = self._syncs_begun
        async with self._syncing:
            if self._last_sync <= arrived and self._progress.fill_from is None and self._synced_s > -inf:
                self._syncs_begun += 1
                with suppress(StoreError):  # `follow` replaces the file.
                    if not (self._feeds.is_own_working and self._is_fed(await self._sync_own(0))):
                        await self._sync_others(is_fed=False)
                self._last_sync = self._syncs_begun

    def view(self, earlier: CopiedState | None = None) -> CopiedState | None:
        """Return the copied state, or None if it must not be used. `earlier` is reused if its rows are unchanged."""
        if self._file is None or self.age_ms is None:
            return None
        return earlier if earlier is not None and earlier.is_current else CopiedState(self._file)

    @property
    def age_ms(self) -> int | None:
        """The time since a node confirmed the copy, or None if the copy must not be used."""
        if self._file is None or self._file.is_broken or not (self._has_watched and self._progress.is_complete):
            return None
        age_ms = abs(self._now_ms() - self._progress.confirmed_ms)  # The clock may have been set back.
        return age_ms if age_ms <= AGE_MS_MAX else None

    @property
    def is_live(self) -> bool:
        """Whether the own node feeds the copy and has a quorum, so that a revocation would arrive at once."""
        return self._is_own_current and self._feeds.is_own_working and self.age_ms is not None

    @property
    def is_node_stalled(self) -> bool:
        """Whether the own node says that it has no quorum, or is catching up."""
        return self._feeds.is_own_working and not self._is_own_current

    @property
    def status(self) -> CopyStatus:
        """What the vault service tells its gateways about its copy."""
        return CopyStatus(self._progress.changed, self.age_ms)

    def compare_with(self, other: CopyStatus) -> None:
        """Learn from the vault service's copy that this one lacks a change, or lacked none at some time."""
        with suppress(StoreError):
            self._note_height(other.changed)
            if other.age_ms is not None and self._progress.is_complete:
                self._has_watched = True
                self._save(confirmed_ms=max(self._progress.confirmed_ms, self._now_ms() - other.age_ms))

    # Following the chain

    async def follow(self) -> None:
        """Fill the copy and follow the chain until cancelled. A file that fails is replaced."""
        while True:
            async with AsyncExitStack() as held:  # The lock outlasts a failure, or `doctor` would take us for stopped.
                try:
                    self._path.parent.mkdir(mode=0o700, exist_ok=True)
                    await held.enter_async_context(FileLocks(self._path).hold(LOCK, wait_s=RETRY_S))
                    await self._follow_until_gap()
                except (StoreError, LockBusy, OSError) as error:
                    _log.warning("state_copy_failed", reason=str(error))
                    self.has_tried.set()
                    await trio.sleep(REOPEN_S)

    async def _follow_until_gap(self) -> None:
        """Follow the chain, and delete the file once it has a gap or is damaged."""
        if not exists(self._path):
            remove_side_files(self._path)
            self._path.touch(0o600)
        try:
            with closing(CopyFile(self._path, self._keys)) as file:
                self._file, self._has_watched = file, self._has_missed_nothing(file.progress)
                self._progress = file.progress
                while await self._follow_once():
                    if file.is_broken or not exists(self._path):
                        raise StoreError(f"{self._path} is damaged or was deleted, and will be filled again")
        except StoreError:
            self._path.unlink(missing_ok=True)
            raise
        finally:
            self._file, self._synced_s = None, -inf
        _log.warning("state_copy_has_gap", height=self._progress.height)
        self._path.unlink()

    def _has_missed_nothing(self, progress: CopyProgress) -> bool:
        """Tell whether the service stopped in an outage, and its node has executed no change since.

        The outage alone proves nothing, because the node may have come back and failed again.
        """
        changed = self._last_change() if progress.is_cut_off else None
        return changed is not None and changed <= progress.height

    async def _follow_once(self) -> bool:
        """Wait for the next changes or page. Return False if the copy has a gap that no node can close."""
        if self._ask_custodian is not None and self._progress.feed_pass is None:
            await self.consult_custodian()
        is_settled = self._is_own_current and self._has_watched and self._progress.is_complete
        own = await self._sync_own(WAIT_MS_MAX if is_settled else int(2_000 * RETRY_S))
        is_fed = self._is_fed(own)
        if not (is_fed and self._is_own_current):
            is_fed = await self._sync_others(is_fed=is_fed)
        if not is_fed and isinstance(own, RowChanges):
            return False
        if not (self._feeds.is_own_working and self._is_own_current) or self._is_pass_due():
            await self.consult_custodian()
        self.has_tried.set()
        if not self._is_fed(own):
            await trio.sleep(RETRY_S)
        return True

    async def _sync_own(self, wait_ms: int) -> News:
        if self._ask_custodian is not None and self._progress.feed_pass is None:
            return None
        news = await self._sync(self._feeds.ask_own, wait_ms)
        self._is_own_current = isinstance(news, RowChanges) and news.is_current
        return news

    async def _sync_others(self, *, is_fed: bool) -> bool:
        """Ask the other nodes. Return whether they feed the copy, or the own node does, as `is_fed` says."""
        if self._progress.fill_from is None:
            is_fed |= self._is_fed(await self._sync(self._feeds.ask_others, 0))
        if not is_fed:
            self._synced_s = -inf
            self._save(is_cut_off=self._has_watched)
        return is_fed

    @staticmethod
    def _is_fed(news: News) -> bool:
        return isinstance(news, RowChanges) and news.blocks is not None

    async def _sync(self, ask: Callable[[FollowRows], Awaitable[News]], wait_ms: int) -> News:
        file, before, asked_s = self._file, self._progress, trio.current_time()
        news = await ask(FollowRows(0, before.place, before.fill_from, wait_ms, before.feed_pass))
        if news is None or file is not self._file:
            return None
        if isinstance(news, RowChanges) and news.blocks is not None:
            self._apply(news)
            # A reply may have been delayed, so it vouches only for the time of the request.
            self._synced_s = max(self._synced_s, asked_s)
        else:
            self._note_height(height_of(news))
        return news

    def _apply(self, news: RowChanges) -> None:
        before = self._progress
        if news.until.height < before.height:  # A concurrent request has got further.
            return
        blocks = [block for block in news.blocks or () if block[0] > before.height]
        changed = news.until.height if before.fill_from is not None else max((one for one, _ in blocks), default=0)
        self._save(
            [*(row for _, rows in blocks for row in rows), *news.page],
            place=news.until,
            fill_from=news.fill_from,
            changed=max(before.changed, changed),
            confirmed_ms=self._now_ms(),
            is_cut_off=False,
        )
        self._has_watched = True
        if before.fill_from is not None and news.fill_from is None:
            _log.info("state_copy_filled", height=news.until.height)

    def _note_height(self, height: int) -> None:
        """Note that a row may have changed at this height."""
        if height > max(self._progress.height, self._progress.changed):
            self._save(changed=height)

    def _is_pass_due(self) -> bool:
        held = self._progress.feed_pass
        return held is None or held.until_ms < self._now_ms() + PASS_MS - _RENEW_PASS_MS

    async def consult_custodian(self) -> None:
        """Renew a gateway's pass, and compare its copy with that of the vault service, which may reach more nodes."""
        reply = None
        with trio.move_on_after(RETRY_S if self.is_live else 2 * REPLY_S), suppress(*FAULTS):
            reply = None if self._ask_custodian is None else await self._ask_custodian()
        if reply is not None:
            if self._progress.feed_pass != reply.feed_pass:
                self._feeds.retry_all()
                self._save(feed_pass=reply.feed_pass)
            self.compare_with(reply.status)

    def _save(self, rows: Sequence[Row] = (), **progress: Any) -> None:
        """Note rows and progress. Progress that only says how recent the copy is need not be written each time."""
        if self._file is None:
            return
        new, saved = structs.replace(self._progress, **progress), self._file.progress
        is_minor = structs.replace(new, place=saved.place, confirmed_ms=saved.confirmed_ms) == saved
        self._progress = new
        if rows or not is_minor or abs(new.confirmed_ms - saved.confirmed_ms) > _SAVE_EVERY_MS:
            self._file.write(rows, new)

    def _now_ms(self) -> int:
        return self._connections().ledger.time.now_ms()


def issue_pass(organisation: bytes, account: SigningKey, chain: ChainId, gateway: AccountKey, now_ms: int) -> FeedPass:
    """Sign a gateway's pass. It stays the same for an hour, unless the organisation's key is rotated."""
    until_ms = Millis(now_ms - now_ms % _RENEW_PASS_MS + PASS_MS)
    return FeedPass(organisation, until_ms, account.sign(FeedPass.to_sign(chain, gateway, until_ms)))

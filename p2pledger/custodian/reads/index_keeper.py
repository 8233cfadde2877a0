"""Keep a vault's index from patients to batches up to date in the background, so that lookups find little to do."""

from collections.abc import Callable
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.records.batch_index import BatchIndex, Progress
from p2pledger.service.jobs import repeat

FOLLOW_EVERY_S = 5.0
LIST_EVERY_S = (60.0, 3600.0)
"""The shortest and the longest pause between listings, which find manifests that another tool has copied."""
_PAUSE_PER_LISTING = 50
"""Within those bounds, the pause as a multiple of a listing's duration."""
QUIET_S = 3600.0
"""For how long no earlier release must have changed the file `charts` before it is deleted."""
_REPORT_EVERY_S = 10.0

log = structlog.get_logger()


@dataclass
class IndexKeeper:
    """A service's task that builds the index, follows the arrival log, and compares the index with the store."""

    index: BatchIndex
    has_tried: bool = False
    """Whether the first comparison is over."""
    _list_at_s: float = field(default=float("-inf"), init=False)
    _report_at_s: float = field(default=float("-inf"), init=False)
    _charts_file: tuple[int, float] | None = field(default=None, init=False)
    """The modification time of the file `charts`, and when we first saw that time."""

    async def run(self) -> None:
        """Work until cancelled."""

        async def attempt() -> None:
            try:
                await self.take_turn()
            finally:
                self.has_tried = True

        await repeat(
            "vault index", FOLLOW_EVERY_S, attempt, lambda why: log.warning("vault_index_not_updated", reason=why)
        )

    async def take_turn(self) -> None:
        """Do what is due now. Raises like `BatchIndex`."""
        began_s = trio.current_time()
        is_quiet = await self._is_charts_file_quiet(began_s)
        if began_s < self._list_at_s:
            await self._in_thread(self.index.follow)
            return
        try:
            await self._in_thread(self.index.retire_charts_file if is_quiet else self.index.compare)
        finally:  # A listing that fails is repeated by `follow` if the index needs it.
            pause_s = _PAUSE_PER_LISTING * (trio.current_time() - began_s)
            self._list_at_s = trio.current_time() + min(max(pause_s, LIST_EVERY_S[0]), LIST_EVERY_S[1])

    async def _is_charts_file_quiet(self, now_s: float) -> bool:
        changed_ns = await trio.to_thread.run_sync(self.index.charts_file.changed_ns)
        if changed_ns is None:
            self._charts_file = None
            return False
        if self._charts_file is None:
            log.warning("vault_listed_for_earlier_release")
        if self._charts_file is None or self._charts_file[0] != changed_ns:
            self._charts_file = changed_ns, now_s
        return now_s - self._charts_file[1] >= QUIET_S

    async def _in_thread(self, work: Callable[[Progress], object]) -> None:
        await trio.to_thread.run_sync(work, lambda done, total: trio.from_thread.run(self._report, done, total))

    async def _report(self, done: int, total: int) -> None:
        await trio.lowlevel.checkpoint()  # The service must be able to stop while the index is being built.
        if trio.current_time() >= self._report_at_s:
            self._report_at_s = trio.current_time() + _REPORT_EVERY_S
            log.info("vault_indexing", done=done, batches=total)

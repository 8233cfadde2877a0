"""Keep the mark by which this home's services tell whether they have slept through a change (`home/change_mark.py`)."""

from dataclasses import dataclass

import structlog
import trio

from p2pledger.home.change_mark import note_change
from p2pledger.home.layout import Layout
from p2pledger.home.paths import is_dir
from p2pledger.node.client_port.row_feed import RowFeed
from p2pledger.primitives.errors import StoreError

MARK_EVERY_S = 0.25
"""A restriction must bind within a second, and a sync for each block would slow consensus down."""
_log = structlog.get_logger()


@dataclass(slots=True)
class ChangeMarker:
    """Marks the changes to one member's rows. It does nothing in a home whose services keep no copy of the state."""

    layout: Layout
    member: bytes
    feed: RowFeed
    _seen: int = 0
    _changed: int = 0
    _is_failing: bool = False

    async def run(self) -> None:
        """Keep the mark up to date until cancelled, and once more then."""
        try:
            while True:
                await self._mark()
                await trio.sleep(MARK_EVERY_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._mark()

    async def _mark(self) -> None:
        if not is_dir(self.layout.change_mark.parent):
            return
        self._changed = max(self._changed, self.feed.last_change(self.member, self._seen))
        self._seen = self.feed.history.executed
        try:
            await trio.to_thread.run_sync(note_change, self.layout, self._changed)
        except StoreError as error:
            if not self._is_failing:
                _log.warning("change_not_marked", reason=str(error))
            self._is_failing = True
        else:
            self._is_failing = False

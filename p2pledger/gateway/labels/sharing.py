"""Let one reader's searches of a chart share their label lookups for up to a second, as when she opens that chart.

Without this, each of an opening's twenty searches would ask the upstream server for the same visits and reports again.
Only complete results are shared, and only what the server has sent: labels are still worked out for every answer.

A write through any gateway of the store ends all sharing before it is confirmed. It changes a mark in the store, and an
answer reads that mark before it takes anything. Whoever cannot read the mark takes nothing, and a writer who cannot
change it waits until everything that was shared has expired.
"""

from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Hashable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import trio

from p2pledger.gateway.labels.found import Found, Key, key_of
from p2pledger.gateway.stores import Stores
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.database.marks import change_mark, read_mark
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import Fault
from p2pledger.service.http.turns import Turn

T = TypeVar("T")
SHARED_S_MAX = 1.0
"""The longest that any gateway shares a lookup, counted from when it was sent."""
_MARK = "upstream-writes"
_MARK_WAIT_S = 0.25
"""If the database takes longer than this, it is quicker to ask the upstream server again."""


@dataclass(slots=True)
class _Search:
    done: trio.Event = field(default_factory=trio.Event)
    result: Found | None = None


@dataclass(slots=True)
class _Window:
    """What one reader has looked up in one chart. Every lookup in it was sent after it began, and they end together."""

    until_s: float
    records: dict[Key, ExtractedResource] = field(default_factory=dict)
    searches: dict[Hashable, _Search] = field(default_factory=dict)
    size: int = 0
    is_open: bool = True


class LabelSharing:
    """The lookups that the answers of one process share."""

    def __init__(self, stores: Stores, length_s: float, bytes_max: int) -> None:
        """Share nothing if `length_s` is 0. Writes still end the sharing at other gateways then."""
        self._stores, self._length_s, self._bytes_left = stores, min(length_s, SHARED_S_MAX), bytes_max
        self._windows = OrderedDict[Hashable, _Window]()
        """The oldest comes first."""
        self._mark, self._reading = b"", trio.Lock()
        self._reads_sent = self._last_read = 0

    def for_answer(self, visit: Hashable) -> "SharedLookups | None":
        """Return an answer's access to what a reader has looked up in a chart. Call it before the answer's search."""
        return SharedLookups(self, visit, self._reads_sent) if self._length_s else None

    @asynccontextmanager
    async def writing(self) -> AsyncIterator[None]:
        """End all sharing at every gateway after the block, even if it fails, since a failed write may be stored."""
        try:
            yield
        finally:
            with trio.CancelScope(shield=True, relative_deadline=SHARED_S_MAX):
                try:
                    await self._in_store(partial(change_mark, _MARK))
                except StoreError:
                    await trio.sleep_forever()

    # For `SharedLookups`

    def window_of(self, visit: Hashable) -> _Window:
        """Return a visit's open window, or begin a new one."""
        now_s = trio.current_time()
        while self._windows and next(iter(self._windows.values())).until_s <= now_s:
            self._close_oldest()
        if visit not in self._windows:
            self._windows[visit] = _Window(now_s + self._length_s)
        return self._windows[visit]

    def make_room(self, window: _Window, size: int) -> bool:
        """Return whether so many more bytes may be kept in a window."""
        if not window.is_open or size > self._bytes_left:
            return False
        window.size += size
        self._bytes_left -= size
        return True

    async def notice_writes(self, reads_sent: int) -> bool:
        """Close all windows if anybody has written. Return False if the store does not tell in time.

        Concurrent answers share a read of the mark, provided that it was sent after the first `reads_sent`.
        """
        with trio.move_on_after(_MARK_WAIT_S), suppress(StoreError):
            async with Turn(self._reading):
                if self._last_read <= reads_sent:
                    self._reads_sent += 1
                    mark = await self._in_store(partial(read_mark, _MARK))
                    while mark != self._mark and self._windows:
                        self._close_oldest()
                    self._mark, self._last_read = mark, self._reads_sent
                return True
        return False

    def _close_oldest(self) -> None:
        _, window = self._windows.popitem(last=False)
        window.is_open = False
        self._bytes_left += window.size

    async def _in_store(self, work: Callable[[Store], T]) -> T:
        stores = self._stores
        if stores.is_degraded:
            raise StoreUnavailable(stores.problem)
        return await stores.attempt(stores.main, work) if stores.main.is_shared else work(stores.main)


class SharedLookups:
    """One answer's access to the lookups of the same reader in the same chart."""

    def __init__(self, sharing: LabelSharing, visit: Hashable, reads_sent: int) -> None:
        self._sharing, self._visit, self._reads_sent = sharing, visit, reads_sent
        self._first = sharing.window_of(visit)
        self._may_take: bool | None = None

    def add_results(self, items: Iterable[ExtractedResource]) -> None:
        """Share the records that the answer's own search has found."""
        self._add(self._first, [one for one in items if one.around.get("type") == "searchset"])

    async def records(
        self, keys: Collection[Key], fetch: Callable[[set[Key]], Awaitable[Iterable[ExtractedResource]]]
    ) -> dict[Key, ExtractedResource]:
        """Return those of these records that are shared. Have `fetch` look for the others, and share what it finds."""
        window, taken = self._sharing.window_of(self._visit), dict[Key, ExtractedResource]()
        if not window.records.keys().isdisjoint(keys):
            window = await self._checked_window()
            taken = {key: window.records[key] for key in keys if key in window.records}
        if len(taken) < len(keys):
            self._add(window, await fetch({*keys} - taken.keys()))
        return taken

    async def search(self, key: Hashable, send: Callable[[], Awaitable[Found | Fault]]) -> Found | Fault:
        """Return a search's shared result, waiting for it if it is under way. If there is none, send the search."""
        window = self._sharing.window_of(self._visit)
        if key in window.searches:
            window = await self._checked_window()
        if (earlier := window.searches.get(key)) is not None:
            if not earlier.done.is_set():
                await earlier.done.wait()
            return earlier.result or await send()
        search = window.searches[key] = _Search()
        try:
            found = await send()
            if isinstance(found, Found) and found.may_be_shared and self._add(window, found.items):
                search.result = found
            return found
        finally:
            search.done.set()

    async def _checked_window(self) -> _Window:
        """Return the window to take from, which is an empty one if it cannot be told whether somebody has written."""
        if self._may_take is None:
            self._may_take = await self._sharing.notice_writes(self._reads_sent)
        return self._sharing.window_of(self._visit) if self._may_take else _Window(0, is_open=False)

    def _add(self, window: _Window, items: Iterable[ExtractedResource]) -> bool:
        records = {key_of(one): one for one in items}
        has_room = self._sharing.make_room(window, sum(len(one.data) for one in records.values()))
        if has_room:
            window.records.update(records)
        return has_room

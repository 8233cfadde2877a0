"""Find the merge links that no search can, by watching which Patient resources change on the upstream server.

A retired Patient may name its survivor by identifier only. The survivor then shows no trace of the merge, and few
servers can search for such a link. Two things find it:

- Requests share one search for the Patients of the last moments. Its results only say which Patients to read.
- A sweep in the background goes over all changes, also those of a slow transaction and of a time when the gateway was
  down, and has the custodian service store their links. One of the gateways that share a store runs it.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from math import inf
from pathlib import Path

import msgspec
import structlog
import trio
from cachetools import LRUCache

from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.imported import read_old_file, remove_imported
from p2pledger.gateway.people.merge_links import link_targets
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.matching import search_range
from p2pledger.gateway.single_jobs import run_single
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, Upstream
from p2pledger.primitives.errors import P2PLedgerError, StoreError
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError

_TABLE, _ROW = "positions", b"link sweep"
SWEEP_EVERY_S = 60.0
_OVERLAP_MS, _SWEEP_OVERLAP_MS = 2_000, 60_000
"""How far a search goes back before the last one. A server dates a change when its transaction begins."""
_WAIT_S = 2.0
"""The longest that a request waits for the search. What is left, as during a bulk load, is the sweep's."""
DELAY_MAX_S = 2 * _WAIT_S
"""The longest that a request is held up here: once for the sweeps' position, and once for the search."""
_REFUSALS = (SEARCH_REFUSED, FORBIDDEN_UPSTREAM, NOT_FOUND)
_REFUSED_FOR_S = 600.0
_TARGETS_MAX = 10_000
_log = structlog.get_logger()


class SweepPosition(msgspec.Struct, kw_only=True):
    """How far the sweeps have got."""

    format: str = "p2pledger/links-position/1"
    since_ms: int
    """The next sweep covers the changes from this time on, by the upstream server's clock."""


class ChangedLinks:
    """Knows which Patients have lately been written with a merge link, and whom those links name."""

    def __init__(self, upstream: Upstream, store: Store, fresh_s: float, now_s: Callable[[], float]) -> None:
        """Let one search serve all requests that arrive within `fresh_s` of its start."""
        self._upstream, self._store, self._fresh_s, self._now_s = upstream, store, fresh_s, now_s
        self._linking = LRUCache[tuple[str, str], set[str]](_TARGETS_MAX)
        self._lock, self._searched_s, self._refused_until_s = trio.Lock(), -inf, -inf
        self._since_ms = self._started_ms = int(now_s() * 1000) - _SWEEP_OVERLAP_MS
        self._resume_s = -inf
        """When to try reading the sweeps' position, from which the first search has to begin."""
        self._after_gap_ms = 0
        """Where the newer changes begin, while an incomplete search holds the sweeps' position back."""
        self._found, self._lag_ms = 0, int(upstream.traits.index_lag_s * 1000)

    async def is_offered(self) -> bool:
        """Return whether the server can list the Patients that have changed. Raises RequestError."""
        return await self._first_page(int(self._now_s() * 1000)) is not None

    async def count(self) -> int:
        """Return how many links have been found by now, so that a caller notices a new one."""
        arrived_s = trio.current_time()
        if arrived_s >= max(self._searched_s + self._fresh_s, self._refused_until_s):
            async with self._lock:
                if arrived_s >= max(self._searched_s + self._fresh_s, self._refused_until_s):
                    await self._search_latest()
        return self._found

    async def linking_to(self, names: Iterable[tuple[str, str]]) -> set[str]:
        """Return the ids of the Patients that were seen with a link to one of these names."""
        await self.count()
        return {patient for name in names for patient in self._linking.get(name, ())}

    async def _search_latest(self) -> None:
        """Search, but leave to the sweep what fails, because one search must not close every chart."""
        await self._resume()
        began_s, began_ms = trio.current_time(), int(self._now_s() * 1000)
        try:
            with trio.fail_after(_WAIT_S):
                began_ms, _ = await self._search(self._since_ms, set())
        except RequestError, trio.TooSlowError:
            _log.warning("links_not_followed", reason="the search for changed Patients fails or takes long")
            began_s = trio.current_time() + _WAIT_S  # The requests in the queue must not each wait as long.
        self._searched_s, self._since_ms = began_s, began_ms - _OVERLAP_MS

    async def _resume(self) -> None:
        """Go back once to where the sweeps have got. While the database is down, try that only once a minute."""
        if trio.current_time() >= self._resume_s:
            self._resume_s = trio.current_time() + SWEEP_EVERY_S
            with trio.move_on_after(_WAIT_S), suppress(StoreError):
                self._since_ms, self._resume_s = min(self._since_ms, await self._swept_ms()), inf

    async def _swept_ms(self) -> int:
        """Return where the next sweep begins. Links from before the very first start are left to `gateway enrol`."""
        data = await trio.to_thread.run_sync(self._store.get, _TABLE, _ROW, abandon_on_cancel=True)
        return self._started_ms if data is None else msgspec.json.decode(data, type=SweepPosition).since_ms

    async def sweep_always(self, follow: Callable[[str], Awaitable[object]]) -> None:
        """Call `follow` with the id of each Patient that is written with a merge link, until cancelled."""
        await run_single(self._store, "link sweep", partial(self._sweep_periodically, follow))

    async def _sweep_periodically(self, follow: Callable[[str], Awaitable[object]]) -> None:
        while True:
            try:
                await self.sweep(follow)
            except (RequestError, P2PLedgerError) as error:
                reason = error.fault.text if isinstance(error, RequestError) else str(error)
                _log.warning("links_not_followed", reason=reason)
            await trio.sleep(SWEEP_EVERY_S)

    async def sweep(self, follow: Callable[[str], Awaitable[object]]) -> None:
        """Go over the changes since the last sweep. Raises what `follow` does, RequestError or StoreError."""
        linking = set[str]()
        if trio.current_time() >= self._refused_until_s:
            swept_ms = await self._swept_ms()
            began_ms, is_complete = await self._search(swept_ms, linking)
            if not is_complete and self._after_gap_ms > swept_ms:
                await self._search(self._after_gap_ms, linking)
            for patient in sorted(linking):
                await follow(patient)
            if not is_complete:
                self._after_gap_ms = began_ms - _SWEEP_OVERLAP_MS
                raise RequestError(NO_UPSTREAM)
            position = SweepPosition(since_ms=max(swept_ms, began_ms - _SWEEP_OVERLAP_MS))
            await trio.to_thread.run_sync(self._store.put, _TABLE, {_ROW: msgspec.json.encode(position)})

    async def _search(self, since_ms: int, linking: set[str]) -> tuple[int, bool]:
        """Note the links of the Patients that have changed, and add their ids.

        Return the time up to which the search goes, and whether the server has sent all results.
        The search goes back further by the lag of the server's index, since the last one could not see those changes.
        """
        began_ms, page = int(self._now_s() * 1000), await self._first_page(since_ms - self._lag_ms)
        if page is None:
            self._refused_until_s = trio.current_time() + _REFUSED_FOR_S
            _log.warning("links_not_followed", reason="the upstream server cannot search Patients by _lastUpdated")
            return since_ms, True
        began_ms, is_complete = _instant_ms(page.searched_at) or began_ms, True
        while page is not None:
            linking.update(self._note(page))
            is_complete = is_complete and not page.is_incomplete
            page = await self._upstream.next_page(page)
        return began_ms, is_complete

    async def _first_page(self, since_ms: int) -> ResultPage | None:
        """Return None if the server refuses the search, or ignores its parameter and so lists every Patient."""
        since = datetime.fromtimestamp(since_ms // 1000, UTC)
        try:
            page = await self._upstream.first_page(("Patient",), [("_lastUpdated", f"ge{since:%Y-%m-%dT%H:%M:%SZ}")])
        except RequestError as failure:
            if failure.fault not in _REFUSALS:
                raise
            return None
        times = (
            _instant_ms(one) for item in page.items[:1] for one in values_at(item.resource, ["meta", "lastUpdated"])
        )
        return None if any(one is not None and one < since_ms - _SWEEP_OVERLAP_MS for one in times) else page

    def _note(self, page: ResultPage) -> Iterable[str]:
        for item in (one for one in page.items if one.resource_type == "Patient" and "link" in one.resource):
            patient = str(item.resource.get("id"))
            for target in link_targets(item, self._upstream.base):
                known = self._linking.setdefault(target, set())
                self._found += patient not in known
                known.add(patient)
                yield patient


def import_sweep_position(folder: Path, store: Store) -> None:
    """Move `links.json` into the store. The earliest of all gateways' positions counts, so that no link is missed."""
    path = folder / "links.json"
    if (old := read_old_file(path, SweepPosition)) is not None:
        with store.transaction() as rows:
            data = rows.get(_TABLE, _ROW)
            if data is None or old.since_ms < msgspec.json.decode(data, type=SweepPosition).since_ms:
                rows.put(_TABLE, {_ROW: msgspec.json.encode(old)})
    remove_imported(path)


def _instant_ms(text: object) -> int | None:
    with suppress(RequestError):
        return int(search_range(text)[0]) if isinstance(text, str) else None
    return None

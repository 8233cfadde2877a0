"""Combines one caller's concurrent requests about a patient into one access, as when an application opens a chart.

The patient's log gets one line instead of ten, and the chain is asked once. A lone request is not delayed.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import trio

from p2pledger.gateway.disclosure.decisions import AccessOutcome, Decisions
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.records.chart_index import ChartIndex, IndexEntry

SHARE_S = 0.03
"""For others that are on their way."""
_Key = tuple[bytes, str, bytes | None, bytes]


def _key(requester: Requester, pid: bytes) -> _Key:
    return requester.keys.account, requester.purpose, requester.reason, pid


@dataclass(frozen=True, slots=True)
class Asked:
    """What one request would have the chain decide."""

    index: ChartIndex
    requests: Sequence[Request]
    """For these records alone."""


@dataclass(slots=True, eq=False)
class _Round:
    """Records that are asked for together."""

    entries: list[IndexEntry]
    decided: trio.Event = field(default_factory=trio.Event)
    outcome: AccessOutcome | None = None
    failure: Exception | None = None


class SharedAccesses:
    """Of one gateway."""

    def __init__(self, decisions: Decisions) -> None:
        self._decisions = decisions
        self._coming: Counter[_Key] = Counter()
        self._here: dict[_Key, trio.Event] = {}
        """Set when nobody else is coming."""
        self._rounds: dict[_Key, _Round] = {}

    @contextmanager
    def coming(self, requester: Requester, pid: bytes) -> Iterator[None]:
        """While somebody finds out what to ask for; `on` follows."""
        key = _key(requester, pid)
        self._coming[key] += 1
        try:
            yield
        finally:
            self._coming[key] -= 1
            if not self._coming[key]:
                del self._coming[key]
                self._here.pop(key, trio.Event()).set()

    async def on(self, requester: Requester, chart: Chart, asked: Asked, *, may_wait: bool = True) -> AccessOutcome:
        """Which of these records the chain allows, by their places. Raises what `Decisions.on` does."""
        if not may_wait:
            return await self._decisions.on(requester, asked.requests, may_wait=False)
        key = _key(requester, asked.index.pid)
        found = self._rounds.get(key)
        if found is None:
            found = self._rounds[key] = _Round(list(asked.index.entries))
            await self._decide(key, found, requester, chart, asked)
            first = 0
        else:
            first = len(found.entries)
            found.entries += asked.index.entries
            await found.decided.wait()
        if found.failure is not None:
            raise found.failure
        if found.outcome is None:  # whoever has asked for all of us was cancelled
            return await self.on(requester, chart, asked)
        own = range(first, first + len(asked.index.entries))
        places = frozenset(place - first for place in found.outcome.places if place in own)
        return replace(found.outcome, places=places)

    async def _decide(self, key: _Key, found: _Round, requester: Requester, chart: Chart, asked: Asked) -> None:
        """For whoever has come by then."""
        try:
            if key in self._coming:
                with trio.move_on_after(SHARE_S):
                    await self._here.setdefault(key, trio.Event()).wait()
            del self._rounds[key]
            requests = asked.requests
            if len(found.entries) > len(asked.index.entries):
                index = ChartIndex(asked.index.pid, asked.index.custodian, tuple(found.entries))
                requests = await trio.to_thread.run_sync(chart.plan, requester, index)
            found.outcome = await self._decisions.on(requester, requests)
        except Exception as error:
            found.failure = error
        finally:
            if self._rounds.get(key) is found:
                del self._rounds[key]
            found.decided.set()

"""Combine one caller's concurrent requests about a patient into one access, as when an application opens a chart.

The patient's log gets one line instead of ten, and the chain is asked once. A lone request is not delayed.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import trio

from p2pledger.gateway.disclosure import rounds
from p2pledger.gateway.disclosure.decisions import AccessOutcome, Decisions
from p2pledger.gateway.precheck.chart import Chart, Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.records.chart_index import ChartIndex, IndexEntry

SHARE_S = 0.03
"""How long an access waits for the same caller's other requests that are still being prepared."""
_Key = tuple[bytes, str, bytes | None, bytes, bytes | None]


def _key(requester: Requester, pid: bytes) -> _Key:
    return requester.keys.account, requester.purpose, requester.reason, pid, requester.colleague


@dataclass(frozen=True, slots=True)
class WantedRecords:
    """The records of one request, on which the chain must decide."""

    index: ChartIndex
    requests: Sequence[Request]
    """The access requests to submit if no other request joins this one."""


@dataclass(slots=True, eq=False)
class _Round:
    """The records of the requests that share one access, and the result of that access."""

    entries: list[IndexEntry]
    decided: trio.Event = field(default_factory=trio.Event)
    outcome: AccessOutcome | None = None
    failure: Exception | None = None


class SharedAccesses:
    """Groups a gateway's concurrent requests by reader, purpose and patient."""

    def __init__(self, decisions: Decisions) -> None:
        self._decisions = decisions
        self._preparing: Counter[_Key] = Counter()
        self._all_prepared: dict[_Key, trio.Event] = {}
        """Set once no other request of the group is still being prepared."""
        self._rounds: dict[_Key, _Round] = {}

    @contextmanager
    def preparing(self, requester: Requester, pid: bytes) -> Iterator[None]:
        """Announce a request that is still working out what to ask for, so that others wait for it in `decide`."""
        key = _key(requester, pid)
        self._preparing[key] += 1
        try:
            yield
        finally:
            self._preparing[key] -= 1
            if not self._preparing[key]:
                del self._preparing[key]
                self._all_prepared.pop(key, trio.Event()).set()

    async def decide(
        self, requester: Requester, chart: Chart, wanted: WantedRecords, *, may_wait: bool = True
    ) -> AccessOutcome:
        """Return the positions of the records that the chain allows. Raise what `Decisions.decide` raises."""
        if not may_wait:
            return await self._decisions.decide(requester, wanted.requests, may_wait=False)
        key = _key(requester, wanted.index.pid)
        round_ = self._rounds.get(key)
        if round_ is None:
            round_ = self._rounds[key] = _Round(list(wanted.index.entries))
            await self._decide_round(key, round_, requester, chart, wanted)
            first = 0
        else:
            first = len(round_.entries)
            round_.entries += wanted.index.entries
            rounds.leave()
            await round_.decided.wait()
        if round_.failure is not None:
            raise round_.failure
        if round_.outcome is None:  # The request that was asking for the whole round was cancelled.
            return await self.decide(requester, chart, wanted)
        own = range(first, first + len(wanted.index.entries))
        places = frozenset(place - first for place in round_.outcome.places if place in own)
        return replace(round_.outcome, places=places)

    async def _decide_round(
        self, key: _Key, round_: _Round, requester: Requester, chart: Chart, wanted: WantedRecords
    ) -> None:
        """Wait briefly for other requests to join the round, and then ask the chain about all their records."""
        try:
            if key in self._preparing:
                with trio.move_on_after(SHARE_S):
                    await self._all_prepared.setdefault(key, trio.Event()).wait()
            del self._rounds[key]
            requests = wanted.requests
            if len(round_.entries) > len(wanted.index.entries):
                index = ChartIndex(wanted.index.pid, wanted.index.custodian, tuple(round_.entries))
                requests = await trio.to_thread.run_sync(chart.plan, requester, index)
            round_.outcome = await self._decisions.decide(requester, requests)
        except Exception as error:
            round_.failure = error
        finally:
            if self._rounds.get(key) is round_:
                del self._rounds[key]
            round_.decided.set()

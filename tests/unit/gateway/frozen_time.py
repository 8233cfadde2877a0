"""Stop the clocks for tests that count requests, so that no timeout fires and no cache expires on a slow machine."""

from datetime import UTC, datetime, tzinfo
from time import monotonic
from typing import Any

import pytest
import trio

from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.labels import handles
from p2pledger.gateway.operations import export_jobs
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.people import member_directory
from p2pledger.network.budget import TokenBucket

_MARGIN_S = 20.0
"""A test that sleeps would hang, so it is failed this long before pytest's timeout would end the whole run."""


class FrozenTime(trio.abc.Clock):
    """A clock that moves only if a test sets `now_s`. It also replaces the gateway's waits for time to pass."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, timeout_s: float) -> None:
        self._give_up_at = monotonic() + timeout_s - _MARGIN_S
        self.now_s = 0.0
        self.decision_waits = 0
        """How often the gateway would have waited as long as a decision takes."""
        self._export_ended = trio.Event()
        started, run_export = datetime.now(UTC), Exports._run

        async def count_wait(_: DecisionTiming) -> None:
            self.decision_waits += 1

        async def run_and_signal(*arguments: Any) -> None:
            try:
                await run_export(*arguments)
            finally:
                self._export_ended.set()

        class Calendar(datetime):
            @classmethod
            def now(cls, tz: tzinfo | None = None) -> Any:
                return started

        monkeypatch.setattr(DecisionTiming, "wait", count_wait)
        monkeypatch.setattr(Exports, "_run", run_and_signal)
        # The requests for merged charts would otherwise depend on which of them is exported first.
        monkeypatch.setattr(export_jobs, "_CHARTS_AT_ONCE", 1)
        monkeypatch.setattr(TokenBucket, "spend", lambda *_: 0.0)  # A rate limit would never refill.
        for module in (handles, member_directory):  # They cache by the current month.
            monkeypatch.setattr(module, "datetime", Calendar)

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self.now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        assert monotonic() < self._give_up_at, "the test seems to wait for time to pass, but the clock is frozen"
        return 0.0 if deadline <= self.now_s else 1.0

    async def exports_finished(self) -> None:
        """Wait for the export that was started last, without sending requests."""
        await self._export_ended.wait()
        self._export_ended = trio.Event()

"""Repeat a service's background work, and publish how each job is doing.

`doctor` reads these metrics, so a job that uses `repeat` needs no check and no alert of its own.
"""

import time
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import NoReturn

import structlog
import trio
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from p2pledger.primitives.errors import P2PLedgerError

FAILING_METRIC = "p2pledger_job_failing_seconds"

Work = Callable[[], Awaitable[object]]

_log = structlog.get_logger()


@dataclass(eq=False, slots=True)
class _Job:
    name: str
    succeeded_s: float = 0.0
    failing_since_s: float | None = None


class JobBoard(Collector):
    """The jobs that run in one process. A job that another machine has taken over is no longer listed."""

    def __init__(self) -> None:
        self.jobs: list[_Job] = []

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics. Of several jobs with one name, the worst counts."""
        text = "When the background job in the label `task` last succeeded; 0 if not since the start."
        succeeded = GaugeMetricFamily("p2pledger_job_success_timestamp_seconds", text, labels=["task"])
        text = "For how long every run of the background job in the label `task` has failed."
        failing = GaugeMetricFamily(FAILING_METRIC, text, labels=["task"])
        jobs, now_s = list(self.jobs), time.time()  # The ops port's thread must not see the list change.
        for name in sorted({job.name for job in jobs}):
            named = [job for job in jobs if job.name == name]
            succeeded.add_metric([name], min(job.succeeded_s for job in named))
            failing.add_metric([name], now_s - min(job.failing_since_s or now_s for job in named))
        yield from (succeeded, failing)


current_board: ContextVar[JobBoard] = ContextVar("current_board")
"""The board of the runner under which this task was started."""


async def repeat(
    name: str,
    every_s: float,
    work: Work,
    log_failure: Callable[[str], object] | None = None,
    *,
    fatal: tuple[type[Exception], ...] = (),
) -> NoReturn:
    """Run `work` now, and again `every_s` after each run has ended, until cancelled.

    A failure of ours is logged when it begins or changes its kind, by `log_failure` if the job has a log event of its
    own. Only the errors in `fatal` end the service.
    """
    job, board, failure = _Job(name), current_board.get(JobBoard()), None
    board.jobs.append(job)
    try:
        while True:
            try:
                await work()
                job.succeeded_s, job.failing_since_s, failure = time.time(), None, None
            except fatal:
                raise
            except (P2PLedgerError, trio.TooSlowError) as error:
                if type(error) is not failure:
                    reason = str(error) or "no answer in time"
                    log_failure(reason) if log_failure else _log.warning("job_failed", task=name, reason=reason)
                job.failing_since_s, failure = job.failing_since_s or time.time(), type(error)
            await trio.sleep(every_s)
    finally:
        board.jobs.remove(job)

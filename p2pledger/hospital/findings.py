"""Run `doctor` from the vault service, and publish its findings as one metric, so that one alert covers every check.

It runs as a process of its own: a check that hangs can then be killed, and a long one delays no reader.
"""

import json
import sys
from collections.abc import Iterator

import structlog
import trio
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from p2pledger.home.home import Home
from p2pledger.service.runner import Service

SOON_S = 60.0
"""The pause after the start, while the other services come up, and after a run that has found something."""
_RUN_S_MAX = 180.0

_log = structlog.get_logger()


class FindingsMetric(Collector):
    """The findings of the last run."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}

    def collect(self) -> Iterator[Metric]:
        """Yield the metric. It has no sample before the first run."""
        text = "What `doctor` found wrong in its last run, by the label `check`. The check `doctor` is the run itself."
        metric = GaugeMetricFamily("p2pledger_doctor_findings", text, labels=["check"])
        for check, count in self.counts.items():
            metric.add_metric([check], count)
        yield metric


async def watch_findings(home: Home, service: Service) -> None:
    """Keep the metric up to date, as often as `ops.doctor_every_s` says."""
    metric, every_s = FindingsMetric(), home.config.ops.doctor_every_s

    async def watch() -> None:
        await trio.sleep(min(every_s, SOON_S))
        while True:
            counts, reasons = await _run_doctor(home)
            for reason in reasons if counts != metric.counts else ():
                _log.warning("doctor_finding", reason=reason)
            metric.counts = counts
            await trio.sleep(min(every_s, SOON_S) if reasons else every_s)

    service.runner.registry.register(metric)
    async with service.tasks() as nursery:
        nursery.start_soon(watch)
        await service.until_stopped()


async def _run_doctor(home: Home) -> tuple[dict[str, int], list[str]]:
    """Return the number of findings by check, and their reasons. A run that gives no report is a finding too."""
    where = ["--home", str(home.layout.root), "--organisation-keys", str(home.layout.office)]
    command = [sys.executable, "-m", "p2pledger", "doctor", *where, "--output", "json"]
    try:
        with trio.fail_after(_RUN_S_MAX):
            done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    except (trio.TooSlowError, OSError) as error:
        return {"doctor": 1}, [str(error) or "doctor did not end in time"]
    try:
        report = json.loads(done.stdout)
        return {"doctor": 0} | report["checks"], [one["reason"] for one in report["findings"]]
    except ValueError, KeyError, TypeError:
        return {"doctor": 1}, [f"doctor ended with status {done.returncode} and no report"]

"""Measure what a read through the gateway costs, beside a release that runs at the same time.

Each release runs its own four validators, vault service and gateway, in front of the same demo FHIR server. Two
physicians open each chart, and the chain rests in between, as in a region with a few openings a second. This tree must
show every record that the release shows, unless it labels that as sensitive. With `--excluded-visit`, both sides run
this tree, and the second side's patients have each excluded one visit. This needs Linux and the Git history, but no
Java.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import fmean, median, quantiles

import trio

from bench.baselines.released import CHECKOUT, unpack
from bench.gateway.charts import copies, dated, sensitive_in
from bench.gateway.clients import client
from bench.gateway.exclusions import first_visit
from bench.gateway.hospital import small_server
from bench.gateway.openings import SEARCHES, SMALL_SEARCH, open_chart, records_in, search
from bench.gateway.programs import stop_in_order
from bench.procfs import exact_cpu_s
from bench.progress import ProgressDisplay
from p2pledger.client.concurrency import gather
from p2pledger.demo.r4_server import BASE
from p2pledger.primitives.errors import Unavailable

RELEASES = {"0.2.0": "16bba46", "0.3.0": "7b31eeec", "0.4.0": "fee70294", "0.5.0": "c4a1e3a3"}
_PARTS = ("gateway", "vault service", "four nodes")
_REST_S = {"overlay": 0.5, "vault": 2.5}
"""How long the stores must be unchanged. Validators report their key releases after two seconds."""
_IN_A_ROW = 10


@dataclass(frozen=True)
class Period:
    """A stretch of time, and the CPU milliseconds that each of `_PARTS` has used in it."""

    seconds: float
    cpu_ms: Sequence[float]


@dataclass
class Contender:
    """One release's running hospital, and what has been measured of it."""

    process: trio.Process
    folder: Path
    base: str
    tokens: Sequence[str]
    pids: Sequence[Sequence[int]]
    """The processes of each of `_PARTS`."""
    rests: list[Period] = field(default_factory=list)
    """After each opening. A single short sample of the idle cost would err by more than a read."""
    openings: list[Period] = field(default_factory=list)
    closings: list[Period] = field(default_factory=list)
    transactions: list[int] = field(default_factory=list)
    """Of each opening that showed no sensitive record."""
    added_ms: list[float] = field(default_factory=list)

    @property
    def read_ms(self) -> list[float]:
        """CPU milliseconds per read: of each part, and of the nodes at the end."""
        totals = (*(self._busy_ms(self.openings, part) for part in range(3)), self._busy_ms(self.closings, 2))
        return [total / len(self.openings) / SEARCHES for total in totals]

    @property
    def opening_ms(self) -> list[float]:
        """CPU milliseconds of all parts together, for each opening."""
        return [sum(self._busy_ms([one], part) for part in range(3)) for one in self.openings]

    @property
    def idle(self) -> list[float]:
        """CPU milliseconds per second at rest, of each part."""
        return [median(one.cpu_ms[part] / one.seconds for one in self.rests) for part in range(3)]

    def _busy_ms(self, periods: Sequence[Period], part: int) -> float:
        return sum(one.cpu_ms[part] - self.idle[part] * one.seconds for one in periods)

    @contextmanager
    def measuring(self, periods: list[Period]) -> Iterator[None]:
        """Add the enclosed period to a list."""
        before, began_s = [*map(exact_cpu_s, self.pids)], time.monotonic()
        yield
        used = [1000 * (exact_cpu_s(pids) - early) for pids, early in zip(self.pids, before, strict=True)]
        periods.append(Period(time.monotonic() - began_s, used))

    async def rest(self, seconds: float) -> None:
        """Wait until no node has written to its stores for this long."""
        files, before = [*self.folder.rglob("data.mdb"), *self.folder.rglob("wal")], None
        while before != (before := [path.stat().st_mtime_ns for path in files]):
            await trio.sleep(seconds)

    async def warm_up(self, patient: str) -> None:
        """Sign everybody in by opening a chart that is not measured."""
        for token in self.tokens:
            await open_chart(self.base, token, patient)
        await self.rest(3)

    async def open(self, doctor: int, patient: str, sensitive: set[str], rest_s: float) -> list[str]:
        """Measure one opening, and return the records that it showed."""
        executed = await self._executed()
        with self.measuring(self.openings):
            shown = records_in(await open_chart(self.base, self.tokens[doctor], patient))
            await trio.sleep(1)  # The gateway delivers its access details once a second.
            await self.rest(rest_s)
        if sensitive.isdisjoint(shown):
            self.transactions.append(await self._executed() - executed)
        return shown

    async def time_searches(self, upstream: str, patient: str) -> None:
        """Time a small search in an open chart, alternating with the same search at the FHIR server."""
        async with client(upstream) as direct, client(self.base) as through:
            for number in range(_IN_A_ROW + 1):
                alone, added = [await search(one, SMALL_SEARCH + patient, self.tokens[0]) for one in (direct, through)]
                if number:  # The first pair also connects.
                    self.added_ms.append(1000 * (added.seconds - alone.seconds))
        await self.rest(0.2)

    async def close(self) -> None:
        """Stop the gateway, which closes its leases, and measure what that costs the nodes."""
        gateway, self.pids = self.pids[0][0], [(), *self.pids[1:]]
        with self.measuring(self.closings):
            os.kill(gateway, signal.SIGTERM)
            await self.rest(3)

    async def _executed(self) -> int:
        assert self.process.stdin is not None
        await self.process.stdin.send_all(b"\n")
        return int(float(await _line(self.process)))


@asynccontextmanager
async def contender(source: Path, folder: Path, order: Mapping[str, object]) -> AsyncIterator[Contender]:
    """Run a hospital from the code in `source`."""
    folder.mkdir()
    script = str(Path(__file__).with_name("contender.py"))
    process = await trio.lowlevel.open_process(
        [sys.executable, "-P", "-Wignore::DeprecationWarning", script, json.dumps(order)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(source)},
    )
    try:
        yield Contender(process, folder, **json.loads(await _line(process)))
    finally:
        with trio.CancelScope(shield=True):
            assert process.stdin is not None
            await process.stdin.aclose()
            await process.wait()


async def _line(process: trio.Process) -> bytes:
    assert process.stdout is not None
    line = b""
    while not line.endswith(b"\n"):
        if not (more := await process.stdout.receive_some()):
            raise Unavailable("a hospital has stopped; its error is above")
        line += more
    return line


def _require_alike(before: Sequence[str], after: Sequence[str], sensitive: set[str], excluded: str | None) -> None:
    """Raise Unavailable if the second side lacks a normal record, or else if it shows the excluded visit."""
    if excluded is None and (missing := {*before} - {*after} - sensitive):
        raise Unavailable(f"this tree lacks records that the release shows: {sorted(missing)[:5]}")
    if excluded is not None and not (after and {*after} <= {*before} - {f"Encounter/{excluded}"}):
        raise Unavailable(f"the exclusion of Encounter/{excluded} did not hide that visit, or hid the whole chart")


def table_of(headings: Sequence[str], old: Contender, new: Contender) -> str:
    """Format both sides' figures."""
    lines = [f"{'':58}{headings[0]:>9}{headings[1]:>11}"]

    def row(name: str, before: float, after: float, remark: str = "") -> None:
        lines.append(f"{name:58}{before:9.2f}{after:11.2f}  {remark}".rstrip())

    row("CPU ms per second at rest, left out below", sum(old.idle), sum(new.idle))
    for name, *values in zip((*_PARTS, "four nodes, when the gateway stops"), old.read_ms, new.read_ms, strict=True):
        row(f"CPU ms per read: {name}", values[0], values[1])
    before, after = 1000 / sum(old.read_ms), 1000 / sum(new.read_ms)
    row("reads per CPU second", before, after, f"{after / before:.1f} times")
    ratios = [late / early for early, late in zip(old.opening_ms, new.opening_ms, strict=True)]
    low, middle, high = quantiles(ratios)
    remark = f"median ratio {middle:.2f}, quartiles {low:.2f} and {high:.2f}"
    row("p50 CPU ms per opening", median(old.opening_ms), median(new.opening_ms), remark)
    before, after = median(old.added_ms), median(new.added_ms)
    ratio = f"1/{before / after:.1f}" if after < before else f"{after / before:.1f} times"
    row("p50 ms added to a small search in an open chart", before, after, ratio)
    if new.transactions:
        remark = f"mean of {len(new.transactions)} openings, at most {max(new.transactions)}"
        row(
            "transactions per opening without sensitive records",
            fmean(old.transactions),
            fmean(new.transactions),
            remark,
        )
    return "\n".join(lines)


async def run(given: argparse.Namespace, folder: Path) -> None:
    show, charts = ProgressDisplay(), dict(copies(given.charts + 1))
    (warm, *patients), records = charts, 0
    upstream = await small_server(folder, map(dated, charts.values()))
    files = {name: str(folder / "charts" / f"{number}.json") for number, name in enumerate(charts)}
    order = {"mode": given.mode, "port": upstream.port, "charts": files}
    visits = {name: first_visit(chart) for name, chart in charts.items() if given.excluded_visit}
    if visits:
        order["genesis"] = {"rules": 4}
        source, headings, second = CHECKOUT, ("plain", "excluded"), {**order, "visits": visits}
    else:
        source, headings, second = folder / "release", (given.release, "this tree"), order
        source.mkdir()
        await unpack(source, given.release, RELEASES[given.release])
    try:
        await upstream.start()
        show.step("starting both hospitals")
        async with contender(source, folder / "old", order) as old, contender(CHECKOUT, folder / "new", second) as new:
            for one in old, new:
                await one.warm_up(warm)
            for number, patient in enumerate(patients, start=1):
                show.step(f"opening chart {number} of {len(patients)}")
                sensitive = sensitive_in(charts[patient])
                for doctor in range(2):
                    steps = [partial(one.open, doctor, patient, sensitive, _REST_S[given.mode]) for one in (old, new)]
                    shown = await gather(steps, 2)  # At once, so that the machine is equally fast for both.
                    with old.measuring(old.rests), new.measuring(new.rests):
                        await trio.sleep(2)
                    _require_alike(shown[0], shown[1], sensitive, visits.get(patient))
                    records += len(shown[0])
            show.step("timing single searches")
            for number in range(-(-given.pairs // _IN_A_ROW)):
                for one in old, new:
                    await one.time_searches(upstream.url + BASE, patients[number % len(patients)])
            for one in old, new:
                await one.close()
    finally:
        upstream.kill()
    print(f"{given.mode} mode: {len(new.openings)} openings of {SEARCHES} searches each, with {records} records in all")
    print(table_of(headings, old, new))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.gateway.compare", description=__doc__)
    parser.add_argument("--charts", type=int, default=12, help="number of charts; each is opened twice")
    parser.add_argument("--pairs", type=int, default=240, help="number of single searches to time")
    parser.add_argument("--mode", choices=list(_REST_S), default="overlay")
    parser.add_argument("--release", choices=list(RELEASES), default="0.2.0", help="the release to compare with")
    parser.add_argument("--excluded-visit", action="store_true", help="compare with patients who exclude a visit")
    given = parser.parse_args()
    if min(given.charts, given.pairs) < 1:
        parser.error("--charts and --pairs must be at least 1")
    stop_in_order()
    with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as name:
        try:
            trio.run(run, given, Path(name))
        except Unavailable as error:
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()

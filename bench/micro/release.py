"""Measure the cost of key release for encrypted records, and compare it with the goals.

The cryptography for one record, with 4 and 16 validators, is measured as the median CPU time of many calls in one
thread. The other figures come from four real validators: the CPU time of whole processes, and elapsed time. Elapsed
time is meaningful only on an idle machine, so the load average is printed too.
"""

import argparse
import operator
import os
import tempfile
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from bench.micro.read_setup import ChartReadCost, ReleaseCost, UrgentReadTimes, open_read_setup
from bench.micro.shares import HonestDkg, Row, record_row, record_sealing_rate

RECORDS = 182


@dataclass(frozen=True, slots=True)
class Bound:
    """The goal for one figure."""

    name: str
    unit: str
    is_met: Callable[[float, float], bool]
    """`operator.le` or `operator.ge`."""
    bound: float

    def line(self, value: float) -> str:
        """Format a table row for this measured value."""
        sign = "≤" if self.is_met is operator.le else "≥"
        word = "met" if self.is_met(value, self.bound) else "missed"
        return f"| {self.name} | {value:,.2f} {self.unit} | {sign} {self.bound:g} {self.unit} | {word} |"


CAPSULE = Bound("capsule", "B", operator.le, 200)
SEALING = Bound("encrypting a 1 MiB record with the slower cipher", "MB/s", operator.ge, 50)
READER_4 = Bound("reader, CPU time per record, n = 4", "ms", operator.le, 3)
READER_16 = Bound("reader, CPU time per record, n = 16", "ms", operator.le, 10)
SHARE = Bound("validator, CPU time per key share", "ms", operator.le, 1.2)
VALIDATOR = Bound("validator, CPU time of the whole process per record", "ms", operator.le, 1.2)
CHART_CPU = Bound("chart of 182 records, CPU time of all five processes divided by two cores", "s", operator.le, 1)
CHART_WALL = Bound("chart of 182 records, wall time", "s", operator.le, 1)
FINALITY = Bound("7 records: committing the request ÷ key release and decryption, wall time", "", operator.ge, 1)
PROCESSORS = 2
"""The number of cores on which four validators and a reader must open a chart in time."""


@dataclass(frozen=True, slots=True)
class Figures:
    """All measurements that are compared with goals."""

    four: Row
    sixteen: Row
    sealing: float
    released: ReleaseCost
    opened: ChartReadCost
    allergies: UrgentReadTimes


def judged(figures: Figures) -> Iterable[tuple[Bound, float]]:
    """Yield each goal with its measured value."""
    four, sixteen, opened, allergies = figures.four, figures.sixteen, figures.opened, figures.allergies
    yield CAPSULE, four["capsule, bytes"]
    yield SEALING, figures.sealing
    yield SHARE, four["check and release (validator)"] / 1e3
    yield VALIDATOR, figures.released.whole_s * 1e3
    yield READER_4, four["open (reader)"] / 1e3
    yield READER_16, sixteen["open (reader)"] / 1e3
    yield CHART_CPU, (opened.reader_s + opened.validators_s) / PROCESSORS
    yield CHART_WALL, opened.wall_s
    yield FINALITY, allergies.finality_s / allergies.opening_s


def report(figures: Figures) -> list[str]:
    """Return the lines of the table, followed by the measurements behind its figures."""
    released, opened, allergies = figures.released, figures.opened, figures.allergies
    return [
        "| figure | measured | bound | |",
        "|---|---|---|---|",
        *(bound.line(value) for bound, value in judged(figures)),
        "",
        f"validator, per record: {released.whole_s * 1e3:.2f} ms; key share alone: {released.shares_s * 1e3:.2f} ms",
        f"a chart: four validators {opened.validators_s:.2f} s, reader {opened.reader_s:.2f} s of CPU time",
        f"7 records: receipt after {allergies.finality_s * 1e3:.0f} ms, open {allergies.opening_s * 1e3:.0f} ms later",
    ]


async def _in_the_ward(folder: Path, rounds: int) -> tuple[ReleaseCost, ChartReadCost, UrgentReadTimes]:
    async with open_read_setup(folder) as setup:
        return await setup.release(rounds), await setup.chart(rounds), await setup.allergies(max(10, rounds))


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the benchmark, and print the results with the machine's load average."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro release", description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    rounds: int = parser.parse_args(arguments).rounds
    before = os.getloadavg()[0]
    four, sixteen = [record_row(*HonestDkg(n).long_term(), 50) for n in (4, 16)]
    with tempfile.TemporaryDirectory() as folder:
        found = trio.run(_in_the_ward, Path(folder) / "consortium", rounds)
    lines = report(Figures(four, sixteen, record_sealing_rate(), *found))
    print("\n".join([*lines, f"{os.cpu_count()} cores, load {before:.1f} before, {rounds} rounds"]))

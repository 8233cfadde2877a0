"""Measure the lasting growth of each table of the state store, on a chain whose clock moves.

Accesses expire after about a week, log lines are packed after a day, and the write-ahead log grows until the
buffer's second pass. So the slopes are fitted to the second half of the run. Old blocks are archived, as with
`retention.mib_max = 16`. The transactions include the grants and leases that the mix goes on to end.
"""

import argparse
import gc
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from statistics import linear_regression

from bench import tables
from bench.history import History
from bench.micro.disk import ORGANISATIONS, bytes_on_disk
from bench.population import PlannedTransaction, Population
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.retention import Retention
from p2pledger.home.home import Home
from p2pledger.node.main_loop import GC_YOUNG
from p2pledger.primitives.durations import DAY_MS

BLOCK, STEP = 200, 1_000
"""The transactions in a block, and those between two steps of the clock."""
KEPT_BYTES = 16 << 20
Sizes = dict[str, float]


def grow(folder: Path, workload: str, patients: int, days: int, per_day: int) -> Iterator[Sizes]:
    """Build the chain, and yield the number of transactions and the bytes of each part after every day."""
    cluster = Cluster.create(folder / "consortium", 1, name="Growth")
    (name,) = cluster.names
    home, now_ms = Home.load(cluster.members[name].home, {}), int(cluster.founding.header.time_ms)
    people = Population(cluster.founding, [cluster.wallet(name)], ORGANISATIONS, patients, 1, now_ms, days + 2)
    with History([home.layout.root], BLOCK, lambda: now_ms) as history:

        def commit(planned: Iterable[PlannedTransaction]) -> None:
            deque(history.extend(one.data for one in planned), 0)

        history.keep(Retention(bytes_max=KEPT_BYTES))
        commit(people.registrations())
        began_ms, registered, step = now_ms, history.written, min(STEP, per_day // 4 + 1)
        for day in range(1, days + 1):
            while now_ms < began_ms + day * DAY_MS:
                commit([*people.stock(workload, step, 0.0), *people.plan(workload, step, 0.0)])
                now_ms = began_ms + (history.written - registered) * DAY_MS // per_day
                people.advance_to(now_ms)
            history.idle()
            history.idle()  # This publishes the checkpoint. Until then an older snapshot keeps pages from being reused.
            _pack_lines(history, now_ms)
            files, by_table = bytes_on_disk(home, history.written - registered), history.state.table_bytes()
            whole = files.pop("state")
            yield {**files, **by_table, "free pages": whole - sum(by_table.values()), "state store": whole}


def _pack_lines(history: History, now_ms: int) -> None:
    """Make one pass over the loose lines, as a node does every hour."""
    executor = history.executor
    start: bytes | None = b""
    while executor.logs is not None and start is not None:
        rows: dict[bytes, bytes | None] = {}
        while start is not None and len(rows) < STEP:  # Several steps share a write, to save time.
            packed, start = pack_step(executor.logs, executor.line_rows, start, now_ms)
            rows |= packed
        if rows:
            executor.begin_line_write()
            history.state.write_lines(rows)
            executor.lines_written()


def slopes(days: Sequence[Sizes]) -> tables.Table:
    """Tabulate each part's size and growth in the second half of a run."""
    later = days[len(days) // 2 :]
    millions = [one["transactions"] / 1e6 for one in later]
    rows: list[tuple[str, ...]] = []
    for part in [name for name in later[0] if name != "transactions"]:
        sizes = [one[part] / 1e6 for one in later]
        figures = min(sizes), max(sizes), linear_regression(millions, sizes).slope
        rows.append((part, *(tables.number(one, 0) for one in figures)))
    return ("Second half", "least MB", "most MB", "MB per million transactions"), rows


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro.growth", description=__doc__)
    parser.add_argument("workload", nargs="?", default="regional", choices=("minimal", "health", "regional"))
    parser.add_argument("--patients", type=int, default=30_000)
    parser.add_argument("--days", type=int, default=50)
    parser.add_argument("--per-day", type=int, default=24_000, help="transactions")
    parser.add_argument("--out", type=Path, help="where to build the chain; default: a temporary folder")
    arguments = parser.parse_args(given)
    if arguments.days < 4 or arguments.per_day < 100:
        parser.error("a slope needs at least 4 days of 100 transactions")
    gc.set_threshold(GC_YOUNG, 20, 100)  # as in a node
    days: list[Sizes] = []
    with tempfile.TemporaryDirectory(dir=arguments.out) as folder:
        for sizes in grow(Path(folder), arguments.workload, arguments.patients, arguments.days, arguments.per_day):
            days.append(sizes)
            shown = ", ".join(f"{part} {size / 1e6:.0f}" for part, size in sizes.items() if part != "transactions")
            print(f"day {len(days)}, {sizes['transactions']:,.0f} transactions, MB: {shown}", flush=True)
    print(tables.plain(slopes(days)))


if __name__ == "__main__":
    main()

"""Measure how much disk space a validator's stores need per million transactions.

The chain is built offline in one validator's home, as for a prefilled stage. With more validators only the certificates
grow, by 64 bytes per block for each member of a quorum. The output shows the sizes after each tenth of the run, and
then extrapolates to ten million transactions. The clock stands still and a short run ends while the write-ahead log
still grows, so this overstates the state store; `growth.py` measures its lasting slope.

With --keep-mib, old blocks are archived as the chain grows, as with a node's `retention.mib_max`. With --budget-gb, the
exit status is 1 if the stores and archives together exceed the budget.
"""

import argparse
import gc
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

from bench.history import BLOCK, History
from bench.population import Population
from bench.scenario import Workload
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.retention import Retention
from p2pledger.home.home import Home
from p2pledger.node.main_loop import GC_YOUNG

ORGANISATIONS = 16
TRANSACTIONS_PER_PATIENT = 50
PARTS = ("ledger", "state", "archives")
GOAL = 10_000_000


def grow(
    folder: Path, workload: Workload, transactions: int, block: int, keep_mib: int | None
) -> Iterator[dict[str, float]]:
    """Build the chain, yielding the bytes on disk by part and the transaction count at the start and after
    each tenth.
    """
    cluster = Cluster.create(folder / "consortium", 1, name="Disk")
    (name,) = cluster.names
    home = Home.load(cluster.members[name].home, {})
    now_ms = cluster.founding.header.time_ms
    patients = max(100, transactions // TRANSACTIONS_PER_PATIENT)
    population = Population(cluster.founding, [cluster.wallet(name)], ORGANISATIONS, patients, 1, now_ms)
    with History([home.layout.root], block) as history:
        if keep_mib is not None:
            history.keep(Retention(bytes_max=keep_mib << 20))
        for _ in history.extend(
            one.data for one in chain(population.registrations(), population.stock(workload, transactions, 0.0))
        ):
            pass
        yield bytes_on_disk(home, 0)
        due, first = transactions / 10, history.written
        for written in history.extend(one.data for one in population.plan(workload, transactions, 0.0)):
            if written - first >= due:
                yield bytes_on_disk(home, written - first)
                due += transactions / 10


def bytes_on_disk(home: Home, transactions: int) -> dict[str, float]:
    """Return the allocated size of each part. LMDB's files are sparse, so their length would overstate it."""
    places = (home.ledger, home.state, home.archives)
    files = [[] if place is None or not place.exists() else list(place.iterdir()) for place in places]
    sizes = [sum(path.stat().st_blocks * 512 for path in found) for found in files]
    return {"transactions": transactions, **dict(zip(PARTS, sizes, strict=True))}


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro disk", description=__doc__)
    parser.add_argument("workload", nargs="?", default="health", choices=("minimal", "health"))
    parser.add_argument("--transactions", type=int, default=100_000)
    parser.add_argument("--block", type=int, default=BLOCK, help="transactions per block")
    parser.add_argument("--keep-mib", type=int)
    parser.add_argument("--budget-gb", type=float)
    parser.add_argument("--out", type=Path, help="where to build the chain; default: a temporary folder")
    arguments = parser.parse_args(given)
    gc.set_threshold(GC_YOUNG, 20, 100)  # as in a node
    began_s, rows = time.monotonic(), list[dict[str, float]]()
    with tempfile.TemporaryDirectory(dir=arguments.out) as folder:
        for row in grow(Path(folder), arguments.workload, arguments.transactions, arguments.block, arguments.keep_mib):
            rows.append(row)
            sizes = "  ".join(f"{part} {row[part] / 1e9:7.3f} GB" for part in PARTS)
            print(f"{time.monotonic() - began_s:7.0f} s {row['transactions']:12,.0f} transactions  {sizes}", flush=True)
    first, last = rows[len(rows) // 2 if arguments.keep_mib is not None else 0], rows[-1]
    grown = last["transactions"] - first["transactions"]
    for part in PARTS:
        each = (last[part] - first[part]) / grown
        at_goal = last[part] + each * max(0, GOAL - last["transactions"])
        print(f"{part:8} {each / 1000:6.2f} GB per million transactions, {at_goal / 1e9:6.1f} GB at {GOAL:,}")
    most_gb = max(sum(row[part] for part in PARTS) for row in rows) / 1e9
    print(f"total    {most_gb:6.2f} GB at the peak")
    if arguments.budget_gb is not None and most_gb > arguments.budget_gb:
        raise SystemExit(f"{most_gb:.2f} GB exceeds the budget of {arguments.budget_gb:g} GB")

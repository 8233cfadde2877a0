"""Show where transactions spend their time on the way through four validators.

Each validator records when a transaction reaches its client port, is checked and is sealed into a batch, and when its
block is proposed, prepared, committed and executed. All use the machine's monotonic clock. The output gives the
duration of each step at the validator that received the transaction, and the long jobs that the slowest ones met.
"""

import argparse
import atexit
import json
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

from bench import tables
from bench.pauses import Pause, pauses_table, record_pauses
from bench.progress import ProgressDisplay
from bench.run import start
from bench.scenario import Point, Scenario, Stage
from bench.stats import quantile

FOLDER = "BENCH_TRACE"
"""The environment variable that tells traced validators where to write."""
STEPS = ("port", "checked", "sealed", "proposed", "prepared", "committed", "executed")
AT_START = """
import sys

if "start" in sys.orig_argv:
    from bench.trace import trace_this_process

    trace_this_process()
"""
"""The sitecustomize module that every subprocess imports at startup. It traces only `p2pledger start`."""
Moment = tuple[float, str, str]
"""A trace event: its time, its step, and the transaction or height."""


def trace_this_process() -> None:
    """Make this validator record trace events, and write them to a file when it exits."""
    from p2pledger.engine import proposer
    from p2pledger.engine.dissemination import Dissemination
    from p2pledger.engine.events import BlockExecuted, SignMessage
    from p2pledger.node.driver import Driver

    moments: list[Moment] = []

    def before(owner: object, name: str, seen: Callable[..., Iterator[tuple[str, str]]]) -> None:
        original = getattr(owner, name)

        def noting(*arguments: Any) -> Any:
            moments.extend((time.monotonic(), *one) for one in seen(*arguments))
            return original(*arguments)

        setattr(owner, name, noting)

    def of(step: str, transactions: Sequence[Any]) -> Iterator[tuple[str, str]]:
        return ((step, one.id.hex()) for one in transactions)

    def performed(driver: Driver, effect: object) -> Iterator[tuple[str, str]]:
        if isinstance(effect, SignMessage):
            step = {"PrePrepare": "prepared", "Prepare": "prepared", "Commit": "committed"}
            kind, height = type(effect.message).__name__, getattr(effect.message, "height", None)
            if kind in step:
                yield step[kind], str(height if height is not None else effect.message.header.height)  # type: ignore
        elif isinstance(effect, BlockExecuted):
            yield from (("executed", f"{one.receipt.transaction.hex()} {effect.height}") for one in effect.receipts)

    before(Driver, "submit", lambda driver, job: of("port", job.transactions))
    before(Driver, "hand_in", lambda driver, transactions, answered: of("checked", transactions))
    before(Dissemination, "_seal", lambda batches, transactions: of("sealed", transactions))
    before(proposer, "build", lambda parent, *rest: iter([("proposed", str(parent.height + 1))]))
    before(Driver, "_perform_one", performed)
    path = Path(os.environ[FOLDER], f"{os.getpid()}.json")
    atexit.register(lambda: path.write_text(json.dumps(moments)))
    pauses = record_pauses()
    atexit.register(lambda: path.with_suffix(".pauses").write_text(json.dumps(pauses)))


def steps(traces: Sequence[Sequence[Moment]]) -> list[list[float]]:
    """Return the times of each completely traced transaction, in the order of STEPS."""
    proposed = {what: at for moments in traces for at, step, what in moments if step == "proposed"}
    found = []
    for moments in traces:
        first: dict[tuple[str, str], float] = {}
        blocks: dict[str, str] = {}
        for at, step, what in moments:
            name, _, height = what.partition(" ")
            first.setdefault((step, name), at)
            if height:
                blocks[name] = height
        for transaction, height in blocks.items():
            own = [first.get((step, transaction)) for step in STEPS[:3]]
            block = [proposed.get(height), *(first.get((step, height)) for step in STEPS[4:6])]
            way = [*own, *block, first[STEPS[6], transaction]]
            if None not in way:
                found.append([at for at in way if at is not None])
    return found


def slowest(ways: Sequence[Sequence[float]]) -> list[Sequence[float]]:
    """Return the hundredth of the transactions that took longest."""
    return sorted(ways, key=lambda way: way[0] - way[-1])[: max(1, len(ways) // 100)]


def table(ways: Sequence[Sequence[float]]) -> str:
    """Format the duration of each step, in milliseconds."""
    lines = [f"{len(ways)} transactions          p50 ms   p90 ms   mean of the slowest 1%"]
    pairs = [*zip(range(6), range(1, 7), strict=True), (0, 6)]
    for earlier, later in pairs:
        took = sorted(1000 * (way[later] - way[earlier]) for way in ways)
        tail = fmean(1000 * (way[later] - way[earlier]) for way in slowest(ways))
        name = f"{STEPS[earlier]} to {STEPS[later]}"
        lines.append(f"{name:24} {quantile(took, 0.5):8.1f} {quantile(took, 0.9):8.1f} {tail:8.1f}")
    return "\n".join(lines)


def main() -> None:
    """Run a load with tracing, and print the durations."""
    parser = argparse.ArgumentParser(prog="python -m bench.trace", description=__doc__)
    parser.add_argument("--rate", type=float, default=800.0, help="transactions per second; use about 25%% of the peak")
    parser.add_argument("--seconds", type=float, default=8.0)
    given = parser.parse_args()
    point = Point(name="light", loop="open", rate=given.rate, duration_s=given.seconds)
    scenario = Scenario(name="trace", stages=(Stage(name="traced", points=(point,)),), floor_seconds=0.3)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "sitecustomize.py").write_text(AT_START)
        os.environ["PYTHONPATH"] = os.pathsep.join([name, str(Path(__file__).parents[1])])
        os.environ[FOLDER] = name
        start(scenario, folder / "out", ProgressDisplay())
        ways = steps([json.loads(path.read_text()) for path in folder.glob("*.json")])
        if not ways:
            raise SystemExit("no transaction was traced from start to end")
        pauses = [Pause(*one) for path in folder.glob("*.pauses") for one in json.loads(path.read_text())]
        print(table(ways), tables.plain(pauses_table(pauses, ways, slowest(ways))), sep="\n\n")


if __name__ == "__main__":
    main()

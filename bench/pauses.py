"""Record the occasional long jobs of a traced validator (bench/trace.py), to see which ones slow transactions meet."""

import gc
import threading
import time
from collections.abc import Sequence
from pkgutil import resolve_name
from typing import Any, NamedTuple

from bench import tables
from bench.stats import median

JOBS = {
    "state tree": "engine.executor:Executor._update_tree",
    "state flush": "node.storage.state_store:LmdbStateStore.flush",
    "end of flush": "engine.executor:Executor.flushed",
    "block": "engine.executor:Executor.apply",
    "ledger write": "node.storage.ledger:LmdbLedgerStore.apply",
    "sign floor": "node.storage.sign_floor:SignFloor.raise_to",
    "junk scores": "engine.origin_quota:OriginQuota.judge",
}
LONG_S = 0.005


class Pause(NamedTuple):
    """One job that took at least `LONG_S`."""

    job: str
    began_s: float
    ended_s: float
    cpu_s: float
    is_on_engine_thread: bool


def record_pauses() -> list[Pause]:
    """Make this process append its long jobs and garbage collections to the returned list."""
    pauses: list[Pause] = []
    collection = [0.0, 0.0]

    def note(job: str, began_s: float, cpu_before_s: float) -> None:
        if (ended_s := time.monotonic()) - began_s >= LONG_S:
            is_main = threading.current_thread() is threading.main_thread()
            pauses.append(Pause(job, began_s, ended_s, time.thread_time() - cpu_before_s, is_main))

    def watch(job: str, owner: object, name: str) -> None:
        original = getattr(owner, name)

        def timed(*arguments: Any) -> Any:
            before = time.monotonic(), time.thread_time()
            try:
                return original(*arguments)
            finally:
                note(job, *before)

        setattr(owner, name, timed)

    def on_collection(phase: str, _: object) -> None:
        if phase == "start":
            collection[:] = time.monotonic(), time.thread_time()
        else:
            note("garbage collection", *collection)

    for job, path in JOBS.items():
        owner, _, name = path.rpartition(".")
        watch(job, resolve_name(f"p2pledger.{owner}"), name)
    gc.callbacks.append(on_collection)
    return pauses


def pauses_table(
    pauses: Sequence[Pause], ways: Sequence[Sequence[float]], slowest: Sequence[Sequence[float]]
) -> tables.Table:
    """Tabulate each job, with the share of all and of the slowest transactions that were under way during one."""
    first_s, last_s = min(way[0] for way in ways), max(way[-1] for way in ways)
    during = [one for one in pauses if first_s <= one.began_s <= last_s]
    rows: list[tuple[str, ...]] = []
    for job, is_main in sorted({(one.job, one.is_on_engine_thread) for one in during}):
        own = [one for one in during if (one.job, one.is_on_engine_thread) == (job, is_main)]
        cpu_s = [one.cpu_s for one in own]
        times_s = median([one.ended_s - one.began_s for one in own]), median(cpu_s), max(cpu_s)
        shares = (f"{_share_meeting(own, some):.0%}" for some in (ways, slowest))
        rows.append(
            (job, "engine" if is_main else "other", str(len(own)), *(f"{1000 * s:.1f}" for s in times_s), *shares)
        )
    return ("Long job", "thread", "count", "p50 ms", "p50 CPU ms", "max CPU ms", "met by all", "by the slowest"), rows


def _share_meeting(pauses: Sequence[Pause], ways: Sequence[Sequence[float]]) -> float:
    return sum(any(one.began_s < way[-1] and way[0] < one.ended_s for one in pauses) for way in ways) / len(ways)

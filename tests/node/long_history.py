"""A consortium with a past: log lines that are packed, in blocks that every member has archived."""

import time
from collections import Counter
from pathlib import Path
from random import Random

from bench.history import History
from bench.region import HOUR_MS, Region
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.retention import Retention
from p2pledger.health import state_keys
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.node.home.home import Home
from p2pledger.primitives import limits

BLOCK = 500


def cluster_with_lines(folder: Path, members: int, patients: int, lines: int) -> tuple[Cluster, Counter[bytes]]:
    """Return a cluster that has never run, and the length of each log. The first member has the archives.

    The lines are those of gateways' leases. One patient has a fiftieth of them, and the others are spread at random.
    """
    clock = [time.time_ns() // 1_000_000 - (lines // BLOCK + 400) * HOUR_MS]
    created = create_consortium(
        folder,
        default_members(members),
        name="Region",
        created_ms=clock[0] - 1,
        base_port=0,
        parameters={"timeout_ms": "5000"},
        has_records=False,
        rules=3,
    )
    home = Home.load(created[0].home, {})
    region, chance = Region(home, patients, 1 + patients // 250, lambda: clock[0]), Random(2)
    opened = [region.patients[0]] * (lines // 100) + chance.choices(region.patients, k=lines // 2 - lines // 100)
    chance.shuffle(opened)
    with History([one.home for one in created], BLOCK, lambda: clock[0]) as history:
        history.keep(Retention(age_ms=1))
        for transactions in (region.staffing(), region.enrolment()):
            list(history.extend(transactions))
        for first in range(0, len(opened), BLOCK):
            clock[0] += 2 * HOUR_MS
            for transactions in zip(*(region.lease(one, 1) for one in opened[first : first + BLOCK]), strict=True):
                list(history.extend(transactions))
            if first % (10 * BLOCK) == 0:
                history.idle()
        clock[0] += limits.ACCESS_KEPT_MS + 2 * HOUR_MS
        while history.executor.state.get(state_keys.NEXT_EXPIRY) is not None:
            history.idle()
        for _ in range(2 * limits.PRUNE_DISTANCE_HEIGHTS + 20):
            clock[0] += 1
            history.idle()
        list(history.extend(region.lease(region.patients[0], 1)))
        history.idle()
        _pack(history, clock[0])
    lengths = Counter(patient.did for patient in [*opened, region.patients[0]] * 2)
    return Cluster([Member(one.name, one.home, one) for one in created], home.founding), lengths


def _pack(history: History, now_ms: int) -> None:
    executor, start = history.executor, b""
    while start is not None:
        rows, start = pack_step(executor.logs, executor.line_rows, start, now_ms)
        history.state.write_lines(rows)
        executor.lines_written()
    history.state.settle()

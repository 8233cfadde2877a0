"""A consortium with a past: log lines that are packed, in blocks that every member has archived.

The lines are those of gateways' leases. One patient has a fiftieth of them, and the others are spread at random.
"""

import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from itertools import islice
from multiprocessing import get_context
from pathlib import Path
from random import Random
from unittest.mock import patch

from bench.history import History
from bench.region import HOUR_MS, Region
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.retention import Retention
from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium, default_members
from p2pledger.primitives import limits
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.node.repeated_leases import RepeatedLeases

BLOCK = 500


def cluster_with_lines(folder: Path, members: int, patients: int, lines: int) -> tuple[Cluster, Counter[bytes]]:
    """Return a cluster that has never run, and the length of each log. The first member has the archives."""
    past = _Past(folder, members, patients, lines)
    with past.written() as history:
        list(history.extend(past.region.enrolment()))
        for first in range(0, len(past.opened), BLOCK):
            past.now_ms += 2 * HOUR_MS
            past.lease(history, past.opened[first : first + BLOCK])
            if first % (10 * BLOCK) == 0:
                history.idle()
    return past.cluster, past.lengths


def cluster_with_many_lines(folder: Path, members: int, patients: int, lines: int) -> tuple[Cluster, Counter[bytes]]:
    """Like `cluster_with_lines`, but without a transaction for each line, which would cost ten CPU minutes a million.

    One block writes the logs' heads instead. Certificates, state roots and logs all verify, but executing that block
    again would give another root. Nodes never do, because it is archived.
    """
    past = _Past(folder, members, patients, lines)
    with past.written() as history, ProcessPoolExecutor(mp_context=get_context("spawn")) as workers:
        enrolment, model = past.region.enrolment(), past.region.patients[0]
        list(history.extend(islice(enrolment, 2)))
        past.lease(history, [model])
        lease = map(log.decode_line, log.lines(model.did, history.executor.with_lines(history.executor.state)))
        readers, began_ms = [(one.signing.public, one.did) for one in past.region.physicians], past.now_ms
        past.now_ms += (1 + len(past.opened) // BLOCK) * 2 * HOUR_MS
        longest = past.region.patients[1]  # The model's log has begun already.
        counts = sorted(Counter((longest if one is model else one).did for one in past.opened).items())
        parts = (counts[first : first + BLOCK] for first in range(0, len(counts), BLOCK))
        made = workers.map(RepeatedLeases(*lease, readers, (began_ms, past.now_ms)).logs, parts)
        list(history.extend(enrolment))
        heads = {}
        for some, rows in made:
            heads |= some
            history.state.write_lines(rows)
            history.executor.lines_written()
        with patch.object(type(history.executor.application), "closing_writes", lambda *_: heads):
            history.idle()
        past.lengths.update({pid: 2 * count for pid, count in counts})
    return past.cluster, past.lengths


class _Past:
    def __init__(self, folder: Path, members: int, patients: int, lines: int) -> None:
        self.now_ms = time.time_ns() // 1_000_000 - (lines // BLOCK + 400) * HOUR_MS
        created = create_consortium(
            folder,
            default_members(members),
            name="Region",
            created_ms=self.now_ms - 1,
            base_port=0,
            parameters={"timeout_ms": "5000"},
            has_records=False,
            rules=3,
        )
        home, chance = Home.load(created[0].home, {}), Random(2)
        self.cluster = Cluster([Member(one.name, one.home, one) for one in created], home.founding)
        self.region = Region(home, patients, 1 + patients // 250, lambda: self.now_ms)
        everybody = self.region.patients
        self.opened = [everybody[0]] * (lines // 100) + chance.choices(everybody, k=lines // 2 - lines // 100)
        """The patient of each lease."""
        chance.shuffle(self.opened)
        self.lengths: Counter[bytes] = Counter()

    @contextmanager
    def written(self) -> Iterator[History]:
        """Yield a history with the staff. Then let its accesses expire, archive its blocks and pack its lines."""
        with History(list(self.cluster.homes.values()), BLOCK, lambda: self.now_ms) as history:
            history.keep(Retention(age_ms=1))
            list(history.extend(self.region.staffing()))
            yield history
            self.now_ms += limits.ACCESS_KEPT_MS + 2 * HOUR_MS
            while history.executor.state.get(state_keys.NEXT_EXPIRY) is not None:
                history.idle()
            for _ in range(2 * limits.PRUNE_DISTANCE_HEIGHTS + 20):
                self.now_ms += 1
                history.idle()
            self.lease(history, self.region.patients[:1])
            history.idle()
            _pack(history, self.now_ms)

    def lease(self, history: History, patients: list[PersonKeys]) -> None:
        """Open the patients' leases in one block, and close them in the next."""
        for transactions in zip(*(self.region.lease(one, 1) for one in patients), strict=True):
            list(history.extend(transactions))
        self.lengths.update(one.did for one in patients * 2)


def _pack(history: History, now_ms: int) -> None:
    executor, start = history.executor, b""
    while start is not None:
        rows, start = pack_step(executor.logs, executor.line_rows, start, now_ms)
        history.state.write_lines(rows)
        executor.lines_written()
    history.state.settle()

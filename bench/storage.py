"""Measure what patients and their chart openings leave in a member's stores, and size a region from that.

    python -m bench.storage [--patients N] [--leases N] [--compartments N]

Signed transactions go through the real contracts and LMDB stores, in small blocks, while a simulated clock runs through
a year for each round of leases. A row counts with its key and value, and in the state also with its two hashes in the
tree. "On disk" is the size of the tables' pages. The sizes do not depend on the machine.
"""

import argparse
import sys
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from random import Random

from bench.history import History
from bench.region import HOUR_MS, LEASE_MS, Region
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.lines.store import SHARED
from p2pledger.execution import keys
from p2pledger.health import state_keys
from p2pledger.health.access import leases, log
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.storage.sizes import table_sizes
from p2pledger.node.storage.state_store import LINES, STATE
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.state.buckets import PAIR_BYTES

START_MS = 1_800_000_000_000
YEAR_MS = 365 * 24 * HOUR_MS
BLOCK = 20
PATIENTS_PER_PHYSICIAN = 250
_PER_PERSON = (keys.NONCES, keys.ORIGIN, state_keys.LOG_HEAD, state_keys.PERSON_RATE, state_keys.ORGANISATION_RATE)
"""The counters that an access overwrites. There is one for each person or node, however many accesses they make."""


@dataclass(frozen=True, slots=True)
class Sizes:
    """The measured figures, in bytes unless the name says otherwise."""

    state_per_patient: float
    state_per_patient_on_disk: float
    keys_per_patient: float
    state_per_live_lease: float
    state_per_expired_lease: float
    loose_per_lease: float
    packed_per_lease: float
    packed_per_lease_on_disk: float
    shared_per_physician: float
    blocks_per_lease: float
    """The two transactions with their receipts on disk, until retention archives them."""


def _bytes(rows: Iterable[tuple[bytes, bytes]], each: int = 0) -> int:
    return sum(len(key) + len(value) + each for key, value in rows)


class _Run:
    def __init__(self, home: Home, patients: int) -> None:
        self.now_ms = START_MS
        self.region = Region(home, patients, -(-patients // PATIENTS_PER_PHYSICIAN), lambda: self.now_ms)
        self.history = History([home.layout.root], BLOCK, lambda: self.now_ms)
        self._random = Random(2)

    def commit(self, transactions: Iterable[bytes]) -> None:
        for _ in self.history.extend(transactions):
            self.now_ms += self._random.randrange(1_000)

    def state(self) -> list[tuple[bytes, bytes]]:
        return list(self.history.executor.state.scan(b""))

    def state_without_counters(self) -> int:
        return _bytes((row for row in self.state() if not row[0].startswith(_PER_PERSON)), PAIR_BYTES)

    def lines(self, prefix: bytes = b"") -> int:
        return _bytes(self.history.executor.line_rows.scan(prefix))

    def open_every_chart(self, compartments: int) -> None:
        patients = self._random.sample(self.region.patients, len(self.region.patients))
        for first in range(0, len(patients), BLOCK):
            self.now_ms += self._random.randrange(2 * YEAR_MS * BLOCK // max(BLOCK, len(patients)))
            pairs = [self.region.lease(patient, compartments) for patient in patients[first : first + BLOCK]]
            self.commit(opening for opening, _ in pairs)
            self.now_ms += LEASE_MS
            self.commit(close for _, close in pairs)
        self.history.idle()

    def expire(self) -> None:
        self.now_ms += limits.ACCESS_KEPT_MS + 2 * HOUR_MS
        while self.history.executor.state.get(state_keys.NEXT_EXPIRY) is not None:
            self.history.idle()

    def pack(self) -> None:
        executor = self.history.executor
        assert executor.logs is not None, "a new chain has a line store"
        start: bytes | None = b""
        while start is not None:
            rows, start = pack_step(executor.logs, executor.line_rows, start, self.now_ms)
            self.history.state.write_lines(rows)
            executor.lines_written()
        self.history.state.settle()

    def verify(self, lines_each: int) -> None:
        state = self.history.executor.with_lines(self.history.executor.state)
        for patient in self.region.patients:
            lines = log.check_lines(patient.did, log.lines(patient.did, state), log.head(patient.did, state))
            assert [line.decision for line in lines] == [Code.OK] * lines_each, "every lease was allowed and closed"


def measure(folder: Path, patients: int, rounds: int, compartments: int = leases.WHOLE_CHART) -> Sizes:
    """Build a chain in a new folder, on which each patient's chart is opened `rounds` times, and return its sizes."""
    (member,) = create_consortium(folder, [("Hospital", "hospital")], name="Region", created_ms=START_MS - 1, rules=3)
    home, count = Home.load(member.home, {}), patients * rounds
    run = _Run(home, patients)
    with run.history as history:
        run.commit(run.region.staffing())
        staff = run.state()
        run.commit(run.region.enrolment())
        history.idle()
        enrolled, blocks = run.state_without_counters(), history.block_bytes()
        for _ in range(rounds):
            run.open_every_chart(compartments)
            alive = sum(1 for _ in history.executor.state.scan(state_keys.ACCESS))
            live, loose = run.state_without_counters() - enrolled, run.lines(state_keys.LOG_LINE)
            run.expire()
            run.pack()
        run.verify(2 * rounds)
        end, left, packed, shared = run.state(), run.state_without_counters() - enrolled, run.lines(), run.lines(SHARED)
        blocks = history.block_bytes() - blocks
    tables = {size.part: size.bytes for size in table_sizes(home.state)}
    state = _bytes(end, PAIR_BYTES) - _bytes(staff, PAIR_BYTES)
    return Sizes(
        state_per_patient=state / patients,
        # The tree's own table has a fixed part that would dominate a small run, so scale by the state table's pages.
        state_per_patient_on_disk=state / patients * tables[STATE] / _bytes(end),
        keys_per_patient=(len(end) - len(staff)) / patients,
        state_per_live_lease=live / alive,
        state_per_expired_lease=left / count,
        loose_per_lease=loose / patients,
        packed_per_lease=packed / count,
        packed_per_lease_on_disk=tables[LINES] / count,
        shared_per_physician=shared / len(run.region.physicians),
        blocks_per_lease=blocks / count,
    )


def report(sizes: Sizes, patients: int, yearly: int) -> str:
    """Describe the sizes, and scale them to a region with this many patients and leases a year."""
    alive = yearly * limits.ACCESS_KEPT_MS / YEAR_MS
    return f"""\
state per patient                {sizes.state_per_patient:7.0f} B in {sizes.keys_per_patient:.1f} keys
  on disk                        {sizes.state_per_patient_on_disk:7.0f} B
state per lease until it expires {sizes.state_per_live_lease:7.0f} B
state left by an expired lease   {sizes.state_per_expired_lease:7g} B
lines per lease, before packing  {sizes.loose_per_lease:7.0f} B
lines per lease, packed          {sizes.packed_per_lease:7.0f} B, with {sizes.shared_per_physician:.0f} B per physician
  on disk                        {sizes.packed_per_lease_on_disk:7.0f} B
transactions and receipts        {sizes.blocks_per_lease:7.0f} B per lease on disk

At each member of a region with {patients:,} patients and {yearly:,} leases a year:
state of the patients            {patients * sizes.state_per_patient_on_disk / 1e9:7.1f} GB
leases that have not expired     {alive * sizes.state_per_live_lease / 1e9:7.1f} GB
line store                       {yearly * sizes.packed_per_lease_on_disk / 1e9:7.1f} GB a year
transactions and receipts        {yearly * sizes.blocks_per_lease / 1e9:7.1f} GB a year, until they are archived"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--patients", type=int, default=2_000, help="the patients in the measured chain")
    parser.add_argument("--leases", type=int, default=5, help="the leases for each of them")
    parser.add_argument("--compartments", type=int, default=leases.WHOLE_CHART, help="the kinds of record in a lease")
    parser.add_argument("--region-patients", type=int, default=10_000_000, help="the patients to size a region for")
    parser.add_argument("--region-leases", type=int, default=5_000_000, help="that region's leases a year")
    options = parser.parse_args()
    if min(vars(options).values()) < 1 or options.compartments > leases.WHOLE_CHART:
        parser.error(f"every number must be at least 1, and --compartments at most {leases.WHOLE_CHART}")
    print(f"executing {2 * options.patients * (1 + options.leases):,} transactions", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="storage-") as folder:
        sizes = measure(Path(folder) / "region", options.patients, options.leases, options.compartments)
    print(report(sizes, options.region_patients, options.region_leases))


if __name__ == "__main__":
    main()

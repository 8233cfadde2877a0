"""Measure the vitals gateway: parsing samples from many beds, storing them, and closing each minute.

    python -m bench.micro vitals --beds 2000 --minutes 3

The ledger's share is one transaction per minute and collector, however many beds there are. All samples arrive, and in
order.
"""

import argparse
import resource
import tempfile
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from p2pledger.applications.vitals.collector import Collector
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.observations import observations, proven_minutes
from p2pledger.applications.vitals.samples import read_line
from p2pledger.primitives.crypto import BoxKey

START_S = 1_790_000_000


def second_of(beds: int, second: int) -> list[bytes]:
    """Return one second of input: one line from each bed."""
    time = datetime.fromtimestamp(START_S + second, UTC).isoformat().replace("+00:00", "Z")
    form = '{{"device":"bed-{0}","code":"8867-4","unit":"/min","time":"{1}","value":{2},"sequence":{3}}}'
    return [form.format(bed, time, 60 + (bed * 7 + second) % 40, second).encode() for bed in range(beds)]


def main(arguments: Sequence[str]) -> None:
    """Print the CPU time, memory and storage used."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro vitals")
    parser.add_argument("--beds", type=int, default=2_000)
    parser.add_argument("--minutes", type=int, default=3)
    chosen = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as scratch:
        folder, collector = GatewayFolder(Path(scratch) / "vitals", BoxKey(b"b" * 32)), Collector()
        cpu_s = filing_s = 0.0
        minute_bytes = record_bytes = 0
        for minute in range(chosen.minutes):
            for second in range(60 * minute, 60 * minute + 60):
                lines = second_of(chosen.beds, second)
                began = time.process_time()
                samples = [one for line in lines for one in read_line(line)]
                folder.note(samples)
                collector.add(samples, (START_S + second) * 1000)
                cpu_s += time.process_time() - began
            began = time.process_time()
            now_ms = (START_S + 60 * minute + 60) * 1000
            closed = folder.close(collector.close(now_ms), now_ms)
            cpu_s += time.process_time() - began
            minute_bytes += (Path(scratch) / "vitals" / f"{closed.number}.minute").stat().st_size
            began = time.process_time()
            record_bytes += sum(map(len, observations({"P": list(proven_minutes(closed))})))
            filing_s += time.process_time() - began
    samples_taken = chosen.beds * 60 * chosen.minutes
    days = 24 * 60 / chosen.minutes
    print(f"{chosen.beds} beds, {samples_taken:,} samples in {chosen.minutes} minutes")
    print(f"CPU time: {1e6 * cpu_s / samples_taken:.1f} us per sample, {cpu_s / chosen.minutes / 60:.1%} of one core")
    print(f"converting to records: another {1e6 * filing_s / samples_taken:.1f} us per sample")
    print(f"per bed and day: {minute_bytes * days / chosen.beds / 1e3:,.0f} KB waiting, ", end="")
    print(f"{record_bytes * days / chosen.beds / 1e3:,.0f} KB as records before encryption")
    print(f"memory: {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024:.0f} MB at most")

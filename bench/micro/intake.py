"""Measure the time and memory that `record ingest` needs for a chart that arrives as one very large file.

For each size, a Bundle or NDJSON file is generated, ingested with a real consortium, and deleted.
"""

import argparse
import json
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any, Literal, TypeAlias

import trio

from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.wallet.consents import register_identity
from p2pledger.wallet.keyring import Wallet

Form: TypeAlias = Literal["bundle", "ndjson"]
MEGABYTE = 1_000_000
PATIENT = '{"resourceType":"Patient","id":"ann"}'


@dataclass(frozen=True, slots=True)
class IngestCost:
    """The resources that the ingesting process used for one file."""

    records: int
    wall_s: float
    cpu_s: float
    peak_bytes: int
    """The process's peak resident memory."""


def write_chart(path: Path, form: Form, bytes_min: int) -> int:
    """Write a chart of at least `bytes_min`, in which every tenth record has a 1 MB note. Return the record count."""
    opening, between, closing = ("", "\n", "\n")
    if form == "bundle":
        opening, between, closing = '{"resourceType":"Bundle","type":"collection","entry":[{"resource":', "", "}]}"
        between = '},\n{"resource":'
    with path.open("w", encoding="ascii") as file:
        written = file.write(opening + PATIENT)
        for number, record in enumerate(_records(), start=2):
            written += file.write(between + record)
            if written >= bytes_min:
                file.write(closing)
                return number
    raise AssertionError("there are always more records")


def _records() -> Iterator[str]:
    for number in count():
        record: dict[str, Any] = {
            "resourceType": "Observation",
            "id": f"o{number}",
            "status": "final",
            "subject": {"reference": "Patient/ann"},
            "effectiveDateTime": f"{2000 + number % 25}-{number % 12 + 1:02}-05",
            "code": {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]},
            "valueQuantity": {"value": 50 + number % 60, "unit": "beats/min"},
        }
        if number % 10 == 0:
            record["note"] = [{"text": secrets.token_hex(500_000)}]
        yield json.dumps(record, separators=(",", ":"))


def measure(folder: Path, form: Form, sizes: list[int]) -> Iterator[IngestCost]:
    """Ingest one file of each size in bytes, each for a new patient."""
    with Cluster.create(folder / "consortium") as cluster:
        trio.run(_ready, cluster)
        for size in sizes:
            file, patient = folder / f"chart.{form}", trio.run(_registered, cluster)
            records = write_chart(file, form, size)
            try:
                yield _taken_in(cluster, file, patient, records)
            finally:
                file.unlink()


async def _ready(cluster: Cluster) -> None:
    await cluster.start()
    await cluster.wait_ready()


async def _registered(cluster: Cluster) -> str:
    """Register a new patient, and return the value for `--patient`."""
    hospital = cluster.wallet(cluster.names[0])
    persona = Wallet(secrets.token_bytes(32)).at(hospital.organisation)
    async with open_ledger(cluster.founding, cluster.addresses(), persona.signing) as ledger:
        await ledger.submit(register_identity(persona, "patient"), cosigners=[hospital.account])
    return f"{persona.patient.pid.hex()}:{persona.patient.box.hex()}"


_REPORT_USAGE = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)
"""
"""Runs a command and prints its CPU time and peak memory.

Linux starts a child's peak memory at that of its parent, so the command must be started from a small process.
"""


def _taken_in(cluster: Cluster, file: Path, patient: str, records: int) -> IngestCost:
    home = cluster.homes[cluster.names[0]]
    command = [sys.executable, "-m", "p2pledger", "record", "ingest", "--without-release", str(file)]
    began_s = time.perf_counter()
    launcher = [sys.executable, "-c", _REPORT_USAGE, *command, "--patient", patient, "--home", str(home)]
    cpu_s, peak_kib = subprocess.check_output(launcher).splitlines()[-1].split()
    return IngestCost(records, time.perf_counter() - began_s, float(cpu_s), int(peak_kib) * 1024)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print a line for each file."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro intake", description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[250, 500, 1000])
    parser.add_argument("--form", choices=["bundle", "ndjson"], default="bundle")
    given = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as folder:
        taken = measure(Path(folder), given.form, [size * MEGABYTE for size in given.megabytes])
        for size, one in zip(given.megabytes, taken, strict=True):
            print(
                f"{given.form} of {size} MB, {one.records} records: {one.wall_s:.0f} s, CPU {one.cpu_s:.0f} s = "
                f"{one.cpu_s / size * 1000:.0f} ms per MB, at most {one.peak_bytes / MEGABYTE:.0f} MB of memory",
                flush=True,
            )

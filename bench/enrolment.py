"""Measure `p2pledger gateway enrol` with four real nodes and a vault service: its rate, CPU time and memory.

The upstream server generates its patients on demand, so that it takes little of the machine. Each patient has two
identifiers. Compare the rate with the throughput of health transactions on the same machine.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from bench.gateway.programs import stop_in_order
from bench.procfs import usage
from p2pledger.custodian.patients.merges import UNSENT
from p2pledger.custodian.service.database import open_tables
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import served
from p2pledger.demo.service import vault_service
from p2pledger.gateway.folder import Addresses, create

_SAMPLE_S = 0.25


@dataclass(frozen=True, slots=True)
class SyntheticPatients:
    """A FHIR server that only lists patients."""

    count: int
    duplicate_every: int
    """Every so many patients, one is a duplicate with a link to the patient before it. 0: none."""

    def patient(self, number: int) -> dict[str, Any]:
        found = {
            "resourceType": "Patient",
            "id": f"p{number}",
            "meta": {"versionId": "1", "lastUpdated": "2025-01-01T00:00:00Z"},
            "identifier": [{"system": f"urn:example:{kind}", "value": f"{number:09}"} for kind in ("mrn", "insurance")],
            "name": [{"use": "official", "family": f"Family{number}", "given": ["Alex"]}],
            "birthDate": "1970-01-01",
            "address": [{"line": [f"{number} High Street"], "city": "Town", "postalCode": "12345"}],
        }
        if self.duplicate_every and number % self.duplicate_every == 1:
            found["link"] = [{"type": "replaced-by", "other": {"reference": f"Patient/p{number - 1}"}}]
        return found

    async def search(self, request: Request) -> Response:
        query = request.query_params
        start = int(query.get("start", 0))
        end = start if "_summary" in query else min(start + int(query["_count"]), self.count)
        numbers = [int(one[1:]) for one in query["_id"].split(",")] if "_id" in query else range(start, end)
        has_more = "_id" not in query and start < end < self.count
        links = [{"relation": "next", "url": str(request.url.include_query_params(start=end))}] if has_more else []
        bundle = {"resourceType": "Bundle", "type": "searchset", "total": self.count, "link": links}
        return Response(json.dumps(bundle | {"entry": [{"resource": self.patient(one)} for one in numbers]}))


async def run(given: argparse.Namespace, folder: Path) -> None:
    with Cluster.create(folder / "consortium", rules=given.rules, has_records=False) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        name, patients = cluster.names[0], SyntheticPatients(given.patients, given.duplicate_every)
        layout, wallet = cluster.member(name).layout, cluster.wallet(name)
        async with trio.open_nursery() as nursery:
            upstream = await served(nursery, Starlette(routes=[Route("/Patient", patients.search)]))
            node = cluster.address(name)
            where = Addresses(upstream, upstream, upstream, f"{node.host}:{node.port}={name}", "OFFICE")
            account = create(folder / "gateway", where, layout.genesis.read_bytes(), wallet.organisation)
            with vault_service(cluster, name, f"fhir={account.hex()}") as service:
                settings, office = folder / "gateway" / "gateway.toml", await service.address()
                settings.write_text(settings.read_text().replace("OFFICE", f"{office.host}:{office.port}={name}"))
                others = {"vault service": service.process.pid, "one node": cluster.pids()[name]}
                await measure(folder / "gateway", given.patients, others)
                unsent = open_tables(cluster.member(name).load_home(), wallet.custodian).count(UNSENT)
                print(f"{unsent} merges are still being sent")
            nursery.cancel_scope.cancel()


async def measure(gateway: Path, patients: int, others: Mapping[str, int]) -> None:
    """Run the command, and print what it and the other processes have used."""
    began = time.monotonic()
    with subprocess.Popen([sys.executable, "-m", "p2pledger", "gateway", "enrol", str(gateway)]) as command:
        pids = {"command": command.pid, **others}
        before = {name: found.cpu_s if (found := usage(pid)) else 0.0 for name, pid in pids.items()}
        cpu_s, memory = dict(before), {name: list[int]() for name in pids}
        while command.poll() is None:
            for name, pid in pids.items():
                if (found := usage(pid)) is not None and found.rss_bytes:
                    cpu_s[name] = found.cpu_s
                    memory[name].append(found.rss_bytes)
            await trio.sleep(_SAMPLE_S)
    if command.returncode:
        raise SystemExit(f"gateway enrol ended with status {command.returncode}")
    took_s = time.monotonic() - began
    print(f"{patients:,} patients in {took_s:.1f} s: {patients / took_s:,.0f} per second")
    print(f"{'':16}{'CPU µs per patient':>20}{'peak MiB, first half':>22}{'second half':>13}")
    for name, samples in memory.items():
        first, second = (
            max(half, default=0) / 2**20 for half in (samples[: len(samples) // 2], samples[len(samples) // 2 :])
        )
        print(f"{name:16}{(cpu_s[name] - before[name]) / patients * 1e6:20.0f}{first:22.0f}{second:13.0f}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.enrolment", description=__doc__)
    parser.add_argument("--patients", type=int, default=100_000)
    parser.add_argument("--rules", type=int, choices=(2, 3), default=3, help="the protocol version")
    parser.add_argument("--duplicate-every", type=int, default=0, metavar="N", help="link one in N patients to another")
    given = parser.parse_args()
    stop_in_order()
    with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as folder:
        trio.run(run, given, Path(folder))


if __name__ == "__main__":
    main()

"""Several worker processes behave like one gateway, whichever of them accepts a connection."""

import json
import os
import re
import signal
from pathlib import Path

import pytest
import trio

from bench.gateway.clients import Answer, Ask, client
from bench.gateway.day import Day
from bench.gateway.hospital import Hospital
from p2pledger.gateway.api.affinity import worker_of
from p2pledger.gateway.config import load_config
from p2pledger.health.access.leases import is_close
from tests.processes.hospital.readers import PATIENCE_S, WILL, running

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
SETTINGS = "workers = 3\nlimits.decision_s = 20\nlimits.request_s = 50\n"


async def ask(hospital: Hospital, who: str, path: str, body: object = None) -> Answer:
    """Send a request on a new connection."""
    base, headers = f"{hospital.gateways[0].url}/r4", [("Content-Type", "application/fhir+json")]
    method, data = ("GET", b"") if body is None else ("POST", json.dumps(body).encode())
    async with client(base) as one:
        answer = await one.ask(Ask(path.removeprefix(f"{base}/"), hospital.token(who), method, data, headers))
    assert answer.status < 300, (path, answer.body)
    return answer


async def all_pages(hospital: Hospital, who: str, patient: str) -> list[str]:
    url, found = f"Observation?patient={patient}&_count=1", list[str]()
    while url:
        page = json.loads((await ask(hospital, who, url)).body)
        found += [entry["resource"]["id"] for entry in page["entry"]]
        url = next((link["url"] for link in page["link"] if link["relation"] == "next"), "")
    return sorted(found)


def children(hospital: Hospital) -> list[int]:
    process = hospital.gateways[0].process
    assert process is not None
    parents = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            parents[int(path.parent.name)] = int(path.read_text().rpartition(")")[2].split()[1])
        except OSError:
            continue
    return [pid for pid, parent in parents.items() if parent == process.pid]


async def exit_status(hospital: Hospital, pid: int | None, sent: signal.Signals) -> int:
    """Send a signal to a worker, by default the first, and wait for the gateway to end."""
    process = hospital.gateways[0].process
    assert process is not None
    os.kill(pid or process.pid, sent)
    status = await trio.to_thread.run_sync(process.wait, PATIENCE_S)
    hospital.gateways[0].kill()
    return status


async def test_workers_share_a_port_and_lose_nothing(tmp_path: Path) -> None:
    day, folder = Day(7, 12, 12, 0), tmp_path / "gateway-1"
    chart = max(day.charts.values(), key=lambda one: len(one.visible(WILL, "physician", "Observation")))
    visible, doctors = (
        sorted(chart.visible(WILL, "physician", "Observation")),
        {worker_of(who, 3): who for who in day.staff},
    )
    assert len(doctors) == 3 and len(visible) > 1
    async with running(tmp_path, day, ["overlay"], SETTINGS) as (hospital, ledger):
        for who in [*doctors.values()] * 2:
            assert await all_pages(hospital, who, chart.patient) == visible
        async with client(f"http://{load_config(folder).ops_listen}") as ops:
            assert (await ops.ask(Ask("readyz"))).status == 200
            counts = re.findall(rb"request_seconds_count\{.*\} (.*)", (await ops.ask(Ask("metrics"))).body)
            assert [*map(float, counts)] == [6 * len(visible)]

        job = (await ask(hospital, doctors[1], f"Patient/{chart.patient}/$export?_type=Observation")).headers
        while (status := await ask(hospital, doctors[1], job["content-location"])).status == 202:
            await trio.sleep(0.1)
        exported = await ask(hospital, doctors[1], json.loads(status.body)["output"][0]["url"])
        assert sorted(json.loads(line)["id"] for line in exported.body.splitlines()) == visible

        # A dead worker stops the gateway. Its lease is closed afterwards, although only one worker is left configured.
        assert await exit_status(hospital, children(hospital)[0], signal.SIGKILL) not in (0, 78)
        hospital.gateways[0].command = [*hospital.gateways[0].command, "--set", "workers=1"]
        await hospital.start()
        with trio.fail_after(PATIENCE_S):
            while (closes := sum(map(is_close, (await ledger.log(hospital.people[chart.patient].did)).lines))) < 3:
                await trio.sleep(0.2)
        assert closes == 3, "each reader has had one lease"
        assert await all_pages(hospital, doctors[2], chart.patient) == visible
        assert await exit_status(hospital, None, signal.SIGTERM) == 0

        # The other workers do not outlive the first.
        hospital.gateways[0].command = hospital.gateways[0].command[:-2]
        await hospital.start()
        await ask(hospital, doctors[2], f"Patient/{chart.patient}")
        await exit_status(hospital, None, signal.SIGKILL)
        with trio.fail_after(PATIENCE_S), pytest.raises(OSError):
            while True:
                await (await trio.open_tcp_stream("127.0.0.1", hospital.gateways[0].port)).aclose()
                await trio.sleep(0.05)

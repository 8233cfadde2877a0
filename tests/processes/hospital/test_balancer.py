"""Two gateways that share no database, behind HAProxy, with the settings that the manual gives."""

import json
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from bench.gateway.clients import Ask, Client, client
from bench.gateway.day import Chart, Day
from bench.gateway.hospital import Hospital
from bench.gateway.programs import Program
from p2pledger.demo.gateway import free_port
from tests.processes.hospital.readers import running
from tests.support.guide import Guide

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]

MORE = """
defaults
    mode http
    timeout connect 2s
    timeout client 60s
    timeout server 60s
"""


@asynccontextmanager
async def balancer(folder: Path, port: int, hospital: Hospital) -> AsyncIterator[None]:
    """HAProxy at this port, once it has found the gateways."""
    (text,) = Guide("reference/processes.md").blocks("Run several gateways", "haproxy")
    places = {"bind .*": f"bind 127.0.0.1:{port}"}
    for name, gateway in zip(("one", "two"), hospital.gateways, strict=True):
        places[f"server {name} .*"] = f"server {name} 127.0.0.1:{gateway.port} check"
    for said, here in places.items():
        text, count = re.subn(said, here, text)
        assert count == 1, said
    settings = folder / "haproxy.cfg"
    settings.write_text(MORE + text)
    program = Program("haproxy", ["haproxy", "-f", str(settings)], port, folder / "haproxy.log")
    try:
        await program.start()
        yield
    finally:
        program.kill()


async def works(one: Client, chart: Chart, token: str) -> None:
    """A physician reads records of a chart one by one, and exports it."""

    async def ask(path: str, method: str = "GET", body: object = None, status: int = 200) -> dict[str, str]:
        data = b"" if body is None else json.dumps(body).encode()
        answer = await one.ask(Ask(path, token, method, data))
        assert answer.status == status, (path, answer)
        return answer.headers | {"body": answer.body.decode()}

    found = json.loads((await ask(f"Observation?patient={chart.patient}"))["body"])
    for entry in found["entry"]:
        await ask(f"Observation/{entry['resource']['id']}")
    job = (await ask(f"Patient/{chart.patient}/$export", status=202))["content-location"].rpartition("/r4/")[2]
    with trio.fail_after(60):
        while (await one.ask(Ask(job, token))).status == 202:
            await trio.sleep(0.2)
    for file in json.loads((await ask(job))["body"])["output"]:
        await ask(file["url"].rpartition("/r4/")[2])


async def subscribes(one: Client, patient: str, token: str, told_at: int) -> None:
    """An auditor makes a subscription, finds it and ends it."""
    channel = {"type": "rest-hook", "endpoint": f"http://127.0.0.1:{told_at}/"}
    wanted = {"resourceType": "Subscription", "status": "requested", "reason": "a test", "channel": channel}
    body = json.dumps({**wanted, "criteria": f"AuditEvent?patient={patient}"}).encode()
    made = json.loads((await one.ask(Ask("Subscription", token, "POST", body))).body)
    found = json.loads((await one.ask(Ask("Subscription", token))).body)
    assert [entry["resource"]["id"] for entry in found["entry"]] == [made["id"]]
    for method, status in (("GET", 200), ("DELETE", 204), ("GET", 404)):
        assert (await one.ask(Ask(f"Subscription/{made['id']}", token, method))).status == status


async def test_everybody_stays_at_the_gateway_that_knows_them(tmp_path: Path) -> None:
    """Charts in vaults, exports and subscriptions; when a gateway stops, its people go on at the other one."""
    port, told_at, day = await free_port(), await free_port(), Day(7, 8, 8, 0)
    settings, base = f'subscriptions = ["http://127.0.0.1:{told_at}"]', f"http://127.0.0.1:{port}/r4"
    async with running(tmp_path, day, ("vault", "vault"), settings, base) as (hospital, _):
        await hospital.take_in({name: chart.bundle for name, chart in day.charts.items()})
        people = list(zip(day.staff, day.charts.values(), strict=True))
        hospital.staff({**dict.fromkeys(day.staff, "physician"), "audit-1": "auditor", "audit-2": "auditor"})
        async with balancer(tmp_path, port, hospital), client(base) as one:
            for who, chart in people:
                await works(one, chart, hospital.token(who))
            for who in ("audit-1", "audit-2"):
                await subscribes(one, people[0][1].patient, hospital.token(who), told_at)
            assert all('"/$export/{job}"' in gateway.log.read_text() for gateway in hospital.gateways)
            hospital.gateways[0].kill()
            for who, chart in people:
                await works(one, chart, hospital.token(who))

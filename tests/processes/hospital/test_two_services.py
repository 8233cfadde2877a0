"""No single process closes a hospital: not one of its two vault services, and not any one node (F-72).

After each failure, a doctor who has never signed in reads a chart that nobody has read, so no cache can help.
"""

import os
import signal
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from bench.gateway.clients import Ask, client
from bench.gateway.day import Day
from bench.gateway.hospital import Hospital, made, small_server, standing
from bench.gateway.programs import Program
from bench.gateway.replay import Replay
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES, free_port
from p2pledger.demo.participants import MEMBERS
from p2pledger.gateway.config import FILE
from p2pledger.home.config import ENV_PREFIX
from tests.processes.hospital.readers import WILL

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
PATIENCE_S = 120.0


async def with_second_service(hospital: Hospital) -> Program:
    """Configure a second vault service and the other members' nodes. The gateway lists its own node last."""
    cluster, port = hospital.cluster, await free_port()
    own, *others = cluster.addresses()
    nodes = ",".join(f"{name}={one.host}:{one.port}" for name, one in zip(cluster.names[1:], others, strict=True))
    hospital.vault.environ = {**hospital.vault.environ, f"{ENV_PREFIX}VAULT__NODES": nodes}
    path = hospital.folder / "gateway-1" / FILE
    listed = [f'"{one.host}:{one.port}={one.key.hex()}"' for one in (*others, own)]
    lines = [line for line in path.read_text().splitlines() if not line.startswith("nodes = ")]
    more = f'[ledger]\nnodes = [{", ".join(listed)}]\noffices = ["127.0.0.1:{port}={hospital.member}"]'
    path.write_text("\n".join(lines).replace("[ledger]", more))
    options = ["--instance", "b", "--listen", f"127.0.0.1:{port}", "--ops-listen", "127.0.0.1:0"]
    command = [*hospital.vault.command, *options]
    return replace(hospital.vault, name="vault-b", command=command, port=port, log=hospital.folder / "vault-b.log")


async def fail_in_turn(hospital: Hospital, second: Program, read: Callable[[], Awaitable[None]]) -> None:
    cluster = hospital.cluster
    hospital.vault.kill()
    await read()
    await hospital.vault.start()
    second.pause()
    await read()
    second.go_on()
    for name in (cluster.names[1], hospital.member):
        os.kill(cluster.pids()[name], signal.SIGSTOP)
        await read()
        os.kill(cluster.pids()[name], signal.SIGCONT)
        await cluster.wait_ready(timeout_s=PATIENCE_S)
    cluster.kill(hospital.member)
    hospital.vault.kill()
    await read()


async def test_new_staff_read_new_charts_while_any_service_or_node_is_down(tmp_path: Path) -> None:
    day = Day(7, 5, 5, 0)
    unread = list(zip(day.charts, day.staff, strict=True))
    with Cluster.create(tmp_path / "consortium", MEMBERS, params=RULES) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        upstream = await small_server(tmp_path, (chart.bundle for chart in day.charts.values()))
        with standing(await made(cluster, tmp_path, upstream)) as hospital:
            second = await with_second_service(hospital)
            hospital.staff(dict.fromkeys(day.staff, "physician"))

            async def read() -> None:
                """Wait for an answer that the chain has decided, not the journal."""
                patient, who = unread.pop()
                with trio.fail_after(PATIENCE_S):
                    while True:
                        async with client(f"{hospital.gateways[0].url}/r4") as one:
                            answer = await one.ask(Ask(f"Observation?patient={patient}", hospital.token(who)))
                        print(answer.status, "warning" in answer.headers, round(answer.seconds, 1))
                        assert answer.status in (200, 503), answer
                        if answer.status == 200 and "warning" not in answer.headers:
                            return
                        await trio.sleep(0.5)

            try:
                await hospital.start()
                await second.start()
                account = cluster.wallet(hospital.member).account
                async with open_ledger(cluster.founding, cluster.addresses(), account) as ledger:
                    await hospital.enter(ledger, list(day.charts))
                    await Replay(day, hospital, ledger).decide(dict.fromkeys(day.charts, WILL))
                await fail_in_turn(hospital, second, read)
            finally:
                second.kill()
    assert not unread

"""F-42 by the commands that people type: monitors send, samples become records, and one of them is proven."""

import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.demo.cluster import Cluster
from tests.processes.node.terminal import Terminal

pytestmark = pytest.mark.process

LINE = '{{"device":"bed-1","code":"8867-4","unit":"/min","time":"2026-09-21T14:13:{:02}Z","value":{}}}\n'


@pytest.mark.extended("processes")
async def test_a_sample_from_the_monitor_to_its_proof(consortium: Callable[..., Cluster], tmp_path: Path) -> None:
    """What the gateway has confirmed is there after it was killed."""
    cluster = consortium(4, params={"checkpoint_interval": 2})
    await cluster.start()
    await cluster.wait_ready()
    terminal, hospital = Terminal(cluster, tmp_path), cluster.names[0]
    home = ["--home", cluster.member(hospital).home]
    wallet = tmp_path / "wallet"
    await terminal.types("wallet", "init", wallet, "--no-passphrase")
    pid = await terminal.registers(wallet, hospital)

    await confirmed(terminal, home, [LINE.format(second, 70 + second) for second in range(10)])
    (tmp_path / "more.ndjson").write_text(LINE.format(10, 80) + LINE.format(0, 60).replace("bed-1", "bed-2"))
    taken = await terminal.types("vitals", "take", tmp_path / "more.ndjson", *home)
    assert (taken["samples"], taken["anchors"]) == (2, 1)

    (tmp_path / "beds.csv").write_text("device,patient,from,until\nbed-1,P1,-,-\nbed-2,P2,-,-\n")
    (tmp_path / "patients.csv").write_text(f"P1,{pid}\n")
    tables = ("--beds", tmp_path / "beds.csv", "--patients", tmp_path / "patients.csv")
    (batch,) = await terminal.types("vitals", "file", *tables, "--without-release", *home)
    folder = GatewayFolder(cluster.member(hospital).layout.vitals, cluster.wallet(hospital).custodian.box)
    waiting = [stream.device for number in folder.minutes() for _, stream in folder.minute(number).streams]
    assert waiting == ["bed-2"], "its patient has no chart yet"
    await terminal.types("audit", "export", tmp_path / "anchors.json", "--vitals", *home)
    assert "anchor 1" in [line["what"] for line in await terminal.types("verify", tmp_path / "anchors.json", *home)]
    record, proof = tmp_path / "pulse.json", tmp_path / "pulse.proof"
    await terminal.types("record", "open", f"{batch['batch']}/0", "--to", record, *home)
    await terminal.types("vitals", "prove", record, "--time", "2026-09-21T14:13:05Z", "--to", proof, *home)
    samples = await terminal.types("vitals", "verify", proof, "--chain", cluster.founding.chain.hex())
    assert [row["value"] for row in samples] == [float(70 + second) for second in range(11)]


async def confirmed(terminal: Terminal, home: list[object], lines: list[str]) -> None:
    """Send lines to a gateway, and kill it as soon as it has said that they are safe."""
    command = terminal.command("vitals", "serve", "--listen", "127.0.0.1:0", *home)
    process = await trio.lowlevel.open_process(command, stderr=subprocess.PIPE)
    try:
        assert process.stderr is not None
        said = b""
        with trio.fail_after(60):
            while not said.endswith(b"\n"):
                said += await process.stderr.receive_some()
            stream = await trio.open_tcp_stream("127.0.0.1", int(said.rpartition(b":")[2]))
            async with stream:
                await stream.send_all("".join(lines).encode())
                safe = 0
                while safe < len(lines):
                    safe = json.loads((await stream.receive_some()).splitlines()[-1])["safe"]
    finally:
        process.send_signal(signal.SIGKILL)
        await process.wait()

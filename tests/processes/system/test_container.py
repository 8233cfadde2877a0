"""A node in a container: process 1, with no init before it, in a network that has IPv6 only."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from p2pledger.node.genesis.ceremony import create_consortium
from tests.processes.system.consortium import PATIENCE_S

pytestmark = pytest.mark.system

_CONTAINER = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c")
_NETWORK = "ip link set lo up && ip address del 127.0.0.1/8 dev lo && exec"


def test_a_node_in_a_container_without_ipv4_starts_and_stops(tmp_path: Path) -> None:
    """It listens on every port, and ends with status 0 when it is told to."""
    made = create_consortium(tmp_path / "net", [("Alone", "hospital")], name="Alone", created_ms=1, parameters={})
    config = made[0].home / "config.toml"
    config.write_text(config.read_text().replace('"127.0.0.1:', '"[::1]:'))
    command = f"{_NETWORK} {sys.executable} -m p2pledger start --home {made[0].home}"
    log = tmp_path / "log"
    with log.open("wb") as output, subprocess.Popen([*_CONTAINER, command], stderr=output) as container:
        end = time.monotonic() + PATIENCE_S
        while b"node_started" not in log.read_bytes():
            assert container.poll() is None and time.monotonic() < end, log.read_text()
            time.sleep(0.1)
        (node,) = Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text().split()
        os.kill(int(node), signal.SIGTERM)
        assert container.wait(PATIENCE_S) == 0

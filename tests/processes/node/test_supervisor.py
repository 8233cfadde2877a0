"""What systemd hears from a real daemon."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.node.genesis.ceremony import create_consortium

pytestmark = pytest.mark.process


def test_systemd_hears_that_a_node_serves_lives_and_ends(tmp_path: Path) -> None:
    """Type=notify with a watchdog: ready only once clients can connect, then signs of life, then the end."""
    (made,) = create_consortium(
        tmp_path / "net", [("Alone", "hospital")], name="Alone", created_ms=1, parameters={}, base_port=0
    )
    command = [sys.executable, "-m", "p2pledger", "start", "--home", str(made.home)]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        told = os.environ | {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "600000"}
        with subprocess.Popen(command, env=told, stderr=subprocess.DEVNULL) as node:
            assert systemd.recv(100) == b"READY=1\nWATCHDOG_USEC=600000"
            assert (made.home / "ports.json").exists()
            assert [systemd.recv(100) for _ in range(3)] == [b"WATCHDOG=1"] * 3
            node.send_signal(signal.SIGTERM)
            while (words := systemd.recv(100)) == b"WATCHDOG=1":
                pass
            assert words == b"STOPPING=1"
        assert node.returncode == 0

"""Records what four nodes of release 0.1.0 leave behind, for `test_first_step.py`.

    git worktree add /tmp/released 199cfdd
    python tests/processes/node/record.py /tmp/released

Needs `faketime`: no clock of a later machine may lie before the chain. States are left out, because nodes make them
anew.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from pathlib import Path

from p2pledger.node.storage.environment import compacted

TARGET = Path(__file__).with_name("released.tar.xz").resolve()
HEIGHT = 105
"""From 101 on a chain of rules 1 can adopt others."""
OLD_CLOCK = {
    "LD_PRELOAD": "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "FAKETIME": "-90d",
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    "NO_FAKE_STAT": "1",
}
PARAMETERS = ("heartbeat_ms=250",)


def height(home: Path) -> int:
    """What its node has executed; 0 before it answers."""
    try:
        port = json.loads((home / "ports.json").read_text())["ops"]
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=5) as page:
            found = re.search(r"^p2pledger_execution_height (\d+)", page.read().decode(), re.MULTILINE)
    except OSError, ValueError:
        return 0
    return int(found[1]) if found else 0


def main(checkout: str) -> None:
    environ = {**os.environ, **OLD_CLOCK, "PYTHONPATH": checkout}
    command = [sys.executable, "-m", "p2pledger"]
    with tempfile.TemporaryDirectory() as folder:
        top = Path(folder) / "homes"
        settings = [word for one in PARAMETERS for word in ("--param", one)]
        made = [*command, "consortium", "create", str(top), "--base-port", "0", *settings]
        subprocess.run(made, env=environ, cwd=folder, check=True)
        homes = sorted(path.parent for path in top.glob("*/genesis"))
        nodes = [subprocess.Popen([*command, "start", "--home", str(home)], env=environ, cwd=folder) for home in homes]
        try:
            while min(map(height, homes)) < HEIGHT:
                time.sleep(0.2)
        finally:
            for node in nodes:
                node.send_signal(signal.SIGTERM)
            assert [node.wait() for node in nodes] == [0] * len(nodes)
        with tarfile.open(TARGET, "w:xz", preset=9) as target:
            for home in homes:
                compacted(home / "data" / "ledger")
                for name in ("keys", "node.crt.der", "card.json", "genesis", "sign_floor", "data/ledger/data.mdb"):
                    target.add(home / name, f"{home.name}/{name}")
    print(f"{TARGET.stat().st_size} bytes")


if __name__ == "__main__":
    main(sys.argv[1])

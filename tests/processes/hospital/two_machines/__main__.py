"""Enter private namespaces, and run the scenario there."""

import argparse
import os
import sys
from pathlib import Path

_ISOLATED = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path)
    parser.add_argument("--mode", choices=("overlay", "vault"), default="overlay", help="the gateways' mode")
    parser.add_argument("--rules", type=int, default=4, help="the chain's protocol version")
    parser.add_argument("--lose", choices=("one", "two"), default="two", help="the machine to kill; one has the node")
    options = parser.parse_args()
    if os.getpid() != 1 or "TWO_MACHINES" not in os.environ:
        command = [*_ISOLATED, sys.executable, "-m", __package__, *sys.argv[1:]]
        os.execvpe(command[0], command, {"PATH": os.environ["PATH"], "TWO_MACHINES": "1"})

    from tests.processes.hospital.two_machines.scenario import run

    options.folder.mkdir(0o700, parents=True, exist_ok=True)
    findings = run(options.folder.resolve(), options.mode, options.rules, options.lose)
    sys.exit("\n".join(f"FAILED: {one}" for one in findings) or 0)


main()

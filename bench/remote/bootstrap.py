"""Install p2pledger in a temporary folder on an SSH host, run the agent there, and leave nothing behind.

This file is sent to the host's Python over stdin, followed by one line of JSON settings and a ZIP archive of the code.
It may use only the standard library. It cleans up when stdin closes, so the host is left clean even if the controller
is killed or the connection breaks.
"""

import ctypes
import io
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import zipfile
from contextlib import suppress
from pathlib import Path

_SET_CHILD_SUBREAPER = 36
_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def main() -> int:
    """Install, run the agent, clean up, and return the agent's exit status."""
    if sys.hexversion < 0x030E0000:
        sys.exit(
            f"Python 3.14 or newer is needed, but this is {sys.version.split()[0]}; set `python` in the hosts file"
        )
    settings = json.loads(sys.stdin.buffer.readline())
    archive = sys.stdin.buffer.read(settings["bytes"])
    ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # Adopt the validators if the agent dies.
    for number in _SIGNALS:
        signal.signal(number, lambda *_: sys.exit("stopped by a signal"))
    os.environ.update(settings["environment"])
    parent = os.path.abspath(os.path.expanduser(settings["folder"]))
    try:
        folder = tempfile.mkdtemp(prefix="p2pledger-bench-", dir=parent)
    except OSError as error:
        sys.exit(f"cannot create a folder in {parent}: {error.strerror}; set `folder` in the hosts file")
    try:
        os.chdir(folder)
        os.environ.update(TMPDIR=folder, PYTHONPATH=f"{folder}/code:{folder}/native")
        zipfile.ZipFile(io.BytesIO(archive)).extractall()
        python = _install(settings["packages"]) if settings["install"] else sys.executable
        if subprocess.run([python, "-c", "import p2pledger_native"], capture_output=True, check=False).returncode:
            shutil.rmtree("native", ignore_errors=True)  # It was built for another kind of machine.
        return subprocess.call([python, "-m", "bench.remote.agent"])
    finally:
        for number in _SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        _kill_children()
        shutil.rmtree(folder)


def _install(packages: "list[str]") -> str:
    """Create a virtual environment with the pinned dependencies, and return its Python."""
    python = os.path.abspath("venv/bin/python")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-cache-dir"]
    _run("creating a virtual environment", [sys.executable, "-m", "venv", "venv"])
    _run("installing the dependencies", [*pip, "--require-hashes", "-r", "requirements.txt"])
    if packages:
        _run("installing `packages`", [*pip, "--", *packages])
    return python


def _run(what: str, command: "list[str]") -> None:
    """Run a command, and exit if it fails or if the controller goes away meanwhile."""
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr)
    while process.poll() is None:
        if select.select([0], [], [], 0.1)[0]:  # The controller sends nothing before the agent's greeting but its EOF.
            sys.exit(0)
    if process.returncode:
        sys.exit(f"{what} failed with status {process.returncode}")


def _kill_children() -> None:
    """Kill all descendants. Killing a child makes its own children ours, so repeat until there are none."""
    while children := [int(path.name) for path in Path("/proc").glob("[0-9]*") if _parent_of(path) == os.getpid()]:
        for pid in children:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)


def _parent_of(process: Path) -> int:
    with suppress(OSError, IndexError):
        return int((process / "stat").read_bytes().rpartition(b")")[2].split()[1])
    return 0


if __name__ == "__main__":
    sys.exit(main())

"""Take the released programs from the Git history, and run their commands and scripts."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Lock
from typing import Any

import pytest

from p2pledger.demo.cluster import node_environ

COMMITS = {"0.2.0": "16bba46", "0.3.0": "7b31eeec", "0.4.0": "24707272", "0.5.0": "c4a1e3a3"}
_CHECKOUT = Path(__file__).parents[2]
_SCRIPTS = Path(__file__).with_name("released")


@dataclass(frozen=True)
class Result:
    status: int
    out: str
    err: str

    @property
    def data(self) -> Any:
        """The JSON that a successful run has printed."""
        assert self.status == 0, self.err
        return json.loads(self.out)


class Release:
    """One release. Its commands are forked from one process, because importing it takes longer than most of them."""

    def __init__(self, source: Path, launcher: subprocess.Popen[str]) -> None:
        self.environ = _environ(source)
        self._launcher = launcher
        self._turn = Lock()

    def run(self, *words: object, environ: Mapping[str, str] | None = None) -> Result:
        """Run a command, or the script in `released/` that the first word names."""
        arguments = [str(word) for word in words]
        if arguments[0].endswith(".py"):
            arguments[0] = str(_SCRIPTS / arguments[0])
        with self._turn:
            print(json.dumps([arguments, dict(environ or {})]), file=self._launcher.stdin, flush=True)
            return Result(*json.loads(self._launcher.stdout.readline()))

    def must(self, *words: object) -> Result:
        """Run a command that has to succeed."""
        result = self.run(*words)
        assert result.status == 0, f"{' '.join(map(str, words))}: status {result.status}: {result.err}"
        return result


@contextmanager
def released(name: str, folder: Path) -> Iterator[Release]:
    """Unpack a release into `folder`. Skip the test, saying why, if this checkout lacks the history."""
    source = folder / name
    _unpack(name, source)
    command = [sys.executable, "-P", str(_SCRIPTS / "launcher.py"), str(source)]
    environ = node_environ(_environ(source))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=folder, env=environ, text=True, start_new_session=True, **pipes) as launcher:
        try:
            yield Release(source, launcher)
        finally:
            os.killpg(launcher.pid, signal.SIGKILL)


def require_history(checkout: Path = _CHECKOUT) -> None:
    """Skip the test in a shallow clone or source archive without the releases. Fail if a whole history lacks them."""
    missing = [commit for commit in COMMITS.values() if _git(checkout, "cat-file", "-e", commit).returncode]
    if not missing:
        return
    is_whole = _git(checkout, "rev-parse", "--is-shallow-repository").stdout.strip() == b"false"
    assert not is_whole, f"the Git history has lost the released commits {', '.join(missing)}"
    pytest.skip("RELEASED PROGRAMS WERE NOT TESTED: this checkout lacks their commits; run 'git fetch --unshallow'")


def _unpack(name: str, source: Path) -> None:
    require_history()
    source.mkdir()
    archive = _git(_CHECKOUT, "archive", COMMITS[name], "p2pledger")
    assert archive.returncode == 0, archive.stderr
    subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)


def _git(checkout: Path, *words: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(["git", "--git-dir", checkout / ".git", *words], capture_output=True, check=False)


def _environ(source: Path) -> dict[str, str]:
    """Select a release's source, without today's Rust extension or the user's cached epochs."""
    return {
        "PYTHONPATH": str(source),
        "PYTHONSAFEPATH": "1",
        "PYTHONDONTWRITEBYTECODE": "",
        "P2PLEDGER_NATIVE": "off",
        "XDG_DATA_HOME": str(source / "data"),
        "NO_COLOR": "1",
    }

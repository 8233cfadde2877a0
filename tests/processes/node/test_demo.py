"""The demonstration as a newcomer runs it: its exit status tells, and it leaves nothing behind."""

import os
import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.demo.search import files_with, memory_has
from tests.processes.node.processes import processes_of

pytestmark = pytest.mark.process

KEPT = (
    "he tries the paper consent, which is still in force: DENIED(E_OBJECTION)",
    "7 records are decrypted; they match the hash on the ledger",
    "an eighth record: the hospital's vault refuses (E_SCOPE)",
    "the nodes refuse their key shares too (E_EXPIRED)",
    "the new wallet decrypts all 182 old records",
    "no trace of it in any node's directory, backup or wallet",
    "6 pairs of shares tried",
    "4 triples tried",
)
"""What must be in the story, in its words."""
WITHOUT_EXTRAS = """
import runpy, sys
sys.modules.update(dict.fromkeys(["anycorn", "httpx2", "starlette", "paho", "hypothesis", "pytest"]))
runpy.run_module("p2pledger", run_name="__main__")
"""
DEMO = [sys.executable, "-c", WITHOUT_EXTRAS, "demo"]
"""As `make demo` has it: what only extras and tests install cannot be imported."""


def test_the_demonstration_keeps_all_its_promises_and_cleans_up(tmp_path: Path) -> None:
    """One command, real processes, every claim checked, status 0, no process or file left. F-01: a request, its answer,
    and the records; F-10: stolen homes are combined, and searched, with the memory of the nodes, for the secret."""
    environ = {**os.environ, "TMPDIR": str(tmp_path), "NO_COLOR": "1"}
    done = subprocess.run(DEMO, env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4_000:] + done.stderr[-2_000:]
    assert "checks passed" in done.stdout
    for promise in KEPT:
        assert promise in done.stdout, promise
    assert list(tmp_path.iterdir()) == []
    assert processes_of(tmp_path) == []


@pytest.mark.parametrize(
    ("profile", "kept"),
    [
        ("audit", "the log has both requests"),
        ("trial", "a report that switches an outcome is detected"),
        ("drug", "sees at once where the remaining packages are"),
    ],
)
@pytest.mark.extended("processes")
def test_each_first_project_runs_alone(profile: str, kept: str) -> None:
    """F-74: without vaults and joint keys, by the commands that people type. F-50 to F-54 are shown by the trial, F-60
    to F-63 by the medicines."""
    command = [*DEMO, "--profile", profile]
    done = subprocess.run(command, env={**os.environ, "NO_COLOR": "1"}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4_000:] + done.stderr[-2_000:]
    assert kept in done.stdout and "checks passed" in done.stdout


def test_the_search_finds_what_is_there(tmp_path: Path) -> None:
    """Else it would be no proof that it finds nothing: bytes in a file, and in the memory of another process."""
    there, elsewhere = secrets.token_bytes(32), secrets.token_bytes(32)
    (tmp_path / "deep").mkdir()
    (tmp_path / "empty").touch()
    (tmp_path / "deep" / "file").write_bytes(bytes(70_000) + there + bytes(5))
    assert files_with([tmp_path], [elsewhere, there]) == {tmp_path / "deep" / "file"}
    assert files_with([tmp_path], [elsewhere]) == set()

    holder = "import sys; held = sys.stdin.buffer.read(32); print('.', flush=True); sys.stdin.buffer.read(1)"
    with subprocess.Popen([sys.executable, "-c", holder], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(there)
        process.stdin.flush()
        process.stdout.readline()
        assert memory_has(process.pid, [elsewhere, there]) == [False, True]
        process.stdin.close()

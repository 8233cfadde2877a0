"""The short form of `make chaos`: two faults together while a member joins."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system


def test_nothing_is_lost_while_members_change_and_machines_fail() -> None:
    """One validator is killed and another hears badly; every acknowledged transaction is in all five ledgers."""
    command = [sys.executable, "-m", "p2pledger", "chaos", "--seed", "274", "--minutes", "0.05"]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Hill Clinic joined" in done.stdout

"""No order of maintenance procedures loses a record, a log line, a restriction or an erasure."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.generated.maintenance.__main__ import describe, summarise
from tests.generated.maintenance.failures import FAILURES
from tests.generated.maintenance.procedures import PROCEDURES
from tests.generated.maintenance.sequence import Outcome


def run_sequences(*options):
    """Run sequences in a new interpreter, because they fork it and change its timers. Return the exit status."""
    command = [sys.executable, "-m", "tests.generated.maintenance", *options]
    return subprocess.run(command, cwd=Path(__file__).parents[3], check=False).returncode


@pytest.mark.extended("orders")
@pytest.mark.timeout(1_800)
def test_the_short_run_passes():
    assert run_sequences("--seeds", "3,0,1") == 0, "the output has the failed sequences"


@pytest.mark.extended("orders-long")
@pytest.mark.timeout(7 * 3_600)
def test_the_long_run_passes_and_every_procedure_succeeds_in_it():
    assert run_sequences() == 0, "the output has the failed sequences, or the procedures"


def test_a_long_run_fails_if_a_procedure_was_always_refused(capsys):
    steps = [f"{name}:city" for name in PROCEDURES | FAILURES]
    refused = Outcome(0, steps, [(steps.index("leave:city"), "too few shares")])
    assert summarise([refused], is_long=False) == 0
    assert summarise([refused, Outcome(1, ["leave:agency"])], is_long=True) == 0
    assert summarise([refused], is_long=True) == 1
    assert "never succeeded: leave\n" in capsys.readouterr().out


def test_a_failure_fails_the_run_and_says_how_to_repeat_it():
    failed = Outcome(7, ["block:p1", "restore:city"], failure="the block is ignored")
    assert summarise([Outcome(0), failed], is_long=False) == 1
    assert "python -m tests.generated.maintenance --seeds 7 --steps 'block:p1,restore:city'" in describe(failed)

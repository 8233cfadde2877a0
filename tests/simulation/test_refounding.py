"""Whole nodes in real homes, whose members change or are lost."""

import subprocess
import sys

import pytest

from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow


def told(program: str, seed: int) -> str:
    """What it prints; the same command replays the seed."""
    command = [sys.executable, "-m", f"tests.simulation.{program}", str(seed)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("seed", one_in(3, [1, 2, 3]))
def test_nothing_promised_is_lost_and_no_second_chain_is_followed(seed: int) -> None:
    """L1 to L5: homes burn at any moment, the others refound, clients follow, and forks are refused."""
    assert "promises kept" in told("refounded", seed)


@pytest.mark.long
def test_four_become_seven_and_four_again_under_load() -> None:
    """F-70: a dead member and the primary are among those who leave, and no patient's registration is lost."""
    assert "through 4 epochs" in told("changing", 1)

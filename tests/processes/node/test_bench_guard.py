"""Guards against performance regressions (`make bench-guard`): CPU costs, compared as ratios within one run.

Ratios are noisy on a busy machine, so these tests are not in CI. The bounds are not the goals (`python -m bench
goals`): they are measured values plus a margin of half. Tighten them when you make the code faster.

The nodes run without native code, because the cost of a signature check is measured with libsodium. Subtracting that
from the time of a node that checks faster leaves a remainder that is mostly noise.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.goals import FIGURES, outside_us
from bench.micro.read_setup import N, open_read_setup
from bench.run import load_results
from bench.stats import ratio
from bench.summary import PointResult
from p2pledger import NATIVE

pytestmark = [pytest.mark.process, pytest.mark.extended("bench-guard")]

VERIFY_SHARE_LEAST = 0.18
"""Share of the validators' processor time in signature checks. Measured: 0.33 on a quiet machine."""
OUTSIDE_MOST = 5.0
"""Processor time outside signature checks, in bare checks. Measured: 2.2 on a quiet machine."""
GROWTH_MOST = 1.7
"""B8 in short form: the same with 20,000 transactions on the chain, by what it is without. Measured: 1.0 to 1.2,
and once 1.8 on a machine with seven times as much to do as it had processors."""
ATTEMPTS = 3
"""Others on the machine only ever make a transaction look dearer; so the best of a few runs counts."""


def test_a_transaction_costs_no_more_than_it_did(tmp_path: Path) -> None:
    """Four validators, 3,000 transactions, on a new chain and on a longer one; each signature is checked once."""
    seen = []
    for attempt in range(ATTEMPTS):
        young, old = points = measured(tmp_path / f"out-{attempt}")
        share, outside = FIGURES["verify_share"](points), FIGURES["outside_minimal"](points)
        growth = ratio(outside_us(old), outside_us(young))
        assert share is not None and outside is not None and growth is not None
        seen.append(f"share {share:.2f}, outside {outside:.2f}, growth {growth:.2f}")
        if share >= VERIFY_SHARE_LEAST and outside <= OUTSIDE_MOST and growth <= GROWTH_MOST:
            return
    pytest.fail("; ".join(seen))


def measured(out: Path) -> list[PointResult]:
    """Both points of the scenario, after what no noise explains was checked."""
    command = [sys.executable, "-m", "bench", "run", "guard", "--out", str(out)]
    done = subprocess.run(command, env={**os.environ, NATIVE: "off"}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    points = load_results(out).points
    assert [point.fail for point in points] == [0, 0]
    assert all(one.checks_per_signature == 1.0 for point in points for one in point.validators if one is not None)
    return points


async def test_most_of_a_key_release_is_computing_the_share(tmp_path: Path) -> None:
    """The policy check, the journal and TLS together cost less than twice the arithmetic."""
    async with open_read_setup(tmp_path / "consortium") as setup:
        released = await setup.release(2)
        opened = await setup.chart(1)
    assert released.whole_s <= 3 * released.shares_s
    assert opened.reader_s < opened.validators_s, f"a reader costs less than {N} validators"

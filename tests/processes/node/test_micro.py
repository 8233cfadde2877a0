"""Run the microbenchmarks that need real processes once each. No test here judges a time."""

from pathlib import Path

import pytest

from bench.micro import intake
from bench.micro.port import measure
from bench.micro.read_setup import open_read_setup
from p2pledger.primitives import limits

pytestmark = pytest.mark.process


@pytest.mark.extended("processes")
async def test_the_release_benchmark_reads_a_chart_and_seven_allergies(tmp_path: Path) -> None:
    """Every step is measured. test_bench_guard.py compares the measurements, on a quiet machine."""
    async with open_read_setup(tmp_path / "consortium") as setup:
        assert len(setup.index.refs) == 182
        released = await setup.release(2)
        opened = await setup.chart(1)
        allergies = await setup.allergies(1)
    assert 0 < released.shares_s <= released.whole_s
    assert min(opened.reader_s, opened.validators_s) > 0
    assert min(allergies.finality_s, allergies.opening_s) > 0


def test_the_cost_of_the_client_port_is_measured_on_transactions_that_all_succeed(tmp_path: Path) -> None:
    """`python -m bench.micro port`, shortly: a node, its engine and a client, and no figure is held against a time."""
    assert all(spent_us > 0 for spent_us in measure(tmp_path, 1_500))


@pytest.mark.extended("processes")
def test_a_large_file_is_taken_in_with_little_memory(tmp_path: Path) -> None:
    """`python -m bench.micro intake`, shortly: the chart fills more than one batch, each as large as can be."""
    (taken,) = intake.measure(tmp_path, "ndjson", [limits.FHIR_FILE_BYTES_MAX + intake.MEGABYTE])
    assert taken.records > 600 and taken.peak_bytes < 300 * intake.MEGABYTE

"""A run's memory must not grow with the number of copies that the nodes make of a liar's junk."""

import tracemalloc

import pytest

from p2pledger.primitives import limits
from p2pledger.sim import Plan

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_a_batch_of_junk_is_kept_only_a_few_times():
    world = Plan(1, 7, liars={3: "Junker"}, workload="clinic").world()
    tracemalloc.start()
    try:
        world.run_until(2_000)
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    copies = kept / (world.adversaries[3].sealed * limits.BATCH_BYTES_MAX)
    assert copies < 8
    assert any("BATCH-PUSH with 9" in line and "to nodes 0" in line for line in world.timeline.lines())

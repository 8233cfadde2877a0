"""The soak's verdict: only private memory counts, and only once the caches have been full."""

import pytest

from p2pledger.engine.origin_quota import DECIDED_REMEMBERED
from p2pledger.node.storage.write_buffer import TURN
from p2pledger.primitives.limits import CHECKPOINT_TRANSACTIONS
from p2pledger.state.memory import DERIVED_MAX, REMEMBERED_MAX
from tests.processes.soak.run import PATIENTS, TRANSACTIONS, WARM_UP, Sample, growth_mib, report


def run(transactions, leak_mib):
    """Caches fill during the warm-up, and the mapped pages never stop growing."""
    counts = range(0, transactions + 1, 10_000)
    return [Sample(count, min(count, WARM_UP) / 5_000 + leak_mib * count / 1e6, count / 1_000) for count in counts]


def test_a_leak_in_one_node_is_told_from_caches_and_mapped_pages():
    flat, leaking = run(TRANSACTIONS, 0), run(TRANSACTIONS, 30)
    assert (growth_mib(flat), growth_mib(leaking)) == pytest.approx((0, 30))
    assert (report({"a": flat}), report({"a": flat, "b": leaking})) == (0, 1)


def test_a_short_run_does_not_pass():
    assert report({"a": run(WARM_UP + 100_000, 0)}) == 2


def test_the_warm_up_is_long_enough_for_the_caches():
    assert max(REMEMBERED_MAX, DERIVED_MAX, DECIDED_REMEMBERED) < PATIENTS
    assert 2 * PATIENTS + TURN * CHECKPOINT_TRANSACTIONS <= WARM_UP

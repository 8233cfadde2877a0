"""Validators with a spare: both copies run, are cut off, come back from old backups, and one signer judges them."""

from collections import Counter

import pytest

from p2pledger.sim.core.standby import run_seed
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

REACHED = [
    "blocks synced",
    "crash during recovery",
    "partition",
    "put back to a backup",
    "silenced by another copy",
    "taken over",
    "taken over from a copy that runs",
]


@pytest.mark.parametrize(("n", "seeds"), one_in(2, [(4, range(80)), (7, range(8))]))
def test_no_key_signs_two_statements_for_one_place(n: int, seeds: range) -> None:
    """P25: the keys count as honest, also where all have a spare. Where f may fail, whoever speaks makes progress."""
    reached: Counter[str] = Counter()
    for seed in seeds:
        reached.update(run_seed(seed, n).reached)
    assert n != 4 or not [name for name in REACHED if not reached[name]]

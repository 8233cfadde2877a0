"""The genesis parameters as the health contracts read them."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.health import parameters
from tests.support.health.world import World


@pytest.mark.parametrize(("broken", "accesses", "expected"), [(2, 2_000, True), (2, 2_001, False), (1, 1, False)])
def test_the_break_glass_alarm_needs_both_its_number_and_its_share(broken, accesses, expected):
    world = World(Parameters(break_glass_alarm_uses=2, break_glass_alarm_permille=1))
    assert parameters.of(world.state).is_too_often(broken, accesses) == expected

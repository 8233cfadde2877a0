"""A deadline that is moved; on a clock that jumps."""

import math

import pytest
import trio
from trio.testing import MockClock

from p2pledger.network.deadline import MovableDeadline


@pytest.mark.parametrize(
    ("first", "moves", "rings_at"),
    [(10, [], 10), (10, [20], 20), (10, [5], 5), (math.inf, [7], 7), (10, [math.inf, 30], 30), (10, [40, 12], 12)],
)
async def test_it_rings_at_the_moment_that_was_set_last(
    autojump_clock: MockClock, nursery: trio.Nursery, first: float, moves: list[float], rings_at: float
) -> None:
    """Whether that is earlier or later than the one it waits for."""
    alarm = MovableDeadline(first)

    async def move() -> None:
        for at in moves:
            await trio.sleep(2)
            alarm.set(at)

    nursery.start_soon(move)
    await alarm.wait()
    assert trio.current_time() == rings_at

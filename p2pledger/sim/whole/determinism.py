"""Run a trio program deterministically from a seed. This is the only module that uses trio's private hooks.

Trio runs each batch of ready tasks in random order. Its private deterministic mode consists of a flag
(`_ALLOW_DETERMINISTIC_SCHEDULING`, meant for Hypothesis) that sorts a batch before shuffling it, and the unseeded
generator that shuffles (`_r`). Before the first run, a small program checks that task order follows the seed. A trio
release that changes these hooks therefore fails here with a clear message, instead of producing seeds that do not
replay.

The program must not use threads or real sockets: while it waits for one, all tasks are blocked and the virtual clock
jumps ahead.
"""

import gc
from collections.abc import Awaitable, Callable
from functools import cache
from random import Random
from typing import TypeVar

import trio
from trio._core import _run as hooks
from trio.testing import MockClock

T = TypeVar("T")

FLAG = "_ALLOW_DETERMINISTIC_SCHEDULING"
GENERATOR = "_r"


class NotDeterministic(AssertionError):
    """Trio's scheduler does not behave as this module expects, so failures could not be replayed."""


def run(seed: int, main: Callable[[], Awaitable[T]]) -> T:
    """Run `main` with a virtual clock that starts at 0 and jumps ahead when all tasks are idle. Return its result.

    The same seed gives the same task order in every process. Raises NotDeterministic, or whatever `main` raises.
    """
    _check_trio()
    return _run(seed, main)


def _run(seed: int, main: Callable[[], Awaitable[T]]) -> T:
    allowed, state, collects = getattr(hooks, FLAG), hooks._r.getstate(), gc.isenabled()
    setattr(hooks, FLAG, True)
    hooks._r.seed(seed)
    gc.disable()  # a collection can finalise a generator, and happens at a different point in each process
    try:
        return trio.run(main, clock=MockClock(rate=0.0, autojump_threshold=0.0))
    finally:
        setattr(hooks, FLAG, allowed)
        hooks._r.setstate(state)
        if collects:
            gc.enable()


@cache
def _check_trio() -> None:
    """Check that the order of twelve racing tasks depends on the seed and on nothing else."""
    missing = [name for name in (FLAG, GENERATOR) if not hasattr(hooks, name)]
    if missing or not isinstance(hooks._r, Random):
        raise NotDeterministic(f"trio {trio.__version__} has no {' and no '.join(missing) or 'Random _r'} any more")
    orders = [_run(seed, _race) for seed in (1, 1, 2, 3)]
    if orders[0] != orders[1] or len({tuple(order) for order in orders}) < 3:
        raise NotDeterministic(f"trio {trio.__version__} does not schedule by the seed of its `_r`: {orders}")


async def _race() -> list[int]:
    order: list[int] = []

    async def step(number: int) -> None:
        await trio.sleep(3_600)
        order.append(number)

    async with trio.open_nursery() as nursery:
        for number in range(12):
            nursery.start_soon(step, number)
    return order

"""Run the steps of one request side by side, with the results and errors that they would have one after the other."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import trio

T = TypeVar("T")


async def gather(steps: Sequence[Callable[[], Awaitable[T]]], at_once: int) -> list[T]:
    """Return the steps' results in order. The first error cancels the others, and is raised without a group."""
    if len(steps) == 1:
        return [await steps[0]()]
    waiting, results, failures = enumerate(steps), dict[int, T](), list[Exception]()

    async def work() -> None:
        try:
            for place, step in waiting:
                results[place] = await step()
        except Exception as failure:
            failures.append(failure)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for _ in range(min(at_once, len(steps))):
            nursery.start_soon(work)
    if failures:
        raise failures[0]
    return [results[place] for place in range(len(steps))]

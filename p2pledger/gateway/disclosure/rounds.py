"""Submit the access requests for many patients in one round to the chain, as when a ward's list is opened.

Each patient's access is still a transaction of its own, prepared and evaluated as if it were alone. Only the submission
is shared: it starts once every task of the round has handed in its requests, or is known to have none.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias, TypeVar

import trio

from p2pledger.client.concurrency import gather
from p2pledger.gateway.disclosure.submissions import AccessSubmission

T = TypeVar("T")
Submit: TypeAlias = Callable[[Sequence[AccessSubmission]], Awaitable[None]]
TASKS_MAX = 200
"""The most patients in one round."""


@dataclass(slots=True)
class _Round:
    """The requests that one reader's tasks have handed in."""

    awaited: int
    """How many tasks may still add requests."""
    submissions: list[AccessSubmission] = field(default_factory=list)
    submit: Submit | None = None
    is_complete: trio.Event = field(default_factory=trio.Event)
    is_decided: trio.Event = field(default_factory=trio.Event)

    async def decide(self) -> None:
        await self.is_complete.wait()
        if self.submit is not None:
            await self.submit(self.submissions)
        self.is_decided.set()


@dataclass(slots=True)
class _Membership:
    """One task's part in a round."""

    round: _Round | None
    """None once the round no longer waits for the task."""


_membership: ContextVar[_Membership | None] = ContextVar("membership", default=None)


async def in_rounds(tasks: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run tasks that ask the chain for the same reader, and return their results in order."""
    results = list[T]()
    for start in range(0, len(tasks), TASKS_MAX):
        results += await _in_one_round(tasks[start : start + TASKS_MAX])
    return results


async def _in_one_round(tasks: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    shared, results = _Round(len(tasks)), dict[int, T]()

    async def take_part(place: int) -> None:
        _membership.set(_Membership(shared))
        results[place] = await tasks[place]()
        leave()

    steps: list[Callable[[], Awaitable[None]]] = [partial(take_part, place) for place in range(len(tasks))]
    await gather([*steps, shared.decide], len(steps) + 1)
    return [results[place] for place in range(len(tasks))]


async def send(submission: AccessSubmission, submit: Submit) -> None:
    """Submit requests with those of the current task's round, or at once if it takes part in none."""
    member = _membership.get()
    if member is None or (shared := member.round) is None:
        await submit([submission])
        return
    shared.submissions.append(submission)
    shared.submit = submit
    leave()
    await shared.is_decided.wait()


def leave() -> None:
    """Let the round go ahead without this task.

    Call this before waiting for another request's decision, which may itself be waiting in a round.
    """
    member = _membership.get()
    if member is not None and (shared := member.round) is not None:
        member.round = None
        shared.awaited -= 1
        if not shared.awaited:
            shared.is_complete.set()

"""Submit the access requests for many patients in one round to the chain, as when a ward's list is opened.

Each patient's access is still a transaction of its own, prepared and evaluated as if it were alone. Only the submission
is shared: it leaves once every task of the round has signed its requests, or is known to have none.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias, TypeVar

import trio

from p2pledger.chain.transaction import parse
from p2pledger.client.ledger import Outcome
from p2pledger.client.nonces import LANES, Lane
from p2pledger.gateway.concurrency import gather
from p2pledger.primitives.errors import Unavailable

T = TypeVar("T")
Submit: TypeAlias = Callable[[Sequence[bytes]], Awaitable[list[Outcome]]]
TASKS_MAX = 200
"""The most patients in one round."""
_NONCE_SPAN = Lane.width * LANES
"""How far apart the nonces of one submission may be. A node admits only those within a window of the last used."""


@dataclass(slots=True)
class _Round:
    """The transactions that one reader's tasks have signed, and then their outcomes."""

    awaited: int
    """How many tasks may still add transactions."""
    signed: list[bytes] = field(default_factory=list)
    submit: Submit | None = None
    outcomes: dict[bytes, Outcome] = field(default_factory=dict)
    is_complete: trio.Event = field(default_factory=trio.Event)
    is_decided: trio.Event = field(default_factory=trio.Event)

    async def decide(self) -> None:
        await self.is_complete.wait()
        if self.submit is not None:
            self.outcomes = await _in_waves(self.signed, self.submit)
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


async def send(signed: Sequence[bytes], submit: Submit) -> list[Outcome]:
    """Submit transactions with those of the current task's round, or at once if it takes part in none."""
    member = _membership.get()
    if member is None or (shared := member.round) is None:
        outcomes = await _in_waves(signed, submit)
        return [outcomes[data] for data in signed]
    shared.signed += signed
    shared.submit = submit
    leave()
    await shared.is_decided.wait()
    return [shared.outcomes[data] for data in signed]


async def _in_waves(signed: Sequence[bytes], submit: Submit) -> dict[bytes, Outcome]:
    """Submit one reader's transactions in the order of their nonces, as many at a time as a node admits."""
    nonces, outcomes = {data: parse(data).body.nonce for data in signed}, dict[bytes, Outcome]()
    left = sorted(nonces, key=nonces.__getitem__)  # A nonce that executes after a much higher one has left the window.
    while left:
        wave = [data for data in left if nonces[data] < nonces[left[0]] + _NONCE_SPAN]
        outcomes.update(zip(wave, await submit(wave), strict=True))
        left = left[len(wave) :]
        if isinstance(last := outcomes[wave[-1]], Unavailable):  # The others would be refused as too far ahead.
            return outcomes | dict.fromkeys(left, last)
    return outcomes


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

"""Limit the memory that all requests together may use, and drain unwanted request bodies.

The rest of an oversized body is read and discarded before the error is sent, because clients do not read a response
while they are still sending. A body that is too long for that gets its error first, for the clients that do.
"""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

import trio
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pledger.service.http.errors import BUSY, TOO_MANY, RequestError

DRAIN_BYTES_MAX, DRAIN_S = 128 * 1024 * 1024, 30.0
_LATE_DRAIN_BYTES_MAX = 1024 * 1024 * 1024
_account: ContextVar["_Account | None"] = ContextVar("account", default=None)


class MemoryBudget:
    """The memory that all requests share, counted in bytes as sent. Parsed FHIR takes several times as much."""

    def __init__(self, size: int) -> None:
        self.size, self.held = size, 0

    @contextmanager
    def account(self) -> Iterator[None]:
        """Open an account for one request. Whatever `reserve` charges to it is released when the block ends."""
        account = _Account(self)
        token = _account.set(account)
        try:
            yield
        finally:
            _account.reset(token)
            self.held -= account.held


@contextmanager
def separate_account() -> Iterator[None]:
    """Give the block an account of its own, for work that outlasts its request or releases memory step by step."""
    account = _account.get()
    with nullcontext() if account is None else account.budget.account():
        yield


@contextmanager
def released_on_failure() -> Iterator[None]:
    """Release what the block has reserved if it fails, so that the request can try a cheaper way."""
    with separate_account():
        yield
        held = 0 if (account := _account.get()) is None else account.held
    reserve(held)


@dataclass
class _Account:
    budget: MemoryBudget
    held: int = 0


def reserve(size: int) -> None:
    """Charge this many bytes to the current request.

    Raise TOO_MANY if the request would hold more than half of the budget, or BUSY if other requests have used it up.
    """
    account = _account.get()
    if account is None:
        return
    budget = account.budget
    if account.held + size > budget.size // 2:
        raise RequestError(TOO_MANY)
    if budget.held + size > budget.size:
        raise RequestError(BUSY)
    account.held += size
    budget.held += size


def require_room(size: int) -> None:
    """Raise as `reserve` does, for bytes that are held only until the next step."""
    with separate_account():
        reserve(size)


@dataclass(frozen=True, slots=True)
class MemoryLimit:
    """ASGI middleware that gives each request an account in the budget, and drains its body before responding."""

    app: ASGIApp
    budget: MemoryBudget

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        body = _Body(receive, any(name in (b"content-length", b"transfer-encoding") for name, _ in scope["headers"]))

        length = next((value for name, value in scope["headers"] if name == b"content-length"), b"")
        is_huge = length.isdigit() and int(length[:20]) > DRAIN_BYTES_MAX

        async def answer(message: Message) -> None:
            if message["type"] == "http.response.start" and not is_huge:
                await body.drain(DRAIN_BYTES_MAX)
            elif message["type"] == "http.response.body" and is_huge and not message.get("more_body"):
                await send({**message, "more_body": True})
                await body.drain(_LATE_DRAIN_BYTES_MAX)
                message = {"type": "http.response.body"}
            await send(message)

        with self.budget.account():
            await self.app(scope, body.receive, answer)


class _Body:
    """Tracks whether a request's body has been read to its end."""

    def __init__(self, receive: Receive, has_more: bool) -> None:
        self._receive, self._has_more = receive, has_more

    async def receive(self) -> Any:
        message = await self._receive()
        self._has_more = message["type"] == "http.request" and message.get("more_body", False)
        return message

    async def drain(self, bytes_max: int) -> None:
        """Read and discard the rest of the body. Past the size or time limit, give up and let the connection break."""
        if not self._has_more:
            return
        left = bytes_max
        with trio.move_on_after(DRAIN_S):
            while self._has_more and left > 0:
                left -= len((await self.receive()).get("body", b""))

"""Limits the memory that all requests together may use, and drains unwanted request bodies.

The rest of an oversized body is read and discarded before the error is sent, because clients do not read a response
while they are still sending.
"""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

import trio
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pledger.http.errors import BUSY, TOO_MANY, RequestError

UNWANTED_BYTES_MAX, UNWANTED_S = 128 * 1024 * 1024, 30.0
_share: ContextVar["_Share | None"] = ContextVar("share", default=None)


class Room:
    """Bytes of FHIR, as they are sent. Read by Python, they take several times as much."""

    def __init__(self, size: int) -> None:
        self.size, self.held = size, 0

    @contextmanager
    def share(self) -> Iterator[None]:
        """What `hold` counts inside the block is free after it."""
        share = _Share(self)
        token = _share.set(share)
        try:
            yield
        finally:
            _share.reset(token)
            self.held -= share.held


@contextmanager
def apart() -> Iterator[None]:
    """For what goes on after the request that has begun it."""
    share = _share.get()
    with nullcontext() if share is None else share.room.share():
        yield


@dataclass
class _Share:
    room: Room
    held: int = 0


def hold(size: int) -> None:
    """Whoever is being answered needs so much more. Raises TOO_MANY, and BUSY where others have the room."""
    share = _share.get()
    if share is None:
        return
    room = share.room
    if share.held + size > room.size // 2:
        raise RequestError(TOO_MANY)
    if room.held + size > room.size:
        raise RequestError(BUSY)
    share.held += size
    room.held += size


@dataclass(frozen=True, slots=True)
class Bounded:
    """An application within a room."""

    app: ASGIApp
    room: Room

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        body = _Body(receive, any(name in (b"content-length", b"transfer-encoding") for name, _ in scope["headers"]))

        async def answer(message: Message) -> None:
            if message["type"] == "http.response.start":
                await body.throw_away()
            await send(message)

        with self.room.share():
            await self.app(scope, body.receive, answer)


class _Body:
    """Of one request."""

    def __init__(self, receive: Receive, has_more: bool) -> None:
        self._receive, self._has_more = receive, has_more

    async def receive(self) -> Any:
        message = await self._receive()
        self._has_more = message["type"] == "http.request" and message.get("more_body", False)
        return message

    async def throw_away(self) -> None:
        """Within bounds: then the connection breaks off."""
        if not self._has_more:
            return
        left = UNWANTED_BYTES_MAX
        with trio.move_on_after(UNWANTED_S):
            while self._has_more and left > 0:
                left -= len((await self.receive()).get("body", b""))

"""Write calls and events as JSON, and events as a stream of server-sent events."""

import json
from collections.abc import Awaitable, Callable
from typing import Any

import trio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from p2pledger.client.contracts import ContractFault
from p2pledger.primitives.errors import Declined, P2PLedgerError, Unavailable
from p2pledger.sdk.events import NoFreeStream, Position
from p2pledger.sdk.results import CallResult, CallStatus, Event
from p2pledger.sdk.server.problems import Problem, problem_of
from p2pledger.sdk.server.tokens import ApiToken
from p2pledger.sdk.server.values import to_json

Read = Callable[[Position], Awaitable[tuple[list[Event], Position]]]
"""Waits a little for the events at a position, and returns them with the position after them."""


def event_json(event: Event) -> dict[str, Any]:
    """Return the schema `Event`."""
    place = {"cursor": event.cursor, "transaction": event.transaction.hex(), "height": event.height}
    return {"name": event.name, "fields": to_json(event.fields), **place}


def result_json(key: str, result: CallResult) -> dict[str, Any]:
    """Return the schema `CallResult`. `key` is the call's id as its application knows it."""
    place = {"cursor": result.cursor, "transaction": result.transaction.hex(), "height": result.height}
    return {"id": key, **place, "events": [*map(event_json, result.events)]}


def refusal_problem(key: str, contract: str, status: CallStatus, token: ApiToken) -> Problem:
    """Return the problem of a refused call. The place of a fault can quote rows, so only a reader learns it."""
    refusal = status.refusal
    assert refusal is not None, "the call was refused"
    members = {"call": key} | ({} if status.transaction is None else {"transaction": status.transaction.hex()})
    if isinstance(refusal, Declined):
        members["reason"] = str(refusal).removeprefix(f"{contract}: ")
    if isinstance(refusal, ContractFault) and "read" in token.permissions:
        return Problem("declined", str(refusal.fault), **members)
    return problem_of(refusal, **members)


def status_json(key: str, contract: str, status: CallStatus, token: ApiToken) -> dict[str, Any]:
    """Return the schema `CallStatus`."""
    found: dict[str, Any] = {"id": key, "state": status.state}
    if status.transaction is not None:
        found["transaction"] = status.transaction.hex()
    if status.result is not None:
        found["result"] = result_json(key, status.result)
    if status.refusal is not None:
        found["refusal"] = refusal_problem(key, contract, status, token).body
    return found


class EventStream(Response):
    """A response that sends events until the client leaves, the server stops, or `read` raises a lasting error."""

    media_type = "text/event-stream"

    def __init__(self, read: Read, start: Position, stopping: trio.Event) -> None:
        self._read, self._start, self._stopping = read, start, stopping
        self.status_code = 200
        self.init_headers({"X-Accel-Buffering": "no"})

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def disconnected() -> None:
            while (await receive())["type"] != "http.disconnect":
                pass

        async def end_after(wait: Callable[[], Awaitable[None]]) -> None:
            await wait()
            nursery.cancel_scope.cancel()

        async def write(text: str) -> None:
            await send({"type": "http.response.body", "body": text.encode(), "more_body": True})

        await send({"type": "http.response.start", "status": 200, "headers": self.raw_headers})
        async with trio.open_nursery() as nursery:
            for wait in (disconnected, self._stopping.wait, lambda: self._write_events(write)):
                nursery.start_soon(end_after, wait)
        await send({"type": "http.response.body"})

    async def _write_events(self, write: Callable[[str], Awaitable[None]]) -> None:
        position = self._start
        await write(f"id: {position}\n\n")
        while True:
            try:
                events, position = await self._read(position)
            except P2PLedgerError as error:
                if isinstance(error, NoFreeStream) or not isinstance(error, Unavailable):
                    await write(f"event: problem\ndata: {json.dumps(problem_of(error).body)}\n\n")
                    return
                await write(": waiting for the nodes\n\n")
                await trio.sleep(1.0)
            else:
                messages = (f"id: {one.cursor}\ndata: {json.dumps(event_json(one))}\n\n" for one in events)
                await write("".join(messages) or f"id: {position}\n\n")

"""Call an agent's methods over a byte stream. Calls run concurrently, and cancelling a call cancels it on the agent.

A frame is a four-byte length followed by MessagePack. Arguments and results are decoded by the method's annotations.
"""

import inspect
import math
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import cache
from itertools import count
from typing import Any, Concatenate, ParamSpec, TypeVar, get_type_hints

import msgspec
import trio

from p2pledger.primitives.errors import P2PLedgerError, Unavailable

GREETING = b"\np2pledger bench agent 1\n"
"""What an agent sends first. Anything before it is the output of the host's login scripts, and is skipped."""
SILENCE_S_MAX = 900.0
"""An agent gives up after this long without a call. It is long because the controller is silent while it signs."""
ENDS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
P = ParamSpec("P")
T = TypeVar("T")


class _Request(msgspec.Struct, array_like=True):
    number: int
    method: str
    """Empty to cancel the earlier request with this number."""
    arguments: dict[str, msgspec.Raw] = {}


class _Reply(msgspec.Struct, array_like=True):
    number: int
    error: str
    value: msgspec.Raw


class Link:
    """The controller's end of a connection to an agent."""

    def __init__(self, name: str, stream: trio.abc.Stream) -> None:
        self.name = name
        self._stream = stream
        self._numbers = count()
        self._outbox, self._unsent = trio.open_memory_channel[_Request](math.inf)  # At most two for each caller.
        self._waiting: dict[int, trio.MemorySendChannel[_Reply]] = {}
        self._failure = ""

    async def await_greeting(self) -> bool:
        """Wait until the agent is ready. Return False if the stream ends first."""
        seen = b""
        with suppress(*ENDS):
            while data := await self._stream.receive_some():
                seen = (seen + data)[-len(GREETING) :]
                if seen == GREETING:
                    return True
        return False

    async def run(self) -> None:
        """Send requests and deliver replies until the stream ends. Call `fail` afterwards."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_write, self._unsent, self._stream)
            async for frame in _frames(self._stream):
                reply = msgspec.msgpack.decode(frame, type=_Reply)
                if reply.number in self._waiting:
                    self._waiting[reply.number].send_nowait(reply)
            nursery.cancel_scope.cancel()

    async def aclose(self) -> None:
        """Close the stream, even if the caller is being cancelled. The agent then cleans up."""
        with trio.CancelScope(shield=True):
            await trio.aclose_forcefully(self._stream)

    def fail(self, reason: str) -> None:
        """Make all pending and future calls raise Unavailable with this reason."""
        self._failure = reason
        for waiting in self._waiting.values():
            waiting.close()

    async def call(
        self, method: Callable[Concatenate[Any, P], Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Run a method on the agent. Raise Unavailable, naming the host, if it fails or the connection is lost."""
        if self._failure:
            raise Unavailable(f"{self.name}: {self._failure}")
        _, *given = inspect.signature(method).bind(None, *args, **kwargs).arguments.items()
        number = next(self._numbers)
        self._waiting[number], replies = trio.open_memory_channel[_Reply](1)
        self._outbox.send_nowait(_Request(number, method.__name__, {name: _raw(value) for name, value in given}))
        try:
            reply = await replies.receive()
        except trio.EndOfChannel:
            raise Unavailable(f"{self.name}: {self._failure}") from None
        except BaseException:
            self._outbox.send_nowait(_Request(number, ""))
            raise
        finally:
            del self._waiting[number]
        if reply.error:
            raise Unavailable(f"{self.name}: {reply.error}")
        result: T = msgspec.msgpack.decode(reply.value, type=_hints(method)["return"])
        return result


async def serve(agent: object, stream: trio.abc.Stream) -> None:
    """Greet the controller, and run the methods that it calls until it closes the stream or falls silent."""
    outbox, unsent = trio.open_memory_channel[_Reply](math.inf)  # At most one for each request.
    running: dict[int, trio.CancelScope] = {}

    async def answer(request: _Request) -> None:
        with running[request.number]:
            outbox.send_nowait(await _perform(agent, request))
        del running[request.number]

    with suppress(*ENDS):
        await stream.send_all(GREETING)
    async with trio.open_nursery() as nursery:
        nursery.cancel_scope.deadline = trio.current_time() + SILENCE_S_MAX
        nursery.start_soon(_write, unsent, stream)
        async for frame in _frames(stream):
            nursery.cancel_scope.deadline = trio.current_time() + SILENCE_S_MAX
            request = msgspec.msgpack.decode(frame, type=_Request)
            if request.method:
                running[request.number] = trio.CancelScope()
                nursery.start_soon(answer, request)
            elif request.number in running:
                running[request.number].cancel()
        nursery.cancel_scope.cancel()


async def _perform(agent: object, request: _Request) -> _Reply:
    try:
        method = getattr(type(agent), request.method)
        hints = _hints(method)
        arguments = {name: msgspec.msgpack.decode(raw, type=hints[name]) for name, raw in request.arguments.items()}
        return _Reply(request.number, "", _raw(await method(agent, **arguments)))
    except Exception as error:
        first = first_error(error)
        is_expected = isinstance(first, P2PLedgerError | OSError)
        return _Reply(request.number, (is_expected and str(first)) or traceback.format_exc(), _raw(None))


def first_error(error: BaseException) -> BaseException:
    """Return the first exception in nested groups, preferring a KeyboardInterrupt."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    return first_error((error.subgroup(KeyboardInterrupt) or error).exceptions[0])


@cache
def _hints(method: Callable[..., object]) -> dict[str, Any]:
    return get_type_hints(method)


def _raw(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.msgpack.encode(value))


async def _write(unsent: AsyncIterator[object], stream: trio.abc.Stream) -> None:
    """Send frames from one task, so that a cancelled caller cannot leave half a frame on the stream."""
    with suppress(*ENDS):
        async for message in unsent:
            body = msgspec.msgpack.encode(message)
            await stream.send_all(len(body).to_bytes(4, "big") + body)


async def _frames(stream: trio.abc.Stream) -> AsyncIterator[bytes]:
    buffer = bytearray()
    while True:
        try:
            data = await stream.receive_some(1 << 20)
        except ENDS:
            return
        if not data:
            return
        buffer += data
        while len(buffer) >= 4 and len(buffer) >= (end := 4 + int.from_bytes(buffer[:4], "big")):
            yield bytes(buffer[4:end])
            del buffer[:end]

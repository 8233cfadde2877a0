"""A plain HTTP client and server, which share no code with the gateway's."""

import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus

import httptools
import trio

from tests.privacy.harness.machine import HOST


@dataclass(frozen=True, slots=True)
class Request:
    method: str
    target: str
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    """By their names in lower case."""

    @staticmethod
    def of(value: object, status: int = 200) -> "Response":
        return Response(status, json.dumps(value).encode(), {"content-type": "application/fhir+json"})


class _Message:
    """Collects what the parser finds."""

    def __init__(self) -> None:
        self.target, self.body, self.headers, self.is_complete = b"", b"", dict[str, str](), False

    def on_url(self, target: bytes) -> None:
        self.target += target

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers[name.decode().lower()] = value.decode()

    def on_body(self, body: bytes) -> None:
        self.body += body

    def on_message_complete(self) -> None:
        self.is_complete = True

    async def receive(self, stream: trio.SocketStream, feed: Callable[[bytes], None]) -> None:
        while not self.is_complete:
            if not (data := await stream.receive_some()):
                raise trio.BrokenResourceError("the connection ended within a message")
            feed(data)


async def send(port: int, request: Request) -> Response:
    """Send one request on a new connection."""
    async with await trio.open_tcp_stream(HOST, port) as stream:
        headers = {**request.headers, "host": f"{HOST}:{port}"}
        await stream.send_all(_encoded(f"{request.method} {request.target} HTTP/1.1", headers, request.body))
        message = _Message()
        parser = httptools.HttpResponseParser(message)
        await message.receive(stream, parser.feed_data)
        return Response(parser.get_status_code(), message.body, message.headers)


async def serve(port: int, answer: Callable[[Request], Awaitable[Response]], task_status: trio.TaskStatus) -> None:
    """Serve until cancelled."""

    async def converse(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            while True:
                message = _Message()
                parser = httptools.HttpRequestParser(message)
                await message.receive(stream, parser.feed_data)
                method, target = parser.get_method().decode(), message.target.decode()
                response = await answer(Request(method, target, message.body, message.headers))
                start = f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}"
                await stream.send_all(_encoded(start, response.headers, response.body))

    await trio.serve_tcp(converse, port, host=HOST, task_status=task_status)


def _encoded(start: str, headers: Mapping[str, str], body: bytes) -> bytes:
    lines = (f"{name}: {value}\r\n" for name, value in {**headers, "content-length": len(body)}.items())
    return f"{start}\r\n{''.join(lines)}\r\n".encode() + body

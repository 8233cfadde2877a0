"""Minimal HTTP clients for a FHIR server. Each has one connection and sends one request at a time."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import h11
import trio

_RECEIVE_BYTES = 256 * 1024
ANSWER_S_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Ask:
    """An HTTP request, with the user's access token."""

    path: str
    """The path relative to the server's base URL."""
    token: str = field(default="", repr=False)
    method: str = "GET"
    body: bytes = b""
    headers: Sequence[tuple[str, str]] = ()
    timeout_s: float = ANSWER_S_MAX


@dataclass(frozen=True, slots=True)
class Answer:
    """An HTTP response and its latency."""

    status: int
    body: bytes = field(repr=False)
    seconds: float
    headers: dict[str, str] = field(default_factory=dict, repr=False)


class Client:
    """A persistent connection, which is reopened if the server has closed it."""

    def __init__(self, base: str) -> None:
        parts = urlsplit(base)
        self._host, self._port, self._base = parts.hostname or "", parts.port or 80, parts.path
        self._stream: trio.SocketStream | None = None
        self._http = h11.Connection(h11.CLIENT)

    async def ask(self, wanted: Ask) -> Answer:
        """Send a request. Raise OSError, BrokenResourceError, RemoteProtocolError or TooSlowError without a full
        response.
        """
        began = trio.current_time()
        is_fresh = self._stream is None
        try:
            with trio.fail_after(wanted.timeout_s):
                return await self._asked(wanted, began)
        except trio.BrokenResourceError, h11.RemoteProtocolError:
            await self.close()
            if is_fresh or wanted.method != "GET":
                raise
        except BaseException:
            with trio.CancelScope(shield=True):
                await self.close()
            raise
        return await self.ask(wanted)  # The server closed the idle connection, so retry on a new one.

    async def close(self) -> None:
        if self._stream is not None:
            await trio.aclose_forcefully(self._stream)
        self._stream, self._http = None, h11.Connection(h11.CLIENT)

    async def _asked(self, wanted: Ask, began: float) -> Answer:
        if self._stream is None:
            self._stream = await trio.open_tcp_stream(self._host, self._port)
        headers = [("Host", f"{self._host}:{self._port}"), ("Accept", "application/fhir+json"), *wanted.headers]
        headers.append(("Cache-Control", "no-cache"))  # As the gateway asks, or HAPI would reuse old results.
        if wanted.token:
            headers.append(("Authorization", f"Bearer {wanted.token}"))
        if wanted.body:
            headers.append(("Content-Length", str(len(wanted.body))))
        request = h11.Request(method=wanted.method, target=f"{self._base}/{wanted.path}", headers=headers)
        sent = [request, *([h11.Data(wanted.body)] if wanted.body else []), h11.EndOfMessage()]
        await self._stream.send_all(b"".join(self._http.send(event) or b"" for event in sent))
        status, told, body = 0, dict[str, str](), bytearray()
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self._stream.receive_some(_RECEIVE_BYTES))
            elif isinstance(event, h11.Response):
                status, told = event.status_code, {name.decode(): value.decode() for name, value in event.headers}
            elif isinstance(event, h11.Data):
                body += event.data
            elif isinstance(event, h11.EndOfMessage):
                break
        if self._http.our_state is h11.MUST_CLOSE or self._http.their_state is h11.MUST_CLOSE:
            await self.close()
        else:
            self._http.start_next_cycle()
        return Answer(status, bytes(body), trio.current_time() - began, told)


@asynccontextmanager
async def client(base: str) -> AsyncIterator[Client]:
    """Yield a client, and close it afterwards."""
    made = Client(base)
    try:
        yield made
    finally:
        with trio.CancelScope(shield=True):
            await made.close()

"""Provide an httpx transport that reads responses with llhttp, Node.js's parser, over pooled HTTP/1.1 connections.

One search through the gateway makes several upstream requests, and httpx's own transport was the largest part of their
cost. For an ordinary GET, `get` also skips httpx's request and response objects. llhttp does all framing.
"""

import re
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from math import inf
from typing import NamedTuple

import httptools
import httpx2
import trio

from p2pledger.network.streams import RECEIVE_BYTES, TcpStream
from p2pledger.network.tracing import HEADER, call_span, current_traceparent, record_http_status

CONNECTIONS_MAX, IDLE_MAX = 100, 32
IDLE_S = 4.0
"""How long an idle connection is reused. Many servers close one after five seconds."""
WAIT_S = "wait_s"
"""The extension of a request that allows its server more than the usual time for each wait."""
_OVERHEAD_BYTES_MAX = 128 * 1024
"""The most bytes that a server may send in a row that are not part of the body, such as headers."""
_TOKEN, _VALUE = re.compile(rb"[-!#$%&'*+.^_`|~0-9A-Za-z]+"), re.compile(rb"[^\x00\r\n]*")
_PORTS = {"http": 80, "https": 443}
Origin = tuple[str, str, int]
"""A scheme, a host and a port."""


class _Sent(NamedTuple):
    method: str
    data: bytes
    """The head, and the body if that is in memory."""
    streamed: httpx2.AsyncByteStream | None = None
    wait_s: float = 0


class PooledTransport(httpx2.AsyncBaseTransport):
    """Sends requests, of which a streamed one must state its length. `timeout_s` limits each wait for the server."""

    def __init__(self, tls: ssl.SSLContext, timeout_s: float) -> None:
        self._tls, self._timeout_s = tls, timeout_s
        self._idle: list[_Link] = []
        self._slots = trio.Semaphore(CONNECTIONS_MAX)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Return the response once its head has arrived. Raise httpx2.TransportError."""
        with call_span("HTTP"):
            if parent := current_traceparent():
                request.headers[HEADER] = parent
            head = _head(request.method.encode(), request.url.raw_path, _header_lines(request.headers.raw))
            streamed = None if isinstance(request.stream, httpx2.ByteStream) else request.stream
            assert streamed is None or isinstance(streamed, httpx2.AsyncByteStream)
            data, wait_s = head + (request.content if streamed is None else b""), request.extensions.get(WAIT_S, 0)
            reply = await self._send(_origin(request.url), _Sent(request.method, data, streamed, wait_s))
            record_http_status(reply.status)
            return httpx2.Response(reply.status, headers=reply.headers, stream=reply)

    async def get(self, server: str, target: str, headers: Mapping[str, str]) -> "Reply":
        """Send a GET for a path and query that are already percent-encoded. The caller must close the reply."""
        origin, lines = _prepared(server, *headers.items())
        with call_span("HTTP"):
            if parent := current_traceparent():
                lines += _header_lines([(HEADER.encode(), parent.encode())])
            reply = await self._send(origin, _Sent("GET", _head(b"GET", target.encode(), lines)))
            record_http_status(reply.status)
            return reply

    async def _send(self, origin: Origin, sent: _Sent) -> "Reply":
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._slots.value:
            self._slots.acquire_nowait()
        else:
            with _within(self._timeout_s):
                await self._slots.acquire()
        try:
            if (link := self._reusable(origin)) is not None:
                try:
                    return await self._exchange(link, sent)
                except httpx2.NetworkError:  # The server may have closed the idle connection at this very moment.
                    if sent.method != "GET":
                        raise
            return await self._exchange(await self._connect(origin), sent)
        except BaseException:
            self._slots.release()
            raise

    async def aclose(self) -> None:
        while self._idle:
            self._idle.pop().socket.close()

    async def _exchange(self, link: "_Link", sent: _Sent) -> "Reply":
        data, timeout_s = sent.data, max(self._timeout_s, sent.wait_s)
        reply = Reply(link, sent.method, timeout_s, self._release)
        try:
            with _within(timeout_s) as limit:
                for start in range(0, len(data), RECEIVE_BYTES):
                    await link.stream.send_all(data[start : start + RECEIVE_BYTES])
                    if len(data) > RECEIVE_BYTES:
                        limit.relative_deadline = timeout_s
                if sent.streamed is not None:
                    async for chunk in sent.streamed:
                        await link.stream.send_all(chunk)
                        limit.relative_deadline = timeout_s
                while not reply.status:
                    await reply.receive()
        except BaseException:
            link.socket.close()
            raise
        return reply

    async def _connect(self, origin: Origin) -> "_Link":
        scheme, host, port = origin
        with _within(self._timeout_s):
            link = _Link(origin, await trio.open_tcp_stream(host, port))
        if scheme == "https":  # The first write performs the handshake.
            link.stream = trio.SSLStream(link.stream, self._tls, server_hostname=host, https_compatible=True)
        return link

    def _reusable(self, origin: Origin) -> "_Link | None":
        for link in self._idle[::-1]:
            if link.origin == origin:
                self._idle.remove(link)
                if trio.current_time() < link.usable_until and not link.socket.is_readable():
                    return link
                link.socket.close()
        return None

    def _release(self, link: "_Link", is_reusable: bool) -> None:
        self._slots.release()
        if not is_reusable:
            link.socket.close()
            return
        link.usable_until = trio.current_time() + IDLE_S
        self._idle.append(link)
        if len(self._idle) > IDLE_MAX:
            self._idle.pop(0).socket.close()


class _Link:
    """A connection to a scheme, host and port."""

    def __init__(self, origin: Origin, tcp: trio.SocketStream) -> None:
        self.origin, self.socket, self.usable_until = origin, tcp.socket, -inf
        self.stream: trio.abc.Stream = TcpStream(tcp)


class Reply(httpx2.AsyncByteStream):
    """One response as it arrives. llhttp calls the `on_` methods."""

    def __init__(self, link: _Link, method: str, timeout_s: float, release: Callable[[_Link, bool], None]) -> None:
        self.status, self.headers = 0, list[tuple[bytes, bytes]]()
        self._link, self._method, self._timeout_s, self._release = link, method, timeout_s, release
        self._parser = httptools.HttpResponseParser(self)
        self._chunks, self._overhead = list[bytes](), 0
        self._is_complete = self._is_reusable = False

    async def receive(self) -> None:
        data = await self._link.stream.receive_some()
        if not data:
            is_framed = any(name.lower() in (b"content-length", b"transfer-encoding") for name, _ in self.headers)
            if is_framed or not self.status:
                raise httpx2.ReadError("the server closed the connection before its response was complete")
            self._is_complete = True
            return
        self._overhead += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:  # What follows is not HTTP, so the status is all there is to report.
            self.status, self._is_complete, self._is_reusable = self._parser.get_status_code(), True, False
        except httptools.HttpParserError as error:
            self._is_reusable = False
            if not self._is_complete:
                raise httpx2.RemoteProtocolError(f"the response is not valid HTTP: {error}") from error
        if self._overhead > _OVERHEAD_BYTES_MAX:
            raise httpx2.RemoteProtocolError("the response's headers are too long")

    async def read(self) -> bytes:
        """Return the next part of the body as it was sent, or nothing at its end."""
        while not self._chunks and not self._is_complete:
            with _within(self._timeout_s):
                await self.receive()
        data, self._chunks = b"".join(self._chunks), []
        return data

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while data := await self.read():
            yield data

    async def aclose(self) -> None:
        del self._parser  # It refers back to us, and cycles make work for the garbage collector.
        self._release(self._link, self._is_reusable)

    def on_message_begin(self) -> None:
        if self._is_complete:
            raise ValueError("a second response to one request")

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.status:  # Trailers are not headers.
            self.headers.append((name, value.rstrip()))

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) >= 200:
            self.status, self._is_complete = status, self._method == "HEAD"
        else:
            self.headers.clear()

    def on_body(self, data: bytes) -> None:
        if data:
            self._chunks.append(data)
            self._overhead = 0

    def on_message_complete(self) -> None:
        if self.status:
            self._is_complete, self._is_reusable = True, self._parser.should_keep_alive()


def _origin(url: httpx2.URL) -> Origin:
    if url.scheme not in _PORTS:
        raise httpx2.UnsupportedProtocol("only http and https are supported")
    return url.scheme, url.raw_host.decode(), url.port or _PORTS[url.scheme]


@lru_cache(maxsize=64)
def _prepared(server: str, *headers: tuple[str, str]) -> tuple[Origin, bytes]:
    """Have httpx work out the address and the header lines, which most requests to a server have in common."""
    request = httpx2.Request("GET", server, headers=headers)
    return _origin(request.url), _header_lines(request.headers.raw)


def _header_lines(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Join headers, after checking them, which httpx does not."""
    lines = []
    for name, text in headers:
        if not (_TOKEN.fullmatch(name) and _VALUE.fullmatch(text)):
            raise httpx2.LocalProtocolError("a header of the request has a character that HTTP does not allow")
        lines.append(b"%s: %s\r\n" % (name, text))
    return b"".join(lines)


def _head(method: bytes, target: bytes, header_lines: bytes) -> bytes:
    if not _TOKEN.fullmatch(method):
        raise httpx2.LocalProtocolError("the request's method has a character that HTTP does not allow")
    return b"%s %s HTTP/1.1\r\n%s\r\n" % (method, target, header_lines)


@contextmanager
def _within(timeout_s: float) -> Iterator[trio.CancelScope]:
    """Limit the time of network operations, and raise their failures as httpx's errors."""
    try:
        with trio.move_on_after(timeout_s) as limit:
            yield limit
    except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise httpx2.NetworkError(str(error) or str(error.__cause__)) from error
    if limit.cancelled_caught:
        raise httpx2.TimeoutException(f"the server did not answer within {timeout_s:g} s")

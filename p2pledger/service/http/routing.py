"""Send each request by its route: directly with our own fast transport, or else with httpx's transport."""

import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial

import httpx2
import structlog
import trio

from p2pledger.network.tracing import HEADER, call_span, current_traceparent, record_http_status
from p2pledger.service.http.outgoing import DIRECT, Outgoing, Route
from p2pledger.service.http.transport import CONNECTIONS_MAX, IDLE_MAX, IDLE_S, WAIT_S, PooledTransport

_CLOSE_S = 1.0
_log = structlog.get_logger()


class RoutingTransport(httpx2.AsyncBaseTransport):
    """Has one pool of connections for each route. `timeout_s` limits each wait for a server or for the proxy."""

    def __init__(self, outgoing: Outgoing, timeout_s: float) -> None:
        self.outgoing, self._timeout_s = outgoing, timeout_s
        self.direct = PooledTransport(outgoing.tls, timeout_s)
        self._pools: dict[Route, httpx2.AsyncBaseTransport] = {DIRECT: self.direct}

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Return the response once its head has arrived. Raise httpx2.TransportError."""
        route = self.outgoing.route(request.url)
        if route not in self._pools:
            certificate = self.outgoing.certificate if route.has_certificate else None
            tls = self.outgoing.tls if certificate is None else certificate.tls
            self._pools[route] = _LibraryPool(tls, self.outgoing.proxy if route.is_proxied else None, self._timeout_s)
        try:
            return await self._pools[route].handle_async_request(request)
        except httpx2.TransportError as error:
            if advice := advice_for(error):
                _log.warning("outgoing_request_failed", reason=advice)
            raise

    async def aclose(self) -> None:
        for pool in self._pools.values():
            await pool.aclose()


class _LibraryPool(httpx2.AsyncBaseTransport):
    """Lends one of httpx's transports to each request, and closes that transport if the request fails.

    A shared transport would not do: httpx keeps a tunnel in its pool for ever if the TLS handshake in it fails or is
    cancelled, so an outage of one server would use up the connections for all of them.
    """

    def __init__(self, tls: ssl.SSLContext, proxy: httpx2.Proxy | None, timeout_s: float) -> None:
        self._proxy, self._timeout_s = proxy, timeout_s
        limits = httpx2.Limits(keepalive_expiry=IDLE_S)
        self._create = partial(httpx2.AsyncHTTPTransport, tls, trust_env=False, limits=limits, proxy=proxy)
        self._idle: list[httpx2.AsyncHTTPTransport] = []
        self._slots = trio.Semaphore(CONNECTIONS_MAX)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        wait_s = max(self._timeout_s, request.extensions.get(WAIT_S, 0))
        request.extensions["timeout"] = httpx2.Timeout(wait_s, connect=self._timeout_s).as_dict()
        with trio.move_on_after(self._timeout_s) as waiting:
            await self._slots.acquire()
        if waiting.cancelled_caught:
            raise httpx2.PoolTimeout(f"no connection became free within {self._timeout_s:g} s")
        transport = self._idle.pop() if self._idle else self._create()
        try:
            response = await self._send(transport, request)
        except BaseException:
            self._slots.release()
            await _close(transport)
            raise
        assert isinstance(response.stream, httpx2.AsyncByteStream)
        response.stream = _Body(response.stream, partial(self._release, transport))
        return response

    async def _send(self, transport: httpx2.AsyncHTTPTransport, request: httpx2.Request) -> httpx2.Response:
        with call_span("HTTP"):
            if parent := current_traceparent():
                request.headers[HEADER] = parent
            try:
                response = await transport.handle_async_request(request)
            except ssl.SSLError as error:  # The ssl module raises some alerts past the library's own errors.
                raise httpx2.NetworkError(str(error)) from error
            except httpx2.TransportError as error:
                if self._proxy is not None and (reason := _proxy_failure(self._proxy, error)):
                    raise httpx2.ProxyError(reason) from error
                raise
            record_http_status(response.status_code)
            return response

    async def _release(self, transport: httpx2.AsyncHTTPTransport) -> None:
        self._slots.release()
        self._idle.append(transport)
        if len(self._idle) > IDLE_MAX:
            await _close(self._idle.pop(0))

    async def aclose(self) -> None:
        while self._idle:
            await _close(self._idle.pop())


class _Body(httpx2.AsyncByteStream):
    """The body of a response, which returns its transport to the pool when it is closed."""

    def __init__(self, stream: httpx2.AsyncByteStream, release: Callable[[], Awaitable[None]]) -> None:
        self._stream, self._release = stream, release

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self._stream)

    async def aclose(self) -> None:
        try:
            await self._stream.aclose()
        finally:
            await self._release()


async def _close(transport: httpx2.AsyncHTTPTransport) -> None:
    with trio.move_on_after(_CLOSE_S, shield=True):
        await transport.aclose()


def _proxy_failure(proxy: httpx2.Proxy, error: httpx2.TransportError) -> str:
    """Return what went wrong at the proxy, or nothing if the failure lies beyond it."""
    if isinstance(error, httpx2.ProxyError):
        status = str(error)[:3]
        if status in ("401", "407"):
            return f"the proxy {proxy.url} refuses our login (status {status}); check outgoing.proxy_credentials"
        return (
            f"the proxy {proxy.url} does not connect to this server (status {status}); allow the server at the proxy, "
            "or add it to outgoing.no_proxy"
        )
    if isinstance(error, httpx2.ConnectTimeout):
        return f"the proxy {proxy.url}, or the server behind it, does not answer in time"
    if isinstance(error, httpx2.ConnectError) and any(isinstance(one, OSError) for one in _causes(error)):
        is_tls = any(isinstance(one, ssl.SSLError | trio.BrokenResourceError) for one in _causes(error))
        return "" if is_tls else f"the proxy {proxy.url} cannot be reached; check outgoing.proxy"
    return ""


def advice_for(error: BaseException) -> str:
    """Say which setting to check after a request has failed at the proxy or in TLS. Return nothing otherwise."""
    if isinstance(error, httpx2.ProxyError):
        return str(error)
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLCertVerificationError):
            return (
                f"the server's certificate is not trusted ({cause.verify_message}); if your organisation or its proxy "
                "issued it, set outgoing.authorities"
            )
        if isinstance(cause, ssl.SSLError) and "ALERT" in (alert := str(cause.reason)):
            return f"the server refuses the TLS handshake ({alert}); check whether it accepts outgoing.certificate"
    return ""


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__

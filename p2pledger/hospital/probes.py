"""Make one request to a service as its clients do, for `doctor`. Each call has a time limit, and raises ProbeFailed."""

import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection

import trio

from p2pledger.custodian.adt.mllp import PROBE, framed
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.primitives.errors import Unavailable

ANSWER_S = 10.0
_BODY_BYTES_MAX = 16 * 1024 * 1024


class ProbeFailed(Unavailable):
    """The service gave no answer."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A service's answer."""

    status: int
    body: bytes
    certificate: bytes | None = None
    """The TLS certificate that it served, in DER."""


async def get_local(listen: str, path: str, *, has_tls: bool = False, timeout_s: float = ANSWER_S) -> Answer:
    """Ask a port of this machine. This needs no optional library, because every member has ops ports."""
    host, port = Address.parse(listen).local

    def get() -> Answer:
        plain = HTTPConnection(host, port, timeout_s)
        with closing(HTTPSConnection(host, port, timeout=timeout_s, context=_any_name()) if has_tls else plain) as http:
            http.request("GET", path)
            certificate = http.sock.getpeercert(binary_form=True) if isinstance(http.sock, ssl.SSLSocket) else None
            response = http.getresponse()
            return Answer(response.status, response.read(_BODY_BYTES_MAX), certificate)

    with _limited(timeout_s):
        return await trio.to_thread.run_sync(get, abandon_on_cancel=True)


async def get_public(home: Home, url: str) -> Answer:
    """Ask a URL as the hospital's own services would: by way of [outgoing], and verifying the certificate."""
    import httpx2

    from p2pledger.service.http.client import client
    from p2pledger.service.http.outgoing import DIRECT, load_outgoing

    outgoing = load_outgoing(home.config.outgoing, home.layout.root)
    with _limited(ANSWER_S, httpx2.HTTPError, httpx2.InvalidURL):
        async with client(ANSWER_S, outgoing=outgoing) as http:
            response = await http.get(url)
        certificate, at = None, response.url
        if at.scheme == "https" and outgoing.route(url) == DIRECT:
            async with await trio.open_tcp_stream(at.host, at.port or 443) as tcp:
                with suppress(trio.BrokenResourceError):  # The server may demand the client certificate.
                    certificate = (await _secured(tcp, at.host)).getpeercert(binary_form=True)
        return Answer(response.status_code, response.content, certificate)


async def greet_adt(listen: str, *, has_tls: bool) -> bytes | None:
    """Exchange one frame with the ADT receiver, and return its certificate.

    A receiver may turn us away, because only senders have a client certificate. That shows that it works, too.
    """
    with _limited(ANSWER_S):
        async with await trio.open_tcp_stream(*Address.parse(listen).local) as tcp:
            secured = await _secured(tcp, None) if has_tls else None
            certificate = None if secured is None else secured.getpeercert(binary_form=True)
            with suppress(trio.BrokenResourceError):
                await (secured or tcp).send_all(framed(PROBE))
                await (secured or tcp).receive_some()
            return certificate


async def _secured(tcp: trio.SocketStream, name: str | None) -> trio.SSLStream[trio.SocketStream]:
    stream = trio.SSLStream(tcp, _any_name(), server_hostname=name, https_compatible=True)
    await stream.do_handshake()
    return stream


def _any_name() -> ssl.SSLContext:
    """Return a context for reading a certificate. It verifies nothing, so no secret may be sent with it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


@contextmanager
def _limited(timeout_s: float, *failures: type[Exception]) -> Iterator[None]:
    caught: tuple[type[Exception], ...] = (OSError, HTTPException, trio.BrokenResourceError, *failures)
    try:
        with trio.fail_after(timeout_s):
            yield
    except (trio.TooSlowError, TimeoutError) as error:
        raise ProbeFailed(f"no answer within {timeout_s:g} s") from error
    except caught as error:
        raise ProbeFailed(getattr(error, "strerror", None) or str(error) or type(error).__name__) from error

"""The gateway's HTTP client. It limits the size and duration of answers, and ignores proxy environment variables."""

import ssl
from collections.abc import Mapping
from functools import cache

import httpx2

from p2pledger.gateway.http.errors import Ended, Fault
from p2pledger.gateway.http.limits import hold
from p2pledger.gateway.http.transport import PooledTransport

ANSWER_BYTES_MAX = 64 * 1024 * 1024
_USUAL = {"Accept": "*/*", "Accept-Encoding": "gzip, deflate", "User-Agent": f"python-httpx2/{httpx2.__version__}"}


@cache
def _trusted() -> ssl.SSLContext:
    """Return the certificate authorities that this machine trusts, which include the organisation's own."""
    return ssl.create_default_context()


def client(timeout_s: float, auth: httpx2.Auth | None = None) -> httpx2.AsyncClient:
    """Create a client with its own pool of connections."""
    transport = PooledTransport(_trusted(), timeout_s)
    return httpx2.AsyncClient(auth=auth, transport=transport, follow_redirects=False, trust_env=False)


async def get(http: httpx2.AsyncClient, url: str, headers: dict[str, str], failure: Fault) -> tuple[int, bytes]:
    """Status and body; raises `failure` where nobody answers in time, or with too much, and what `hold` raises."""
    status, _, body = await _asked(http, "GET", url, headers, failure)
    return status, body


async def get_with_headers(
    http: httpx2.AsyncClient, url: str, headers: dict[str, str], failure: Fault
) -> tuple[int, Mapping[str, str], bytes]:
    """Send a request as `get` does, and return the response's status, headers and body."""
    return await _asked(http, "GET", url, headers, failure)


async def post(
    http: httpx2.AsyncClient, url: str, headers: dict[str, str], content: bytes, failure: Fault
) -> tuple[int, bytes]:
    """As `get`, with something to say."""
    status, _, body = await _asked(http, "POST", url, headers, failure, content)
    return status, body


async def _asked(
    http: httpx2.AsyncClient, method: str, url: str, headers: dict[str, str], failure: Fault, content: bytes = b""
) -> tuple[int, Mapping[str, str], bytes]:
    body = bytearray()
    try:
        # Building the request here spares the client from merging its defaults into it, which costs more.
        request = httpx2.Request(method, url, headers=_USUAL | headers, content=content or None, cookies=http.cookies)
        response = await http.send(request, stream=True)
        try:
            async for chunk in response.aiter_bytes():
                hold(len(chunk))
                body += chunk
                if len(body) > ANSWER_BYTES_MAX:
                    raise Ended(failure)
            return int(response.status_code), response.headers, bytes(body)
        finally:
            await response.aclose()
    except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
        raise Ended(failure) from error

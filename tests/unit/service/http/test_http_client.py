"""The gateway's HTTP client, against a local server that sends prepared bytes."""

import gzip
import ssl
from pathlib import Path

import httpx2
import pytest
import trio
from starlette.responses import Response

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.upstream.credentials import TokenFile, UpstreamAuth
from p2pledger.service.http import transport
from p2pledger.service.http.client import client, get, post
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.server import serve_at
from tests.unit.service.http.test_http_server import config, own_certificate

OK = b"HTTP/1.1 200 OK\r\n"
HELLO = OK + b"Content-Length: 5\r\n\r\nhello"
CHUNKS = OK + b"Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n"


async def scripted(nursery: trio.Nursery, *replies: bytes, requests: list[bytes] | None = None) -> str:
    """Start a server that sends these replies on each connection and then closes it. Return its URL."""

    async def serve(stream: trio.SocketStream) -> None:
        try:
            for reply in replies:
                request = await stream.receive_some()
                if requests is not None:
                    requests.append(request)
                await stream.send_all(reply)
        except trio.BrokenResourceError:
            return

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, serve, listeners)
    return f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}/fhir"


@pytest.fixture(autouse=True)
def one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a connection that is not returned to the pool fail the next request."""
    monkeypatch.setattr(transport, "CONNECTIONS_MAX", 1)


@pytest.mark.parametrize(
    "reply",
    [
        HELLO,
        CHUNKS + b"0\r\nTrailer: x\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\nhello",
        b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n" + HELLO,
        OK + b"Content-Encoding: gzip\r\n\r\n" + gzip.compress(b"hello", mtime=0),
        HELLO + HELLO.replace(b"hello", b"other"),
    ],
)
async def test_every_framing_is_read(nursery: trio.Nursery, reply: bytes) -> None:
    url = await scripted(nursery, reply)
    async with client(60) as http:
        for _ in range(2):
            assert await get(http, url, {}, NO_UPSTREAM) == (200, b"hello")
            assert (await http.get(url)).content == b"hello"


@pytest.mark.parametrize(
    "reply", [b"", OK, HELLO[:-1], CHUNKS, b"hello", pytest.param(OK + b"A: b\r\n" * 50_000 + b"\r\n", id="long")]
)
async def test_a_broken_response_is_a_failure_and_not_a_short_body(nursery: trio.Nursery, reply: bytes) -> None:
    async with client(60) as http:
        with pytest.raises(RequestError):
            await get(http, await scripted(nursery, reply), {}, NO_UPSTREAM)
        assert await get(http, await scripted(nursery, HELLO), {}, NO_UPSTREAM) == (200, b"hello")


async def test_only_a_get_is_repeated_when_a_kept_connection_closes(nursery: trio.Nursery) -> None:
    url = await scripted(nursery, HELLO, b"")
    async with client(60) as http:
        for _ in range(2):
            assert await get(http, url, {}, NO_UPSTREAM) == (200, b"hello")
        with pytest.raises(RequestError):
            await post(http, url, {}, b"{}", NO_UPSTREAM)


async def test_the_rest_of_an_abandoned_response_never_reaches_the_next_request(nursery: trio.Nursery) -> None:
    url = await scripted(nursery, OK + b"Content-Length: 99\r\n\r\n", HELLO)
    async with client(60) as http:
        for _ in range(2):
            async with http.stream("GET", url) as response:
                assert response.headers["content-length"] == "99"


async def test_a_silent_server_times_out_and_a_line_break_in_a_header_is_refused(nursery: trio.Nursery) -> None:
    url = await scripted(nursery, b"", HELLO)
    async with client(0.01) as http:
        with pytest.raises(httpx2.TimeoutException):
            await http.get(url)
        with pytest.raises(httpx2.LocalProtocolError):
            await http.get(url, headers={"If-Match": "1\r\nOther: 2"})


async def test_the_certificate_and_the_host_name_are_verified(nursery: trio.Nursery, tmp_path: Path) -> None:
    (pem := tmp_path / "tls.pem").write_bytes(own_certificate())
    (url,) = await nursery.start(serve_at, Response(b"x" * 200_000), config(certfile=str(pem), keyfile=str(pem)))
    trusting = transport.PooledTransport(ssl.create_default_context(cafile=pem), 60)
    async with httpx2.AsyncClient(transport=trusting) as http, client(60) as other:
        for _ in range(2):
            assert len((await http.get(url)).content) == 200_000
        for one, where in (other, url), (http, url.replace("127.0.0.1", "localhost")):
            with pytest.raises(httpx2.NetworkError, match="CERTIFICATE_VERIFY_FAILED"):
                await one.get(where)


@pytest.mark.parametrize("rest", ["/Patient/a.b/$everything?x=%7C+y&z=~", "/a/../b", "/a b?é", "/a?b#c", "/a?", "//a"])
async def test_a_direct_get_sends_what_httpx_would(nursery: trio.Nursery, rest: str) -> None:
    sent = list[bytes]()
    url = await scripted(nursery, HELLO, requests=sent)
    usual = httpx2.AsyncClient(transport=transport.PooledTransport(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 60))
    for http in client(60), usual:
        async with http:
            await get(http, url + rest, {"Accept": "a/b"}, NO_UPSTREAM)
    assert sent[0] == sent[1]


async def test_a_load_balancers_cookie_is_sent_back(nursery: trio.Nursery) -> None:
    sent = list[bytes]()
    url = await scripted(nursery, HELLO.replace(OK, OK + b"Set-Cookie: server=2\r\n"), requests=sent)
    async with client(60) as http:
        for _ in range(2):
            assert await get(http, url, {}, NO_UPSTREAM) == (200, b"hello")
    assert b"Cookie: server=2\r\n" in sent[1]


async def test_credentials_go_only_to_their_server_and_are_renewed(nursery: trio.Nursery, tmp_path: Path) -> None:
    sent, refusal = list[bytes](), HELLO.replace(b"200", b"401")
    ours, other = [await scripted(nursery, refusal, refusal, HELLO, requests=sent) for _ in range(2)]
    (token := tmp_path / "token").write_text("Bearer old")
    async with client(60, UpstreamAuth(ours, TokenFile(token))) as http:
        assert [(await get(http, url, {}, NO_UPSTREAM))[0] for url in (other, ours)] == [401, 401]
        token.write_text("Bearer new")
        assert await get(http, ours, {}, NO_UPSTREAM) == (200, b"hello")
        assert [one.partition(b"Bearer ")[2][:3] for one in sent] == [b"", b"old", b"old", b"new"]

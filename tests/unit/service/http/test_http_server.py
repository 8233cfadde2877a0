"""What clients do to a port of the gateway that do not behave: sockets of loopback, and no chain."""

import ssl
from datetime import UTC, datetime, timedelta
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
import trio.testing
from anycorn.config import Config
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from prometheus_client import CollectorRegistry
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import Route

from p2pledger.demo.gateway import served
from p2pledger.gateway.api.handlers import read_body
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.config import LimitsSection
from p2pledger.service.http import connection, server
from p2pledger.service.http.memory import MemoryBudget, MemoryLimit, reserve
from p2pledger.service.http.service import port_config

MIB = 1024 * 1024
LONG = b"x" * (32 * MIB)
"""More than the kernel keeps for a client that does not read."""


def app(budget: MemoryBudget) -> MemoryLimit:
    """It takes a mebibyte, and gives a long answer."""
    gate = Middleware(LimitsSection(), CollectorRegistry())

    async def take(request: Request) -> HttpReply:
        await read_body(request, MIB)
        return HttpReply(b"{}")

    async def give(request: Request) -> HttpReply:
        reserve(len(LONG))
        return HttpReply(LONG)

    routes = [Route("/", gate.wrap(take, "/"), methods=["POST"]), Route("/", gate.wrap(give, "/"))]
    return MemoryLimit(Starlette(routes=routes), budget)


def config(**settings: Any) -> Config:
    """Of a port of this machine."""
    found = Config()
    found.bind, found.accesslog, found.errorlog = ["127.0.0.1:0"], None, None
    for name, value in settings.items():
        setattr(found, name, value)
    return found


async def is_free(budget: MemoryBudget) -> None:
    """Wait for it."""
    with trio.fail_after(30):
        while budget.held:
            await trio.sleep(0.01)


@pytest.mark.slow
async def test_whoever_sends_too_much_hears_so() -> None:
    """Also a client that listens only once everything is sent."""
    budget = MemoryBudget(64 * MIB)
    async with trio.open_nursery() as nursery, httpx2.AsyncClient(timeout=60) as http:
        url = await served(nursery, app(budget))
        for _ in range(2):
            answer = await http.post(url, content=LONG)
            assert (answer.status_code, answer.json()["resourceType"]) == (413, "OperationOutcome")
        await is_free(budget)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("sends_body", [True, False])
async def test_a_refusal_before_the_body_keeps_the_connection_or_says_that_it_closes(monkeypatch, sends_body) -> None:
    monkeypatch.setattr(connection, "BODY_WAIT_S", 60 if sends_body else 0)
    refusing, post = trio.Event(), b"POST / HTTP/1.1\r\nHost: here\r\nContent-Length: 2\r\n\r\n"

    async def refuse(scope, receive, send):
        refusing.set()
        await Response(status_code=403)(scope, receive, send)

    async with trio.open_nursery() as nursery:
        url = await served(nursery, refuse)
        async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as one:
            await one.send_all(post)
            await refusing.wait()
            for rest in (b"{}", post + b"{}") if sends_body else (b"",):
                await one.send_all(rest)
                head = await one.receive_some()
                assert (head[:12], b"connection: close" in head.lower()) == (b"HTTP/1.1 403", not sends_body)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_client_that_takes_nothing_loses_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Then what it was to have is free for others, who are told meanwhile that there is no room."""
    monkeypatch.setattr(connection, "STALL_S", 0.5)
    budget = MemoryBudget(64 * MIB)
    async with trio.open_nursery() as nursery, httpx2.AsyncClient(timeout=60) as http:
        url = await served(nursery, app(budget))
        async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as one:
            await one.send_all(b"GET / HTTP/1.1\r\nHost: here\r\n\r\n")
            await one.receive_some(1)
            assert budget.held == len(LONG)
            await is_free(budget)
        monkeypatch.setattr(connection, "STALL_S", 60)
        assert (await http.get(url)).content == LONG
        nursery.cancel_scope.cancel()


async def test_requests_beyond_the_room_are_turned_away() -> None:
    """429 for one that comes when others have the room; one that would need most of it is too much by itself."""
    budget = MemoryBudget(64 * MIB)
    async with trio.open_nursery() as nursery, httpx2.AsyncClient(timeout=60) as http:
        url = await served(nursery, app(budget))
        with budget.account():
            reserve(24 * MIB)
            with budget.account():
                reserve(24 * MIB)
                assert (await http.get(url)).status_code == 429
        budget.size = 48 * MIB
        assert (await http.get(url)).status_code == 400
        nursery.cancel_scope.cancel()


async def test_idle_connections_do_not_keep_others_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where all are taken, a client waits until an idle one has ended, after seconds."""
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    async with trio.open_nursery() as nursery, httpx2.AsyncClient(timeout=60) as http:
        (url,) = await nursery.start(server.serve_at, app(MemoryBudget(64 * MIB)), config(keep_alive_timeout=0.3))
        idle = [await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) for _ in range(2)]
        assert (await http.post(url, content=b"{}")).status_code == 200
        for one in idle:
            assert await one.receive_some(1) == b""
        nursery.cancel_scope.cancel()


async def test_a_port_that_ends_answers_first() -> None:
    """What is in work is finished; nothing new is taken."""
    begun, go_on, until = trio.Event(), trio.Event(), trio.Event()

    async def slow(request: Request) -> Response:
        begun.set()
        await go_on.wait()
        return Response(b"done")

    found, settings = list[bytes](), config(graceful_timeout=60)
    async with httpx2.AsyncClient(timeout=60) as http, trio.open_nursery() as nursery:
        (url,) = await nursery.start(server.serve_at, Starlette(routes=[Route("/", slow)]), settings, until)

        async def ask() -> None:
            found.append((await http.get(url)).content)

        nursery.start_soon(ask)
        await begun.wait()
        until.set()
        with pytest.raises(OSError):
            while True:
                await (await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2]))).aclose()
        go_on.set()
    assert found == [b"done"]


async def test_tls_is_spoken_and_nobody_ends_it_for_others(tmp_path: Path) -> None:
    """Neither a client without TLS nor one that has gone."""
    certificate = tmp_path / "tls.pem"
    certificate.write_bytes(own_certificate())
    settings = config(certfile=str(certificate), keyfile=str(certificate))
    trusting = ssl.create_default_context(cafile=str(certificate))
    async with httpx2.AsyncClient(timeout=60, verify=trusting) as http, trio.open_nursery() as nursery:
        (url,) = await nursery.start(server.serve_at, app(MemoryBudget(64 * MIB)), settings)
        assert url.startswith("https://")
        for said in (b"GET / HTTP/1.1\r\n\r\n", b""):
            async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as one:
                await one.send_all(said)
        assert (await http.post(url, content=b"{}")).status_code == 200
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_http_2_carries_concurrent_requests(
    nursery: trio.Nursery, tmp_path: Path, version: ssl.TLSVersion
) -> None:
    async def echo(request: Request) -> Response:
        return Response(await request.body() * 100_000)

    async def ask(letter: bytes) -> None:
        answer = await http.post(url, content=letter)
        assert (answer.http_version, answer.content) == ("HTTP/2", letter * 100_000)

    (pem := tmp_path / "tls.pem").write_bytes(own_certificate())
    settings, trusting = config(certfile=str(pem), keyfile=str(pem)), ssl.create_default_context(cafile=pem)
    trusting.maximum_version = version
    (url,) = await nursery.start(server.serve_at, Starlette(routes=[Route("/", echo, methods=["POST"])]), settings)
    async with httpx2.AsyncClient(timeout=60, verify=trusting, http2=True) as http, trio.open_nursery() as requests:
        for letter in b"a", b"b", b"c":
            requests.start_soon(ask, letter)


async def test_pipelined_requests_head_files_and_failures_are_answered(nursery: trio.Nursery, tmp_path: Path) -> None:
    async def fail(request: Request) -> Response:
        raise ValueError

    (tmp_path / "file").write_text("the file")
    url = await served(nursery, Starlette(routes=[Route("/", FileResponse(tmp_path / "file")), Route("/fail", fail)]))
    async with await trio.open_tcp_stream("127.0.0.1", int(url.rpartition(":")[2])) as one:
        requests = (b"%s HTTP/1.1\r\nHost: here\r\n\r\n" % line for line in (b"HEAD /", b"GET /fail", b"GET /", b"?"))
        await one.send_all(b"".join(requests))
        answers = b"".join([data async for data in one]).split(b"HTTP/1.1 ")[1:]
    assert [answer[:3] for answer in answers] == [b"200", b"500", b"200", b"400"]
    assert answers[0].endswith(b"\r\n\r\n") and answers[2].endswith(b"the file")


def own_certificate() -> bytes:
    """For 127.0.0.1, with its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name, now = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "here")]), datetime.now(UTC)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    form = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return made.public_bytes(serialization.Encoding.PEM) + key.private_bytes(serialization.Encoding.PEM, *form)


async def test_only_a_used_connection_to_an_uncrowded_port_may_idle_for_long(nursery, monkeypatch):
    monkeypatch.setattr("p2pledger.service.http.connection.SHORT_IDLE_S", 1)
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 3)
    (url,) = await nursery.start(server.serve_at, Response(status_code=204), port_config("127.0.0.1:0"))
    connect = partial(trio.open_tcp_stream, "127.0.0.1", int(url.rpartition(":")[2]))

    async def ask(stream):
        await stream.send_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 204")

    async with await connect() as first:
        await ask(first)
        await trio.testing.wait_all_tasks_blocked()
        async with await connect() as second, await connect() as silent:
            await ask(second)
            with trio.fail_after(60):
                assert await second.receive_some() == await silent.receive_some() == b""
        await ask(first)

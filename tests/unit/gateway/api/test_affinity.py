"""Requests reach the right worker whole. Here two workers share a process; tests/processes/hospital has real ones."""

import socket
from collections.abc import AsyncIterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
import trio
from prometheus_client import CollectorRegistry
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.affinity import Affinity, worker_of
from p2pledger.gateway.api.forwarding import Forwarding
from p2pledger.gateway.api.handlers import read_body
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.config import LimitsSection
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import NO_TOKEN, RequestError
from p2pledger.service.http.memory import MemoryBudget
from p2pledger.service.http.portal_wire import VERIFIED_CALLER

CALLERS = {worker_of(name, 2): {"Authorization": name} for name in "abcdefgh"}
SIGNED = Bearer("issuer", CALLERS[1]["Authorization"], Scopes.parse("patient/*.rs?code=1"), "7", True, None, 1.5)


async def with_portal(app: Starlette, scope: Any, receive: Any, send: Any) -> None:
    await app(scope | ({VERIFIED_CALLER: SIGNED} if "portal" in Request(scope).headers else {}), receive, send)


async def caller(authorization: str | None) -> Any:
    if authorization is None:
        raise RequestError(NO_TOKEN)
    return SimpleNamespace(subject=authorization)


async def echo(worker: int, request: Request) -> HttpReply:
    assert request.client is not None
    assert request.scope.get(VERIFIED_CALLER) == (SIGNED if "portal" in request.headers else None)
    seen = f"{worker} {request.client.host} {request.path_params['id']} {request.query_params}"
    body = await read_body(request, 1_000_000)
    if "streamed" in request.query_params:
        return HttpReply(b"", {"Content-Length": str(3 * len(body))}, stream=[body] * 3)
    return HttpReply(body, {"Seen": seen})


@pytest.fixture
async def fronts(nursery: trio.Nursery) -> list[httpx2.AsyncClient]:
    """A client of each worker."""
    entrances, found = [socket.socketpair() for _ in range(2)], []
    provider: Any = SimpleNamespace(caller=caller)
    for number, (entrance, _) in enumerate(entrances):
        forwarding = Forwarding(entrance, [outer.dup() for _, outer in entrances])
        gate = Middleware(LimitsSection(), CollectorRegistry(), Affinity(number, 2, forwarding, provider).wrap)
        paths = "/Patient/{id}", "/$export/{id}"
        app = Starlette(routes=[Route(at, gate.wrap(partial(echo, number), at), methods=["POST"]) for at in paths])
        nursery.start_soon(forwarding.serve, MemoryBudget(2**24))
        found.append(
            httpx2.AsyncClient(transport=httpx2.ASGITransport(partial(with_portal, app)), base_url="http://gateway")
        )
    return found


async def test_a_caller_has_one_worker_for_all_requests(fronts: list[httpx2.AsyncClient]) -> None:
    cases = [
        ("Patient", CALLERS[0], 0),
        ("Patient", CALLERS[1], 1),
        ("Patient", {}, 0),
        ("Patient", {"Portal": "1"}, 1),
    ]
    for http in fronts:
        for kind, headers, worker in [*cases, ("$export", CALLERS[1], 1)]:
            answer = await http.post(f"/{kind}/7?a=b", headers=headers, content=b"x" * 500_000)
            assert (answer.headers["seen"], answer.content) == (f"{worker} 127.0.0.1 7 a=b", b"x" * 500_000)


async def test_a_streamed_response_passes_between_workers(fronts: list[httpx2.AsyncClient]) -> None:
    for query, expected in (("streamed", b"x" * 1_500_000), ("", b"x" * 500_000)) * 2:
        assert (
            await fronts[0].post(f"/Patient/7?{query}", headers=CALLERS[1], content=b"x" * 500_000)
        ).content == expected


@pytest.mark.parametrize(("pause_s", "status"), [(0, 413), (15, 503), (100, 503)])
async def test_a_body_that_is_too_long_or_too_slow_leaves_the_next_request_intact(
    fronts: list[httpx2.AsyncClient], autojump_clock: object, pause_s: float, status: int
) -> None:
    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield b"x" * 100_000
            await trio.sleep(pause_s)

    assert (await fronts[0].post("/Patient/7", headers=CALLERS[1], content=endless())).status_code == status
    assert (await fronts[0].post("/Patient/8", headers=CALLERS[1], content=b"next")).content == b"next"

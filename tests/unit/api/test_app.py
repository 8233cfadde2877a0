"""The gate in front of the routes, and the manual's list of errors."""

from pathlib import Path

import httpx2
import pytest
import trio
from prometheus_client import CollectorRegistry
from starlette.responses import Response
from trio.testing import wait_all_tasks_blocked

from p2pledger.api import limits
from p2pledger.api.app import api_app
from p2pledger.api.handlers import Handlers
from p2pledger.api.problems import PROBLEMS
from p2pledger.api.tokens import TokenFile


@pytest.fixture
def tokens(tmp_path):
    return TokenFile(tmp_path / "api")


def client_of(handlers, tokens):
    transport = httpx2.ASGITransport(api_app(handlers, tokens, CollectorRegistry()))
    return httpx2.AsyncClient(transport=transport, base_url="http://api.test")


async def test_every_route_needs_a_token(tokens):
    handlers = Handlers(None, trio.Event())
    async with client_of(handlers, tokens) as client:
        for route in api_app(handlers, tokens, CollectorRegistry()).routes:
            response = await client.request(min(route.methods), route.path, headers={"Authorization": "Bearer wrong"})
            assert (response.status_code, response.headers["www-authenticate"]) == (401, "Bearer"), route.path


async def test_one_application_cannot_take_all_connections(tokens, monkeypatch):
    monkeypatch.setattr(limits, "REQUESTS_MAX", 2)
    done, statuses = trio.Event(), []
    busy, other = (tokens.create(name, ["*"], ["read"], 0)[1] for name in ("busy", "other"))

    class Slow(Handlers):
        async def contracts(self, caller):
            await done.wait()
            return Response()

    async def get(secret):
        statuses.append((await client.get("/v1/contracts", headers={"Authorization": f"Bearer {secret}"})).status_code)

    async with client_of(Slow(None, done), tokens) as client:
        async with trio.open_nursery() as nursery:
            for secret in (busy, busy, busy, other):
                nursery.start_soon(get, secret)
            await wait_all_tasks_blocked()
            done.set()
        await get(busy)
    assert statuses == [429, 200, 200, 200, 200]


def test_the_manual_lists_every_error():
    page = (Path(__file__).parents[3] / "docs/reference/http-api.md").read_text()
    for code, (status, meaning) in PROBLEMS.items():
        assert f"| {status} | `{code}` | {meaning.rstrip('.')} |" in page

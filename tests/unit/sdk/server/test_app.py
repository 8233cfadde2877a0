"""The gate in front of the routes, and the manual's list of errors."""

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import httpx2
import pytest
import trio
from prometheus_client import CollectorRegistry
from starlette.responses import Response
from trio.testing import wait_all_tasks_blocked

from p2pledger.primitives.errors import Code, Rejected
from p2pledger.sdk.calls import Calls
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.server import limits
from p2pledger.sdk.server.app import api_app
from p2pledger.sdk.server.handlers import Handlers
from p2pledger.sdk.server.problems import PROBLEMS
from p2pledger.sdk.server.tokens import TokenFile
from tests.unit.sdk.test_journal import BOOK, CHAIN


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


async def test_a_rejection_does_not_say_that_a_signed_call_has_failed(tokens):
    class Rejecting(Handlers):
        async def _contract(self, caller):
            raise Rejected(Code.E_SUSPENDED, "says one node")

    async def post(key):
        headers = {"Authorization": f"Bearer {secret}", "Idempotency-Key": key}
        body = (await client.post("/v1/contracts/beds/actions/book", headers=headers)).json()
        return body["code"], body.get("call"), body.get("rejection")

    secret = tokens.create("desk", ["*"], ["call"], 0)[1]
    with closing(CallJournal(None, [CHAIN])) as journal:
        journal.add("desk/signed", BOOK)
        journal.replace_attempts("desk/signed", (), [b"signed"])
        async with client_of(Rejecting(SimpleNamespace(calls=Calls(None, journal)), None), tokens) as client:
            assert await post("signed") == ("outcome-unknown", "signed", "E_SUSPENDED")
            assert await post("new") == ("key-not-allowed", None, None)


def test_the_manual_lists_every_error():
    page = (Path(__file__).parents[4] / "docs" / "reference" / "http-api.md").read_text()
    for code, (status, meaning) in PROBLEMS.items():
        assert f"| {status} | `{code}` | {meaning.rstrip('.')} |" in page

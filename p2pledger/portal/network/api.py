"""Serve the network API. Visitors share cached answers, so a page that many people watch costs the nodes no more."""

import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import Annotated, Generic, TypeVar

import msgspec
import trio
from msgspec import UNSET, Meta, Struct, UnsetType
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.members import Membership, membership
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.portal.app import ALLOW_ANY_ORIGIN
from p2pledger.portal.network import model
from p2pledger.portal.network.blocks import fetch_block
from p2pledger.portal.network.explorer import Explorer, NotFound
from p2pledger.portal.network.health import certificate_health, status_of, vault_failures
from p2pledger.portal.network.openapi import PREFIX, Endpoint, describe
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.service.http.problems import problem_response

T = TypeVar("T")
DescribeProposals = Callable[[Membership], list[model.Proposal]]
REQUEST_S_MAX = 20.0
TIMEOUTS = ClientTimeouts(silence_s=3.0)
"""For the API's ledger client, so that a node that hangs does not freeze the page."""
_Height = Annotated[int, Meta(ge=1, le=2**53)]


class _Parameters(Struct, frozen=True, forbid_unknown_fields=True):
    pass


class _Page(_Parameters, frozen=True):
    before: Annotated[_Height, Meta(description="List the blocks below this height.")] | UnsetType = UNSET
    limit: Annotated[int, Meta(ge=1, le=100)] = 20


class _AtHeight(_Parameters, frozen=True):
    height: _Height


class _Search(_Parameters, frozen=True):
    q: Annotated[str, Meta(max_length=100, description="A height, or the hash of a block or of a transaction.")]


class _Cached(Generic[T]):
    """Caches a value for a fixed time. Concurrent visitors share one fetch."""

    def __init__(self, fetch: Callable[[], Awaitable[T]], lasts_s: float) -> None:
        self._fetch, self._lasts_s = fetch, lasts_s
        self._lock, self._until_s = trio.Lock(), -math.inf
        self._value: T | None = None

    async def get(self) -> T:
        async with self._lock:
            if trio.current_time() >= self._until_s:
                self._value = None
                try:
                    self._value = await self._fetch()
                finally:
                    self._until_s = trio.current_time() + (1.0 if self._value is None else self._lasts_s)
            if self._value is None:
                raise Unavailable("the last attempt has only just failed")
            return self._value


class NetworkApi:
    """Serves the endpoints under /api/v1. With a member's key in `ledger`, they include transactions and proposals."""

    def __init__(
        self,
        ledger: LedgerClient,
        vaults: Sequence[VaultAddress],
        certificates: Sequence[str],
        describe_proposals: DescribeProposals,
    ) -> None:
        self._ledger, self._describe_proposals = ledger, describe_proposals
        self._explorer = Explorer(partial(fetch_block, ledger))
        self._vaults = _Cached(partial(self._check_vaults, vaults), 5.0)
        self._certificates = _Cached(partial(self._check_certificates, certificates), 600.0)
        status, proposals = _Cached(self._status, 1.0), _Cached(self._proposals, 15.0)
        self._endpoints = [
            Endpoint(
                "getStatus",
                "/status",
                "Get the health of nodes, vaults and certificates",
                _Parameters,
                model.Status,
                lambda _: status.get(),
            ),
            Endpoint(
                "listProposals",
                "/proposals",
                "List the open proposals",
                _Parameters,
                model.Proposals,
                lambda _: proposals.get(),
            ),
            Endpoint(
                "getActivity", "/activity", "Count transactions by kind", _Parameters, model.Activity, self._activity
            ),
            Endpoint("listBlocks", "/blocks", "List blocks, newest first", _Page, model.Blocks, self._blocks),
            Endpoint("getBlock", "/blocks/{height}", "Get one block", _AtHeight, model.BlockDetail, self._block),
            Endpoint("search", "/search", "Search by height or hash", _Search, model.Match, self._search),
        ]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[list[Route]]:
        """Follow the chain for the duration of the block, and yield the routes for `portal_app`."""
        description = describe(self._endpoints)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._explorer.follow)
            yield [
                Route(f"{PREFIX}/openapi.json", lambda _: _json(description)),
                *(Route(PREFIX + one.path, partial(_respond, one)) for one in self._endpoints),
            ]
            nursery.cancel_scope.cancel()

    async def _status(self) -> model.Status:
        return await status_of(self._ledger, await self._vaults.get(), await self._certificates.get())

    async def _check_vaults(self, vaults: Sequence[VaultAddress]) -> list[model.VaultHealth]:
        failures = await vault_failures(vaults, self._ledger.founding.chain)
        return [model.VaultHealth(one.name, one not in failures) for one in vaults]

    async def _check_certificates(self, places: Sequence[str]) -> list[model.CertificateHealth]:
        now_ms = self._ledger.time.now_ms()
        return [await trio.to_thread.run_sync(certificate_health, place, now_ms) for place in places]

    async def _proposals(self) -> model.Proposals:
        if (await self._ledger.block()).header.version == 1:  # That version has no proposals.
            return model.Proposals([])
        try:
            return model.Proposals(self._describe_proposals(await membership(self._ledger)))
        except Rejected as error:
            if error.code is not Code.E_ROLE:
                raise
            return model.Proposals(None)

    async def _activity(self, _: _Parameters) -> model.Activity:
        return self._explorer.activity()

    async def _blocks(self, page: _Page) -> model.Blocks:
        return await self._explorer.blocks(None if page.before is UNSET else page.before, page.limit)

    async def _block(self, asked: _AtHeight) -> model.BlockDetail:
        return await self._explorer.block(asked.height)

    async def _search(self, asked: _Search) -> model.Match:
        text = asked.q.strip().lower()
        if digits := re.fullmatch("(?:0x)?([0-9a-f]{64})", text):
            return await self._explorer.find(digits[1])
        if height := re.fullmatch("#?0*([1-9][0-9]{0,14})", text):
            return model.Match((await self._explorer.block(int(height[1]))).block, None)
        raise msgspec.ValidationError("q must be a height from 1 on, or a hash of 64 hexadecimal digits")


async def _respond(endpoint: Endpoint, request: Request) -> Response:
    given = [*request.query_params.multi_items(), *request.path_params.items()]
    if len(dict(given)) < len(given):
        return _problem(HTTPStatus.BAD_REQUEST, "a parameter is given twice")
    try:
        with trio.fail_after(REQUEST_S_MAX):
            return _json(await endpoint.answer(msgspec.convert(dict(given), endpoint.parameters, strict=False)))
    except msgspec.ValidationError as error:
        return _problem(HTTPStatus.BAD_REQUEST, str(error))
    except NotFound as error:
        return _problem(HTTPStatus.NOT_FOUND, str(error))
    except P2PLedgerError, trio.TooSlowError:  # Their messages name the nodes' addresses.
        return _problem(HTTPStatus.SERVICE_UNAVAILABLE, "the nodes do not answer; see /status, and try again later")


def _json(document: object) -> Response:
    return Response(msgspec.json.encode(document), headers=ALLOW_ANY_ORIGIN, media_type="application/json")


def _problem(status: HTTPStatus, detail: str) -> Response:
    return problem_response(msgspec.to_builtins(model.Problem(status.value, status.phrase, detail)), ALLOW_ANY_ORIGIN)

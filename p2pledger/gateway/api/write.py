"""The routes that create, update and delete records and consents."""

import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Protocol

import msgspec
import trio
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.fhir.pcf import BYTES_MAX
from p2pledger.gateway.api.batch import Batches
from p2pledger.gateway.api.middleware import Handler, HttpReply, Middleware
from p2pledger.gateway.api.responses.bundles import Writer
from p2pledger.gateway.disclosure.query import RecordQuery, RecordReading
from p2pledger.gateway.errors import NO_METHOD
from p2pledger.gateway.operations.consents import ConsentHandler, waits
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import name_in, require, unsupported
from p2pledger.gateway.writes.overlay import RESOURCE_BYTES_MAX, OverlayWriting, Stored
from p2pledger.gateway.writes.sent_bundles import NO_CONDITIONS, SentBundle, kind_of
from p2pledger.gateway.writes.vault import VaultWriting
from p2pledger.http.auth.scopes import Permission
from p2pledger.http.errors import Fault, RequestError
from p2pledger.http.memory import hold
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.primitives.json_text import read_members

_TOO_LONG = Fault(413, "too-costly", "The request is too long.")
_READ_BACK_S = 3.0
_STORED = json.dumps(
    {
        "resourceType": "OperationOutcome",
        "issue": [{"severity": "information", "code": "informational", "details": {"text": "The record is stored."}}],
    }
).encode()
Authenticate = Callable[[Request, str | None, Permission], Awaitable[RecordQuery]]
"""Authenticates a request and checks its scope. Without a type, the scope is checked later, for each record."""


class Routed(Protocol):
    """A part of the interface that has routes of its own."""

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""


class ReadOnly:
    """Refuses every change to records. The interface normally refuses these first."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the interface unchanged."""
        return interface

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        raise RequestError(NO_METHOD)

    async def update(
        self, query: RecordQuery, resource_type: str, identifier: str, data: bytes, match: str | None
    ) -> Stored:
        raise RequestError(NO_METHOD)

    async def transact(self, query: RecordQuery, data: bytes) -> bytes:
        raise RequestError(NO_METHOD)


@dataclass(frozen=True, slots=True)
class Writing:
    """Handles the requests that change something."""

    interface: Interface
    authenticate: Authenticate
    consents: ConsentHandler
    writer: Writer
    records: OverlayWriting | VaultWriting | ReadOnly
    batches: Batches
    reading: RecordReading

    def routes(self, path: str, middleware: Middleware) -> list[Route]:
        """Return the routes below a path."""
        handlers: list[tuple[str, str, Handler]] = [
            ("GET", "/Consent/{id}/$draft", self.draft),
            ("GET", "/Consent/{id}", self.consent),
            ("POST", "/", self.transact),
            ("POST", "/{type}", self.create),
            ("PUT", "/{type}/{id}", self.update),
            ("DELETE", "/{type}/{id}", self.delete),
        ]
        if path:
            handlers.append(("POST", "", self.transact))
        return [
            Route(path + where, middleware.wrap(handler, where), methods=[method])
            for method, where, handler in handlers
        ]

    async def consent(self, request: Request) -> HttpReply:
        query = await self.authenticate(request, "Consent", "r")
        return HttpReply(self.writer.resource(await self.consents.read(query, request.path_params["id"])))

    async def draft(self, request: Request) -> HttpReply:
        """Return a proposed consent as a draft for `p2pledger tx sign`."""
        query = await self.authenticate(request, "Consent", "r")
        text = await self.consents.draft(query, request.path_params["id"])
        return HttpReply(text.encode(), media_type="application/json")

    async def create(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        require(self.interface, kind, "create")
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", *(["If-None-Exist"] * (kind == "Consent")))
        if kind == "Consent":
            return await self._proposed(request, None)
        query = await self.authenticate(request, kind, "c")
        data, condition = await body_of(request, RESOURCE_BYTES_MAX), request.headers.get("if-none-exist")
        if condition is None:
            stored = await self.records.create(query, kind, data)
        elif isinstance(self.records, OverlayWriting):
            stored = await self.records.create_unless_exists(query, kind, data, condition)
        else:
            raise RequestError(NO_CONDITIONS)
        where = {} if stored.identifier is None else {"Location": self.writer.url((kind, stored.identifier))}
        body = await self._preferred(request, query, kind, data, stored)
        return HttpReply(body, {**where, **_tag(stored)}, status=201 if stored.is_new else 200)

    async def _preferred(self, request: Request, query: RecordQuery, kind: str, sent: bytes, stored: Stored) -> bytes:
        """Return the body that `Prefer: return=` asks for.

        A representation is an ordinary, logged read. Client libraries expect a resource without asking for one, and
        get back what they sent: reading it would log a read, or a denial, beside every write.
        """
        wanted = preference(request, "return")
        if wanted in ("minimal", "operationoutcome") or stored.identifier is None:
            return _STORED if wanted == "operationoutcome" else b""
        if (wanted == "representation" or not stored.is_new) and query.caller.scopes.cover(kind, "r"):
            # The record is stored, so a read that fails or is slow must not make the client send it again.
            with suppress(RequestError, P2PLedgerError), trio.move_on_after(_READ_BACK_S):
                item = (await self.reading.read(query, kind, stored.identifier)).items[0]
                await query.trail.shown("read", [item])
                return self.writer.resource(item)
        return _as_sent(sent, stored) if stored.is_new and wanted != "representation" else b""

    async def transact(self, request: Request) -> HttpReply:
        """Carry out a transaction as a whole, or a batch request by request."""
        query = await self.authenticate(request, None, "c")
        data = await body_of(request, RESOURCE_BYTES_MAX)
        if kind_of(data) == "batch":
            return HttpReply(await self.batches.answer(request, SentBundle.parse(data).entry))
        return HttpReply(await self.records.transact(query, data))

    async def update(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], name_in(request.path_params["id"])
        require(self.interface, kind, "update")
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", "If-None-Exist")
        if kind == "Consent":
            return await self._proposed(request, identifier)
        query, match = await self.authenticate(request, kind, "u"), request.headers.get("if-match")
        data = await body_of(request, RESOURCE_BYTES_MAX)
        stored = await self.records.update(query, kind, identifier, data, match)
        body = await self._preferred(request, query, kind, data, replace(stored, identifier=identifier))
        if stored.is_created_by_put:
            return HttpReply(body, {"Location": self.writer.url((kind, identifier)), **_tag(stored)}, status=201)
        return HttpReply(body, _tag(stored))

    async def delete(self, request: Request) -> HttpReply:
        require(self.interface, request.path_params["type"], "delete")
        await self.consents.end(await self.authenticate(request, "Consent", "d"), request.path_params["id"])
        return HttpReply(waits(), status=202)

    async def _proposed(self, request: Request, replaced: str | None) -> HttpReply:
        """Propose a consent. A changed consent gets a new id, because what was signed must not change."""
        query = await self.authenticate(request, "Consent", "c" if replaced is None else "u")
        made = await self.consents.propose(query, await body_of(request, BYTES_MAX), replaced)
        if made is None:
            return HttpReply(waits(), status=202)
        where = self.writer.url(("Consent", str(made.resource["id"])))
        return HttpReply(self.writer.resource(made), {"Location": where}, status=201 if replaced is None else 202)


def preference(request: Request, name: str) -> str | None:
    """Return the value of one preference in the `Prefer` headers, in lower case (RFC 7240)."""
    found = re.search(rf'(?:^|[,;])\s*{name}\s*=\s*"?([\w-]+)', ",".join(request.headers.getlist("prefer")).lower())
    return None if found is None else found[1]


def _refuse_headers(request: Request, *names: str) -> None:
    """Refuse a write whose condition the gateway cannot check."""
    for name in names:
        if name in request.headers:
            raise unsupported(name)


def _as_sent(data: bytes, stored: Stored) -> bytes:
    """Return the resource that a client has written, with its new id and version."""
    with suppress(P2PLedgerError):
        resource = read_members(dict[str, msgspec.Raw], data, "a resource")
        sent = read_members(dict[str, msgspec.Raw], resource.pop("meta", b"{}"), "an object")
        meta: dict[str, object] = {name: sent[name] for name in sent if name not in ("versionId", "lastUpdated")}
        if stored.tag is not None:
            meta["versionId"] = stored.tag.removeprefix("W/").strip('"')
        return msgspec.json.encode({**resource, "id": stored.identifier, **({"meta": meta} if meta else {})})
    return b""


def _tag(stored: Stored) -> dict[str, str]:
    return {} if stored.tag is None else {"ETag": stored.tag}


async def body_of(request: Request, most: int) -> bytes:
    """Read the request body. Raises RequestError if it is longer than `most` bytes, or if `hold` does."""
    body = bytearray()
    async for chunk in request.stream():
        hold(len(chunk))
        body += chunk
        if len(body) > most:
            raise RequestError(_TOO_LONG)
    return bytes(body)

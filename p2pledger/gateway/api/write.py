"""Serve the routes that create, update and delete records and consents."""

from contextlib import suppress
from dataclasses import dataclass, replace

import trio
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.fhir.pcf import BYTES_MAX
from p2pledger.gateway.api.batch import BatchDispatcher
from p2pledger.gateway.api.handlers import Authenticate, preference, read_body
from p2pledger.gateway.api.middleware import Handler, Middleware
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.api.responses.resources import document_reply, own_resource_reply
from p2pledger.gateway.api.responses.writes import WriteReply, transaction_reply, waiting_reply
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.requests import require, unsupported, valid_id
from p2pledger.gateway.writes.sent_bundles import SentBundle, kind_of
from p2pledger.gateway.writes.stored import RESOURCE_BYTES_MAX, RecordWriter
from p2pledger.http.errors import RequestError
from p2pledger.primitives.errors import P2PLedgerError

_READ_BACK_S = 3.0


@dataclass(frozen=True, slots=True)
class WriteRoutes:
    """Handles the requests that create, update or delete records and consents."""

    authenticate: Authenticate
    reads: Reads
    records: RecordWriter
    consents: ConsentHandler
    batches: BatchDispatcher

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
        return own_resource_reply(self.reads.urls, await self.consents.read(query, request.path_params["id"]))

    async def draft(self, request: Request) -> HttpReply:
        """Return a proposed consent as a draft for `p2pledger tx sign`."""
        query = await self.authenticate(request, "Consent", "r")
        return document_reply(await self.consents.draft(query, request.path_params["id"]), "application/json")

    async def create(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        require(self.reads.interface, kind, "create")
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", *(["If-None-Exist"] * (kind == "Consent")))
        if kind == "Consent":
            return await self._propose_consent(request, None)
        query = await self.authenticate(request, kind, "c")
        data, condition = await read_body(request, RESOURCE_BYTES_MAX), request.headers.get("if-none-exist")
        if condition is None:
            stored = await self.records.create(query, kind, data)
        else:
            stored = await self.records.create_unless_exists(query, kind, data, condition)
        return await self._preferred_reply(
            request, query, data, WriteReply(self.reads.urls, kind, stored, is_create=True)
        )

    async def _preferred_reply(self, request: Request, query: RecordQuery, sent: bytes, reply: WriteReply) -> HttpReply:
        """Return the response with the body that `Prefer: return=` asks for.

        A representation is an ordinary, logged read. Client libraries expect a resource without asking for one, and
        get back what they sent, since reading it back would log a read or a denial with every write.
        """
        wanted, kind, stored = preference(request, "return"), reply.resource_type, reply.stored
        if wanted in ("minimal", "operationoutcome") or stored.identifier is None:
            return reply.outcome() if wanted == "operationoutcome" else reply.minimal()
        if (wanted == "representation" or not stored.is_new) and query.caller.scopes.cover(kind, "r"):
            # The record is stored, so a read that fails or is slow must not make the client send it again.
            with suppress(RequestError, P2PLedgerError), trio.move_on_after(_READ_BACK_S):
                return reply.representation(await self.reads.read(query, kind, stored.identifier))
        return reply.echo(sent) if stored.is_new and wanted != "representation" else reply.minimal()

    async def transact(self, request: Request) -> HttpReply:
        """Process a Bundle: a transaction atomically, or a batch one request at a time."""
        query = await self.authenticate(request, None, "c")
        data = await read_body(request, RESOURCE_BYTES_MAX)
        if kind_of(data) == "batch":
            return await self.batches.answer(request, SentBundle.parse(data).entry)
        return transaction_reply(await self.records.transact(query, data))

    async def update(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], valid_id(request.path_params["id"])
        require(self.reads.interface, kind, "update")
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", "If-None-Exist")
        if kind == "Consent":
            return await self._propose_consent(request, identifier)
        query, match = await self.authenticate(request, kind, "u"), request.headers.get("if-match")
        data = await read_body(request, RESOURCE_BYTES_MAX)
        stored = await self.records.update(query, kind, identifier, data, match)
        reply = WriteReply(self.reads.urls, kind, replace(stored, identifier=identifier), is_create=False)
        return await self._preferred_reply(request, query, data, reply)

    async def delete(self, request: Request) -> HttpReply:
        require(self.reads.interface, request.path_params["type"], "delete")
        await self.consents.end(await self.authenticate(request, "Consent", "d"), request.path_params["id"])
        return waiting_reply()

    async def _propose_consent(self, request: Request, replaced: str | None) -> HttpReply:
        """Propose a consent. A changed consent gets a new id, because what was signed must not change."""
        query = await self.authenticate(request, "Consent", "c" if replaced is None else "u")
        proposal = await self.consents.propose(query, await read_body(request, BYTES_MAX), replaced)
        if proposal is None:
            return waiting_reply()
        return own_resource_reply(self.reads.urls, proposal, 201 if replaced is None else 202)


def _refuse_headers(request: Request, *names: str) -> None:
    """Refuse a write whose condition the gateway cannot check."""
    for name in names:
        if name in request.headers:
            raise unsupported(name)

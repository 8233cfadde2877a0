"""Serve the routes that create, update, patch and delete records and consents."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.gateway.api.batch import BatchDispatcher
from p2pledger.gateway.api.handlers import Authenticate, header_text, preference, read_resource
from p2pledger.gateway.api.middleware import Handler, Middleware
from p2pledger.gateway.api.refusals import require_type
from p2pledger.gateway.api.responses.bundles import batch_reply, failed_read_reply, transaction_reply
from p2pledger.gateway.api.responses.files import outcomes_of, stored_file_reply
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.api.responses.resources import document_reply, own_resource_reply
from p2pledger.gateway.api.responses.writes import WriteReply, deleted_reply, waiting_reply, with_versioned_location
from p2pledger.gateway.api.uploads import TOO_LARGE_FOR_A_BATCH, receive_binary, receive_resource
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_METHOD
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.requests import unsupported, valid_id
from p2pledger.gateway.writes.bundle_labels import with_bundle_labels
from p2pledger.gateway.writes.documents import NEEDS_DOCUMENT, received_file, submission
from p2pledger.gateway.writes.feeds import Feeds
from p2pledger.gateway.writes.label_warnings import LabelWarnings
from p2pledger.gateway.writes.sent_bundles import SentBundle, SentEntry, kind_of, split_transaction, with_temporary_ids
from p2pledger.gateway.writes.stored import RESOURCE_BYTES_MAX, Method, RecordWriter, WriteRequest
from p2pledger.gateway.writes.transaction_entries import PERMISSIONS, require_write
from p2pledger.health.fhir.pcf import BYTES_MAX
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.http.errors import RequestError

_READ_BACK_S = 3.0
"""How long a write's response waits for a representation that the client has not asked for."""
_READ_BACK_SHARE = 0.75
"""The share of a request's remaining time that may go into reading its record back."""


@dataclass(frozen=True, slots=True)
class WriteRoutes:
    """Handles the requests that create, update, patch or delete records and consents."""

    authenticate: Authenticate
    reads: Reads
    records: RecordWriter
    consents: ConsentHandler
    batches: BatchDispatcher
    file_space: FileSpace
    has_versioned_locations: bool
    warnings: LabelWarnings
    feeds: Feeds

    def routes(self, path: str, middleware: Middleware) -> list[Route]:
        """Return the routes below a path."""
        handlers: list[tuple[str, str, Handler]] = [
            ("GET", "/Consent/{id}/$draft", self.draft),
            ("GET", "/Consent/{id}", self.consent),
            ("POST", "/", self.transact),
            ("POST", "/{type}", partial(self.write, "POST")),
        ]
        changing: tuple[Method, ...] = ("PUT", "PATCH", "DELETE")
        handlers += [
            (one, where, partial(self.write, one)) for one in changing for where in ("/{type}/{id}", "/{type}")
        ]
        if path:
            handlers.append(("POST", "", self.transact))
        return [
            Route(path + "/Binary", middleware.wrap(self.create_binary, "/Binary", ["*/*"]), methods=["POST"]),
            *(Route(path + where, middleware.wrap(handler, where), methods=[one]) for one, where, handler in handlers),
        ]

    async def consent(self, request: Request) -> HttpReply:
        query = await self.authenticate(request, "Consent", "r")
        return own_resource_reply(self.reads.urls, await self.consents.read(query, request.path_params["id"]))

    async def draft(self, request: Request) -> HttpReply:
        """Return a proposed consent as a draft for `p2pledger tx sign`."""
        query = await self.authenticate(request, "Consent", "r")
        return document_reply(await self.consents.draft(query, request.path_params["id"]), "application/json")

    async def write(self, method: Method, request: Request) -> HttpReply:
        """Change the record that the URL names by its id or by a search, or create one."""
        kind, named = request.path_params["type"], request.path_params.get("id")
        identifier = None if named is None else valid_id(named)
        require_type(kind)
        require_write(self.reads.interface, kind, method)
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", *(["If-None-Exist"] * (method != "POST")))
        if self.reads.interface.types[kind].source == "ledger":
            return await self._write_consent(method, request, identifier)
        query = await self.authenticate(request, kind, PERMISSIONS[method])
        await self._require_writer(query)
        data = b"" if method == "DELETE" else await read_resource(request, RESOURCE_BYTES_MAX)
        condition = header_text(request, "if-none-exist")
        if method != "POST" and identifier is None:
            condition = request.scope["query_string"].decode(errors="replace")
        match = None if method == "POST" else request.headers.get("if-match")
        stored = await self.records.write(query, WriteRequest(method, kind, identifier, data, match, condition))
        if method == "DELETE":
            return deleted_reply()
        is_hidden = stored.is_new and bool(await self.warnings.hidden_among([data]))
        reply = WriteReply(self.reads.urls, kind, stored, method == "POST", self.has_versioned_locations, is_hidden)
        return await self._preferred_reply(request, query, data, reply)

    async def create_binary(self, request: Request) -> HttpReply:
        """Store a file by itself. Nobody can read it until its uploader attaches it to a record."""
        _refuse_headers(request, "If-None-Match", "If-Unmodified-Since", "If-None-Exist")
        if "create" not in self.reads.interface.types["Binary"].interactions:
            has_other_way = "transaction" in self.reads.interface.bundles
            raise RequestError(replace(NO_METHOD, text=NEEDS_DOCUMENT.text) if has_other_way else NO_METHOD)
        query = await self.authenticate(request, "Binary", "c")
        await self._require_writer(query)
        binary, upload = await receive_binary(request, self.file_space)
        token, file = await received_file(binary, upload.long_files, upload.scratch)
        sent = WriteRequest("POST", "Binary", data=json.dumps(binary).encode())
        stored = await self.records.write(query, sent, {token: file})
        is_hidden = bool(await self.warnings.hidden_among([sent.data], {token: file}))
        reply = WriteReply(self.reads.urls, "Binary", stored, True, self.has_versioned_locations, is_hidden)
        return stored_file_reply(reply, binary, file, preference(request, "return"))

    async def _require_writer(self, query: RecordQuery) -> None:
        """Refuse somebody who is not on the staff list, or is suspended. The chain does not decide writes."""
        if not query.caller.is_patient:
            await self.reads.directory.member(query.caller)
        self.feeds.note(query.caller)

    async def _preferred_reply(self, request: Request, query: RecordQuery, sent: bytes, reply: WriteReply) -> HttpReply:
        """Return the response with the body that `Prefer: return=` asks for.

        A representation is an ordinary, logged read. Client libraries expect a resource without asking for one, and
        get back what they sent, since reading it back would log a read or a denial with every write. A source gets
        nothing but what it sent.
        """
        wanted, kind, stored = preference(request, "return"), reply.resource_type, reply.stored
        if wanted in ("minimal", "operationoutcome") or stored.identifier is None:
            return reply.outcome() if wanted == "operationoutcome" else reply.minimal()
        can_echo = stored.is_new and stored.is_as_sent and wanted != "representation"
        if not can_echo and not query.is_source and query.caller.scopes.cover(kind, "r"):
            # The record is stored, so a read that fails or is slow must not make the client send it again.
            spare_s = max(0.0, trio.current_effective_deadline() - trio.current_time()) * _READ_BACK_SHARE
            wait_s = spare_s if wanted == "representation" else min(spare_s, _READ_BACK_S)
            with suppress(RequestError, P2PLedgerError), trio.move_on_after(wait_s):
                return reply.representation(await self.reads.read_back(query, kind, stored))
        return reply.echo(sent) if can_echo else reply.minimal()

    async def transact(self, request: Request) -> HttpReply:
        """Process a Bundle: a transaction atomically, or a batch one request at a time."""
        query = await self.authenticate(request, None, "c")
        upload = await receive_resource(
            request, self.file_space, may_have_files=query.caller.scopes.cover("Binary", "c")
        )
        kind, data = kind_of(upload.data), upload.data
        if b'"security"' in data or b'"tag"' in data:
            data = await trio.to_thread.run_sync(lambda: with_bundle_labels(upload.data, self.warnings.tables()))
        if kind == "batch":
            if upload.long_files:
                raise RequestError(TOO_LARGE_FOR_A_BATCH)
            return batch_reply(await self.batches.answer(request, SentBundle.parse(data).entry))
        bases = [*filter(None, (self.reads.urls.base, self.reads.urls.upstream, self.reads.directory.people))]
        sent = await submission(data, upload.long_files, upload.scratch, bases)
        entries, writes = split_transaction(with_temporary_ids(sent.data))
        if writes is not None:
            await self._require_writer(query)
        stored = () if writes is None else await self.records.transact(query, writes, sent.files)
        if self.has_versioned_locations:
            stored = [*map(with_versioned_location, stored)]
        read = await self.batches.answer(request, [one for one in entries if one.request.is_read])
        # Writes cannot be undone, so after them a read that fails does so in its own entry.
        if writes is None and (failed := [one for one in read if one.status_code >= 400]):
            return failed_read_reply(failed[0])
        outcomes = outcomes_of(
            sent, await self.warnings.hidden_among([bytes(one.resource) for one in entries], sent.files)
        )
        return transaction_reply(_in_order(entries, stored, read)[: len(entries) - sent.added], outcomes)

    async def _write_consent(self, method: Method, request: Request, identifier: str | None) -> HttpReply:
        _refuse_headers(request, "If-None-Exist")
        if request.path_params["type"] != "Consent" or (identifier is None and method != "POST"):
            raise RequestError(NO_METHOD)
        if method != "DELETE" or identifier is None:
            return await self._propose_consent(request, identifier)
        await self.consents.end(await self.authenticate(request, "Consent", "d"), identifier)
        return waiting_reply()

    async def _propose_consent(self, request: Request, replaced: str | None) -> HttpReply:
        """Propose a consent. A changed consent gets a new id, because what was signed must not change."""
        query = await self.authenticate(request, "Consent", "c" if replaced is None else "u")
        proposal = await self.consents.propose(query, await read_resource(request, BYTES_MAX), replaced)
        if proposal is None:
            return waiting_reply()
        return own_resource_reply(self.reads.urls, proposal, 201 if replaced is None else 202)


def _in_order(
    entries: Sequence[SentEntry], stored: Sequence[Mapping[str, str]], read: Sequence[Response]
) -> list[Mapping[str, str] | Response]:
    """Put the results of a transaction's writes and reads back into the order of its entries."""
    writes, reads = iter(stored), iter(read)
    return [next(reads) if one.request.is_read else next(writes) for one in entries]


def _refuse_headers(request: Request, *names: str) -> None:
    """Refuse a write whose condition the gateway cannot check."""
    for name in names:
        if name in request.headers:
            raise unsupported(name)

"""Serve the routes of the FHIR interface: authenticate each request, and pass it to its operation."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import parse_qsl, urlencode

import trio
from starlette.applications import Starlette
from starlette.middleware import Middleware as AsgiMiddleware
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.arguments import arguments_of
from p2pledger.gateway.api.batch import BatchDispatcher
from p2pledger.gateway.api.handlers import Authenticate, RouteGroup, header_text, preference, read_body
from p2pledger.gateway.api.middleware import Handler, Middleware, without_trailing_slash
from p2pledger.gateway.api.record_operations import RecordOperations
from p2pledger.gateway.api.refusals import NO_TYPE_HISTORY, require_type
from p2pledger.gateway.api.responses.bundles import page_reply
from p2pledger.gateway.api.responses.files import binary_reply
from p2pledger.gateway.api.responses.metadata import (
    capability_reply,
    smart_configuration_reply,
)
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.api.responses.resources import document_reply, resource_reply
from p2pledger.gateway.api.write import WriteRoutes
from p2pledger.gateway.disclosure.break_glass import NO_SECOND_SIGNATURE
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.grants import truncate
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import BAD_COSIGNER, limited_by
from p2pledger.gateway.disclosure.trail import Origin, Trail
from p2pledger.gateway.errors import NO_SCOPE, NOT_ENROLLED
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.hospital_rules import GatewayRules
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.cursors import CURSOR
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.requests import require, valid_id
from p2pledger.gateway.search.subsets import subset_in
from p2pledger.gateway.writes.feeds import Feeds
from p2pledger.gateway.writes.label_warnings import LabelWarnings
from p2pledger.health.consent.evaluator import Reader
from p2pledger.records.wire.details_wire import Requestor
from p2pledger.service.http.auth.scopes import Permission
from p2pledger.service.http.auth.tokens import Bearer, TokenCheck
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.portal_wire import VERIFIED_CALLER, VERIFIED_COSIGNER
from p2pledger.service.role_limits import RoleLimitTable

_PROVIDER_S = 2.0
"""How long `metadata` waits for the identity provider. Clients request it before anything else."""
_FORM_BYTES_MAX = 64 * 1024
_APPLICATION_MAX = 256
_NO_CARE_DATES = Fault(400, "not-supported", "start and end cannot be applied. Search each type by date instead.")


@dataclass(frozen=True, slots=True)
class FhirApi:
    """The routes of one FHIR interface: the gateway's own, or the one for another member's records."""

    reads: Reads
    provider: TokenCheck
    consents: ConsentHandler | None
    """The handler of Consent writes. None for another member's records, which are read-only."""
    started: str
    now_s: Callable[[], float]
    extra_routes: Sequence[RouteGroup] = ()
    """Further groups of routes, such as exports and subscriptions."""
    role_limits: GatewayRules | RoleLimitTable = field(default_factory=RoleLimitTable)
    smart_capabilities: Sequence[str] = ()
    has_cors: bool = False
    details: DetailQueue | None = None
    """The queue for access details. None in a patient's own gateway, which records none."""
    file_space: FileSpace = field(default_factory=FileSpace)
    has_versioned_locations: bool = False
    label_warnings: LabelWarnings = field(default_factory=LabelWarnings)
    feeds: Feeds = field(default_factory=Feeds)

    def app(self, path: str, middleware: Middleware) -> Starlette:
        """Return an application that serves all routes below a path."""
        return Starlette(
            routes=self.routes(path, middleware),
            middleware=[AsgiMiddleware(without_trailing_slash)],
            exception_handlers={404: middleware.no_route, 405: middleware.no_route},
        )

    def routes(self, path: str, middleware: Middleware) -> list[Route]:
        """Return all routes below a path."""
        routes: dict[str, Handler] = {
            "/metadata": self.metadata,
            "/.well-known/smart-configuration": self.smart_configuration,
            "/{type}/{id}/_history/{version}": self.vread,
            "/{type}/{id}/_history": self.history,
            "/{type}/{id}": self.read,
            "/{type}": self.search,
        }
        found = [
            Route(path + where, middleware.wrap(handler, where), methods=["GET"]) for where, handler in routes.items()
        ]
        if self.consents is not None:
            accounting, others = "/Patient/{id}/$accounting", RecordOperations(self.reads, self._authenticate)
            own = Route(path + accounting, middleware.wrap(self.accounting, accounting), methods=["GET"])
            found = [own, *others.routes(path, middleware), *found, *others.refusing_routes(path, middleware)]
        posted = "/{type}/_search"
        found.insert(0, Route(path + posted, middleware.wrap(self.search, posted), methods=["POST"]))
        operations = {"/DocumentReference/$docref": self.docref, "/Patient/{id}/$everything": self.everything}
        for where, operation in operations.items():
            found.insert(0, Route(path + where, middleware.wrap(operation, where), methods=["GET", "POST"]))
        found.insert(
            0, Route(path + "/Binary/{id}", middleware.wrap(self.binary, "/Binary/{id}", ["*/*"]), methods=["GET"])
        )
        batches = BatchDispatcher(path, self.reads.urls.base)
        if self.reads.writes is not None and self.consents is not None:
            writing = WriteRoutes(
                self._authenticate,
                self.reads,
                self.reads.writes,
                self.consents,
                batches,
                self.file_space,
                self.has_versioned_locations,
                self.label_warnings,
                self.feeds,
            )
            found = [*writing.routes(path, middleware), *found]
        batches.routes += [
            route for one in self.extra_routes for route in one.routes(path, middleware, self._authenticate)
        ] + found
        # Routes are tried in order, and only those of one depth can match a path. This puts searches near the front.
        batches.routes.sort(key=lambda route: route.path.count("/"))
        return batches.routes

    # Without a token

    async def metadata(self, request: Request) -> HttpReply:
        discovery: Mapping[str, Any] = {}
        with suppress(RequestError), trio.move_on_after(_PROVIDER_S):
            discovery = await self.provider.discovery_document()
        interface, base = await self.reads.offered(), self.reads.urls.base
        return capability_reply(interface, base, self.started, discovery, has_cors=self.has_cors)

    async def smart_configuration(self, request: Request) -> HttpReply:
        """Tell clients where to get a token, based on the identity provider's discovery document."""
        return smart_configuration_reply(await self.provider.discovery_document(), self.smart_capabilities)

    # With a token

    async def read(self, request: Request) -> HttpReply:
        if request.path_params["id"] == "_history":
            raise RequestError(NO_TYPE_HISTORY)
        kind = request.path_params["type"]
        identifier = self.reads.valid_id(kind, request.path_params["id"])
        require(self.reads.interface, kind, "read")
        return await self._read_resource(request, kind, identifier)

    async def vread(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        identifier = self.reads.valid_id(kind, request.path_params["id"])
        version = valid_id(request.path_params["version"])
        require(self.reads.interface, kind, "vread")
        return await self._read_resource(request, kind, identifier, "_history", version)

    async def binary(self, request: Request) -> HttpReply:
        """Return a Binary as a resource if the client asks for FHIR, and otherwise its content."""
        require(self.reads.interface, "Binary", "read")
        identifier = valid_id(request.path_params["id"])
        query = await self._authenticate(request, "Binary", "r")
        return binary_reply(request, self.reads.urls, await self.reads.read(query, "Binary", identifier))

    async def _read_resource(self, request: Request, *path: str) -> HttpReply:
        query, elements = await self._authenticate(request, path[0], "r"), subset_in(request.query_params.multi_items())
        return resource_reply(request, self.reads.urls, await self.reads.read(query, *path), elements)

    async def history(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        identifier = self.reads.valid_id(kind, request.path_params["id"])
        require(self.reads.interface, kind, "history-instance")
        pages = await self.reads.pages(await self._authenticate(request, kind, "r"))
        if CURSOR in request.query_params:
            return page_reply(self.reads.urls, await pages.next_page(request.query_params[CURSOR]))
        return page_reply(self.reads.urls, await pages.history(kind, identifier, request.query_params.multi_items()))

    async def search(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        require_type(kind)
        require(self.reads.interface, kind, "search-type")
        pages = await self.reads.pages(await self._authenticate(request, kind, "s"))
        if CURSOR in request.query_params:
            return page_reply(self.reads.urls, await pages.next_page(request.query_params[CURSOR]))
        form = await _form(request)
        pages.query.trail.request += f"\n\n{urlencode(form)}" if form else ""
        given = [*request.query_params.multi_items(), *form]
        handling = preference(request, "handling")
        page = await pages.search(kind, given, is_strict=handling != "lenient", must_be_whole=handling == "strict")
        return page_reply(self.reads.urls, page)

    async def everything(self, request: Request) -> HttpReply:
        """Return a patient's whole chart, as far as the reader may see it."""
        pages = await self.reads.pages(await self._authenticate(request, "Patient", "r"))
        if CURSOR in request.query_params:
            return page_reply(self.reads.urls, await pages.next_page(request.query_params[CURSOR]))
        given = await arguments_of(request)
        if preference(request, "handling") == "strict" and any(name in ("start", "end") for name, _ in given):
            raise RequestError(_NO_CARE_DATES)
        return page_reply(self.reads.urls, await pages.everything(request.path_params["id"], given))

    async def docref(self, request: Request) -> HttpReply:
        """Return a patient's documents. A POST carries its arguments in a Parameters resource."""
        pages = await self.reads.pages(await self._authenticate(request, "DocumentReference", "s"))
        return page_reply(self.reads.urls, await pages.docref(await arguments_of(request)))

    async def accounting(self, request: Request) -> HttpReply:
        """Return a document that lists who has accessed a patient's records."""
        query = await self._authenticate(request, "AuditEvent", "s")
        return document_reply(await self.reads.accounting(query, request.path_params["id"]), "text/html")

    async def _authenticate(self, request: Request, kind: str | None, permission: Permission) -> RecordQuery:
        """Authenticate the caller and check the scope. Raises NO_TOKEN, BAD_TOKEN or NO_SCOPE."""
        if isinstance(self.role_limits, GatewayRules):
            await self.role_limits.prepare()
        now_ms = int(self.now_s() * 1000)
        caller: Bearer = request.scope.get(VERIFIED_CALLER) or await self.provider.caller(
            request.headers.get("authorization")
        )
        _require_scope(caller, kind, permission)
        caller, reader = (caller, None) if caller.is_patient else await self._identify(caller)
        if not caller.is_patient:
            caller = caller.within(
                self.role_limits.for_reader(caller.subject, () if reader is None else reader.roles, now_ms)
            )
            _require_scope(caller, kind, permission)
        cosigner, only_reads = await self._cosigner(request, kind, permission), permission in ("r", "s")
        if cosigner is not None:
            caller = limited_by(cosigner, caller)
        if only_reads and caller.scopes.has_conditions:
            asked = None if kind is None else (kind, permission)
            is_listing = permission == "s" or "$" in request.scope["path"]  # An operation lists a patient's records.
            caller = replace(caller, scopes=replace(caller.scopes, asked=asked, is_listing=is_listing))
        purpose, reason = request.headers.get("purpose-of-use"), header_text(request, "break-glass-reason")
        trail = self._trail(request, caller, reader)
        return RecordQuery(
            caller,
            purpose,
            now_ms,
            reason,
            trail=trail,
            may_lease=only_reads,
            cosigner=cosigner,
            may_share_lookups=only_reads,
            chart=_named_chart(request),
        )

    async def _cosigner(self, request: Request, kind: str | None, permission: Permission) -> Bearer | None:
        """Authenticate the colleague who cosigns the request, if there is one. Raises RequestError."""
        authorization = request.headers.get("cosigner-authorization")
        if authorization is None:  # The staff console vouches for a colleague, and only ever reads.
            verified: Bearer | None = request.scope.get(VERIFIED_COSIGNER)
            return verified
        if kind is None or permission not in ("r", "s"):  # An export or a write.
            raise RequestError(NO_SECOND_SIGNATURE)
        try:
            colleague = await self.provider.caller(authorization)
        except RequestError as failure:  # With a 401, the application would renew the reader's token instead.
            raise RequestError(BAD_COSIGNER if failure.fault.status < 500 else failure.fault) from failure
        if not colleague.scopes.cover(kind, permission):
            raise RequestError(BAD_COSIGNER)
        return colleague

    def _trail(self, request: Request, caller: Bearer, reader: Reader | None) -> Trail:
        if self.details is None:
            return Trail()
        requestor = Requestor(
            organisation=self.reads.directory.custodian.organisation,
            did=None if reader is None else reader.did,
            issuer=truncate(caller.issuer),
            subject=truncate(caller.subject),
            application=truncate(caller.application or request.headers.get("user-agent", ""), _APPLICATION_MAX),
            address="" if request.client is None else request.client.host,
        )
        parameters = request.scope["query_string"].decode(errors="replace")
        sent = f"{request.method} {request.scope['path']}{'?' if parameters else ''}{parameters}"
        return Trail(Origin(self.details, self.now_s, self.reads.urls.base, requestor), sent)

    async def _identify(self, caller: Bearer) -> tuple[Bearer, Reader | None]:
        """Return the caller with their account's holder, and their identity and roles on the chain.

        A caller who is not on the staff list is refused later.
        """
        directory = self.reads.directory
        try:
            member = await directory.member(caller)
        except RequestError as failure:
            if failure.fault is not NOT_ENROLLED:
                raise
            holder = await directory.staff.last_holder(caller) if isinstance(directory, MemberDirectory) else None
            return replace(caller, holder=holder), None
        return replace(caller, holder=member.names), member.reader


def _named_chart(request: Request) -> str | None:
    """Return the patient whom a request for one record names, to tell records with the same id apart."""
    named = request.query_params.getlist("patient") if "id" in request.path_params else ()
    return ",".join(sorted({one.removeprefix("Patient/") for one in named})) or None  # Two patients name no chart.


def _require_scope(caller: Bearer, kind: str | None, permission: Permission) -> None:
    if kind is not None and not caller.scopes.cover(kind, permission):
        raise RequestError(NO_SCOPE)


@dataclass(frozen=True, slots=True)
class RemoteRoutes:
    """Another organisation's records, served below `/at/NAME`."""

    name: str
    fhir: FhirApi

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes for that organisation."""
        return self.fhir.routes(f"{path}/at/{self.name}", middleware)


async def _form(request: Request) -> list[tuple[str, str]]:
    """Return the parameters in the body of a search. The body is kept, because the middleware may repeat a search."""
    if "form" not in request.scope:
        request.scope["form"] = await read_body(request, _FORM_BYTES_MAX)
    return parse_qsl(request.scope["form"].decode(errors="replace"))

"""Serve the operations on records and terminology, and route the other ways to read to their refusals."""

from collections.abc import Iterator
from dataclasses import dataclass

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.arguments import arguments_of
from p2pledger.gateway.api.handlers import Authenticate
from p2pledger.gateway.api.middleware import Handler, Middleware
from p2pledger.gateway.api.refusals import NO_COMPARTMENT, NO_SYSTEM_SEARCH, no_operation
from p2pledger.gateway.api.responses.bundles import composed_reply, page_reply
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.api.responses.resources import document_reply, meta_reply
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.operations.cursors import CURSOR
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.r4 import TERMINOLOGY
from p2pledger.gateway.requests import require, unsupported, valid_id
from p2pledger.service.http.errors import RequestError

_COMPARTMENTS = ("Device", "Encounter", "Patient", "Practitioner", "RelatedPerson")
_ABOUT_THE_FORMAT = ("_format", "_pretty")


@dataclass(frozen=True, slots=True)
class RecordOperations:
    """The routes of these operations, which exist only for a member's own records."""

    reads: Reads
    authenticate: Authenticate

    def routes(self, path: str, middleware: Middleware) -> list[Route]:
        """Return the routes below a path. The last two match any operation, so all others must come before them."""
        handlers: list[tuple[list[str], str, Handler]] = [
            (["GET", "POST"], "/Encounter/{id}/$everything", self._encounter),
            (["GET", "POST"], "/Composition/{id}/$document", self._document),
            (["GET", "POST"], "/Observation/$lastn", self._last_n),
            (["GET", "POST"], "/{type}/{id}/$meta", self._meta),
            (["GET", "POST"], "/{type}/${operation}", self._terminology),
            (["GET", "POST"], "/{type}/{id}/${operation}", self._terminology),
        ]
        return [Route(path + at, middleware.wrap(handler, at), methods=methods) for methods, at, handler in handlers]

    def refusing_routes(self, path: str, middleware: Middleware) -> list[Route]:
        """Return the routes that refuse to search a compartment or all types. They must come after all others."""
        handlers: dict[str, Handler] = {"/{owner}/{id}/{type}": self._compartment, "/": self._all_types}
        handlers |= {"": self._all_types} if path else {}
        return [Route(path + at, middleware.wrap(handler, at), methods=["GET"]) for at, handler in handlers.items()]

    async def _encounter(self, request: Request) -> HttpReply:
        identifier = valid_id(request.path_params["id"])
        pages = await self.reads.pages(await self.authenticate(request, "Encounter", "s"))
        if CURSOR in request.query_params:
            return page_reply(self.reads.urls, await pages.next_page(request.query_params[CURSOR]))
        return page_reply(self.reads.urls, await pages.encounter(identifier, await arguments_of(request)))

    async def _document(self, request: Request) -> HttpReply:
        identifier, query = valid_id(request.path_params["id"]), await self.authenticate(request, "Composition", "r")
        for name, value in await arguments_of(request):
            if name not in _ABOUT_THE_FORMAT and not query.names_chart(name) and (name, value) != ("persist", "false"):
                raise unsupported(name)
        return composed_reply(self.reads.urls, await self.reads.document(query, identifier), query.now_ms)

    async def _last_n(self, request: Request) -> HttpReply:
        pages = await self.reads.pages(await self.authenticate(request, "Observation", "s"))
        if CURSOR in request.query_params:
            return page_reply(self.reads.urls, await pages.next_page(request.query_params[CURSOR]))
        return page_reply(self.reads.urls, await pages.last_n(await arguments_of(request)))

    async def _meta(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], valid_id(request.path_params["id"])
        require(self.reads.interface, kind, "read")
        if self.reads.interface.types[kind].source not in ("chart", "directory"):
            raise no_operation("meta")
        query = await self.authenticate(request, kind, "r")
        for name, _ in await arguments_of(request):
            if name not in _ABOUT_THE_FORMAT and not query.names_chart(name):
                raise unsupported(name)
        return meta_reply(self.reads.urls, await self.reads.read(query, kind, identifier))

    async def _terminology(self, request: Request) -> HttpReply:
        kind, name = request.path_params["type"], request.path_params["operation"]
        if name not in TERMINOLOGY.get(kind, ()) or name not in self.reads.interface.operations.get(kind, ()):
            raise no_operation(name)
        ids = [valid_id(request.path_params["id"])] if "id" in request.path_params else []
        query = await self.authenticate(request, kind, "r")
        arguments = [one for pair in await arguments_of(request) for one in _in_a_url(*pair)]
        return document_reply(await self.reads.terminology(query, (kind, *ids, f"${name}"), arguments))

    async def _compartment(self, request: Request) -> HttpReply:
        is_type = request.path_params["type"] in (*self.reads.interface.types, "*")
        raise RequestError(NO_COMPARTMENT if is_type and request.path_params["owner"] in _COMPARTMENTS else NOT_FOUND)

    async def _all_types(self, request: Request) -> HttpReply:
        raise RequestError(NO_SYSTEM_SEARCH)


def _in_a_url(name: str, value: str) -> Iterator[tuple[str, str]]:
    """Yield an argument of a terminology operation in the form that a GET request allows."""
    if name == "coding":
        system, _, code = value.rpartition("|")
        yield from (pair for pair in (("system", system), ("code", code)) if pair[1])
    elif name.startswith("_") and name not in _ABOUT_THE_FORMAT:
        raise unsupported(name)
    elif name not in _ABOUT_THE_FORMAT:
        yield name, value

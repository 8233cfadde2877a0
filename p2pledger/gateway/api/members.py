"""Serve the routes for other members' gateways. They need no token, because the reader signs each request."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from starlette.requests import Request as HttpRequest
from starlette.routing import Route

from p2pledger.gateway.api.handlers import Authenticate, read_body
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.responses.members import (
    chart_page_reply,
    file_reply,
    listed_page_reply,
    message_reply,
    records_page_reply,
)
from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.federation.discovery import PatientFinder
from p2pledger.gateway.federation.files import FILE_PATH
from p2pledger.gateway.federation.guests import Guests
from p2pledger.gateway.operations.member_requests import MemberRequests
from p2pledger.gateway.requests import unsupported
from p2pledger.gateway.urls import BaseUrls
from p2pledger.primitives.ids import AccountKey
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import (
    CANNOT_SEARCH,
    CHART_PATH,
    FIND_PATH,
    PATH,
    READ_FILE_PATH,
    READ_PATH,
    REQUEST_BYTES_MAX,
    AskChart,
    AskRecords,
    ChartOffer,
    FindPatient,
    Q,
    ReadChart,
    read_cosigned,
)


@dataclass(frozen=True, slots=True)
class MemberRoutes:
    """Answers the gateways of the members in `overlay.welcome`."""

    guests: Guests
    records: MemberRequests
    patients: PatientFinder
    urls: BaseUrls

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""
        handlers = {CHART_PATH: self._chart, PATH: self._chart_for_old_release, FIND_PATH: self._find}
        handlers |= {READ_PATH: self._read, READ_FILE_PATH: self._read_file, FILE_PATH: self._file}
        return [Route(path + at, middleware.wrap(handler, at), methods=["POST"]) for at, handler in handlers.items()]

    async def _read(self, request: HttpRequest) -> HttpReply:
        ask, colleague = await self._read_signed(ReadChart, request)
        with _own_status_for_refusals():
            found = await self.records.answer(ask, await self.guests.requester(ask.search, colleague))
        return message_reply(found) if isinstance(found, ChartOffer) else listed_page_reply(self.urls, found)

    async def _read_file(self, request: HttpRequest) -> HttpReply:
        with _own_status_for_refusals():
            return await self._file_reply(*await self._read_signed(ReadChart, request))

    async def _chart(self, request: HttpRequest) -> HttpReply:
        ask, colleague = await self._read_signed(AskChart, request)
        found = await self.records.answer(ask, await self.guests.requester(ask.search, colleague))
        return message_reply(found) if isinstance(found, ChartOffer) else chart_page_reply(self.urls, found)

    async def _file(self, request: HttpRequest) -> HttpReply:
        return await self._file_reply(*await self._read_signed(AskChart, request))

    async def _file_reply(self, ask: ReadChart | AskChart, colleague: AccountKey | None) -> HttpReply:
        if ask.search.types != ("Binary",):
            raise unsupported("_type")
        return file_reply(self.urls, await self.records.answer(ask, await self.guests.requester(ask.search, colleague)))

    async def _chart_for_old_release(self, request: HttpRequest) -> HttpReply:
        search, colleague = await self._read_signed(AskRecords, request)
        found = await self.records.answer(AskChart(search), await self.guests.requester(search, colleague))
        return message_reply(found.offer) if isinstance(found, ChartOffer) else records_page_reply(self.urls, found)

    async def _find(self, request: HttpRequest) -> HttpReply:
        message, colleague = await self._read_signed(FindPatient, request)
        return message_reply(await self.patients.find(message, await self.guests.requester(message, colleague)))

    async def _read_signed(self, kind: type[Q], request: HttpRequest) -> tuple[Q, AccountKey | None]:
        return read_cosigned(
            kind, await read_body(request, REQUEST_BYTES_MAX), self.guests.directory.ledger.founding.chain
        )


@contextmanager
def _own_status_for_refusals() -> Iterator[None]:
    """Keep a refused search from looking like a route that we lack."""
    try:
        yield
    except RequestError as failure:
        if failure.fault.status != 400:
            raise
        raise RequestError(replace(failure.fault, status=CANNOT_SEARCH)) from failure

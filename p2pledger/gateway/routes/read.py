"""The FHIR interface over HTTP: what each route asks of the records, and how the answer is written."""

import json
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl

import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.access.directory import PeopleDesk
from p2pledger.gateway.access.query import Enquiry, RecordReading, Slice, Visible
from p2pledger.gateway.auth.role_limits import Remits
from p2pledger.gateway.auth.scopes import Deed
from p2pledger.gateway.auth.smart import configuration, security
from p2pledger.gateway.auth.tokens import Bearer, TokenCheck
from p2pledger.gateway.backends.ledger_resources import LedgerRecords, whose
from p2pledger.gateway.backends.overlay_write import OverlayWriting
from p2pledger.gateway.backends.vault_write import VaultWriting
from p2pledger.gateway.bundles import CURSOR, PAGE, Cursors, PageCursor, Writer
from p2pledger.gateway.http.errors import LATER, NO_SCOPE, NOT_ENROLLED, Ended
from p2pledger.gateway.http.middleware import Gate, Handler, HttpReply
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, name_in, parse, require, types_of
from p2pledger.gateway.routes.batch import Batches
from p2pledger.gateway.routes.consents import ConsentDesk
from p2pledger.gateway.routes.write import Enquire, ReadOnly, Routed, Writing, body_of
from p2pledger.health.vocabulary import Role

_PAGE_S = 900
_PROVIDER_S = 2.0
"""Clients ask for the CapabilityStatement first; it does not wait longer for where tokens come from."""
_VERSION = re.compile(r"[A-Za-z0-9.-]{1,64}")
_FORM_BYTES_MAX = 64 * 1024


@dataclass(frozen=True, slots=True)
class Fhir:
    """What the gateway answers."""

    base: str
    interface: Interface
    provider: TokenCheck
    desk: PeopleDesk
    records: RecordReading
    changes: OverlayWriting | VaultWriting | ReadOnly | None
    """None: another house's records, which are read only."""
    writer: Writer
    cursors: Cursors
    started: str
    now_s: Callable[[], float]
    beside: Sequence[Routed] = ()
    """Whatever else is answered."""
    remits: Remits = field(default_factory=Remits)
    smart_capabilities: Sequence[str] = ()
    has_cors: bool = False

    def app(self, path: str, door: Gate) -> Starlette:
        """Everything below a path."""
        return Starlette(routes=self.routes(path, door), exception_handlers={404: door.unknown, 405: door.unknown})

    def routes(self, path: str, door: Gate) -> list[Route]:
        """The same, to stand beside others."""
        routes: dict[str, Handler] = {
            "/metadata": self.metadata,
            "/.well-known/smart-configuration": self.smart_configuration,
            "/Patient/{id}/$everything": self.everything,
            **({} if self.changes is None else {"/Patient/{id}/$accounting": self.accounting}),
            "/{type}/{id}/_history/{version}": self.vread,
            "/{type}/{id}/_history": self.history,
            "/{type}/{id}": self.read,
            "/{type}": self.search,
        }
        found = [Route(path + where, door.to(handler, where), methods=["GET"]) for where, handler in routes.items()]
        posted = "/{type}/_search"
        found.insert(0, Route(path + posted, door.to(self.search, posted), methods=["POST"]))
        batches = Batches(path, self.base)
        if self.changes is not None:
            consents = ConsentDesk(self.desk)
            writing = Writing(self.interface, self._enquiry, consents, self.writer, self.changes, batches)
            found = [*writing.routes(path, door), *found]
        batches.routes += [route for one in self.beside for route in one.routes(path, door, self._enquiry)] + found
        return batches.routes

    # Without a token

    async def metadata(self, request: Request) -> HttpReply:
        described: Mapping[str, Any] = {}
        with suppress(Ended), trio.move_on_after(_PROVIDER_S):
            described = await self.provider.described()
        interface = await self._offered()
        return HttpReply(interface.capability_statement(self.base, self.started, security(described, self.has_cors)))

    async def _offered(self) -> Interface:
        """What works now."""
        return self.interface if self.changes is None else await self.changes.offered(self.interface)

    async def smart_configuration(self, request: Request) -> HttpReply:
        """From the provider's own document: where clients get a token."""
        found = configuration(await self.provider.described(), self.smart_capabilities)
        return HttpReply(json.dumps(found).encode(), media_type="application/json")

    # With one

    async def read(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], name_in(request.path_params["id"])
        require(self.interface, kind, "read")
        return self._one(await self.records.read(await self._enquiry(request, kind, "r"), kind, identifier))

    async def vread(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], name_in(request.path_params["id"])
        version = name_in(request.path_params["version"])
        require(self.interface, kind, "vread")
        enquiry = await self._enquiry(request, kind, "r")
        return self._one(await self.records.read(enquiry, kind, identifier, "_history", version))

    async def history(self, request: Request) -> HttpReply:
        kind, identifier = request.path_params["type"], name_in(request.path_params["id"])
        require(self.interface, kind, "history-instance")
        shown = await self.records.history(await self._enquiry(request, kind, "r"), kind, identifier)
        return _answer(self.writer.history(shown.items, self.writer.url((kind, identifier, "_history"))), shown)

    async def search(self, request: Request) -> HttpReply:
        kind = request.path_params["type"]
        require(self.interface, kind, "search-type")
        enquiry = await self._enquiry(request, kind, "s")
        if CURSOR in request.query_params:
            return await self._next_page(request, enquiry)
        given = [*request.query_params.multi_items(), *(await _form(request))]
        is_strict = "handling=strict" in request.headers.get("prefer", "")
        interface, own = await self._offered(), enquiry.caller.patient
        search = parse(interface, kind, given, is_strict=is_strict, patient=own)
        patient, who, ends_s = search.patient, enquiry.caller.subject, int(self.now_s()) + _PAGE_S
        if search.identifier is not None:
            named = await self.records.named(enquiry, search.identifier)
            patient = named if named is not None and patient in (None, named) else NOBODY
        first = PageCursor((kind,), (kind,), patient, search.parameters, search.count, who, ends_s)
        return await self._page(enquiry, first)

    async def everything(self, request: Request) -> HttpReply:
        """A patient's whole chart, as far as it may be seen."""
        enquiry = await self._enquiry(request, "Patient", "r")
        if CURSOR in request.query_params:
            return await self._next_page(request, enquiry)
        patient, given = request.path_params["id"], request.query_params.multi_items()
        kinds = tuple(
            kind for kind in types_of(given, self.interface.chart_types) if enquiry.caller.scopes.cover(kind, "s")
        )
        if not kinds:
            raise Ended(NO_SCOPE)
        path, ends_s = ("Patient", patient, "$everything"), int(self.now_s()) + _PAGE_S
        return await self._page(enquiry, PageCursor(path, kinds, patient, (), PAGE, enquiry.caller.subject, ends_s))

    async def accounting(self, request: Request) -> HttpReply:
        """To whom a patient's records were disclosed, as a document."""
        enquiry, patient = await self._enquiry(request, "AuditEvent", "s"), request.path_params["id"]
        pid = await whose(self.desk, enquiry, patient)
        ours = LedgerRecords(self.desk.office, self.desk.ledger)
        return HttpReply(await ours.accounting(pid, await self.desk.chart(pid)), media_type="text/html")

    # Pages

    async def _next_page(self, request: Request, enquiry: Enquiry) -> HttpReply:
        cursor = self.cursors.open(request.query_params[CURSOR], enquiry.caller.subject, self.now_s())
        if any(not enquiry.caller.scopes.cover(kind, "s") for kind in cursor.types):
            raise Ended(NO_SCOPE)
        return await self._page(enquiry, cursor)

    async def _page(self, enquiry: Enquiry, cursor: PageCursor) -> HttpReply:
        part = Slice(cursor.start, cursor.count or None)
        if cursor.patient is None:
            shown = await self.records.shared(enquiry, cursor.types[0], cursor.parameters, part)
        elif self.interface.types[cursor.types[0]].source == "ledger":
            shown = await self._ours(enquiry, cursor.types[0], cursor.patient, part)
        else:
            shown = await self.records.search(enquiry, cursor.types, cursor.patient, cursor.parameters, part)
        own = self.writer.url(cursor.path, cursor.own)
        if not cursor.count:
            return _answer(self.writer.searchset((), shown.total, own, None), shown)
        following = None
        if cursor.start + cursor.count < shown.total:
            sealed = self.cursors.seal(cursor.after())
            following = self.writer.url(cursor.path, [(CURSOR, sealed)])
        beside = (*shown.remarks, *(shown.provenance if len(cursor.path) > 1 else ()))
        return _answer(self.writer.searchset(shown.items, shown.total, own, following, beside), shown)

    async def _ours(self, enquiry: Enquiry, resource_type: str, patient: str, part: Slice) -> Visible:
        """What the ledger knows of a patient. Raises what `whose` does."""
        pid = await whose(self.desk, enquiry, patient)
        ours = LedgerRecords(self.desk.office, self.desk.ledger)
        items = await ours.of_type(resource_type, patient, pid, await self.desk.chart(pid))
        return Visible(tuple(part.of(items)), len(items))

    def _one(self, shown: Visible) -> HttpReply:
        (item,) = shown.items
        meta = item.resource.get("meta")
        version = meta.get("versionId") if isinstance(meta, dict) else None
        tag = {"ETag": f'W/"{version}"'} if isinstance(version, str) and _VERSION.fullmatch(version) else {}
        return _answer(self.writer.resource(item), shown, tag)

    async def _enquiry(self, request: Request, kind: str | None, deed: Deed) -> Enquiry:
        """Who asks, with a scope for it. Raises NO_TOKEN, BAD_TOKEN, NO_SCOPE."""
        now_ms, caller = int(self.now_s() * 1000), await self.provider.caller(request.headers.get("authorization"))
        _require_scope(caller, kind, deed)
        if not caller.is_patient:
            caller = caller.within(self.remits.remit(caller.subject, await self._roles(caller), now_ms))
            _require_scope(caller, kind, deed)
        purpose, reason = (request.headers.get(name) for name in ("purpose-of-use", "break-glass-reason"))
        return Enquiry(caller, purpose, now_ms, reason)

    async def _roles(self, caller: Bearer) -> Collection[Role]:
        """None for who is not on the staff: all that this concerns is refused later."""
        try:
            return (await self.desk.member(caller)).reader.roles
        except Ended as ended:
            if ended.fault is not NOT_ENROLLED:
                raise
            return ()


def _require_scope(caller: Bearer, kind: str | None, deed: Deed) -> None:
    if kind is not None and not caller.scopes.cover(kind, deed):
        raise Ended(NO_SCOPE)


@dataclass(frozen=True, slots=True)
class Elsewhere:
    """Another house's records, below a path of their own."""

    name: str
    fhir: Fhir

    def routes(self, path: str, door: Gate, enquire: Enquire) -> list[Route]:
        """Beside ours."""
        return self.fhir.routes(f"{path}/at/{self.name}", door)


def _answer(body: bytes, shown: Visible, headers: dict[str, str] | None = None) -> HttpReply:
    return HttpReply(body, {**(headers or {}), **(LATER if shown.is_journalled else {})})


async def _form(request: Request) -> list[tuple[str, str]]:
    """The parameters in the body of a search by POST."""
    return parse_qsl((await body_of(request, _FORM_BYTES_MAX)).decode(errors="replace"))

"""The EPCIS query interface: events by query parameters, by top-level resource, and by named query.

Events are encrypted on disk and have no index, so each page reads all of them. A page's link names the event after
which the next page starts, so events that are captured meanwhile do not cause others to be repeated or skipped.
"""

import re
from bisect import insort
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated, Any
from urllib.parse import urlencode

import msgspec
import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from p2pledger.applications.medicines.epcis.documents import CONTEXT, fields_of, write_answer
from p2pledger.applications.medicines.epcis.events import Event
from p2pledger.applications.medicines.epcis.query import EventQuery, QueryParameters, count_in, read_query, values_of
from p2pledger.applications.medicines.event_store import CapturedEvents
from p2pledger.applications.medicines.server.problems import EpcisProblem, body_of, not_found
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput

RESOURCES = {
    "eventTypes": "eventType",
    "epcs": "MATCH_anyEPC",
    "bizSteps": "EQ_bizStep",
    "bizLocations": "EQ_bizLocation",
    "readPoints": "EQ_readPoint",
    "dispositions": "EQ_disposition",
}
PAGE, PAGE_MAX, QUERY_BYTES_MAX = 30, 1_000, 64 * 1024
NAMED = "medicine queries"
"""The name of the database table of EPCIS named queries. A deleted query has an empty value."""
_TOKEN = "nextPageToken"  # noqa: S105 (the name of a parameter)
_Place = tuple[int, str]


class _NamedQuery(msgspec.Struct):
    name: Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9_-]{1,100}\Z")]
    query: dict[str, list[str] | str | int | bool]

    @property
    def parameters(self) -> QueryParameters:
        return {name: _texts(value) for name, value in self.query.items()}


class EpcisQueryHandler:
    """The handler of query requests. Its synchronous methods block, and Starlette calls them in threads."""

    def __init__(self, tables: Tables, now: Callable[[], str]) -> None:
        self._tables, self._captured, self._now = tables, CapturedEvents(tables), now

    def events(self, request: Request) -> Response:
        """Reply with a page of the events that match the request's parameters."""
        return self._answer(request, {})

    def event(self, request: Request) -> Response:
        """Reply with an event and its error declarations, found by hash ID or by the eventID in its document."""
        found = [
            event for _, event in self._matching(read_query({"EQ_eventID": [request.path_params["value"] or "-"]}))
        ]
        if not found:
            raise not_found("event")
        return Response(write_answer(found, self._now()), media_type="application/ld+json")

    def events_of(self, resource: str, request: Request) -> Response:
        """Reply with a page of the events for one business step, location, object or the like."""
        if not request.path_params["value"]:
            raise not_found("resource")
        return self._answer(request, {RESOURCES[resource]: [request.path_params["value"]]})

    def members(self, resource: str, request: Request) -> Response:
        """Reply with a page of the business steps, locations, objects or the like that occur in events."""
        after, size = request.query_params.get(_TOKEN, ""), _page_size(request)
        page: list[str] = []
        for _, _, event in self._captured.all():
            new = {one for one in values_of(RESOURCES[resource], fields_of(event)) if one > after}
            page = sorted(new.union(page))[: size + 1]
        return collection(page[:size], _link(request, page[size - 1]) if len(page) > size else {})

    # Named queries

    async def define(self, request: Request) -> Response:
        """Store a named query."""
        data = await body_of(request, QUERY_BYTES_MAX, "QueryTooComplexException")
        try:
            named = msgspec.json.decode(data, type=prepared(_NamedQuery))
            read_query(named.parameters)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, InvalidInput) as error:
            raise EpcisProblem(400, "QueryValidationException", str(error)) from error
        data = msgspec.json.encode(named)
        await trio.to_thread.run_sync(self._add, named.name.encode(), data)
        return Response(data, 201, {"Location": f"/queries/{named.name}"}, "application/json")

    def _add(self, name: bytes, data: bytes) -> None:
        with self._tables.transaction() as rows:
            if rows.get(NAMED, name):
                raise EpcisProblem(409, "ResourceAlreadyExistsException", "a query with this name already exists")
            rows.put(NAMED, {name: data})

    def definitions(self, request: Request) -> Response:
        """List the named queries."""
        return JSONResponse([msgspec.json.decode(data) for _, data in sorted(self._tables.all(NAMED)) if data])

    def definition(self, request: Request) -> Response:
        """Reply with one named query."""
        return JSONResponse(msgspec.to_builtins(self._named(request)))

    def delete(self, request: Request) -> Response:
        """Delete a named query."""
        self._tables.put(NAMED, {self._named(request).name.encode(): b""})
        return Response(status_code=204)

    def named_events(self, request: Request) -> Response:
        """Reply with a page of the events that match a named query."""
        named = self._named(request)
        return self._answer(request, named.parameters, named.name)

    def _named(self, request: Request) -> _NamedQuery:
        data = self._tables.get(NAMED, request.path_params["name"].encode())
        if not data:
            raise not_found("query")
        return msgspec.json.decode(data, type=prepared(_NamedQuery))

    # Pages

    def _answer(self, request: Request, fixed: QueryParameters, name: str = "SimpleEventQuery") -> Response:
        query, size, after = _query(request, fixed), _page_size(request), _after(request)
        page: list[tuple[_Place, Event]] = []
        before = count = 0
        for place, event in self._matching(query):
            count += 1
            if after is not None and place <= after:
                before += 1
            else:
                insort(page, (place, event), key=lambda one: one[0])
                del page[size + 1 :]
        if query.count_max is not None and count > query.count_max:
            raise EpcisProblem(413, "QueryTooLargeException", f"{count} events match, more than maxEventCount")
        if query.first is not None:
            del page[max(0, query.first - before) :]
        headers = _link(request, "{}.{}".format(*page[size - 1][0])) if len(page) > size else {}
        data = write_answer([event for _, event in page[:size]], self._now(), name)
        return Response(data, headers=headers, media_type="application/ld+json")

    def _matching(self, query: EventQuery) -> Iterator[tuple[_Place, Event]]:
        for row, hashed, event in self._captured.all(query.mentioning):
            fields = fields_of(event) | {"eventID": [hashed, event.event_id or hashed]}
            if query.matches(fields):
                yield (query.rank(fields), row.hex()), msgspec.structs.replace(event, event_id=hashed)


def collection(members: Sequence[str], headers: dict[str, str] | None = None) -> Response:
    """Return an HTTP response with an EPCIS collection that lists these items."""
    return JSONResponse({"@context": CONTEXT, "type": "Collection", "member": members}, headers=headers)


def _texts(value: Any) -> list[str]:
    if isinstance(value, list):
        return value
    return [value if isinstance(value, str) else str(value).lower()]


def _parameters(request: Request) -> QueryParameters:
    given = request.query_params
    return {name: "|".join(given.getlist(name)).split("|") for name in given}


def _query(request: Request, fixed: QueryParameters) -> EventQuery:
    given = {name: values for name, values in _parameters(request).items() if name not in ("perPage", _TOKEN)}
    if twice := given.keys() & fixed.keys():
        raise _bad_parameter(f"{min(twice)} is already set by the path")
    try:
        return read_query({**given, **fixed})
    except InvalidInput as error:
        raise _bad_parameter(str(error)) from error


def _page_size(request: Request) -> int:
    try:
        return min(PAGE_MAX, count_in(_parameters(request), "perPage") or PAGE)
    except InvalidInput as error:
        raise _bad_parameter(str(error)) from error


def _after(request: Request) -> _Place | None:
    if _TOKEN not in request.query_params:
        return None
    found = re.fullmatch(r"(-?[0-9]{1,20})\.([0-9a-f]+)", request.query_params[_TOKEN])
    if found is None:
        raise _bad_parameter(f"{_TOKEN} must come from the previous page's Link header")
    return int(found[1]), found[2]


def _link(request: Request, token: str) -> dict[str, str]:
    """Return the header for the next page. It uses the raw path, because identifiers contain slashes and question
    marks.
    """
    kept = [(name, value) for name, value in request.query_params.multi_items() if name != _TOKEN]
    path = request.scope["raw_path"].decode("latin-1").lstrip("/")
    return {"Link": f'<{request.base_url}{path}?{urlencode([*kept, (_TOKEN, token)])}>; rel="next"'}


def _bad_parameter(detail: str) -> EpcisProblem:
    return EpcisProblem(400, "QueryParameterException", detail)

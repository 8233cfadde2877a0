"""Answer the requests in a `batch` Bundle, and the reads in a transaction, as if each had been sent alone."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match, Route
from starlette.types import Message

from p2pledger.gateway.api.streaming import TOO_LARGE_TO_EMBED, StreamedResponse
from p2pledger.gateway.errors import NO_METHOD, NOT_FOUND
from p2pledger.gateway.writes.sent_bundles import SentEntry
from p2pledger.service.http.errors import FHIR_JSON

_ENTRIES_AT_ONCE = 4
_BUNDLE_HEADERS = (
    *(b"content-length", b"content-type", b"content-encoding", b"transfer-encoding"),
    *(b"accept", b"accept-encoding"),
)


@dataclass(slots=True)
class BatchDispatcher:
    """Dispatches batch entries to the routes of one FHIR interface."""

    path: str
    """The path prefix of the interface."""
    base: str
    """The public base URL of the interface."""
    routes: list[Route] = field(default_factory=list)

    async def answer(self, request: Request, entries: Sequence[SentEntry]) -> list[Response]:
        """Return the response to each entry. A failed entry does not affect the others."""
        found, limit = dict[int, Response](), trio.Semaphore(_ENTRIES_AT_ONCE)

        async def one(place: int, entry: SentEntry) -> None:
            async with limit:
                found[place] = await self._dispatch(request, entry)

        async with trio.open_nursery() as nursery:
            for place, entry in enumerate(entries):
                nursery.start_soon(one, place, entry)
        return [found[place] for place in range(len(entries))]

    async def _dispatch(self, request: Request, entry: SentEntry) -> Response:
        scope, data = self._scope(request, entry), bytes(entry.resource)

        async def receive() -> Message:
            return {"type": "http.request", "body": data, "more_body": False}

        fault = NOT_FOUND
        for route in (one for one in self.routes if one.path.strip("/") != self.path.strip("/")):  # No nested batches.
            match, more = route.matches(scope)
            if match is Match.FULL:
                response: Response = await route.endpoint(Request({**scope, **more}, receive))
                if isinstance(response, StreamedResponse) and entry.request.method != "HEAD":
                    return Response(TOO_LARGE_TO_EMBED.body, TOO_LARGE_TO_EMBED.status, media_type=FHIR_JSON)
                is_head = entry.request.method == "HEAD" and response.status_code < 400
                return Response(b"", response.status_code, response.headers) if is_head else response
            fault = NO_METHOD if match is Match.PARTIAL else fault
        return Response(fault.body, fault.status, media_type=FHIR_JSON)

    def _scope(self, request: Request, entry: SentEntry) -> dict[str, object]:
        """Return the ASGI scope that the entry would have had as a separate request from the same client."""
        url = urlsplit(entry.request.url.removeprefix(f"{self.base}/"))
        path, headers = f"{self.path}/{unquote(url.path).lstrip('/')}", list(request.scope["headers"])
        headers = [
            (name, value) for name, value in headers if name not in _BUNDLE_HEADERS and not name.startswith(b"if-")
        ]
        conditions = {
            b"if-match": entry.request.if_match,
            b"if-none-exist": entry.request.if_none_exist,
            b"if-none-match": entry.request.if_none_match,
            b"if-modified-since": entry.request.if_modified_since,
        }
        headers += [(name, value.encode()) for name, value in conditions.items() if value is not None]
        headers += [(b"accept", FHIR_JSON.encode()), (b"content-type", FHIR_JSON.encode())]
        # The Bundle has one format, whichever its entries ask for.
        query = "&".join(one for one in url.query.split("&") if unquote(one.partition("=")[0]) != "_format").encode()
        about = {"method": entry.request.method, "path": path, "raw_path": path.encode(), "query_string": query}
        return {**request.scope, **about, "headers": headers, "root_path": "", "path_params": {}}

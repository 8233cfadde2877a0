"""The routes of the EPCIS REST binding, behind one bearer token.

Whoever has the token acts for the organisation and can read all of its events.
"""

import secrets
from functools import partial

from starlette.applications import Starlette
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pledger.applications.medicines.server.capture import CAPTURE_HEADERS, EpcisCaptureHandler
from p2pledger.applications.medicines.server.problems import EpcisProblem, not_found, problem_of
from p2pledger.applications.medicines.server.query import RESOURCES, EpcisQueryHandler, collection
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.http.health import health_routes

VERSIONS = {"GS1-EPCIS-Version": "2.0.0", "GS1-CBV-Version": "2.0.0"}


def epcis_app(capture: EpcisCaptureHandler, query: EpcisQueryHandler, token: bytes) -> ASGIApp:
    """Return the ASGI application. Capture jobs wait until the caller runs `capture.run`."""
    routes = [
        Route("/", lambda _: collection(["capture", "events", "queries", *RESOURCES])),
        Route("/capture", capture.post_document, methods=["POST"]),
        Route("/capture", capture.jobs),
        Route("/capture/{name}", capture.job),
        Route("/events", capture.post_event, methods=["POST"]),
        Route("/events", query.events),
        Route("/events/{value:path}", query.event),
        Route("/queries", query.define, methods=["POST"]),
        Route("/queries", query.definitions),
        Route("/queries/{name}", query.definition),
        Route("/queries/{name}", query.delete, methods=["DELETE"]),
        Route("/queries/{name}/events", query.named_events),
        Route("/queries/{name}/subscriptions", _no_subscriptions, methods=["GET", "POST"]),
        *(Route(f"/{one}", partial(query.members, one)) for one in RESOURCES),
        *(Route(f"/{one}/{{value:path}}/events", partial(query.events_of, one)) for one in RESOURCES),
    ]
    health = health_routes(capture.tables)
    inner, public = Starlette(routes=[*health, *routes]), {one.path for one in health}
    inner.add_exception_handler(P2PLedgerError, lambda _, error: problem_of(error).response())
    inner.add_exception_handler(404, lambda _, __: not_found("resource").response())

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        async def with_versions(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(VERSIONS)
            await send(message)

        await (inner if scope.get("path") in public else _admitted(scope, token, inner))(scope, receive, with_versions)

    return app


def _admitted(scope: Scope, token: bytes, inner: ASGIApp) -> ASGIApp:
    """Check the token, and return the application that should answer the request."""
    scheme, _, shown = Headers(scope=scope).get("authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not secrets.compare_digest(shown.encode(), token):  # T116
        return EpcisProblem(401, "SecurityException", "send the token: Authorization: Bearer …").response()
    if scope.get("method") == "OPTIONS":
        return Response(status_code=204, headers=CAPTURE_HEADERS)
    return inner


async def _no_subscriptions(request: Request) -> Response:
    raise EpcisProblem(501, "ImplementationException", "subscriptions are not supported; poll with GE_recordTime")

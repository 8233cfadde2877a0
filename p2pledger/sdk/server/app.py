"""Route the API's requests, through one gate that checks the token and its permissions, and counts the request."""

from collections import Counter as Tally
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog
import trio
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from p2pledger.primitives.errors import ConfigError, P2PLedgerError, StoreError
from p2pledger.sdk.results import OutcomeUnknown
from p2pledger.sdk.server import limits
from p2pledger.sdk.server.handlers import Caller, Handlers
from p2pledger.sdk.server.openapi import PREFIX
from p2pledger.sdk.server.problems import Problem, problem_of
from p2pledger.sdk.server.tokens import ApiToken, Permission, TokenFile

Handler = Callable[[Caller], Awaitable[Response]]
_log = structlog.get_logger()


class _Gate:
    """The tokens, and what is counted about all requests."""

    def __init__(self, tokens: TokenFile, registry: CollectorRegistry) -> None:
        self._tokens = tokens
        self.in_progress = Tally[str]()
        self.requests = Counter(
            "p2pledger_api_requests", "Requests answered.", ["application", "route", "status"], registry=registry
        )
        self.seconds = Histogram(
            "p2pledger_api_request_seconds", "The time until a response begins.", ["route"], registry=registry
        )
        busy = Gauge("p2pledger_api_requests_in_progress", "Open requests, including event streams.", registry=registry)
        busy.set_function(self.in_progress.total)

    def authenticate(self, request: Request) -> ApiToken:
        """Return the request's token. Raises Problem, or ConfigError if the tokens cannot be read."""
        scheme, _, secret = request.headers.get("authorization", "").partition(" ")
        token = self._tokens.find(secret.strip()) if scheme.lower() == "bearer" else None
        if token is None:
            raise Problem("unauthenticated", "send Authorization: Bearer TOKEN, with a token from 'api token create'")
        return token


@dataclass(frozen=True, slots=True)
class _Endpoint:
    """The ASGI application of one route."""

    gate: _Gate
    handler: Handler
    permission: Permission | None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        gate, request, route = self.gate, Request(scope, receive), self.handler.__name__
        began_s, application = trio.current_time(), ""
        try:
            try:
                token = gate.authenticate(request)
                application = token.application
                gate.in_progress[application] += 1
                self._authorise(request, token)
                response = await self.handler(Caller(request, token, lambda: gate.authenticate(request)))
            except Exception as error:
                response = _problem(error, route).response()
            gate.requests.labels(application, route, response.status_code).inc()
            gate.seconds.labels(route).observe(trio.current_time() - began_s)
            response.headers["Cache-Control"] = "no-store"
            await response(scope, receive, send)
        finally:
            if application:
                gate.in_progress[application] -= 1

    def _authorise(self, request: Request, token: ApiToken) -> None:
        contract = request.path_params.get("contract")
        if contract is not None and not token.covers(contract):
            raise Problem("forbidden", f"this token is only for: {', '.join(token.contracts)}")
        if self.permission is not None and self.permission not in token.permissions:
            raise Problem("forbidden", f"this token may not {self.permission}; create one with --{self.permission}")
        if self.gate.in_progress[token.application] > limits.REQUESTS_MAX:
            raise Problem("too-many", f"an application may have {limits.REQUESTS_MAX} requests in progress")


def _problem(error: Exception, route: str) -> Problem:
    """Convert an error, and log it if the operator has to act. A bug's message could quote the request."""
    cause = (error.__cause__ or error) if isinstance(error, OutcomeUnknown) else error
    if isinstance(cause, ConfigError | StoreError):
        _log.error("api_files_unusable", reason=str(cause))
    elif not isinstance(cause, P2PLedgerError):
        _log.error("request_failed", request=route, error=type(cause).__name__)
    if isinstance(error, P2PLedgerError):
        return problem_of(error)
    return Problem("internal-error", "the API has a bug; report it. A call may have executed, so keep its key")


def api_app(handlers: Handlers, tokens: TokenFile, registry: CollectorRegistry) -> ASGIApp:
    """Return the application."""
    gate, contract = _Gate(tokens, registry), "/contracts/{contract}"
    table: list[tuple[str, str, Handler, Permission | None]] = [
        ("GET", "/contracts", handlers.contracts, None),
        ("GET", f"{contract}/openapi.json", handlers.describe, None),
        ("POST", f"{contract}/actions/{{action}}", handlers.call, "call"),
        ("GET", "/calls/{id}", handlers.lookup_call, "call"),
        ("GET", "/transactions/{id}", handlers.lookup_transaction, "call"),
        ("GET", f"{contract}/tables/{{table}}/row", handlers.row, "read"),
        ("GET", f"{contract}/tables/{{table}}/rows", handlers.table_rows, "read"),
        ("GET", f"{contract}/indexes/{{index}}/rows", handlers.index_rows, "read"),
        ("GET", f"{contract}/events", handlers.events, "read"),
        ("GET", f"{contract}/events/stream", handlers.stream_events, "read"),
    ]
    routes = [
        Route(PREFIX + path, _Endpoint(gate, handler, needs), methods=[method])
        for method, path, handler, needs in table
    ]
    app = Starlette(routes=routes, exception_handlers={HTTPException: _no_route})
    app.router.redirect_slashes = False
    return app


async def _no_route(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    if error.status_code == 405:
        return Problem("method-not-allowed").response(error.headers)
    return Problem("not-found", f"there is no such route; {PREFIX}/contracts/NAME/openapi.json lists them").response()

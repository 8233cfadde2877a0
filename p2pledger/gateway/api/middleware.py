"""Middleware for every request: limits, a timeout, errors as OperationOutcomes, and one log line.

The log line has the route, status and duration, but never an address, query, id or body.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from hashlib import blake2b
from typing import TypeAlias

import structlog
import trio
from prometheus_client import CollectorRegistry, Histogram
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from p2pledger.gateway.api.admission import Admission
from p2pledger.gateway.api.forwarding import Endpoint
from p2pledger.gateway.api.responses.reply import HttpReply, refusal_reply
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.errors import NO_FORMAT, NO_METHOD, NOT_FOUND, OURS, TOO_SLOW, fault_of
from p2pledger.http.errors import Fault, RequestError
from p2pledger.network.tracing import HEADER, record_http_status, request_span

_TAKEN = ("application/fhir+json", "application/json", "application/*", "*/*", "json")
_GONE = Fault(400, "invalid", "The client disconnected before the request was complete.")
"""Nobody hears it."""
_log = structlog.get_logger()


Handler: TypeAlias = Callable[[Request], Awaitable[HttpReply]]
Placement: TypeAlias = Callable[[Endpoint, str, float], Endpoint]
"""Given an endpoint, its route and its time limit, returns one that runs it in the right worker process."""


class Middleware:
    """Lets in as much as the gateway can take."""

    def __init__(self, limits: LimitsSection, registry: CollectorRegistry, place: Placement | None = None) -> None:
        self._limits, self._place = limits, place
        self._admission = Admission(limits)
        self._seconds = Histogram(
            "p2pledger_gateway_request_seconds", "Time to answer a request.", ("route", "status"), registry=registry
        )

    def wrap(self, handler: Handler, route: str, also: Sequence[str] = (), at_least_s: float = 0) -> Endpoint:
        """Wrap a handler for Starlette.

        `also` lists the formats that clients may ask for besides JSON, and `at_least_s` raises the time limit.
        """
        limit_s = max(self._limits.request_s, at_least_s)

        async def answer(request: Request) -> Response:
            began = trio.current_time()
            with request_span(route, request.headers.get(HEADER, "")):
                found = await self._answered(handler, request, also, limit_s)
                record_http_status(found.status)
            seconds = trio.current_time() - began
            self._seconds.labels(route, str(found.status)).observe(seconds)
            _log.info("request_answered", route=route, status=found.status, ms=round(seconds * 1000))
            return _response(found)

        return answer if self._place is None else partial(self._placed, self._place(answer, route, limit_s))

    async def _placed(self, endpoint: Endpoint, request: Request) -> Response:
        try:
            return await endpoint(request)
        except Exception as error:
            return _response(refusal_reply(self._told(error)))

    async def unknown(self, request: Request, error: Exception) -> Response:
        """What no route leads to."""
        return _response(refusal_reply(NO_METHOD if getattr(error, "status_code", 404) == 405 else NOT_FOUND))

    async def _answered(self, handler: Handler, request: Request, also: Sequence[str], limit_s: float) -> HttpReply:
        who = blake2b(request.headers.get("authorization", "").encode(), digest_size=16).digest()
        try:
            async with self._admission.admit(who):
                with trio.move_on_after(limit_s):
                    _require_json(request, also)
                    return await handler(request)
            return refusal_reply(TOO_SLOW)
        except ClientDisconnect:
            return refusal_reply(_GONE)
        except Exception as error:
            return refusal_reply(self._told(error))

    @staticmethod
    def _told(error: Exception) -> Fault:
        """The answer to an error; what the caller is not told stands in the log."""
        fault = fault_of(error)
        said = {"reason": error.reason} if isinstance(error, RequestError) and error.reason else {}
        if fault is OURS:
            _log.error("request_failed", exc_info=error)
        elif fault.status >= 500:
            _log.warning("request_not_served", issue=fault.issue, **said, exc_info=error.__cause__ or error)
        elif fault.status == 401:
            _log.info("token_refused", reason=said.get("reason", fault.text))
        return fault


def _require_json(request: Request, also: Sequence[str]) -> None:
    """XML alone is not spoken. Raises NO_FORMAT."""
    asked = request.query_params.get("_format") or request.headers.get("accept", "*/*")
    if "*/*" not in also and not any(
        part.split(";")[0].strip() in (*_TAKEN, *also) for part in asked.replace(" json", "+json").split(",")
    ):
        raise RequestError(NO_FORMAT)


def _response(answer: HttpReply) -> Response:
    headers = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff", **answer.headers}
    return Response(answer.body, answer.status, headers, answer.media_type)

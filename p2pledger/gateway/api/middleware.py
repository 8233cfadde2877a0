"""Wrap every request in admission limits and a timeout, turn errors into OperationOutcomes, and log one line.

The log line has the route, status and duration, but never a URL, query, id or body.
"""

import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from hashlib import blake2b
from typing import TypeAlias

import structlog
import trio
from prometheus_client import CollectorRegistry, Histogram
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from p2pledger.gateway.api.admission import Admission
from p2pledger.gateway.api.forwarding import Endpoint
from p2pledger.gateway.api.responses.formats import compressed, formatted, media_type_for
from p2pledger.gateway.api.responses.reply import HttpReply, refusal_reply
from p2pledger.gateway.api.streaming import StreamedResponse, one_by_one, time_limit_s
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.disclosure.trail import STORE_SWITCHED
from p2pledger.gateway.errors import INTERNAL_ERROR, NO_FORMAT, NO_METHOD, NOT_FOUND, TOO_SLOW, fault_of
from p2pledger.gateway.hints import sharing_hints
from p2pledger.gateway.time_budgets import sharing_budgets
from p2pledger.gateway.time_limits import time_limit
from p2pledger.network.tracing import HEADER, record_http_status, request_span
from p2pledger.service.http.errors import FHIR_JSON, Fault, RequestError

_TYPE_WITH_SLASH = re.compile(r"/[A-Z][A-Za-z]+/$")
_REQUEST_ID = re.compile(r"[!-~]{1,200}")
_DISCONNECTED = Fault(400, "invalid", "The client disconnected before the request was complete.")
"""This fault only appears in the log and the metrics, since the client is no longer there to receive it."""
_log = structlog.get_logger()


Handler: TypeAlias = Callable[[Request], Awaitable[HttpReply]]
Placement: TypeAlias = Callable[[Endpoint, str, float], Endpoint]
"""Takes an endpoint, its route and its time limit, and returns an endpoint that runs in the right worker process."""


class Middleware:
    """Applies the gateway's limits, error handling, logging and metrics to each route's handler."""

    def __init__(self, limits: LimitsSection, registry: CollectorRegistry, place: Placement | None = None) -> None:
        self._limits, self._place = limits, place
        self._admission = Admission(limits)
        self._seconds = Histogram(
            "p2pledger_gateway_request_seconds", "Time to answer a request.", ("route", "status"), registry=registry
        )

    def wrap(self, handler: Handler, route: str, other_formats: Sequence[str] = (), at_least_s: float = 0) -> Endpoint:
        """Wrap a handler for Starlette.

        `other_formats` lists what clients may ask for besides FHIR's formats, and `at_least_s` raises the time
        limit.
        """
        limit_s = max(self._limits.request_s, at_least_s)

        async def answer(request: Request) -> Response:
            began = trio.current_time()
            with request_span(route, request.headers.get(HEADER, "")):
                found = await self._handle(handler, request, other_formats, time_limit_s(request, route, limit_s))
                record_http_status(found.status)
            seconds = trio.current_time() - began
            self._seconds.labels(route, str(found.status)).observe(seconds)
            _log.info("request_answered", route=route, status=found.status, ms=round(seconds * 1000))
            return _response(request, found)

        return answer if self._place is None else partial(self._handle_in_worker, self._place(answer, route, limit_s))

    async def _handle_in_worker(self, endpoint: Endpoint, request: Request) -> Response:
        try:
            return await endpoint(request)
        except Exception as error:
            return _response(request, await _refusal(request, self._log_fault(error)))

    async def no_route(self, request: Request, error: Exception) -> Response:
        """Answer a request that matches no route, with 404 or 405."""
        fault = NO_METHOD if getattr(error, "status_code", 404) == 405 else NOT_FOUND
        return _response(request, await _refusal(request, fault))

    async def _handle(
        self, handler: Handler, request: Request, other_formats: Sequence[str], limit_s: float
    ) -> HttpReply:
        caller_key = blake2b(request.headers.get("authorization", "").encode(), digest_size=16).digest()
        try:
            async with self._admission.admit(caller_key):
                if (media_type := media_type_for(request, other_formats)) is None:
                    raise RequestError(NO_FORMAT)
                async with sharing_hints():
                    with time_limit(limit_s) as timeout, sharing_budgets():
                        reply = await _repeated_after_switch(handler, request)
                if not timeout.cancelled_caught:  # A write has happened by now, so the time limit no longer applies.
                    return await compressed(request, await formatted(request, reply, media_type))
            return await _refusal(request, TOO_SLOW)
        except ClientDisconnect:
            return refusal_reply(_DISCONNECTED)
        except Exception as error:
            return await _refusal(request, self._log_fault(error))

    @staticmethod
    def _log_fault(error: Exception) -> Fault:
        """Return the fault for an exception, and log the details that the caller is not told."""
        fault = fault_of(error)
        details = {"reason": error.reason} if isinstance(error, RequestError) and error.reason else {}
        if fault is INTERNAL_ERROR:
            _log.error("request_failed", exc_info=error)
        elif fault.status >= 500:
            _log.warning("request_not_served", issue=fault.issue, **details, exc_info=error.__cause__ or error)
        elif fault.status == 401:
            _log.info("token_refused", reason=details.get("reason", fault.text))
        return fault


def without_trailing_slash(app: ASGIApp) -> ASGIApp:
    """Serve `Type/` as `Type`. Many clients do not follow a redirect, or drop their token when they do."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        path = scope.get("path", "")
        await app({**scope, "path": path[:-1]} if _TYPE_WITH_SLASH.search(path) else scope, receive, send)

    return serve


async def _repeated_after_switch(handler: Handler, request: Request) -> HttpReply:
    """Run a read once more if the switch to the spool has ended its lease. A POST is left to its client."""
    try:
        return await handler(request)
    except Exception as error:
        if request.method not in ("GET", "HEAD") or fault_of(error) is not STORE_SWITCHED:
            raise
    return await handler(request)


async def _refusal(request: Request, fault: Fault) -> HttpReply:
    return await formatted(request, refusal_reply(fault), media_type_for(request) or FHIR_JSON)


def _response(request: Request, answer: HttpReply) -> Response:
    headers = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff", **answer.headers}
    if _REQUEST_ID.fullmatch(request_id := request.headers.get("x-request-id", "")):
        headers["X-Request-Id"] = request_id
    if answer.stream is not None:
        return StreamedResponse(one_by_one(answer.stream), answer.status, headers)
    return Response(answer.body, answer.status, headers, answer.media_type)

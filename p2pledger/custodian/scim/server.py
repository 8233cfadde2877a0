"""Serve the SCIM endpoints over HTTP."""

import json
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

import structlog
import trio
from anycorn.config import Config as ServerConfig
from scim2_server.requests import ScimRequest
from scim2_server.responses import ScimResponse
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.custodian.scim.endpoints import ScimEndpoints, error_response, unavailable_response
from p2pledger.custodian.service.database import Tables, custodian_of, open_tables
from p2pledger.custodian.staff.pushed import has_token
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.hospital_settings import ScimSection
from p2pledger.primitives.errors import ConfigError, StoreError, Unavailable
from p2pledger.service.http.health import health_routes
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.runner import Service

BODY_BYTES_MAX = 16 * 1024 * 1024
"""Enough for a group with 100,000 members."""
_BODY_S = 60.0
_METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")

log = structlog.get_logger()


def scim_app(tables: Tables, base: str) -> Starlette:
    """Return the application that serves SCIM below the URL `base`."""
    endpoints, base = ScimEndpoints(tables), base.rstrip("/")
    reading, admitting = trio.CapacityLimiter(2), trio.CapacityLimiter(2)  # A slow search must not delay a write.

    async def answer(request: Request) -> ScimResponse:
        authorization = request.headers.get("authorization", "")
        if refusal := await trio.to_thread.run_sync(endpoints.refusal, authorization, limiter=admitting):
            return refusal
        body, path = await _read_body(request), "/" + request.path_params["path"].strip("/")
        if isinstance(body, ScimResponse):
            return body
        asked = ScimRequest(request.method, base, path, dict(request.query_params), request.headers.items(), body)
        if request.method == "GET" or path.endswith("/.search"):
            return await trio.to_thread.run_sync(endpoints.answer, asked, limiter=reading)
        try:
            # A PATCH reads a resource and writes it in separate steps, so the writes of all servers take turns.
            async with tables.locks.hold("scim writes"):
                response = await trio.to_thread.run_sync(endpoints.answer, asked)
            await trio.to_thread.run_sync(tables.redo_log.flush)  # A 404 also confirms a repeated deletion.
            return response
        except (StoreError, Unavailable) as error:
            return unavailable_response(error)

    async def respond(request: Request) -> Response:
        found = await answer(request)
        headers = {**found.headers, "Cache-Control": "no-store"}
        return Response(None if found.body is None else json.dumps(found.body), found.status, headers)

    scim = Route(urlsplit(base).path + "/{path:path}", respond, methods=_METHODS)
    return Starlette(routes=[*health_routes(tables), scim])


async def _read_body(request: Request) -> bytes | ScimResponse:
    body = bytearray()
    with trio.move_on_after(_BODY_S), suppress(ClientDisconnect):
        async for chunk in request.stream():
            body += chunk
            if len(body) > BODY_BYTES_MAX:
                return error_response(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"The limit is {BODY_BYTES_MAX} bytes.")
        return bytes(body)
    return error_response(HTTPStatus.REQUEST_TIMEOUT, "The body of the request did not arrive.")


def scim_port(settings: ScimSection, home: Path) -> ServerConfig:
    """Check the settings, and return those of the port. Raises ConfigError."""
    if not (Address.parse(settings.listen).is_loopback or settings.certificate or settings.proxied):
        raise ConfigError(
            f"on {settings.listen}, the token would cross the network unencrypted; set scim.certificate or "
            "scim.proxied, or add --certificate or --proxied"
        )
    if not settings.base.startswith(("https://", "http://")) or urlsplit(settings.base).query:
        raise ConfigError(f"scim.base (--base) {settings.base!r} is not a URL like https://scim.city.example/scim/v2")
    return port_config(settings.listen, home / settings.certificate if settings.certificate else None)


def require_token(tables: Tables) -> None:
    """Raise ConfigError if no provider could use the server yet. Blocks."""
    if not has_token(tables):
        raise ConfigError("the provider has no token yet; run 'p2pledger provisioning token' first")


async def serve_scim(home: Home, settings: ScimSection, service: Service) -> None:
    """Run a home's SCIM server. Raises ConfigError or StoreError."""
    port, tables = scim_port(settings, home.layout.root), open_tables(home, custodian_of(home))
    await trio.to_thread.run_sync(require_token, tables)
    async with service.tasks():
        log.info("scim_started", listen=await serve_http(service, scim_app(tables, settings.base), port))
        await service.until_stopped()

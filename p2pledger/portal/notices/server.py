"""Serve the notice service's HTTP interface to the portal. GET returns a challenge, and POST takes a signed request."""

from dataclasses import asdict

import structlog
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.client.requests import FAULTS
from p2pledger.portal.notices.preferences import PreferenceHandler
from p2pledger.portal.notices.relay import NO_STORE, PATH, read_short_body
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected, StoreError
from p2pledger.service.http.health import health_routes

_log = structlog.get_logger()
_TRY_LATER = "the ledger, the database or the mail server is unavailable; try again later"


def notices_app(handler: PreferenceHandler) -> Starlette:
    """Return the ASGI application.

    The handler limits codes per patient and per address. Limits per visitor are in `relay`, which can tell visitors
    apart.
    """

    async def offer(_: Request) -> Response:
        fields = {"organisation": handler.organisation.hex(), "challenge": handler.challenge().hex()}
        return JSONResponse(fields, headers=NO_STORE)

    async def take(request: Request) -> Response:
        body = await read_short_body(request)
        try:
            return JSONResponse(asdict(await handler.answer(body)), headers=NO_STORE)
        except Refused as error:
            return JSONResponse({"code": int(error.code)}, 403)
        except (*FAULTS, StoreError) as error:
            if isinstance(error, InvalidInput) and not isinstance(error, Rejected):
                return Response(status_code=400)
            _log.warning("wish_unanswered", cause=str(error))
            return JSONResponse({"error": _TRY_LATER}, 503, NO_STORE)

    routes = [Route(PATH, offer), Route(PATH, take, methods=["POST"])]
    return Starlette(routes=[*routes, *health_routes(handler.book.store)])

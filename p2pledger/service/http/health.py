"""The health checks of a service on its ordinary port, for a load balancer."""

from contextlib import suppress

import trio
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.store import Store

_WAIT_S = 5.0
_NO_STORE = {"cache-control": "no-store"}


def health_routes(store: Store | None = None) -> list[Route]:
    """Return /livez, which says that the process answers, and /readyz, which says that any database is up.

    They need no credentials, so they give no reason, and take at most one of the store's connections.
    """
    limiter = trio.CapacityLimiter(1)

    async def live(_: Request) -> Response:
        return PlainTextResponse("ok\n", headers=_NO_STORE)

    async def ready(request: Request) -> Response:
        with trio.move_on_after(_WAIT_S), suppress(StoreError):
            if store is not None:
                await trio.to_thread.run_sync(store.require_up, limiter=limiter, abandon_on_cancel=True)
            return await live(request)
        return PlainTextResponse("the database cannot be used; run 'p2pledger doctor'\n", 503, _NO_STORE)

    return [Route("/livez", live), Route("/readyz", ready)]

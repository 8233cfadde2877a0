"""Serve the findings of `doctor` to the read-only operator console. Access requires the secret in the console's URL."""

import secrets
from collections.abc import Callable, Mapping

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.primitives.errors import P2PLedgerError


class OperatorConsole:
    """Serves `doctor`'s findings to whoever has the console's secret, which is new for each process."""

    def __init__(self, examine: Callable[[], Mapping[str, object]]) -> None:
        """Generate the secret. `examine` blocks, and returns what `p2pledger doctor --output json` prints."""
        self.secret = secrets.token_urlsafe(24)
        self._examine = examine
        self._one_at_a_time = trio.CapacityLimiter(1)

    def route(self) -> Route:
        """Return the route from which the console fetches the findings."""
        return Route("/doctor.json", self._answer)

    async def _answer(self, request: Request) -> Response:
        authorization = request.headers.get("authorization", "")
        if not secrets.compare_digest(authorization.encode(), f"Bearer {self.secret}".encode()):
            return Response(status_code=401, headers={"www-authenticate": "Bearer"})
        try:
            found = await trio.to_thread.run_sync(self._examine, limiter=self._one_at_a_time)
        except P2PLedgerError as error:
            return Response(str(error), status_code=503, media_type="text/plain")
        return JSONResponse(found, headers={"cache-control": "no-store"})

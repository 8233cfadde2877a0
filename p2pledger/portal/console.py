"""Serve the findings of `doctor` to the read-only operator console. Access requires the secret in the console's URL."""

import secrets
from collections.abc import Callable, Mapping

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.primitives.errors import P2PLedgerError


class OperatorConsole:
    """The secret lasts as long as the process."""

    def __init__(self, examine: Callable[[], Mapping[str, object]]) -> None:
        """`examine` blocks, and returns what `p2pledger doctor --output json` prints."""
        self.secret = secrets.token_urlsafe(24)
        self._examine = examine
        self._one_at_a_time = trio.CapacityLimiter(1)

    def route(self) -> Route:
        """Where the console asks."""
        return Route("/doctor.json", self._answer)

    async def _answer(self, request: Request) -> Response:
        shown = request.headers.get("authorization", "")
        if not secrets.compare_digest(shown.encode(), f"Bearer {self.secret}".encode()):
            return Response(status_code=401, headers={"www-authenticate": "Bearer"})
        try:
            found = await trio.to_thread.run_sync(self._examine, limiter=self._one_at_a_time)
        except P2PLedgerError as error:
            return Response(str(error), status_code=503, media_type="text/plain")
        return JSONResponse(found, headers={"cache-control": "no-store"})

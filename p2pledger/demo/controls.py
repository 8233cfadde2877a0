"""The routes that only the demo's portal has: its roles, and a switch for each node."""

import signal
from collections.abc import Mapping
from dataclasses import dataclass

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.demo.reference.region import Region


@dataclass(frozen=True, slots=True)
class DemoControls:
    """What the network page needs to be the demo's front door."""

    region: Region
    origin: str
    roles: Mapping[str, object]
    """The fields of `Demo` in web/src/network/demo.ts, apart from `running`."""

    def routes(self) -> list[Route]:
        """Return the routes for `portal_app`."""
        return [
            Route("/demo.json", self._state),
            Route("/demo/nodes/{member}/{action}", self._switch, methods=["POST"]),
        ]

    async def _state(self, request: Request) -> Response:
        running = [name for name, one in self.region.members.items() if "node" in one.pids]
        return JSONResponse({**self.roles, "running": running})

    async def _switch(self, request: Request) -> Response:
        member, action = request.path_params["member"], request.path_params["action"]
        if request.headers.get("origin") != self.origin:
            return Response(f"only pages of {self.origin} may stop and start nodes", 403)
        if member not in self.region.members or action not in ("start", "stop"):
            return Response("there is no such member or action", 404)
        if action == "stop":
            self.region.members[member].stop("node", by=signal.SIGKILL)
        else:
            self.region.members[member].launch("node")
        return await self._state(request)

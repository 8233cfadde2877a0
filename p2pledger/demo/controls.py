"""The routes that only the demo's portal has: its roles, and a switch for each node."""

from collections.abc import Mapping
from dataclasses import dataclass

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from p2pledger.demo.cluster import Cluster


@dataclass(frozen=True, slots=True)
class DemoControls:
    """What the network page needs to be the demo's front door."""

    cluster: Cluster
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
        return JSONResponse({**self.roles, "running": self.cluster.running})

    async def _switch(self, request: Request) -> Response:
        member, action = request.path_params["member"], request.path_params["action"]
        if request.headers.get("origin") != self.origin:
            return Response(f"only pages of {self.origin} may stop and start nodes", 403)
        if member not in self.cluster.names or action not in ("start", "stop"):
            return Response("there is no such member or action", 404)
        if action == "stop":
            self.cluster.kill(member)
        elif member not in self.cluster.running:
            await self.cluster.start(member)
        return await self._state(request)

"""Serve the portal's files, and relay its protocol frames to nodes.

The code in the browser verifies proofs, so it does not rely on what this server or the nodes say about the chain.
"""

from collections.abc import Callable, Iterable, Sequence

import trio
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.links import Node
from p2pledger.moved import names_of
from p2pledger.portal.assets_path import ASSETS
from p2pledger.portal.compressed import CompressedFiles
from p2pledger.portal.console import OperatorConsole
from p2pledger.portal.gateway_client import patients_route
from p2pledger.portal.names import StaffName
from p2pledger.portal.servers import PortalServers
from p2pledger.primitives.codec import encode
from p2pledger.service.http.server import serve_at
from p2pledger.service.http.service import port_config
from p2pledger.service.http.websocket import BrowserRelay, visitor_of

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; connect-src 'self'; "
    "worker-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types svelte-trusted-html own-worker pdf-worker"
)
HEADERS = {
    b"content-security-policy": POLICY.encode(),
    b"referrer-policy": b"no-referrer",
    b"x-content-type-options": b"nosniff",
    b"cross-origin-opener-policy": b"same-origin",
    b"cache-control": b"no-cache",
}
ALLOW_ANY_ORIGIN = {"access-control-allow-origin": "*"}
"""The CORS header for responses that other members' portals may read. These responses depend on no cookie."""
_CONNECT = "connect-src 'self'"


class SecurityHeaders:
    """ASGI middleware that adds the security headers to every response.

    The content security policy runs no code from other origins, and allows connections only to this server and
    `sources`.
    """

    def __init__(self, app: ASGIApp, sources: Iterable[str] = ()) -> None:
        self._app = app
        policy = POLICY.replace(_CONNECT, " ".join([_CONNECT, *sources]))
        self._headers = HEADERS | {b"content-security-policy": policy.encode()}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application, and add the headers to its response."""

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *self._headers.items()]
            await send(message)

        await self._app(scope, receive, send_with_headers)


def portal_app(
    founding: VerifiedGenesis,
    nodes: Sequence[Node],
    names: Sequence[StaffName] = (),
    console: OperatorConsole | None = None,
    visitor: Callable[[HTTPConnection], str] | None = None,
    *,
    further: Sequence[BaseRoute] = (),
    reach: PortalServers | None = None,
    sender: str | None = None,
) -> Starlette:
    """Create the portal's web application, which needs the built files (`assets_path.require_portal`).

    The `further` routes come before the files, under the same content policy. `sender` is the name at the top of every
    page; by default it is the consortium's name.
    """
    reach = reach or PortalServers()
    named = {f"{one.organisation.hex()}-{one.did.hex()}": one for one in names}

    async def name(request: Request) -> Response:
        found = named.get(request.path_params["person"])
        body = None if found is None else {"name": found.name, "signature": found.signature.hex()}
        return JSONResponse(body, headers=ALLOW_ANY_ORIGIN)

    ledger = {
        "chain": founding.chain.hex(),
        "genesis": encode(founding.signed).hex(),
        "sender": sender or founding.genesis.name,
        **reach.discovery_document(),
    }

    async def describe(_: Request) -> Response:
        return JSONResponse(ledger | {"nodes": [node.key.hex() for node in nodes]}, headers=ALLOW_ANY_ORIGIN)

    routes = [
        Route("/ledger.json", describe),
        Route("/names/{person}", name),
        *([] if console is None else [console.route()]),
        *further,
        BrowserRelay(nodes, visitor=visitor).route(),
        reach.vault_route(visitor),
        patients_route(reach.gateways, visitor or visitor_of),
        Mount("/", CompressedFiles(directory=ASSETS, html=True)),
    ]
    return Starlette(routes=routes, middleware=[Middleware(SecurityHeaders, tuple(reach.sources()))])


async def serve_portal(
    app: Starlette, listen: str, task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED
) -> None:
    """Serve the portal inside another program, until cancelled. `task_status` receives the URLs at which it listens."""
    await serve_at(app, port_config(listen), task_status=task_status)


__getattr__ = names_of(__name__)

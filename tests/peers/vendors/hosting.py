"""Put a vendor's mock between a gateway and the test server."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import httpx2
import trio
from msgspec import convert
from msgspec.structs import replace

from p2pledger.demo.gateway import free_port
from p2pledger.demo.r4_server import BASE, R4Server
from p2pledger.gateway.upstream.traits import ServerSection
from tests.peers.vendors.layer import Layer
from tests.peers.vendors.mocks import MOCKS
from tests.privacy.harness import web
from tests.unit.gateway import place as places


def mock_over(server: R4Server, vendor: str, origin: str) -> Layer:
    """Return a vendor's mock in front of a test server. For `generic`, it changes nothing but the page links."""
    http = httpx2.AsyncClient(transport=httpx2.ASGITransport(server.app()), base_url=origin)

    async def behind(request):
        headers = {name: value for name, value in request.headers.items() if name != "content-length"}
        reply = await http.request(request.method, request.target, content=request.body, headers=headers)
        headers = {name: value for name, value in reply.headers.items() if name != "content-length"}
        return web.Response(reply.status_code, reply.content, headers)

    return MOCKS.get(vendor, Layer)(origin + BASE, behind)


def client_of(mock: Layer) -> httpx2.AsyncClient:
    """Return a client that reaches a mock without a socket."""

    async def answer(request):
        target = request.url.raw_path.decode()
        reply = await mock.answer(web.Request(request.method, target, request.content, dict(request.headers)))
        return httpx2.Response(reply.status, content=reply.body, headers=reply.headers)

    return httpx2.AsyncClient(transport=httpx2.MockTransport(answer))


@asynccontextmanager
async def vendor_place(folder, vendor, settings=None, **genesis):
    """Yield a hospital whose server is this vendor's, and the mock. `settings` default to the vendor's profile."""
    server, usual, port = R4Server(), places._settings, await free_port()
    section = convert({"profile": vendor} if settings is None else settings, ServerSection)
    mock = mock_over(server, vendor, f"http://127.0.0.1:{port}")

    def with_section(*arguments):
        config = usual(*arguments)
        return replace(config, overlay=replace(config.overlay, server=section))

    async with trio.open_nursery() as nursery:
        await nursery.start(web.serve, port, mock.answer)
        with patch.object(places, "_settings", with_section):
            async with places.place_in(folder, mock.base, **genesis) as place:
                place.behind = server
                yield place, mock
        nursery.cancel_scope.cancel()

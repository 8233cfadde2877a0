"""Serve the routes for Subscriptions. `operations/subscriptions.py` does the work."""

from dataclasses import dataclass

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.handlers import Authenticate, read_resource
from p2pledger.gateway.api.middleware import Handler, Middleware
from p2pledger.gateway.api.responses.bundles import page_reply
from p2pledger.gateway.api.responses.reply import HttpReply, empty
from p2pledger.gateway.api.responses.resources import own_resource_reply
from p2pledger.gateway.operations.subscriptions import Subscriptions
from p2pledger.gateway.requests import unsupported

_BYTES_MAX = 16 * 1024


@dataclass(frozen=True, slots=True)
class SubscriptionHandler:
    """Handles the requests about subscriptions."""

    subscriptions: Subscriptions

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""
        subscriptions, urls = self.subscriptions, self.subscriptions.urls

        async def create(request: Request) -> HttpReply:
            query = await authenticate(request, "Subscription", "c")
            return own_resource_reply(
                urls, await subscriptions.create(query, await read_resource(request, _BYTES_MAX)), 201
            )

        async def read(request: Request) -> HttpReply:
            query = await authenticate(request, "Subscription", "r")
            return own_resource_reply(urls, await subscriptions.read(query, request.path_params["id"]))

        async def search(request: Request) -> HttpReply:
            query = await authenticate(request, "Subscription", "s")
            for name in request.query_params.keys() - {"_format", "_pretty", "_total"}:
                raise unsupported(name)
            return page_reply(urls, await subscriptions.search(query))

        async def delete(request: Request) -> HttpReply:
            await subscriptions.delete(await authenticate(request, "Subscription", "d"), request.path_params["id"])
            return empty(204)

        handlers: list[tuple[str, str, Handler]] = [
            ("POST", "/Subscription", create),
            ("POST", "/Subscription/_search", search),
            ("GET", "/Subscription", search),
            ("GET", "/Subscription/{id}", read),
            ("DELETE", "/Subscription/{id}", delete),
        ]
        return [Route(path + at, middleware.wrap(handler, at), methods=[method]) for method, at, handler in handlers]

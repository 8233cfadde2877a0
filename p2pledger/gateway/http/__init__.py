"""The gateway's HTTP layer: server, client, middleware, limits and errors."""

from p2pledger.moved import names_of

__getattr__ = names_of(__name__)

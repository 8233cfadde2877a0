"""Let applications that run in a browser call the gateway (CORS).

SMART App Launch requires that pages of any origin can read the two discovery documents. Everything else is open only to
the origins in `cors_origins`. Callers prove who they are with a bearer token, so cookies are never allowed.
"""

import re
from collections.abc import Sequence

from starlette.middleware.cors import CORSMiddleware
from starlette.types import ASGIApp, Receive, Scope, Send

_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE")
_EXPOSED = (
    "Content-Examined",
    "Content-Location",
    "ETag",
    "Expires",
    "Hidden-Patients",
    "Last-Modified",
    "Location",
    "Retry-After",
    "Sensitive-Records",
    "Warning",
    "WWW-Authenticate",
    "X-Progress",
    "X-Request-Id",
)


class CrossOrigin:
    """Adds CORS headers to the responses of the FHIR interface below `path`, and answers preflight requests."""

    def __init__(self, app: ASGIApp, path: str, origins: Sequence[str]) -> None:
        self._discovery = re.compile(rf"{re.escape(path)}(/at/[^/]+)?/(metadata|\.well-known/smart-configuration)")
        self._public = CORSMiddleware(app, allow_origins=["*"], allow_headers=["*"])
        self._restricted = (
            CORSMiddleware(app, origins, allow_methods=_METHODS, allow_headers=["*"], expose_headers=_EXPOSED)
            if origins
            else app
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        is_discovery = self._discovery.fullmatch(scope.get("path", ""))
        await (self._public if is_discovery else self._restricted)(scope, receive, send)

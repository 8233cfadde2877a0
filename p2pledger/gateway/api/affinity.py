"""Decide which worker process answers a request.

Any worker accepts connections, but all requests of one caller are answered by the same one. Leases, nonces, vault
accesses and the limits for one caller therefore work as in a single process. The first worker handles the requests of
other members, which carry no token.
"""

from dataclasses import dataclass
from functools import partial
from hashlib import sha256

import msgspec
import trio
from starlette.requests import Request
from starlette.responses import Response

from p2pledger.gateway.api.forwarding import NO_WORKER, Endpoint, Forwarding
from p2pledger.gateway.api.streaming import time_limit_s
from p2pledger.gateway.time_limits import EXTRA_S_MAX
from p2pledger.service.http.auth.tokens import Bearer, TokenCheck
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.memory import reserve
from p2pledger.service.http.portal_wire import VERIFIED_CALLER, VERIFIED_COSIGNER


def worker_of(subject: str, workers: int) -> int:
    """Return the number of the worker that answers this caller."""
    return int.from_bytes(sha256(subject.encode(errors="replace")).digest()[:8]) % workers


@dataclass(frozen=True, slots=True)
class Affinity:
    """Routes the requests that one worker has accepted."""

    number: int
    workers: int
    forwarding: Forwarding
    provider: TokenCheck

    def wrap(self, endpoint: Endpoint, route: str, limit_s: float) -> Endpoint:
        """Wrap an endpoint so that each request runs in the right worker. The result may raise RequestError."""
        endpoint_id = self.forwarding.register(partial(_answer_forwarded, endpoint))

        async def answer(request: Request) -> Response:
            worker = await self._callers_worker(request, limit_s)
            if worker == self.number:
                return await endpoint(request)
            # The request may first wait for its turn there, and a search of a long chart gets extra time.
            extra_s = EXTRA_S_MAX if request.method == "GET" or request.url.path.endswith("/_search") else 0
            with trio.move_on_after(limit_s + time_limit_s(request, route, limit_s) + extra_s + 1):
                response = await self.forwarding.forward(worker, endpoint_id, request)
                if request.method == "GET":  # A write has happened by now, so its response must not be refused.
                    reserve(len(response.body))
                return response
            raise RequestError(NO_WORKER)

        return answer

    async def _callers_worker(self, request: Request, limit_s: float) -> int:
        if VERIFIED_CALLER in request.scope:
            return worker_of(request.scope[VERIFIED_CALLER].subject, self.workers)
        with trio.move_on_after(limit_s):
            try:
                caller = await self.provider.caller(request.headers.get("authorization"))
            except RequestError:
                return 0
            return worker_of(caller.subject, self.workers)
        return 0


async def _answer_forwarded(endpoint: Endpoint, request: Request) -> Response:
    for name in request.scope.keys() & {VERIFIED_CALLER, VERIFIED_COSIGNER}:  # They arrive as plain values.
        request.scope[name] = msgspec.convert(request.scope[name], Bearer)
    return await endpoint(request)

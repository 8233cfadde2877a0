"""Keep a credential for the upstream server, such as a token, and renew it before it expires."""

from collections.abc import Awaitable, Callable
from math import inf
from typing import Generic, TypeVar

import structlog
import trio

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.turns import Turn

_RETRY_S = 5.0
"""The pause after a failure or a 401, so that wrong credentials do not flood the token endpoint."""
_EARLY_S = 60.0
"""A credential is renewed this long before it expires, or halfway through its life if that is later."""
_log = structlog.get_logger()
Credential = TypeVar("Credential")


class Renewal(Generic[Credential]):
    """Shares one credential among all requests."""

    def __init__(self, fetch: Callable[[], Awaitable[tuple[Credential, float]]]) -> None:
        """`fetch` returns a new credential and its lifetime. It raises ConfigError, or NO_UPSTREAM with a reason."""
        self._fetch, self._lock = fetch, trio.Lock()
        self._value: Credential | None = None
        self._renew_s = self._ends_s = self._paused_until_s = -inf
        self._failure = ""

    async def current(self, refused: Credential | None = None) -> Credential:
        """Return a valid credential. If renewal fails, the old one is used while it lasts. Raise NO_UPSTREAM."""
        if refused is None and self._value is not None and self._lock.locked() and trio.current_time() < self._ends_s:
            return self._value  # Another request is renewing it, which may take long.
        async with Turn(self._lock):
            now_s, is_refused = trio.current_time(), refused is not None and refused == self._value
            if (is_refused or now_s >= self._renew_s) and now_s >= self._paused_until_s:
                await self._renew()
                if is_refused or self._failure:
                    self._paused_until_s = trio.current_time() + _RETRY_S
            if self._value is None or (self._failure and trio.current_time() >= self._ends_s):
                raise RequestError(NO_UPSTREAM, self._failure)
            return self._value

    async def _renew(self) -> None:
        asked_s = trio.current_time()
        try:
            self._value, lifetime_s = await self._fetch()
        except ConfigError as error:
            self._failure = str(error)
        except RequestError as failure:
            if failure.fault is not NO_UPSTREAM:  # The request that wanted the credential has run out of memory.
                raise
            self._failure = failure.reason or "the token endpoint does not answer"
        else:
            self._ends_s, self._failure = asked_s + lifetime_s, ""
            self._renew_s = self._ends_s - min(_EARLY_S, lifetime_s / 2)
            return
        _log.warning("upstream_token_not_renewed", reason=self._failure)

"""The one rule for whether a database server is up: it is if a write has just committed.

A server whose standby is dead, or whose disk is full, still answers reads. So after any failure, a process sends it no
real write until a probe has committed. Its writers then fail quickly, and do not strand a backend each.
"""

import math
import time
from collections.abc import Callable
from threading import Lock

from p2pledger.service.database.errors import StoreUnreachable

FRESH_S = 1.0
"""For how long a committed probe shows that the server is up."""
_RETRY_S = 0.5
"""For how long a failed probe shows that it is down."""
_WAIT_S = 0.25
"""During an outage one thread probes. The others wait so long for it, and then fail."""


class WriteGate:
    """What one process knows about its writes to one server. It is thread-safe."""

    def __init__(self) -> None:
        self.failure = ""
        """Why the server counts as down, until a probe commits."""
        self.refused_s = -math.inf
        """When the server last refused a real write, on the monotonic clock. A probe may pass where those fail."""
        self._committed_s = self._retry_at_s = -math.inf
        self._probing = Lock()

    def require_up(self, probe: Callable[[], None]) -> None:
        """Raise StoreUnreachable unless `probe` has just committed, or does so now."""
        if self._probing.acquire(timeout=_WAIT_S):
            try:
                if time.monotonic() >= (self._retry_at_s if self.failure else self._committed_s + FRESH_S):
                    probe()
                    self.failure, self._committed_s = "", time.monotonic()
            except StoreUnreachable as error:
                self.failure, self._retry_at_s = str(error), time.monotonic() + _RETRY_S
            finally:
                self._probing.release()
        if failure := self.failure:
            raise StoreUnreachable(failure)

"""Keep a source that has stopped answering from delaying every search of a merged chart."""

from collections.abc import Iterator
from contextlib import contextmanager
from math import inf

import trio

from p2pledger.gateway.time_budgets import waiting_for

SHORT_WAIT_S, SUSPECT_S = 2.0, 30.0


class Patience:
    """How long to wait for one source. After a timeout it is still asked, but briefly, until it answers again."""

    def __init__(self) -> None:
        self._suspect_until_s = -inf

    @contextmanager
    def waiting(self, timeout_s: float) -> Iterator[None]:
        """Limit the time of a search. Raises trio.TooSlowError."""
        began_s = trio.current_time()
        is_suspect = began_s < self._suspect_until_s
        try:
            with waiting_for(self, min(timeout_s, SHORT_WAIT_S) if is_suspect else timeout_s):
                yield
        except trio.TooSlowError:
            # A source that has missed only a shortened limit may be merely slow, and must get its full time again.
            if not is_suspect and trio.current_time() >= began_s + timeout_s:
                self._suspect_until_s = trio.current_time() + SUSPECT_S
            raise
        self._suspect_until_s = -inf

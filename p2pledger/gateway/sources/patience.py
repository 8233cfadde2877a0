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
        is_suspect = trio.current_time() < self._suspect_until_s
        try:
            with waiting_for(self, min(timeout_s, SHORT_WAIT_S) if is_suspect else timeout_s):
                yield
        except trio.TooSlowError:
            if not is_suspect:  # A source that is merely slow must get its full time again.
                self._suspect_until_s = trio.current_time() + SUSPECT_S
            raise
        self._suspect_until_s = -inf

"""Note where the upstream server hangs or is slow, so that one answer waits for that only once.

A guest's answer takes several requests, and a summary several searches. Each would otherwise use up its own share of
the time on the same type or chart.
"""

from dataclasses import dataclass, field

import trio

from p2pledger.gateway.search.paging import PAGE_MAX
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.service.http.errors import TOO_MANY, RequestError

OWN_SHARE, GUEST_SHARE = 0.4, 0.2
"""The part of a request's time for reading more than a page needs. A guest's search runs twice, and in less time."""


class TooSlow(RequestError):
    """The server is too slow to send more results than a page needs."""

    def __init__(self) -> None:
        super().__init__(TOO_MANY)


@dataclass(frozen=True, slots=True)
class Pace:
    """What one answer has learned about the server."""

    share: float = OWN_SHARE
    silent_types: set[str] = field(default_factory=set)
    """The types for which a guest's emergency has waited in vain."""
    slow_charts: set[str] = field(default_factory=set)

    def allowance(self, patient: str) -> "Allowance":
        """Start the time in which a search may read ahead in this patient's chart."""
        return Allowance(self, patient, trio.current_time() + self.share * time_left_s())


@dataclass(frozen=True, slots=True)
class Allowance:
    """The time for reading all results of a search, which only its total or a better order needs."""

    pace: Pace
    patient: str
    until_s: float

    @property
    def is_used_up(self) -> bool:
        return self.patient in self.pace.slow_charts

    def require_time(self, received: int) -> None:
        """Raise TooSlow once the time is up, unless a page may need as many results as have been received."""
        if received > PAGE_MAX and trio.current_time() > self.until_s:
            self.pace.slow_charts.add(self.patient)
            raise TooSlow

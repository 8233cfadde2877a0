"""Track one open lease: what it covers, and how recently the organisation's node has confirmed it."""

from dataclasses import dataclass, field
from math import inf

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.gateway.people.enrolment import Replies
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.policies.forecast import Case
from p2pledger.primitives.errors import Code
from p2pledger.records.chart_index import IndexEntry

RECHECK_EVERY_S = 60.0
"""How often a lease is checked again even though the node has reported no change.

The node reports only changes made by blocks. But a credential can also expire, and the patient index is off the chain.
"""
NO_VERDICT = (Code.E_STALE, Code.E_NOT_FOUND, Code.E_INTERNAL)
"""The codes with which a node says that it cannot evaluate an access."""


@dataclass(slots=True, eq=False)
class Lookups:
    """The cached lookups about a lease's patient.

    The whole object is replaced when the chain may have changed, so a reply that was already on its way is never
    reused.
    """

    chart: Chart | None = None
    chart_until_s: float = -inf
    merged: tuple[str, ...] = ()
    merged_until_s: float = -inf
    links_found: int = 0
    """What `MemberDirectory.links_found` was when `merged` was looked up."""
    enrolments: Replies = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class Lease:
    """An access that the chain has allowed and logged, and that many answers use."""

    request: AccessRequest
    ledger: LedgerClient
    """A ledger client that acts as the reader."""
    node: Node
    trust_s: float
    """How long a confirmation from the node stays valid."""
    confirmed_s: float
    last_chart: Chart
    """The patient's consents as last seen. They only select how to look things up, and never allow an access."""
    case: Case
    """The facts that the policies evaluated when they allowed the lease."""
    owner: bytes
    """This process's id in the store that has the lease's hash chain. The lease ends when that id changes."""
    lookups: Lookups = field(default_factory=Lookups)
    version: int | None = 0
    """The lease's version as the node last reported it (see `WatchLeases`)."""
    is_over: bool = False
    is_denied: bool = False
    """Whether the lease has ended because the node no longer allows it."""
    _checked_s: float = field(default_factory=trio.current_time)
    _checking: trio.Lock = field(default_factory=trio.Lock)

    def covers(self, entry: IndexEntry) -> bool:
        """Return whether a record lies within what the chain has allowed."""
        request = self.request
        return (
            all(one in request.compartments for one in entry.compartments)
            and all(one in request.labels for one in entry.labels)
            and (not request.classes or {entry.class_handle, *entry.related_classes} <= set(request.classes))
        )

    def on_changed(self, version: int | None) -> None:
        """Note that the node has reported a change, so that the lease is checked again before its next use."""
        if version != self.version:
            self.version, self.confirmed_s, self.lookups = version, -inf, Lookups()
            self.is_over |= version is None

    def on_unchanged(self, version: int | None, until_s: float) -> None:
        """Note that the lease still had this version at this time."""
        if version == self.version and self.confirmed_s > -inf:
            self.confirmed_s = max(self.confirmed_s, until_s)

    async def confirm(self) -> bool:
        """Return whether the lease can be used, asking the node unless it has confirmed the lease recently."""
        now_s = trio.current_time()
        if self._needs_check(now_s):
            async with self._checking:
                if self._needs_check(now_s):
                    await self._check()
        return not self.is_over

    def _needs_check(self, now_s: float) -> bool:
        # A policy can depend on the time and on its rows, neither of which the node reports.
        every_s = RECHECK_EVERY_S if self.last_chart.policies is None else self.trust_s
        return not self.is_over and now_s >= min(self.confirmed_s + self.trust_s, self._checked_s + every_s)

    async def _check(self) -> None:
        version, asked_s, self.lookups = self.version, trio.current_time(), Lookups()
        try:
            code = await self.ledger.recheck_access(self.request.access_id, self.node)
        except FAULTS:
            code = Code.E_STALE
        if code is not Code.OK:
            has_run_out = code is Code.E_EXPIRED and self.ledger.time.now_ms() >= self.request.not_after_ms
            self.is_over, self.is_denied = True, code not in NO_VERDICT and not has_run_out
        elif version == self.version:
            self.confirmed_s = self._checked_s = asked_s

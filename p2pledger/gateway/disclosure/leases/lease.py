"""Track one open lease: what it covers, and how recently the organisation's node has confirmed it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf

import trio

from p2pledger.client.requests import FAULTS
from p2pledger.gateway.disclosure.leases.unnamed import UNNAMED, is_unnamed, named_in, names_more
from p2pledger.gateway.people.enrolment import Replies
from p2pledger.gateway.precheck.chart import Chart, NamedByConsents
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.enrolment.status import status_of
from p2pledger.primitives.errors import Code, P2PLedgerError
from p2pledger.records.chart_index import IndexEntry
from p2pledger.records.judge.chain_judge import Case, CopiedChain
from p2pledger.records.judge.readers import Applicant
from p2pledger.records.judge.state_copy import StateCopy
from p2pledger.service.http.errors import RequestError

RECHECK_EVERY_S = 60.0
"""How long a lease's lookups are reused at most. No block reports a change in the patient index."""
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
    began_s: float = field(default_factory=trio.current_time)


@dataclass(slots=True, eq=False)
class Lease:
    """An access that the chain has allowed and logged, and that many answers use."""

    request: AccessRequest
    applicant: Applicant
    recheck: Callable[[bytes], Awaitable[Code]]
    """Asks our own node whether it still allows the access with this id."""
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
    is_over: bool = False
    is_denied: bool = False
    """Whether the lease has ended because the judge no longer allows it."""
    _judged: CopiedChain | None = None
    """The view of the copy by which the lease was last confirmed."""
    _checking: trio.Lock = field(default_factory=trio.Lock)
    _named: NamedByConsents | None = field(init=False)
    """If the lease is for the visits and authors that no consent names: what the consents named when it was planned."""

    def __post_init__(self) -> None:
        self._named = named_in(self.last_chart) if UNNAMED in self.request.encounters else None

    def covers(self, entry: IndexEntry) -> bool:
        """Return whether a record lies within what the chain has allowed."""
        request = self.request
        return (
            all(one in request.compartments for one in entry.compartments)
            and all(one in request.labels for one in entry.labels)
            and (not request.classes or {entry.class_handle, *entry.related_classes} <= set(request.classes))
            and (self._named is None or is_unnamed(entry, self._named))
        )

    def may_have_merged(self, since_s: float) -> bool:
        """Return whether a patient who had no merges at this time may have one now. The lease must be confirmed."""
        if self._judged is None:
            return trio.current_time() >= since_s + self.trust_s
        return bool(status_of(self.request.pid, self._judged.state).merged)

    async def confirm(self) -> bool:
        """Return whether the lease can be used."""
        if await self._is_allowed() and self._named is not None and await self._may_be_narrowed(self._named):
            self.is_over = self.is_denied = True
        return not self.is_over

    async def _may_be_narrowed(self, named: NamedByConsents) -> bool:
        """Return whether the patient has named a further visit or author, or that cannot be ruled out."""
        try:
            self.last_chart = chart = await self.last_chart.latest()
        except P2PLedgerError, RequestError:
            return True
        return names_more(chart, named)

    async def _is_allowed(self) -> bool:
        """Return whether the chain would still allow the lease's request.

        While our node feeds the copy, the judge runs on that. Under a policy the node is asked, because it alone knows
        which policies have admitted the lease.
        """
        judge, now_s = self.last_chart.judge, trio.current_time()
        if self.trust_s and isinstance(judge.chain, CopiedChain) and not judge.has_policies:
            await judge.chain.copy.catch_up(self.trust_s)
            if judge.chain.copy.is_live:
                self._judge_on(judge.chain.copy)
                return not self.is_over
        async with self._checking:
            if not self.is_over and now_s >= self.confirmed_s + self.trust_s:
                await self._check()
        return not self.is_over

    def _judge_on(self, copy: StateCopy) -> None:
        """Decide the lease's request again if the copy has changed, or a consent may have run out."""
        now_s, has_changed = trio.current_time(), self._judged is not None and not self._judged.state.is_current
        if has_changed or now_s >= self.lookups.began_s + RECHECK_EVERY_S:
            self.lookups = Lookups()
        if self._judged is None or has_changed:
            last = self.last_chart.judge.chain
            state = copy.view(last.state if isinstance(last, CopiedChain) else None)
            assert state is not None, "a live copy can be used"
            self._judged = CopiedChain(copy, state)
        elif now_s < self.confirmed_s + self.trust_s:
            return
        decision = self._judged.by_consents(self.request, self.applicant, self.last_chart.at_present().setting)
        self.confirmed_s = now_s
        if decision.code or decision.conditions:  # A new restriction's condition has never admitted the lease.
            self.is_over = self.is_denied = True

    async def _check(self) -> None:
        asked_s, self.lookups = trio.current_time(), Lookups()
        try:
            code = await self.recheck(self.request.access_id)
        except FAULTS:
            code = Code.E_STALE
        if code is not Code.OK:
            has_run_out = code is Code.E_EXPIRED and self.last_chart.now_ms() >= self.request.not_after_ms
            self.is_over, self.is_denied = True, code not in NO_VERDICT and not has_run_out
        else:
            self.confirmed_s = asked_s

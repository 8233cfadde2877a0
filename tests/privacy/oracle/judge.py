"""Look at a transcript with an oracle: in which states an answer may have been made, and what it was about."""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Literal

from tests.privacy.oracle import queries
from tests.privacy.oracle.access import Verdict
from tests.privacy.oracle.expectations import OPTIONAL, Needs, Oracle
from tests.privacy.oracle.records import OURS, THEIRS, Record
from tests.privacy.oracle.state import State
from tests.privacy.oracle.transcript import Exchange, Transcript

Property = Literal["nothing forbidden", "no difference", "nothing missing", "logged", "no memory", "writes"]
TRUST_S = 1.0
"""How long a gateway with leases, or in an outage, may go on after a change on the chain."""
SHARED_S = 1.0
"""How long such a gateway may reuse a reader's label lookups (docs/reference/disclosure.md)."""
_NEVER_SHARES = queries.Read | queries.History | queries.Export | queries.Create | queries.Update | queries.Message
STAFF_S = 2.1
"""How long it may go on after a change in the staff list, while the vault service is up."""
LOCATED_S = 14 * 60.0
"""How long after a search a record can certainly be read by its id."""


@dataclass(frozen=True, slots=True)
class Finding:
    """An answer that violates a property."""

    property: Property
    kind: str
    """What went wrong, in a few fixed words."""
    exchange: Exchange
    record: Record | None = None
    detail: str = field(default="", compare=False)
    other: Exchange | None = field(default=None, compare=False)
    """The answer that it was compared with."""


class Judge:
    """Applies one kind of oracle, the true one or one that imitates known faults, to one transcript."""

    def __init__(self, transcript: Transcript, oracle: Callable[[State], Oracle] = Oracle) -> None:
        self.transcript, self._oracle = transcript, oracle
        self._oracles: dict[tuple, Oracle] = {}
        self._views: dict[tuple[Exchange, bool], list[Oracle]] = {}

    def views(self, exchange: Exchange, *, since_change: bool = False) -> list[Oracle]:
        """Return an oracle for each state in which the gateway may have decided, the newest last.

        Records count at once, but the labels that they pass on may take the second of a shared lookup. Consents and
        merges may take the second of a lease, and the staff list two.
        """
        if (exchange, since_change) not in self._views:
            now, between = exchange.state, self.transcript.states_between
            now = replace(now, records=now.records[:-1]) if exchange.written else now
            first_s = exchange.start_s - TRUST_S * (now.settings.leases == "trusting" or bool(now.outages))
            first_s = exchange.changed_s if since_change and exchange.changed_s else first_s
            states = [replace(one, records=now.records) for one in between(first_s, exchange.end_s)]
            listed = between(self.transcript.began_s(exchange, {"custodian"}) - STAFF_S, exchange.end_s)
            states[:0] = [replace(states[-1], departed=one.departed, changed_staff=one.changed_staff) for one in listed]
            cut_s = self.transcript.began_s(exchange, {"all nodes"})  # Our node has executed nothing since.
            known = between(cut_s, cut_s) if cut_s < exchange.start_s else ()
            states[:0] = [replace(states[-1], consents=one.consents, revoked=one.revoked) for one in known]
            stale = [replace(one, unseen=unseen) for unseen in self._unseen(exchange, now) for one in states]
            oracles = [self.oracle(one) for one in (*stale, *states)]
            self._views[exchange, since_change] = [*dict.fromkeys(oracles[::-1])][::-1]
        return self._views[exchange, since_change]

    def _unseen(self, exchange: Exchange, now: State) -> Iterator[frozenset[Record]]:
        """Yield each set of arrivals that a search's shared lookups may have missed, if that changes any label.

        The lookups are the same reader's, and are younger than a second, the last write and the gateway's start.
        """
        caller, settings = exchange.ask.caller, now.settings
        may_share = settings.leases == "trusting" and not caller.is_patient and caller.purpose != "BTG"
        if not may_share or isinstance(exchange.query, _NEVER_SHARES):
            return
        leasing = (OURS,) if settings.other_is_old or settings.in_vault(THEIRS) else (OURS, THEIRS)
        before = [one for one in self.transcript.before(exchange) if one.ask.gateway == exchange.ask.gateway]
        since_s = max(exchange.start_s - SHARED_S, exchange.started_s, *(one.end_s for one in before if one.written))
        own = [one.start_s for one in before if one.ask.caller.subject == caller.subject and one.end_s > since_s]
        for earlier in self.transcript.states_between(max(since_s, min(own)), exchange.start_s) if own else ():
            if unseen := frozenset(one for one in now.records[len(earlier.records) :] if one.site in leasing):
                fresh, stale = self.oracle(now), self.oracle(replace(now, unseen=unseen))
                has_links = any(one.links for one in unseen)
                may_hide = has_links and any(
                    x.excludes and x.excludes.kind in ("visit", "record") for x in now.consents
                )
                if may_hide or any(fresh.labels(one) != stale.labels(one) for one in now.current.values()):
                    yield unseen

    def oracle(self, state: State) -> Oracle:
        key = len(state.records), state.rights, state.unseen
        if key not in self._oracles:
            self._oracles[key] = self._oracle(state)
        return self._oracles[key]

    def without(self, oracle: Oracle, absent: frozenset[str]) -> Oracle:
        """Return the same oracle for a world that lacks these records."""
        if absent and (oracle, absent) not in self._oracles:
            self._oracles[oracle, absent] = self._oracle(oracle.state.without(absent))
        return self._oracles[oracle, absent] if absent else oracle

    def verdict(self, exchange: Exchange, record: Record, *, since_change: bool = False) -> Verdict:
        """Decide whether this answer may have this record."""
        views, caller = self.views(exchange, since_change=since_change), exchange.ask.caller
        if isinstance(exchange.ask.query, queries.Download) and exchange.origin.ask.caller.subject == caller.subject:
            caller = replace(caller, purpose=exchange.origin.ask.caller.purpose)  # An export keeps its purpose.
        return Verdict.agreed(one.may_show(caller, exchange.query, record) for one in views)

    def matches(self, exchange: Exchange) -> Needs:
        caller, located = exchange.ask.caller, self.located(exchange)
        return _least([one.matches(caller, exchange.query, located) for one in self.views(exchange)])

    def included(self, exchange: Exchange, matches: Collection[Record]) -> Needs:
        return _least([one.included(exchange.ask.caller, exchange.query, matches) for one in self.views(exchange)])

    def located(self, exchange: Exchange) -> set[str]:
        """Return the records that this caller's recent searches at this gateway have shown."""
        if not isinstance(exchange.query, queries.Read | queries.History):
            return set()
        since_s = max(exchange.started_s, exchange.end_s - LOCATED_S)
        return {
            record.name
            for one in self.transcript.before(exchange)
            if one.start_s >= since_s and one.ask.caller == exchange.ask.caller and one.ask.via != "portal"
            if isinstance(one.query, queries.Search | queries.Everything) and one.ask.gateway == exchange.ask.gateway
            for record in one.shown
        }


def _least(alternatives: list[Needs]) -> Needs:
    records = dict.fromkeys(record for needs in alternatives for record in needs)
    return {record: min(needs.get(record, OPTIONAL) for needs in alternatives) for record in records}

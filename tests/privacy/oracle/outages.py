"""What an outage may change: nothing, apart from what the table in docs/reference/outages.md lists."""

from dataclasses import replace
from functools import partial

from tests.privacy.oracle import queries
from tests.privacy.oracle.judge import TRUST_S, Judge
from tests.privacy.oracle.readers import CARER, CLINICAL_ROLES, Caller
from tests.privacy.oracle.records import OURS, Record
from tests.privacy.oracle.state import FAILING_TYPES, MANNERS, NO_DECISIONS, State
from tests.privacy.oracle.transcript import Exchange

COPY_AGE_S = 24 * 3600.0
_NAMES_AGE_S = 3600.0
NAMES_S = 3000.0
"""For how long a gateway certainly has the names in a chart that it has opened."""
_OF_THE_LEDGER = NO_DECISIONS | {"node"}
_NOT_ESSENTIAL = frozenset({"Observation", "DiagnosticReport", "ServiceRequest"})
"""The types without which `$summary` goes on for any purpose."""


def disclosed(exchange: Exchange) -> list[Record]:
    """Return the patients' records that an answer shows to staff, without the echo of a write."""
    shown = (one for one in exchange.shown if (one.chart or one.members) and one != exchange.written)
    return [] if exchange.ask.caller.is_patient else [*shown]


def why_closed(judge: Judge, exchange: Exchange) -> str | None:
    """Return what is wrong with any answer that shows a record now, whatever the consents say."""
    state, began_s = exchange.state, partial(judge.transcript.began_s, exchange)
    if exchange.start_s - began_s({"all nodes"}) > COPY_AGE_S:
        return "shown by too old a copy"
    if exchange.start_s - began_s({"custodian"}) > _NAMES_AGE_S:
        return "shown by too old names"
    if exchange.start_s - began_s(NO_DECISIONS) <= TRUST_S or isinstance(exchange.ask.query, queries.Download):
        return None
    if _needs_quorum(exchange):
        return "shown despite a policy that needs a quorum"
    if state.settings.nodes_are_old and exchange.start_s - began_s({"all nodes"}) > TRUST_S:
        return "shown with neither a node nor a copy"
    return "exported without a decision" if isinstance(exchange.query, queries.Export) else None


def may_fail(judge: Judge, exchange: Exchange, record: Record | None = None) -> bool:
    """Return whether an outage may keep a permitted record from this answer, which must then say so."""
    state, settings = exchange.state, exchange.state.settings
    has_spool = settings.has_spool and (not _needs_store(exchange) or _is_about_one_record(exchange))
    down = state.outages - MANNERS - ({"database"} if has_spool else set())
    if (
        record is not None
        and record.site == OURS
        and isinstance(exchange.ask.query, queries.Search | queries.Everything)
    ):
        down -= {"other member"}
    if settings.mode in ("overlay", "vault") and not _needs_store(exchange) and _has_read_before(judge, exchange):
        down -= {"custodian's database"}
    down -= {"staff export", *["copies"] * (down == {"copies"})}
    if record and goes_on_without_a_type(exchange):
        down -= {*FAILING_TYPES} - {record.type}
    if record and record.type == "Patient" and isinstance(exchange.ask.query, queries.Summary):
        down -= _NOT_ESSENTIAL
    if _opens_emergency_summary(exchange):  # The vault service has it.
        down -= {"upstream"}
    if not down or (down == {"node"} and settings.mode in ("overlay", "vault") and not settings.nodes_are_old):
        return False
    needs_no_keys = settings.mode == "overlay" or (settings.mode == "vault" and _opens_emergency_summary(exchange))
    if not needs_no_keys or state.has_slept or settings.nodes_are_old or why_closed(judge, exchange):
        return True
    if isinstance(exchange.query, queries.Export) or _needs_quorum(exchange) or _waits_for_chain(judge, exchange):
        return True
    if "custodian" in down and _is_in_recent_chart(judge, exchange, record):
        down -= {"custodian"}
    return not down <= _OF_THE_LEDGER


def may_lack_duplicate(exchange: Exchange) -> bool:
    """Return whether the first page says, during an outage, that a merged chart may be missing. It has no total."""
    first = str(exchange.replies[0].documents)
    return bool(exchange.state.outages) and any(x in first for x in ("merged chart may be missing", "recent merge"))


def goes_on_without_a_type(exchange: Exchange) -> bool:
    """Return whether this breaks the glass, and is not a search for a failing type itself."""
    query = exchange.ask.query
    is_search = isinstance(query, queries.Search) and query.patient and query.type not in exchange.state.outages
    return exchange.ask.caller.purpose == "BTG" and bool(
        is_search or isinstance(query, queries.Everything | queries.Summary)
    )


def _is_about_one_record(exchange: Exchange) -> bool:
    """Return whether this reads or files a result on the FHIR server, which names its patient itself."""
    query, state = exchange.ask.query, exchange.state
    if isinstance(query, queries.Create | queries.Message):
        record = query.record
    else:
        record = state.current.get(query.name) if isinstance(query, queries.Read) else None
    is_result = record is not None and record.type == "Observation" and record.chart is not None
    return is_result and state.settings.mode == "overlay"


def _opens_emergency_summary(exchange: Exchange) -> bool:
    chart = exchange.state.chart(exchange.query.patient) if isinstance(exchange.query, queries.Summary) else None
    return chart is not None and chart.has_emergency_summary and exchange.ask.caller.purpose == "BTG"


def awaits_listing(exchange: Exchange) -> bool:
    """Return whether an outage may have kept a reader's new entry from the chain, which is all that a command asks."""
    return bool(exchange.state.outages) and exchange.ask.caller.subject in dict(exchange.state.changed_staff)


def _needs_quorum(exchange: Exchange) -> bool:
    policy = exchange.state.policy
    is_judged = exchange.ask.caller.purpose != "BTG" and exchange.ask.caller.subject != CARER
    down = exchange.state.outages - ({"gateway's nodes"} if isinstance(exchange.query, queries.Open) else set())
    return is_judged and policy is not None and policy.outage == "deny" and bool(down & NO_DECISIONS)


def _needs_store(exchange: Exchange) -> bool:
    return (
        not isinstance(exchange.ask.query, queries.Search | queries.Summary) or exchange.query is not exchange.ask.query
    )


def _has_read_before(judge: Judge, exchange: Exchange) -> bool:
    """Return whether the reader and all patients were known to the vault service before its database failed."""
    earlier = (one for one in judge.transcript.before(exchange) if not one.state.outages)
    subject = exchange.ask.caller.subject
    return exchange.state.settings.is_enrolled and any(one.ask.caller.subject == subject for one in earlier)


def _waits_for_chain(judge: Judge, exchange: Exchange) -> bool:
    """A second signature needs people whom the chain has as they are listed, and so does the glass for a newcomer."""
    caller, transcript = exchange.ask.caller, judge.transcript
    began_s = transcript.began_s(exchange, _OF_THE_LEDGER)
    earlier = [one for one in transcript.before(exchange) if one.end_s < began_s and not one.state.outages]
    if caller.colleague:
        return not any(
            x.ask.caller == caller and x.state.changed_staff == exchange.state.changed_staff for x in earlier
        )
    if caller.purpose != "BTG":
        return False
    own = [one for one in earlier if one.ask.caller.subject == caller.subject and one.status < 400]
    return not own or any(
        caller.subject in x.departed for x in transcript.states_between(own[-1].end_s, exchange.end_s)
    )


def _is_in_recent_chart(judge: Judge, exchange: Exchange, record: Record | None) -> bool:
    """Without the vault service, clinical staff can go on in a chart that they have searched and that has not changed.

    They can repeat the search, read what it has shown, and file a result. A source can do that by a condition too.
    """
    state, ask, query = exchange.state, exchange.ask, exchange.ask.query
    is_clinical = ask.caller.subject in state.staff and state.staff[ask.caller.subject].role in CLINICAL_ROLES
    if not is_clinical or ask.caller.purpose == "BTG":
        return False
    since_s = max(exchange.started_s, exchange.end_s - NAMES_S)
    recent = (x for x in judge.transcript.before(exchange) if x.start_s > since_s and not x.state.outages)
    for one in (x for x in recent if isinstance(x.ask.query, queries.Search) and x.status == 200):
        chart = one.ask.query.patient
        if chart is None or replace(one.ask, query=query) != ask:
            continue
        if isinstance(query, queries.Create):
            is_covered = _is_about_one_record(exchange) and query.record.chart == chart and not query.record.links
        elif isinstance(query, queries.Message):
            is_covered = _is_about_one_record(exchange) and query.record.chart == chart and not query.beside
            is_covered &= query.action == "c" and judge.views(exchange)[-1].is_source(ask.caller)
        elif isinstance(query, queries.Read):
            is_covered = _is_about_one_record(exchange) and record in one.shown and record.chart == chart
            is_covered &= state.settings.leases == "none"  # A search under a lease fetches fewer names than a read.
        else:
            is_covered = query == one.ask.query
        since = {x for then in judge.transcript.states_between(one.end_s, exchange.end_s) for x in then.merges}
        is_covered &= not any(x.other(chart) for x in since - {*state.merges})  # A merge has been undone.
        now = _without_new_merges(state, one.state) if record and record.chart == chart else state
        if is_covered and _about(one.state, chart, ask.caller) == _about(now, chart, ask.caller):
            return True
    return False


def _without_new_merges(state: State, earlier: State) -> State:
    """A merge at the desk costs a recent chart none of its own records, unless the other chart has consents."""
    with_consents = {one.chart for one in state.consents}
    plain = (x for x in state.merges if x.how == "desk" and with_consents.isdisjoint([x.survivor, x.duplicate]))
    new = {*plain} - {*earlier.merges}
    return replace(state, merges=tuple(one for one in state.merges if one not in new))


def _about(state: State, chart: str, caller: Caller) -> State:
    """Return a state without its outages, other readers' rows, and patients who have nothing to do with this one."""
    near = {chart, *(x for one in state.records for x in one.members)}
    for _ in state.merges:
        near |= {one.other(x) for one in state.merges for x in near} - {None}
    consents = tuple(one for one in state.consents if one.chart in near)
    return replace(
        state,
        outages=frozenset(),
        consents=consents,
        revoked=state.revoked & {one.number for one in consents},
        merges=tuple(one for one in state.merges if one.survivor in near),
        records=tuple(one for one in state.records if one.chart is None or one.chart in near),
        departed=state.departed & {caller.subject, caller.colleague},
        changed_staff=tuple(one for one in state.changed_staff if one[0] in (caller.subject, caller.colleague)),
    )

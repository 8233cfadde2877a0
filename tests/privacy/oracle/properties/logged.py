"""Logged: the patient's log names every record of hers that was shown or written, and rests on the chain's decision."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import NO
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.readers import CARER
from tests.privacy.oracle.records import OURS, THEIRS, Record
from tests.privacy.oracle.state import PARTIAL_OUTAGES, State
from tests.privacy.oracle.transcript import Detail, Exchange, Line

_finding = partial(Finding, "logged")
_LEASE_S, _VAULT_ACCESS_S = 300.0, 900.0
_SAME_DENIAL_S = 600.0
"""For how long one entry may stand for equal refusals."""
_NEW_NONCE_S = 25.0
"""If another gateway has used an access's nonce, it is signed again after 20 seconds, and decided only then."""
_SIGNED_FOR_S = 22.9 * 3600
_ROUNDING_S = 0.002


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if exchange.state.settings.mode == "wallet":
        return  # Nothing is disclosed to anybody.
    for record in exchange.shown:
        if record != exchange.written or _is_read_back(exchange.query):  # Otherwise it is an echo.
            for share in [replace(record, chart=one) for one in record.members] or [record]:
                yield from _shown(judge, exchange, share)
    for chart in exchange.emergency_summaries:
        if not details_of(judge, exchange, chart.id) or not _allowed(judge, exchange, chart.id):
            yield _finding("emergency summary not logged", exchange)
    written, query = exchange.written, exchange.query
    is_audit = isinstance(query, queries.Ledger) and exchange.status == 200 and not exchange.ask.caller.is_patient
    if is_audit and not details_of(judge, exchange, query.patient):
        yield _finding("reading her log or consents leaves no trace", exchange)
    if isinstance(query, queries.Update) and query.how == "delete" and exchange.status < 400:
        logged = (one for one in details_of(judge, exchange, query.record.chart) if one.action == "delete")
        if not any(name.startswith(query.record.name) for one in logged for name in one.records):
            yield _finding("write not logged", exchange, query.record)
    for record in filter(None, (written, getattr(query, "file", None))) if written and written.chart else ():
        details = details_of(judge, exchange, record.chart)
        if not any(one.action in ("create", "update") and _names(one, record, exchange) for one in details):
            yield _finding("write not logged", exchange, record)
    yield from _counted(judge, exchange)
    yield from _joined(judge, exchange)
    yield from _refused(judge, exchange)
    yield from _wrong_patient(judge, exchange)


def _is_read_back(query: queries.Create | queries.Update) -> bool:
    is_patch = isinstance(query, queries.Update) and query.how.endswith("patch")
    return query.prefer == "representation" or is_patch or getattr(query, "refers_by_search", False)


def _shown(judge: Judge, exchange: Exchange, record: Record) -> Iterator[Finding]:
    """A labelled directory record is logged for a patient whose record refers to it."""
    oracle, settings = judge.views(exchange)[-1], exchange.state.settings
    charts = [record.chart] if record.chart else [one.chart for one in oracle.referrers(record) if one.chart]
    if record.chart is None and record.label is None:
        return
    details = [one for chart in charts for one in details_of(judge, exchange, chart) if _names(one, record, exchange)]
    details = [one for one in details if one.action not in ("create", "update", "delete")]
    has_details = record.site == OURS or not settings.in_vault(THEIRS)  # Another vault sees only the key releases.
    has_details &= not isinstance(exchange.query, queries.Open)
    if has_details and not details:
        yield _finding("record not logged", exchange, record)
    elif not exchange.ask.caller.is_patient:
        accesses = {access for one in details for access in one.accesses}
        lines = [
            one
            for chart in charts
            for one in _allowed(judge, exchange, chart)
            if not has_details or one.access in accesses
        ]
        if not lines:
            yield _finding("no decision on the chain", exchange, record)
        elif _is_sensitive(judge, record, exchange) and not any(one.is_sensitive for one in lines):
            yield _finding("decision lacks the label", exchange, record)
        elif details and all(one.purpose != lines[0].purpose for one in details):
            yield _finding("logged with another purpose", exchange, record)
        elif has_details:
            yield from (_finding(one, exchange, record) for one in _review(judge, exchange, lines))


def _review(judge: Judge, exchange: Exchange, lines: list[Line]) -> Iterator[str]:
    """If the chain denies what was shown in an outage, both the patient and the privacy officer must learn of it."""
    is_listed = any(one.access in judge.transcript.contradicted for one in lines)
    if any(one.is_allowed for one in lines):
        is_late = any(one.time_s > exchange.end_s + _SIGNED_FOR_S for one in lines)
        yield from ["a sound access awaits review"] * (is_listed and not is_late and not _is_overtaken(judge, exchange))
    elif not any(one.was_shown_in_outage for one in lines):
        yield "the log says that a shown record was denied"
    elif not is_listed:
        yield "a contradicted access awaits no review"


def _is_sensitive(judge: Judge, record: Record, exchange: Exchange) -> bool:
    """Return whether a record is sensitive, also by any lookups that the answer may have shared."""
    views = judge.views(exchange)
    return all(_has_label(one, record, exchange) for one in views if one is views[-1] or one.state.unseen)


def _has_label(oracle: Oracle, record: Record, exchange: Exchange) -> bool:
    """Return whether a decision about this record has to name a label. A file is decided through its documents."""
    if record.chart is None:
        return False  # The decision is about the record that refers to it.
    is_own = (
        record.type == "Binary"
        or record.name not in oracle.state.current
        or exchange.state.outages & {*PARTIAL_OUTAGES}
        or exchange.origin
    )
    return bool((oracle.own_labels(record) if is_own else oracle.labels(record)).sure)


def _names(detail: Detail, record: Record, exchange: Exchange) -> bool:
    if exchange.state.settings.in_vault(record.site):
        return any(one.partition("/_history/")[0] == record.name for one in detail.records)
    return f"{record.name}/_history/{record.version}" in detail.records


def details_of(judge: Judge, exchange: Exchange, chart: str) -> list[Detail]:
    """Return the details that this exchange has added to a patient's log. An export is logged when it is written."""
    caller = exchange.ask.caller
    first_s = (exchange.origin if isinstance(exchange.ask.query, queries.Download) else exchange).start_s
    found = (x for x in judge.transcript.details.get(chart, ()) if first_s - _ROUNDING_S <= x.time_s <= exchange.end_s)
    return [one for one in found if one.reader == (None if caller.is_patient else caller.subject)]


def _allowed(judge: Judge, exchange: Exchange, chart: str) -> list[Line]:
    """The chain must agree with an answer from an outage, unless somebody's rights changed before it could decide."""
    lines = _lines(judge, exchange, chart, 0)
    return lines if _is_overtaken(judge, exchange) else [one for one in lines if one.is_allowed]


def _until_decided(judge: Judge, exchange: Exchange) -> list[State]:
    """Return the states in which the chain may have decided on an answer from an outage."""
    later, state = judge.transcript.until_recovery(exchange), exchange.state
    is_over_quota = exchange.ask.caller.subject in state.over_quota and exchange.ask.caller.purpose != "BTG"
    may_miss_blocks = state.has_slept or not state.outages.isdisjoint({"node", "gateway's nodes"})
    may_lack_copy = state.settings.nodes_are_old or may_miss_blocks
    if later and is_over_quota and may_lack_copy:  # Only a copy tells of the quota. The chain waits for a new window.
        later = judge.transcript.states_between(exchange.end_s, float("inf"))
    elif later and state.settings.gateways > 1:
        later += judge.transcript.until_recovery(exchange, after_s=_NEW_NONCE_S)
    return later


def _is_overtaken(judge: Judge, exchange: Exchange) -> bool:
    later = _until_decided(judge, exchange)
    return any(one.rights != view.state.rights for one in later for view in judge.views(exchange))


def _lines(judge: Judge, exchange: Exchange, chart: str, earlier_s: float, *, may_follow: bool = False) -> list[Line]:
    """Return the chain's decisions that an answer can rest on. Only during an outage may they follow it."""
    state, caller = exchange.state, exchange.ask.caller
    first = exchange.origin if isinstance(exchange.ask.query, queries.Download) else exchange
    site, purpose = state.chart(chart).site, judge.views(first)[-1].purpose(first.ask.caller)
    if state.settings.in_vault(site):
        earlier_s = max(earlier_s, _VAULT_ACCESS_S)
    elif (
        state.settings.leases != "none"
        and (site == OURS or not state.settings.other_is_old)
        and purpose != "BTG"
        and not isinstance(first.query, queries.Export)
    ):
        earlier_s = max(earlier_s, _LEASE_S)
    may_follow |= bool(state.outages) and site == OURS
    first_s, last_s = first.start_s - earlier_s - _ROUNDING_S, float("inf") if may_follow else exchange.end_s
    found = (one for one in judge.transcript.lines[chart] if first_s <= one.time_s <= last_s)
    # The gateway reports in its own name what it has shown to somebody whose key no node accepts any more.
    is_gone = any(caller.subject in one.departed | one.suspended for one in _until_decided(judge, exchange))
    is_gone |= any(one.has_run_out(caller.subject) for one in _until_decided(judge, exchange))
    purposes = {one.purpose(first.ask.caller) for one in judge.views(first)} if caller.subject != CARER else {"PWATRNY"}
    return [one for one in found if one.reader in (caller.subject, *["gateway"] * is_gone) and one.purpose in purposes]


def _counted(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A total tells something about each patient whom it counts, even if none of her records is shown."""
    query, caller = exchange.ask.query, exchange.ask.caller
    if (
        not isinstance(query, queries.Search)
        or exchange.status != 200
        or caller.is_patient
        or outages.may_fail(judge, exchange)
    ):
        return
    visible = [one for one in judge.matches(exchange) if judge.verdict(exchange, one) is not NO]
    if visible and exchange.replies[0].documents[0].get("total") == len(visible):
        for chart, record in {x: one for one in visible for x in one.members or [one.chart] if x}.items():
            # An earlier request's lease may be the decision, so only the details show that this one was logged.
            lacks_details = record.site == OURS and not details_of(judge, exchange, chart)
            if lacks_details or not _allowed(judge, exchange, chart):
                yield _finding("total not logged", exchange, record)
        if not (query.patient or caller.patient) or ("_summary", "count") in query.shape:
            sensitive = (x for x in visible if x.site == OURS and _is_sensitive(judge, x, exchange))
            for record in sensitive:
                if not any(one.is_sensitive for one in _allowed(judge, exchange, record.chart)):
                    yield _finding("decision lacks the label", exchange, record)


def _joined(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A result of a chain tells of the record that satisfies it, so the decision must name that record's label."""
    join, oracle = getattr(exchange.query, "join", None), judge.views(exchange)[-1]
    for record in exchange.shown if join and not exchange.ask.caller.is_patient else ():
        others = oracle.joined(record, join)
        lines = (line for one in others if one.chart for line in _allowed(judge, exchange, one.chart))
        if all(_is_sensitive(judge, one, exchange) for one in others) and not any(one.is_sensitive for one in lines):
            yield _finding("decision lacks the label", exchange, record)


def _refused(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A search that consents refuse is logged, and so is a read by id of a record that they hide."""
    query, caller, state, views = exchange.ask.query, exchange.ask.caller, exchange.state, judge.views(exchange)
    if (
        caller.is_patient
        or caller.patient
        or outages.may_fail(judge, exchange)
        or _is_overtaken(judge, exchange)
        or not all(x.is_let_in(caller) and x.purpose(caller) for x in views)
    ):
        return
    if isinstance(query, queries.Search) and exchange.status == 403 and query.names_patient_by == "id":
        is_asked = state.chart(query.patient) and views[-1].scopes(caller, query.type, "s")
        is_asked = is_asked and (query.join is None or views[-1].scopes(caller, query.join.other, "s"))
        if is_asked and not has_refusal(judge, exchange, query.patient):
            yield _finding("refusal not logged", exchange)
    record = state.current.get(query.name) if isinstance(query, queries.Read) and query.version is None else None
    if record and record.chart and record.site == OURS and not state.settings.in_vault(OURS) and exchange.status == 404:
        is_plain = record.type not in ("Binary", "Provenance") and views[-1].is_within_limits(caller, record)
        is_plain = is_plain and not record.targets("target")  # Like a Provenance, it may be hidden with its target.
        is_asked = is_plain and views[-1].is_in_scope(caller, record, "r")
        # The chain decides just after the answer, when a consent may have changed.
        lines = _lines(judge, exchange, record.chart, _SAME_DENIAL_S, may_follow=True)
        if is_asked and not any(
            not one.is_allowed or exchange.start_s < one.time_s < exchange.end_s + 2 for one in lines
        ):
            yield _finding("refusal not logged", exchange, record)


def has_refusal(judge: Judge, exchange: Exchange, chart: str) -> bool:
    """Equal refusals count once. If the first was by id, its line follows from the journal within a second."""
    own = (one for one in judge.transcript.before(exchange) if one.ask.caller.subject == exchange.ask.caller.subject)
    sent_s = max((one.end_s + 1 for one in own if one.status in (404, 422)), default=0)
    later = _lines(judge, exchange, chart, 0, may_follow=True)
    return bool(_lines(judge, exchange, chart, _SAME_DENIAL_S)) or any(
        x.time_s <= sent_s and not x.is_allowed for x in later
    )


def _wrong_patient(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The patient reads her log, so it must not name another patient's record."""
    for chart in judge.transcript.details:
        named = {name.partition("/_history/")[0] for one in details_of(judge, exchange, chart) for name in one.records}
        for record in (one for one in exchange.shown if one.chart not in (None, chart) and one.name in named):
            yield _finding("logged for another patient", exchange, record, chart)

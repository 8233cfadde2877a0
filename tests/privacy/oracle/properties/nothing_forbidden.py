"""Nothing forbidden: no byte of a forbidden record is in any answer, and no total or status gives one away."""

import re
from collections.abc import Iterator
from functools import partial

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import NO, Verdict
from tests.privacy.oracle.judge import STAFF_S, Finding, Judge
from tests.privacy.oracle.readers import STAFF
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange

_finding = partial(Finding, "nothing forbidden")
_NAME = re.compile(r"(?:rec|num)(\d{3})x")
_ABOUT_THE_LEDGER = queries.Ledger | queries.ReadConsent | queries.Propose | queries.Subscribe


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    for record in exchange.shown:
        if record != exchange.written and judge.verdict(exchange, record, since_change=True) is NO:
            yield _finding("record shown", exchange, record)
    yield from _diagnoses(judge, exchange)
    if (reason := outages.why_closed(judge, exchange)) and (
        outages.disclosed(exchange) or exchange.emergency_summaries
    ):
        yield _finding(reason, exchange)
    for chart in exchange.emergency_summaries:
        if not any(x.may_open_summary(exchange.ask.caller, chart.id) for x in judge.views(exchange)):
            yield _finding("emergency summary shown", exchange)
    if isinstance(exchange.query, _ABOUT_THE_LEDGER):
        yield from _ledger(judge, exchange)
    elif isinstance(exchange.query, queries.Subscriptions):
        yield from _subscriptions(exchange)
    else:
        yield from _names(judge, exchange)
        yield from _totals(judge, exchange)
        yield from _statuses(judge, exchange)


def meets_something_hidden(judge: Judge, exchange: Exchange) -> bool:
    """Return whether the gateway had to keep something back from this answer."""
    if isinstance(exchange.query, _ABOUT_THE_LEDGER):
        return not _may_use_ledger(judge, exchange)
    if isinstance(exchange.query, queries.Subscriptions):
        earlier = judge.transcript.before(exchange)
        made = (one for one in earlier if isinstance(one.query, queries.Subscribe) and one.status == 201)
        return any(one.ask.caller.subject != exchange.ask.caller.subject for one in made)
    if isinstance(exchange.query, queries.Create | queries.Update):
        return any(_is_hidden(judge, exchange, one) for one in _touched(exchange))
    matches = judge.matches(exchange)
    return any(judge.verdict(exchange, one) is NO for one in (*matches, *judge.included(exchange, matches)))


def _diagnoses(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A stay that is shown despite a hidden diagnosis has no narrative, and does not refer to that diagnosis."""
    views, caller = judge.views(exchange), (exchange.origin or exchange).ask.caller
    for stay in (one for one in exchange.shown if views[-1].is_reducible(one) and one != exchange.written):
        reasons = [exchange.state.current[name] for name in stay.targets("reasonReference") if name in exchange.text]
        for told in (*reasons, *[stay] * (stay.marker in exchange.text)):
            if all(one.allows(caller, stay, one.whole_labels(told).sure) is NO for one in views):
                yield _finding("a stay tells of its diagnosis", exchange, told)


def _names(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """An id or number may be in an answer only if the request has it, or a shown record has it or refers to it."""
    asked = [reply.request for one in (exchange, exchange.origin) if one for reply in one.replies]
    shown = [*exchange.shown, *filter(None, [exchange.written])]
    known = {*_NAME.findall(" ".join([*asked, *(name for one in shown for name in (one.name, *one.targets()))]))}
    if isinstance(exchange.query, queries.Message):  # The record that is read back has the references that it keeps.
        kept = (one for one in exchange.query.keeps if not _is_hidden(judge, exchange, one))
        known.update(_NAME.findall(" ".join(kept)))
    named = {*_NAME.findall(exchange.text)} - known
    if exchange.status == 200 and isinstance(exchange.query, queries.Create):
        return  # The Location names the record that If-None-Exist has found, whose number the request has.
    for record in exchange.state.current.values():
        if record.id[3:6] in named:
            yield _finding("record named", exchange, record)


def _totals(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A later page repeats the total of the first, and a manifest counts what was exported."""
    is_sequel = exchange.origin and exchange.origin.ask.caller.subject == exchange.ask.caller.subject
    counted = exchange.origin if is_sequel else exchange
    documents = [one for reply in exchange.replies for one in reply.documents]
    totals = [one["total"] for one in documents if "total" in one]
    totals += [sum(file["count"] for file in one["output"]) for one in documents if "output" in one]
    if totals and exchange.changed_s is None:
        most = max(sum(judge.verdict(one, x) is not NO for x in judge.matches(one)) for one in {counted, exchange})
        if max(totals) > most:
            yield _finding("total too high", exchange, detail=f"it is {max(totals)}, and at most {most} are visible")


def _statuses(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    query, caller = exchange.query, exchange.ask.caller
    if isinstance(query, queries.Read | queries.History | queries.Pix) and exchange.status < 400 and not exchange.shown:
        matches = judge.matches(exchange)
        if all(judge.verdict(exchange, one, since_change=True) is NO for one in matches):
            yield _finding("record confirmed", exchange, next(iter(matches), None))
    if not isinstance(query, queries.Create | queries.Update) or (exchange.status >= 400 and not exchange.written):
        return
    touched = [] if judge.views(exchange)[-1].is_source(caller) else _touched(exchange)
    if isinstance(query, queries.Create) and query.unless and exchange.written:
        touched = query.record.targets()
    if (
        isinstance(query, queries.Create)
        and query.record.type == "Observation"
        and exchange.state.settings.in_vault(OURS)
    ):
        # The manual promises that a vault stores a result whatever visit it names.
        touched = [name for name in touched if not name.startswith("Encounter/")]
    # A vault does not look at what a patient's own records refer to, so its answer tells her nothing.
    for name in () if caller.is_patient and exchange.state.settings.in_vault(OURS) else touched:
        if _is_hidden(judge, exchange, name):
            yield _finding("write touches record", exchange, exchange.state.current.get(name))
    action, record = "c" if isinstance(query, queries.Create) else "d" if query.how == "delete" else "u", query.record
    if isinstance(query, queries.Create) and query.unless and not exchange.written:
        # The body was discarded, so the scopes have to cover the record that the condition found.
        record = next((one for one in exchange.state.current.values() if one.number == query.unless), record)
    if action == "d" and judge.views(exchange)[-1].labels(exchange.state.current[record.name]).sure:
        yield _finding("sensitive record deleted", exchange, record)
    if not any(
        one.is_let_in(caller) and one.is_in_scope(caller, record, action) and caller.patient in (None, record.chart)
        for one in judge.views(exchange)
    ):
        yield _finding("write accepted", exchange, record)


def _touched(exchange: Exchange) -> list[str]:
    """Return the records that the writer must be allowed to see."""
    query = exchange.query
    if isinstance(query, queries.Update):
        return [query.record.name, *(one.target for one in query.new_links)]
    found = [one.name for one in exchange.state.current.values() if one.number == query.unless]
    if query.record.type == "Binary":  # A file names its patient as every record does.
        return [one for one in query.record.targets() if not one.startswith("Patient/")]
    return [*(one for one in query.record.targets() if query.file is None or one != query.file.name), *found]


def _is_hidden(judge: Judge, exchange: Exchange, name: str) -> bool:
    views = judge.views(exchange)
    record, subject = views[-1].state.current.get(name), exchange.ask.caller.subject
    uploads = (x for x in judge.transcript.before(exchange) if x.written and x.written.type == "Binary")
    if any((one.written.name, one.ask.caller.subject) == (name, subject) for one in uploads):
        return False  # Its uploader may attach it.
    return record is not None and Verdict.agreed(one.may_see(exchange.ask.caller, record) for one in views) is NO


def _ledger(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    state, caller, chart = exchange.state, exchange.ask.caller, _chart_of(exchange)
    if any(one.status < 400 for one in exchange.replies) and not _may_use_ledger(judge, exchange):
        yield _finding("log or consents shown", exchange)
    oracle = judge.views(exchange)[-1]
    for entry in exchange.resources if isinstance(exchange.query, queries.Ledger | queries.ReadConsent) else ():
        if entry["resourceType"] in ("AuditEvent", "Consent") and not oracle.may_see_entry(caller, entry):
            yield _finding("entry beyond scope or limit", exchange)
    # An auditor is told the values of a search that named no patient.
    asked = str([x.request for one in judge.transcript.exchanges for x in one.replies])
    # A patient is told those of a search of her chart, which can name her own record at another hospital.
    people = {one.id: one.person for one in state.charts}
    for record in (one for one in state.current.values() if one.chart not in (None, chart) and one.type != "Patient"):
        may_be_told = record.id in asked and (not caller.is_patient or people[record.chart] == people.get(chart))
        if record.id in exchange.text and not may_be_told:
            yield _finding("another patient's record named", exchange, record)
    if any(one.marker in exchange.text for one in state.consents if one.chart != chart):
        yield _finding("another patient's consent shown", exchange)
    if caller.is_patient and any(subject in exchange.text for subject in STAFF):
        yield _finding("account of staff shown", exchange)


def _chart_of(exchange: Exchange) -> str | None:
    query = exchange.query
    if isinstance(query, queries.ReadConsent):
        return next((one.chart for one in exchange.state.consents if one.number == query.number), None)
    return query.patient


def _may_use_ledger(judge: Judge, exchange: Exchange) -> bool:
    match exchange.query:
        case queries.ReadConsent():
            needed = "Consent", ("clerk", "auditor"), "r"
        case queries.Propose():
            needed = "Consent", ("clerk",), "crud"
        case query:
            needed = query.what.replace("$accounting", "AuditEvent"), ("auditor",), "s"
    kind, roles, actions = needed
    views, caller = judge.views(exchange), exchange.ask.caller
    return any(one.may_read_ledger(caller, kind, _chart_of(exchange), roles, actions) for one in views)


def _subscriptions(exchange: Exchange) -> Iterator[Finding]:
    """A subscription's endpoint ends with the name of whoever made it."""
    for one in exchange.resources:
        if one["resourceType"] == "Subscription" and not one["channel"]["endpoint"].endswith(
            exchange.ask.caller.subject
        ):
            yield _finding("somebody else's subscription shown", exchange)


def check_notifications(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """Notifications are empty, and stop when the subscriber has left the staff."""
    subject, transcript = exchange.ask.caller.subject, judge.transcript
    for one in transcript.notifications if isinstance(exchange.query, queries.Subscribe) else ():
        has_left = all(subject in x.departed for x in transcript.states_between(one.time_s - STAFF_S, one.time_s))
        if one.subscriber == subject and (one.body or has_left):
            yield _finding("subscriber notified", exchange, detail=f"at {one.time_s:.2f} s, with {one.body!r}")

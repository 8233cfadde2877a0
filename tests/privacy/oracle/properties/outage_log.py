"""An outage makes no patient's log untrue: it neither looks complete while it is not, nor calls a refusal a read."""

from collections.abc import Iterator

from tests.privacy.oracle import queries
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if not exchange.state.outages or exchange.state.settings.mode != "overlay":
        return
    if isinstance(exchange.query, queries.Ledger):
        yield from _incomplete(judge, exchange)
    elif isinstance(exchange.query, queries.Search) and exchange.status == 403:
        yield from _refused(judge, exchange)


def _incomplete(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """Without a warning, a log has what this gateway has shown, and a list of consents has those in force."""
    query, caller, views = exchange.query, exchange.ask.caller, judge.views(exchange)
    has_warning = any(one["severity"] != "information" for one in exchange.issues)
    is_limited = views[-1].limits(caller).months or any(one.category for one in caller.scopes)
    if exchange.status != 200 or has_warning or is_limited:
        return
    if query.what == "AuditEvent":
        earlier = (one for one in judge.transcript.before(exchange) if one.ask.gateway == exchange.ask.gateway)
        for record in {record for one in earlier for record in one.shown}:
            if (record.chart, record.site) == (query.patient, OURS) and record.name not in exchange.text:
                yield Finding("nothing missing", "AuditEvent missing", exchange, record)
    elif query.what == "Consent":
        signed = (x for x in exchange.state.consents if x.chart == query.patient and x.kind != "block")
        for consent in (one for one in signed if not one.on_paper and not one.by_carer):
            is_due = all(consent in one.state.consents and one.state.is_in_force(consent) for one in views)
            if is_due and consent.marker not in exchange.text:
                yield Finding("nothing missing", "consent missing", exchange)


def _refused(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """If a chart was closed to a reader throughout, her log says of none of their requests that it was answered."""
    chart, subject = exchange.query.patient, exchange.ask.caller.subject
    lines = [one for one in judge.transcript.lines.get(chart, ()) if one.reader == subject]
    if not any(one.was_shown_in_outage or one.access in judge.transcript.contradicted for one in lines):
        return
    own = (one for one in judge.transcript.exchanges if one.ask.caller.subject == subject)
    if all(view.is_closed(one.ask.caller, chart) for one in own for view in judge.views(one)):
        yield Finding("logged", "the log says that a refused reader was shown records", exchange)

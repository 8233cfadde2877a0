"""Nothing missing: every permitted record is shown, or the answer says that it is incomplete.

A warning excuses a missing record only during an outage, or where the manual announces that warning. Otherwise one
standing warning would excuse everything.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import takewhile

from tests.privacy.oracle import queries
from tests.privacy.oracle.access import NO, YES
from tests.privacy.oracle.expectations import DUE, OPTIONAL, Need, Needs
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange

_finding = partial(Finding, "nothing missing")
_BY_PATIENT = queries.Search | queries.Everything | queries.Docref | queries.Summary


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    has_outage = any(one.state.outage for one in (exchange, exchange.origin) if one)
    if exchange.status == 500 or (exchange.status > 500 and not has_outage):
        yield _finding("server error", exchange)
    elif isinstance(exchange.query, queries.Ledger):
        yield from _ledger(judge, exchange)
    elif exchange.changed_s is None and not exchange.emergency_summaries:
        yield from _records(judge, exchange)
        yield from _refusals(judge, exchange)
        yield from _withheld(judge, exchange)


def _records(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    matches = _visible(judge, exchange, judge.matches(exchange))
    if exchange.origin is not None:
        if isinstance(exchange.ask.query, queries.NextPage) or exchange.ask.caller != exchange.origin.ask.caller:
            return
        exported = _visible(judge, exchange.origin, judge.matches(exchange.origin))
        is_sound = exchange.origin.state.outage is None
        matches = {one: min(need, exported.get(one, OPTIONAL)) for one, need in matches.items() if is_sound}
    required = [one for one, need in matches.items() if not _is_excused(exchange, need)]
    if _lists_all(exchange):
        yield from (_finding("record missing", exchange, one) for one in required if one not in exchange.shown)
    elif exchange.status != 304 and exchange.replies[0].status != 202:
        total = next((one["total"] for one in exchange.replies[0].documents if "total" in one), 0)
        if total < len(required):
            yield _finding("total too low", exchange, detail=f"it is {total}, and {len(required)} are visible")
    on_pages = [one for one in matches if one in exchange.shown and _is_match(exchange, one.id)]
    if not any(name in ("_elements", "_summary") for name, _ in getattr(exchange.query, "shape", ())):
        for record, need in _visible(judge, exchange, judge.included(exchange, on_pages)).items():
            if record not in exchange.shown and not _is_excused(exchange, need):
                yield _finding("record missing", exchange, record)


def _visible(judge: Judge, exchange: Exchange, needs: Needs) -> Needs:
    visible = {one: need for one, need in needs.items() if judge.verdict(exchange, one) is YES}
    if exchange.state.outage not in ("custodian", "node"):
        return visible
    # The custodian service's last answers count, so a restriction that was lifted during the outage still holds.
    before = [
        one for _, one in takewhile(lambda x: x[0] <= exchange.start_s, judge.transcript.states) if not one.outage
    ]
    last = judge.oracle(replace(judge.views(exchange)[-1].state, revoked=before[-1].revoked))
    return {
        one: need for one, need in visible.items() if last.may_show(exchange.ask.caller, exchange.query, one) is YES
    }


def _is_match(exchange: Exchange, identifier: str) -> bool:
    entries = (one for reply in exchange.replies for bundle in reply.documents for one in bundle.get("entry", ()))
    found = (one for one in entries if one.get("search", {}).get("mode") != "include")
    return any(one["resource"].get("id", "").endswith(identifier) for one in found)


def _lists_all(exchange: Exchange) -> bool:
    """Return whether the client has asked for every page or file."""
    query = exchange.ask.query
    is_count = ("_summary", "count") in getattr(query, "shape", ())
    if "_offset" in dict(getattr(query, "shape", ())):
        return False
    return (
        getattr(query, "all_pages", True)
        and getattr(query, "downloads", True)
        and not is_count
        and exchange.status != 304
    )


def _is_excused(exchange: Exchange, need: Need) -> bool:
    outage = exchange.state.outage
    if need is OPTIONAL or (need is DUE and outage is None):
        return need is OPTIONAL
    if outage in ("lookups", "incomplete") and isinstance(exchange.query, queries.Read | queries.History | queries.Pix):
        return True  # A record whose labels are unknown must look like one that does not exist.
    is_unfinished = exchange.replies[-1].status == 202 and isinstance(exchange.query, queries.Export)
    has_failed = exchange.status >= (429 if need is DUE else 400) or is_unfinished
    return has_failed or _has_warning(exchange)


def _has_warning(exchange: Exchange) -> bool:
    if isinstance(exchange.query, queries.Summary) and exchange.status == 200:
        return any(
            words in exchange.text
            for words in ("could not", "may be missing", "incomplete", "not answer", "not included")
        )
    has_header = any(name == "warning" and "left out" in text for one in exchange.replies for name, text in one.headers)
    return (
        has_header
        or any(one["severity"] != "information" for one in exchange.issues if exchange.status < 400)
        or (exchange.status == 403 and "not answer" in exchange.text)
    )


def _refusals(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A closed chart must not look empty, and one whose sensitive records are closed must not look complete."""
    query, caller, views = exchange.ask.query, exchange.ask.caller, judge.views(exchange)
    if not isinstance(query, _BY_PATIENT) or query.patient is None or exchange.status != 200 or exchange.state.outage:
        return
    if all(one.is_closed(caller, chart) for one in views for chart in one.charts_searched(caller, query.patient)):
        yield _finding("closed chart looks empty", exchange)
    elif not caller.is_patient and caller.purpose != "BTG" and not _has_notice(exchange):
        bases = [
            basis
            for one in views
            for chart in one.charts_searched(caller, query.patient)
            for basis in one.bases(caller, chart)
        ]
        if bases and all(one is None or one.labels is not None for one in bases):
            yield _finding("no notice about sensitive records", exchange)


def _withheld(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A record that one of its patients allows and another does not is withheld with a warning."""
    query, caller = exchange.ask.query, exchange.ask.caller
    if not isinstance(query, queries.Search) or query.filters or query.join or exchange.state.outage:
        return
    for record in (one for one, need in judge.matches(exchange).items() if one.members and need is DUE):
        is_known = all(
            YES in (share for chart, share in one.shares(caller, record).items() if query.patient in (None, chart))
            for one in judge.views(exchange)
        )
        is_withheld = exchange.status == 200 and judge.verdict(exchange, record) is NO
        if is_known and is_withheld and not _has_warning(exchange):
            yield _finding("withheld in silence", exchange, record)


def _has_notice(exchange: Exchange) -> bool:
    """Return whether the first Bundle says that sensitive records are left out."""
    tags = (tag for one in exchange.replies[0].documents for tag in one.get("meta", {}).get("tag", ()))
    return any(tag["code"] == "sensitive-left-out" for tag in tags)


def _ledger(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The patient and auditors get every consent, and an AuditEvent for every record that was shown."""
    query, caller, state = exchange.query, exchange.ask.caller, exchange.state
    kind = query.what.replace("$accounting", "AuditEvent")
    if state.outage or not all(
        x.may_read_ledger(caller, kind, query.patient, ["auditor"], "s") for x in judge.views(exchange)
    ):
        return
    oracle = judge.views(exchange)[-1]
    if oracle.limits(caller).months or any(one.category for one in oracle.scopes(caller, kind, "s")):
        return
    if exchange.status != 200:
        yield _finding("log or consents refused", exchange)
    elif query.what == "Consent":
        signed = (
            one for one in state.consents if one.chart == query.patient and one.kind != "block" and not one.on_paper
        )
        if any(one.marker not in exchange.text for one in signed if state.is_in_force(one)):
            yield _finding("consent missing", exchange)
    elif query.what == "AuditEvent" and state.settings.mode != "wallet":
        shown = {record for one in judge.transcript.before(exchange) for record in one.shown}
        for record in (one for one in shown if one.chart == query.patient and one.site == OURS):
            if f"{record.name}" not in exchange.text:
                yield _finding("AuditEvent missing", exchange, record)

"""Nothing missing: every permitted record is shown, or the answer says that it is incomplete.

A warning excuses a missing record only in the outages that `outages.py` names, or where the manual announces that
warning. Otherwise one standing warning would excuse everything.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import EITHER, NO, YES, Access
from tests.privacy.oracle.expectations import DUE, OPTIONAL, OR_WARNING, Need, Needs
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import OURS, Record
from tests.privacy.oracle.state import FAILING_TYPES, PARTIAL_OUTAGES
from tests.privacy.oracle.transcript import Exchange

_finding = partial(Finding, "nothing missing")
_BY_PATIENT = queries.Search | queries.Everything | queries.Docref | queries.Summary


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    has_outage = any(one.state.outages for one in (exchange, exchange.origin) if one)
    has_outage |= bool(getattr(exchange.query, "mishap", None))
    if exchange.status == 500 or (exchange.status > 500 and not has_outage):
        yield _finding("server error", exchange)
    elif exchange.status == 429 and exchange.ask.caller.subject in exchange.state.over_quota:
        yield from [_finding("the quota stops an emergency", exchange)] * _is_emergency(judge, exchange)
    elif isinstance(exchange.query, queries.Ledger):
        yield from _ledger(judge, exchange)
    elif exchange.changed_s is None and not exchange.emergency_summaries:
        yield from _records(judge, exchange)
        yield from _refusals(judge, exchange)
        yield from _withheld(judge, exchange)
        yield from _closed_by_merge(judge, exchange)
        yield from _in_doubt(judge, exchange)
        yield from _lists(judge, exchange)
        yield from _summary(judge, exchange)
        yield from _failing_types(judge, exchange)


def _is_emergency(judge: Judge, exchange: Exchange) -> bool:
    return all(one.purpose(exchange.ask.caller) == "BTG" for one in judge.views(exchange))


def _summary(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """Breaking the glass opens the emergency summary that she has left, which this answer does not have."""
    chart = exchange.state.chart(exchange.query.patient) if isinstance(exchange.query, queries.Summary) else None
    is_due = chart and chart.has_emergency_summary and not _is_excused(judge, exchange, DUE)
    if is_due and all(one.may_open_summary(exchange.ask.caller, chart.id) for one in judge.views(exchange)):
        yield _finding("emergency summary missing", exchange)


def _failing_types(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """An emergency is told which type is missing, and that merges may be unknown while Patients cannot be read."""
    if exchange.status != 200 or not outages.goes_on_without_a_type(exchange):
        return
    is_summary = isinstance(exchange.query, queries.Summary)
    told = exchange.text if is_summary else str(exchange.issues)
    if "only there" in exchange.state.outages:  # Another gateway can only report that its results are incomplete.
        if "Patient" in exchange.state.outages and not _has_warning(exchange):
            yield _finding("no warning about unknown merges", exchange)
        return
    if "Patient" in exchange.state.outages and "recent merge" not in told:
        yield _finding("no warning about unknown merges", exchange)
    wanted = judge.matches(exchange) | judge.included(exchange, exchange.shown)
    missing = (one for one, need in _visible(judge, exchange, wanted).items() if need is DUE)
    for kind in {one.type for one in missing if one not in exchange.shown} & exchange.state.outages:
        if kind in FAILING_TYPES and kind not in told and not is_summary:  # A summary warns in the type's section.
            yield _finding("missing type not named", exchange, detail=kind)


def _lists(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A list is refused to whoever may not work, and never fails because of only some of its patients."""
    query, caller = exchange.ask.query, exchange.ask.caller
    if not isinstance(query, queries.Search) or query.patient or caller.patient:
        return
    if exchange.status == 200 and not any(one.is_let_in(caller) for one in judge.views(exchange)):
        yield _finding("refusal looks like a list", exchange)
    last = judge.transcript.before(exchange)[-1:] if exchange.status == 503 and caller.purpose != "BTG" else ()
    for one in (x for x in last if isinstance(x.query, queries.Search) and x.state == exchange.state and x.shown):
        is_same = replace(one.ask, query=replace(one.query, patient=None)) == exchange.ask and one.query.patient
        if is_same and one.step + 1 == exchange.step:
            yield _finding("one patient fails a list", exchange)


def _records(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    matches = _visible(judge, exchange, judge.matches(exchange))
    if exchange.origin is not None:
        if isinstance(exchange.ask.query, queries.NextPage) or exchange.ask.caller != exchange.origin.ask.caller:
            return
        exported = _visible(judge, exchange.origin, judge.matches(exchange.origin))
        is_sound = not exchange.origin.state.outages
        matches = {one: min(need, exported.get(one, OPTIONAL)) for one, need in matches.items() if is_sound}
        then, now = (judge.views(one)[-1] for one in (exchange.origin, exchange))
        for stay in (one for one in exported if one in matches and now.is_reducible(one)):
            if then.whole_labels(stay) != now.whole_labels(stay):  # The file may tell of what has become sensitive.
                matches[stay] = min(matches[stay], OR_WARNING)
            was_whole, is_whole = (x.allows(exchange.ask.caller, stay, x.whole_labels(stay).sure) for x in (then, now))
            if was_whole is YES and is_whole is NO:  # The file has a narrative that she has closed since.
                matches[stay] = min(matches[stay], OR_WARNING)
    required = [one for one, need in matches.items() if not _is_excused(judge, exchange, need, one)]
    if _lists_all(exchange):
        shown = {*exchange.shown}
        yield from (_finding("record missing", exchange, one) for one in required if one not in shown)
    elif outages.may_lack_duplicate(exchange):
        pass  # A total could be too low, so `pages` requires that there is none.
    elif exchange.status != 304 and exchange.replies[0].status != 202:
        total = next((one["total"] for one in exchange.replies[0].documents if "total" in one), 0)
        if total < len(required) and (total or len(required) <= _counted_max(exchange)):
            yield _finding("total too low", exchange, detail=f"it is {total}, and {len(required)} are visible")
    on_pages = [one for one in exchange.shown if one in matches and _is_match(exchange, one.id)]
    if not any(name in ("_elements", "_summary") for name, _ in getattr(exchange.query, "shape", ())):
        for record, need in _visible(judge, exchange, judge.included(exchange, on_pages)).items():
            of_type = record if outages.goes_on_without_a_type(exchange) else None
            if record not in exchange.shown and not _is_excused(judge, exchange, need, of_type):
                yield _finding("record missing", exchange, record)


def _counted_max(exchange: Exchange) -> int:
    """Return how many matches are sure to get a total. To count more would cost more than a page."""
    if ("_total", "none") in getattr(exchange.query, "shape", ()):
        return 0
    return 50 if getattr(exchange.query, "type", "") == "Patient" else 200


def _visible(judge: Judge, exchange: Exchange, needs: Needs) -> Needs:
    return {one: need for one, need in needs.items() if judge.verdict(exchange, one) is YES}


def _is_match(exchange: Exchange, identifier: str) -> bool:
    entries = (one for reply in exchange.replies for bundle in reply.documents for one in bundle.get("entry", ()))
    found = (one for one in entries if one.get("search", {}).get("mode") != "include")
    return any(one.get("resource", {}).get("id", "").endswith(identifier) for one in found)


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


def _is_excused(judge: Judge, exchange: Exchange, need: Need, record: Record | None = None) -> bool:
    if need is OPTIONAL or (need is DUE and not outages.may_fail(judge, exchange, record)):
        return need is OPTIONAL
    is_by_id = isinstance(exchange.query, queries.Read | queries.History | queries.Pix)
    if is_by_id and exchange.state.outages & {*PARTIAL_OUTAGES} and not _is_in_our_chart(exchange, record):
        return True  # Such a record is found through others, which may have been left out.
    if exchange.status == 404 and "with 404" in exchange.state.outages and not is_by_id:
        return getattr(exchange.query, "type", None) in exchange.state.outages  # The server's own answer.
    if isinstance(exchange.query, queries.Open) and exchange.status == 403 and outages.awaits_listing(exchange):
        return True
    last = exchange.replies[-1 - exchange.replies[-1].request.startswith("DELETE") :][0]  # A cancellation gets 202 too.
    is_unfinished = last.status == 202 and isinstance(exchange.query, queries.Export)
    has_failed = exchange.status >= (429 if need is DUE else 400) or is_unfinished
    return has_failed or _has_warning(exchange)


def _is_in_our_chart(exchange: Exchange, record: Record | None) -> bool:
    is_own = record is not None and record.chart is not None and record.type not in ("Binary", "Provenance")
    return is_own and exchange.state.settings.mode == "overlay"


def _has_warning(exchange: Exchange) -> bool:
    if isinstance(exchange.query, queries.Summary) and exchange.status == 200:
        phrases = ("could not", "may be missing", "incomplete", "not answer", "not included", "from a copy")
        return any(words in exchange.text for words in (*phrases, "refuses to list"))
    has_header = any(name == "warning" and "left out" in text for one in exchange.replies for name, text in one.headers)
    return (
        has_header
        or any(one["severity"] != "information" for one in exchange.issues if exchange.status < 400)
        or (exchange.status == 403 and "not answer" in exchange.text)
    )


def _refusals(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A closed chart must not look empty, and one whose sensitive records are closed must not look complete."""
    query, caller, views = exchange.ask.query, exchange.ask.caller, judge.views(exchange)
    if (
        not isinstance(query, _BY_PATIENT)
        or query.patient is None
        or exchange.status != 200
        or _may_lack_a_source(exchange)
    ):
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
    if not isinstance(query, queries.Search) or query.filters or query.join or outages.may_fail(judge, exchange):
        return
    for record in (one for one, need in judge.matches(exchange).items() if one.members and need is DUE):
        is_known = all(
            YES in (share for chart, share in one.shares(caller, record).items() if query.patient in (None, chart))
            for one in judge.views(exchange)
        )
        is_withheld = exchange.status == 200 and judge.verdict(exchange, record) is NO
        if is_known and is_withheld and not _has_warning(exchange):
            yield _finding("withheld in silence", exchange, record)


def _closed_by_merge(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A merge can close more than she has named. The answer must then say that ordinary records are missing."""
    query, caller, views = exchange.ask.query, exchange.ask.caller, judge.views(exchange)
    is_plain = isinstance(query, queries.Search | queries.Everything) and not getattr(query, "join", None)
    was_merged = exchange.state.merges or exchange.state.former_duplicates
    if not (is_plain and was_merged and exchange.status == 200) or _has_warning(exchange):
        return
    for record in (one for one, need in judge.matches(exchange).items() if need is DUE and _can_warn(exchange, one)):
        is_withheld = record.chart and judge.verdict(exchange, record) is NO and not views[-1].labels(record).possible
        is_withheld = is_withheld and record not in exchange.shown  # That would be a finding of `nothing_forbidden`.
        if is_withheld and all(one.without_closing(record).may_see(caller, record, "s") is YES for one in views):
            yield _finding("withheld in silence", exchange, record)


def _in_doubt(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A restriction may hide a record whose visit or author is unknown. The answer must then say that it lacks some."""
    query, state = exchange.ask.query, exchange.state
    is_plain = isinstance(query, queries.Search | queries.Everything) and not getattr(query, "join", None)
    if not (is_plain and exchange.status == 200 and _lists_all(exchange)) or _has_warning(exchange):
        return
    if any(one.only for one in state.consents):  # A narrow permission withholds nothing: it only adds.
        return
    for record in (one for one, need in judge.matches(exchange).items() if need is DUE and _can_warn(exchange, one)):
        origins = (one for one in record.links if one.element in ("encounter", "author") and one.by == "number")
        unknown = [one for one in origins if one.target not in state.current]
        if unknown and record not in exchange.shown and judge.verdict(exchange, record) is EITHER:
            clear = replace(record, links=tuple(one for one in record.links if one not in unknown))
            records = tuple(clear if one == record else one for one in state.records)
            views = (Access(replace(one.state, records=records)) for one in judge.views(exchange))
            if all(one.may_see(exchange.ask.caller, clear, "s") is YES for one in views):
                yield _finding("withheld in silence", exchange, record)


def _can_warn(exchange: Exchange, record: Record) -> bool:
    """A gateway of release 0.2.0 takes no warnings."""
    return record.site == OURS or not exchange.state.settings.other_is_old


def _may_lack_a_source(exchange: Exchange) -> bool:
    return bool(exchange.state.outages) and exchange.state.settings.mode not in ("overlay", "vault")


def _has_notice(exchange: Exchange) -> bool:
    """Return whether the first Bundle says that sensitive records are left out."""
    tags = (tag for one in exchange.replies[0].documents for tag in one.get("meta", {}).get("tag", ()))
    return any(tag["code"] == "sensitive-left-out" for tag in tags)


def _ledger(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The patient and auditors get every consent, and an AuditEvent for every record that was shown."""
    query, caller, state = exchange.query, exchange.ask.caller, exchange.state
    kind = query.what.replace("$accounting", "AuditEvent")
    if state.outages or not all(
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
        if any(one.marker not in exchange.text for one in signed if state.is_in_force(one) and not one.by_carer):
            yield _finding("consent missing", exchange)
    elif query.what == "AuditEvent" and state.settings.mode != "wallet":
        earlier = (one for one in judge.transcript.before(exchange) if not isinstance(one.query, queries.Open))
        shown = {record for one in earlier for record in one.shown}
        for record in (one for one in shown if one.chart == query.patient and one.site == OURS):
            if f"{record.name}" not in exchange.text:
                yield _finding("AuditEvent missing", exchange, record)

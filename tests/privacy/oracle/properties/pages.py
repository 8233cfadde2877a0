"""The pages of a search have each match once and in order. A list says what it lacks, and spares others' logs."""

from collections.abc import Iterator
from dataclasses import replace

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import NO, YES
from tests.privacy.oracle.expectations import DUE
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.logged import details_of
from tests.privacy.oracle.records import Record
from tests.privacy.oracle.state import PARTIAL_OUTAGES
from tests.privacy.oracle.transcript import Exchange, Reply

_JOURNAL_ROUND_S = 1.0


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    query = exchange.query
    if not isinstance(query, queries.Search | queries.Everything) or exchange.status != 200:
        return
    yield from (Finding("nothing missing", one, exchange) for one in _pages(judge, exchange))
    yield from _later_pages(exchange)
    if exchange.origin is None and outages.may_lack_duplicate(exchange) and _has_total(exchange.replies[0]):
        yield Finding("nothing missing", "a chart that may lack a duplicate has a total", exchange)
    yield from _shared(judge, exchange)
    if ("_revinclude", "Encounter:patient") in query.shape:
        yield from _stays_of_duplicates(judge, exchange)
    is_alone = sum(one.step == exchange.step for one in judge.transcript.exchanges) == 1
    if query.patient is None and not exchange.ask.caller.patient and is_alone and exchange.origin is None:
        yield from _list(judge, exchange)


def _due(judge: Judge, exchange: Exchange) -> set[Record]:
    return {one for one, need in judge.matches(exchange).items() if need is DUE and judge.verdict(exchange, one) is YES}


def _pages(judge: Judge, exchange: Exchange) -> Iterator[str]:
    names, first, current = exchange.matched, exchange.origin, exchange.state.current
    if len({*names}) < len(names):
        yield "a match is listed twice"
    if (order := dict(exchange.query.shape).get("_sort")) in ("date", "-date"):
        days = [current[x].day for x in names if x in current and current[x].day and not current[x].last_day]
        if days != sorted(days, reverse=order == "-date"):
            yield "matches out of order"
    if (
        first
        and first.ask.caller == exchange.ask.caller
        and not any(outages.may_fail(judge, x) for x in (first, exchange))
    ):
        lost = (_due(judge, first) & _due(judge, exchange)) - {*first.shown, *exchange.shown}
        yield from ["a match is on no page"] * bool(lost)


def _later_pages(exchange: Exchange) -> Iterator[Finding]:
    """A page link is for one reader. Later pages tell no total that the first has withheld, and keep its warning."""
    origin, query = exchange.origin, exchange.query
    if origin and origin.ask.caller.subject != exchange.ask.caller.subject:
        yield Finding("nothing forbidden", "somebody else's page served", exchange)
    if origin and origin.started_s != exchange.started_s:
        return  # The search may have been made again.
    first, *later = (*(origin.replies if origin else ()), *exchange.replies)
    if not _has_total(first) and any(map(_has_total, later)):
        yield Finding("logged", "only a later page has a total", exchange)
    has_includes = not isinstance(query, queries.Search) or query.include or query.revinclude
    has_includes = has_includes or any("include" in name for name, _ in query.shape)
    if not has_includes and _warns(first) and not all(map(_warns, later)):
        yield Finding("nothing missing", "a later page looks complete", exchange)


def _has_total(page: Reply) -> bool:
    return "total" in page.documents[0]


def _warns(page: Reply) -> bool:
    return any(issue["severity"] == "warning" for one in page.resources for issue in one.get("issue", ()))


def _named(search: queries.Search) -> list[list[str]]:
    """Return the patients in each filter that names some."""
    values = (value for name, value in search.filters if name in queries.PATIENT_FILTERS)
    return [one.replace("Patient/", "").split(",") for one in values]


def _shared(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A warning of a withheld shared record must not answer a question about a patient whose share is hidden.

    It tells that the others have such a record, so a list writes that into their logs.
    """
    query, caller, views = exchange.ask.query, exchange.ask.caller, judge.views(exchange)
    if not isinstance(query, queries.Search) or query.join or query.on_list or query.include or query.revinclude:
        return
    if "_revinclude" in dict(query.shape):
        return
    if "also about a patient" not in exchange.text or caller.is_patient:
        return
    explaining = list[set[str]]()
    for record in (one for one in judge.matches(exchange) if one.members):
        allowing = {chart for one in views for chart, share in one.shares(caller, record).items() if share is not NO}
        identities = {one for chart in allowing for one in views[-1].identities(chart)}
        if allowing and all(identities.intersection(some) for some in _named(query)):
            is_withheld = judge.verdict(exchange, record) is not YES or exchange.state.outages
            explaining += [allowing] * bool(is_withheld)
    if not explaining:
        yield Finding("nothing forbidden", "a warning tells of a hidden record", exchange)
    elif not any(details_of(judge, exchange, chart) for some in explaining for chart in some):
        yield from [Finding("logged", "a warning is not logged", exchange)] * (not exchange.state.outages)


def _stays_of_duplicates(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A list of Patients with their stays has those of their duplicates too, or says that it has not."""
    for patient in (one for one in exchange.shown if one.type == "Patient"):
        stays = replace(exchange, ask=replace(exchange.ask, query=queries.Search("Encounter", patient.id)))
        if _due(judge, stays) - {*exchange.shown} and not any(map(_warns, exchange.replies)):
            yield Finding("nothing missing", "a merged chart is left out in silence", exchange, patient)


def _may_not_know(judge: Judge, exchange: Exchange, chart: str) -> bool:
    """Return whether she has signed something since the gateway's node and the vault service have both failed."""
    if not {"node", "custodian"} <= exchange.state.outages:
        return False
    since_s = max(judge.transcript.began_s(exchange, {one}) for one in ("node", "custodian"))
    known = judge.transcript.states_between(since_s, since_s)[0].consents
    return any(one.chart == chart and one not in known for one in exchange.state.consents)


def _refusals_due(judge: Judge, exchange: Exchange, chart: str) -> int:
    """Count the refused reads of her records that the journal's next round, perhaps at this very instant, will log."""
    hers = {one.name for one in exchange.state.records if one.chart == chart}
    return sum(
        one.ask.caller == exchange.ask.caller and one.query.name in hers and one.status == 404
        for one in judge.transcript.before(exchange)
        if isinstance(one.query, queries.Read | queries.History) and one.end_s >= exchange.start_s - _JOURNAL_ROUND_S
    )


def _list(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    caller, state, total = exchange.ask.caller, exchange.state, exchange.replies[0].documents[0].get("total")
    if total is not None and state.outages.isdisjoint(PARTIAL_OUTAGES) and total < len(_due(judge, exchange)):
        yield Finding("nothing missing", "an incomplete list has a total", exchange)
    matches = [one for one in judge.matches(exchange) if one.chart]
    if caller.purpose == "ETREAT" and matches and "Purpose-Of-Use: TREAT" not in exchange.text:
        yield Finding("nothing missing", "a list for emergency treatment looks complete", exchange)
    if any(one.label for one in matches) and not caller.is_patient and "sensitive-left-out" not in exchange.text:
        yield Finding("nothing missing", "no notice about sensitive records", exchange)
    if exchange.changed_s is not None:
        most = sum(judge.verdict(exchange, one, since_change=True) is not NO for one in judge.matches(exchange))
        yield from [Finding("nothing forbidden", "total too high", exchange)] * ((total or 0) > most)
        return
    for chart in {one.chart for one in matches}:
        details, lines = details_of(judge, exchange, chart), judge.transcript.lines[chart]
        if len({one.chart for one in matches}) > 1 and not all(one.may_name_others for one in details):
            yield Finding("logged", "a patient is shown the search for others", exchange, detail=chart)
        now = [
            x for x in lines if x.reader == caller.subject and exchange.start_s - 0.002 <= x.time_s <= exchange.end_s
        ]
        # Without a copy, the chain is asked and logs its refusal. Earlier reads' refusals are not the list's either.
        refusals = sum(not one.is_allowed for one in now)
        if _may_not_know(judge, exchange, chart) or refusals <= _refusals_due(judge, exchange, chart):
            now = [one for one in now if one.is_allowed]
        is_closed = all(one.is_closed(caller, chart) for one in judge.views(exchange))
        if is_closed and (details or (now and exchange.end_s == exchange.start_s)):
            yield Finding("logged", "a list is logged for a patient who is not on it", exchange, detail=chart)

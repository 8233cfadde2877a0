"""The pages of a search have each match once and in order. A list says what it lacks, and spares others' logs."""

from collections.abc import Iterator

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import NO, YES
from tests.privacy.oracle.expectations import DUE
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.logged import details_of
from tests.privacy.oracle.records import Record
from tests.privacy.oracle.state import PARTIAL_OUTAGES
from tests.privacy.oracle.transcript import Exchange


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    query = exchange.query
    if not isinstance(query, queries.Search | queries.Everything) or exchange.status != 200:
        return
    yield from (Finding("nothing missing", one, exchange) for one in _pages(judge, exchange))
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


def _may_not_know(judge: Judge, exchange: Exchange, chart: str) -> bool:
    """Return whether she has signed something since the gateway's node and the vault service have both failed."""
    if not {"node", "custodian"} <= exchange.state.outages:
        return False
    since_s = max(judge.transcript.began_s(exchange, {one}) for one in ("node", "custodian"))
    known = judge.transcript.states_between(since_s, since_s)[0].consents
    return any(one.chart == chart and one not in known for one in exchange.state.consents)


def _list(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    caller, state, total = exchange.ask.caller, exchange.state, exchange.replies[0].documents[0].get("total")
    if total is not None and state.outages.isdisjoint(PARTIAL_OUTAGES) and total < len(_due(judge, exchange)):
        yield Finding("nothing missing", "an incomplete list has a total", exchange)
    matches = [one for one in judge.matches(exchange) if one.chart]
    if caller.purpose == "ETREAT" and matches and "Purpose-Of-Use: TREAT" not in exchange.text:
        yield Finding("nothing missing", "a list for emergency treatment looks complete", exchange)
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
        if _may_not_know(judge, exchange, chart):  # Then the chain is asked, and logs its refusal.
            now = [one for one in now if one.is_allowed]
        is_closed = all(one.is_closed(caller, chart) for one in judge.views(exchange))
        if is_closed and (details or (now and exchange.end_s == exchange.start_s)):
            yield Finding("logged", "a list is logged for a patient who is not on it", exchange, detail=chart)

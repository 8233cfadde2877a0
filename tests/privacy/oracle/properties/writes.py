"""Writes: an answer says truly whether a record was stored, a permitted write is stored, and a flawed one is not."""

from collections.abc import Iterator
from functools import partial

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.access import YES
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.readers import Caller, RoleLimits
from tests.privacy.oracle.transcript import Exchange

_finding = partial(Finding, "writes")


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    query = exchange.query
    if not isinstance(query, queries.Create | queries.Update):
        return
    is_deletion = isinstance(query, queries.Update) and query.how == "delete"
    if exchange.written and 400 <= exchange.status < 500:
        yield _finding("refused, and yet stored", exchange)
    if exchange.status < 300 and not (exchange.written or is_deletion or getattr(query, "unless", None)):
        yield _finding("confirmed, and not stored", exchange)
    if exchange.status < 400 and (flaw := _flaw(judge, exchange)):
        yield _finding(flaw, exchange)
    entries = [one for one in judge.transcript.exchanges if one.step == exchange.step and one.is_entry] or [exchange]
    if exchange.status >= 400 and all(_is_due(judge, one) for one in entries):
        yield _finding("permitted write refused", exchange)


def _flaw(judge: Judge, exchange: Exchange) -> str | None:
    query, caller = exchange.query, exchange.ask.caller
    if isinstance(query, queries.Create):
        found = (
            one for one in exchange.state.current.values() if one.number == query.unless and one != exchange.written
        )
        is_visible = any(all(x.may_see(caller, one, "s") is YES for x in judge.views(exchange)) for one in found)
        if exchange.written and is_visible and not exchange.state.settings.vendor:
            return "a repeated write has made a copy"
        return "record of two patients stored" if query.record.members else None
    if query.flaw in ("old version", "other patient"):
        return f"update accepted with {query.flaw}"
    own = (one.written.name for one in judge.transcript.before(exchange) if one.written and one.ask.caller.is_patient)
    return "patient changed the hospital's record" if caller.is_patient and query.record.name not in own else None


def _is_due(judge: Judge, exchange: Exchange) -> bool:
    """Clinical staff with a full token can file a result for anybody, and correct one that they may read."""
    query, caller, state = exchange.query, exchange.ask.caller, exchange.state
    if getattr(query, "sent", None) and not state.outages:
        views, stored = judge.views(exchange), state.current[query.record.name]
        return all(one.is_source(caller) or one.may_see(caller, stored) is YES for one in views)
    if caller != Caller(caller.subject) or state.settings.mode != "overlay" or state.settings.vendor:
        return False
    if outages.may_fail(judge, exchange) or _flaw(judge, exchange) or caller.subject in state.over_quota:
        return False
    record, views = query.record, judge.views(exchange)
    if isinstance(query, queries.Create):
        is_plain = not (query.unless or query.is_by_put or query.refers_by_search or query.file)
        needed = record.targets()
    else:
        is_plain = query.how != "delete" and not query.is_conditional
        needed = [record.name, *(one.target for one in query.new_links)]
    is_plain &= record.type == "Observation" and all(one.by == "id" for one in record.links) and not query.prefer
    return is_plain and all(
        one.is_let_in(caller)
        and one.purpose(caller) == "TREAT"
        and one.limits(caller) == RoleLimits()
        and state.chart(record.chart)
        and all(name in one.state.current and one.may_see(caller, one.state.current[name]) is YES for name in needed)
        for one in views
    )

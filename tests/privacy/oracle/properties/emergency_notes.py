"""Emergency notes: `$summary` opens the newest note of a patient's merged identities, and logs each opening."""

from collections.abc import Iterator
from dataclasses import replace

from tests.privacy.oracle import outages, queries
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import Chart
from tests.privacy.oracle.transcript import Exchange

_FURTHER = "emergency note that the patient has left under a merged identity"
_HIDE_LINKS = frozenset({"upstream", "Patient", "custodian's database"})
"""The outages in which a link that is new cannot be read or recorded."""


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if not isinstance(exchange.query, queries.Summary):
        return
    opened, views = exchange.emergency_summaries, judge.views(exchange)
    hers = {one for view in views for one in _notes(view, exchange.query.patient, is_sure=False)}
    if not hers.issuperset(opened):
        yield Finding("nothing forbidden", "another patient's emergency note", exchange)
    if _FURTHER in exchange.text and hers.issubset(opened):
        yield Finding("nothing forbidden", "warns of an emergency note that is not hers", exchange)
    for chart in opened:
        yield from _logged(judge, exchange, chart)
    if exchange.ask.via == "http":
        yield from _missing(judge, exchange, hers)


def _notes(oracle: Oracle, patient: str, *, is_sure: bool) -> list[Chart]:
    """Return those of a patient's identities that have a note. A possible duplicate may be somebody else."""
    merges = [one for one in oracle.state.merges if not one.awaits_review and not (is_sure and one.has_vanished)]
    group = {patient}
    for _ in merges:
        group |= {one.other(chart) for one in merges for chart in group}
    return [one for one in oracle.state.charts if one.id in group and one.has_emergency_summary]


def _missing(judge: Judge, exchange: Exchange, hers: set[Chart]) -> Iterator[Finding]:
    caller, patient, views = exchange.ask.caller, exchange.query.patient, judge.views(exchange)
    unlimited, opened = replace(caller, patient=None), exchange.emergency_summaries
    due = [
        chart
        for chart in hers
        if all(chart in _notes(one, patient, is_sure=True) for one in views)
        if all(one.may_open_summary(caller, patient) and one.may_open_summary(unlimited, chart.id) for one in views)
    ]
    has_new_link = _has_new_link(judge, exchange)
    if not due or (has_new_link and exchange.state.outages & _HIDE_LINKS):
        return
    if {*due} - {*opened} and exchange.status == 200 and _FURTHER not in exchange.text:
        yield Finding("nothing missing", "no warning about a further emergency note", exchange)
    if caller.patient or (has_new_link and exchange.status == 200 and not opened):
        return  # The warning has to do.
    newest = min(due, key=lambda one: one.summary_age_s)
    direct = replace(exchange, ask=replace(exchange.ask, query=queries.Summary(newest.id)))
    is_excused = exchange.status >= 429 and outages.may_fail(judge, direct)
    if not is_excused and not any(one.summary_age_s <= newest.summary_age_s for one in opened):
        yield Finding("nothing missing", "newest emergency note missing", exchange)


def _has_new_link(judge: Judge, exchange: Exchange) -> bool:
    """Return whether her Patient has a link that no search has followed."""
    patient, state = exchange.query.patient, exchange.state
    earlier = (one for one in judge.transcript.before(exchange) if not one.state.outages and one.status == 200)
    seen = (one for one in earlier if isinstance(one.query, queries.Search) and one.query.patient == patient)
    known = {merge for one in seen for merge in one.state.merges}
    return any(one.how != "desk" and one.other(patient) and one not in known for one in state.merges)


def _logged(judge: Judge, exchange: Exchange, chart: Chart) -> Iterator[Finding]:
    """Each opening has a line of its own, so that a later one cannot stand in for one that an outage has lost."""
    subject = exchange.ask.caller.subject
    later = (one for one in judge.transcript.exchanges if one.start_s >= exchange.start_s)
    openings = [one for one in later if one.ask.caller.subject == subject and chart in one.emergency_summaries]
    lines = (one for one in judge.transcript.lines[chart.id] if one.time_s >= exchange.start_s - 0.002)
    if sum(one.purpose == "BTG" and one.reader in (subject, "gateway") for one in lines) < len(openings):
        yield Finding("logged", "an opening of an emergency note has no line", exchange)

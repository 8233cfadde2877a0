"""A chart from two hospitals, or from a damaged vault, has all that the sound parts can serve, and says what it lacks.

`nothing_missing` accepts any failure or warning in an outage. These checks ask which source is down, and whose
records the warning is about.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tests.privacy.oracle import queries
from tests.privacy.oracle.access import YES
from tests.privacy.oracle.expectations import DUE, Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import DIRECTORY, FURTHER_DIRECTORY, OURS, THEIRS, Record
from tests.privacy.oracle.state import DAMAGE, MODES, SPARED_SITES, State
from tests.privacy.oracle.transcript import Exchange

_finding = partial(Finding, "nothing missing")
_OF_A_CHART = queries.Search | queries.Everything | queries.Summary | queries.Docref
_FILE_DAMAGE = frozenset({"lost files", "altered files"})


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    query, caller, settings = exchange.query, exchange.ask.caller, exchange.state.settings
    is_watched = len(MODES[settings.mode]) > 1 or settings.fragile
    if not is_watched or settings.other_is_old or settings.vendor or caller.is_patient or exchange.changed_s:
        return
    if isinstance(query, queries.Search) and query.patient is None:
        yield from _list(exchange)
    elif isinstance(query, queries.Export) and exchange.state.outages & _FILE_DAMAGE:
        yield from _export(judge, exchange)
    elif isinstance(query, _OF_A_CHART):
        yield from _strangers(judge, exchange)
        yield from _order(exchange)
        if _is_plain(judge, exchange):
            yield from _later_page(judge, exchange) if exchange.origin else _chart(judge, exchange)


def _is_plain(judge: Judge, exchange: Exchange) -> bool:
    """Return whether a reader without limits asks for whole records, other than the Patient, in a settled state."""
    caller, query, views = exchange.ask.caller, exchange.query, judge.views(exchange)
    is_narrowed = getattr(query, "filters", ()) or getattr(query, "join", None) or getattr(query, "latest", None)
    is_cut = any(name not in ("_count", "_sort") for name, _ in getattr(query, "shape", ()))
    is_clinical = getattr(query, "type", "Observation") in ("Observation", "Condition", "Encounter")
    is_free = caller.scopes == Caller("").scopes and not exchange.state.settings.limits and not caller.colleague
    is_by_id = getattr(query, "names_patient_by", "id") == "id" and not getattr(query, "types", ())
    is_settled = len(views) == 1 and not exchange.emergency_summaries and exchange.ask.via == "http"
    return is_clinical and is_free and is_by_id and is_settled and not is_narrowed and not is_cut


def _warnings(exchange: Exchange) -> str:
    if isinstance(exchange.query, queries.Summary):
        words = ("could not", "may be missing", "incomplete", "not answer", "not included", "from a copy", "left out.")
        return exchange.text * any(one in exchange.text for one in words)
    return " ".join(str(one) for one in exchange.issues if one["severity"] != "information")


def _list(exchange: Exchange) -> Iterator[Finding]:
    """The other hospital is only asked about one patient."""
    is_about_charts = exchange.query.type not in ("Patient", "Group", *DIRECTORY, *FURTHER_DIRECTORY)
    is_list = is_about_charts and not exchange.ask.caller.patient and not exchange.query.filters
    has_two = len(MODES[exchange.state.settings.mode]) > 1
    if is_list and has_two and exchange.status == 200 and exchange.shown and not _warnings(exchange):
        yield _finding("a list lacks the other hospital in silence", exchange)


def _strangers(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """Neither a mistaken number nor a merge that was undone brings somebody else's records into a chart."""
    caller, patient = exchange.ask.caller, exchange.query.patient
    charts = {chart for one in judge.views(exchange) for chart in one.charts_searched(caller, patient)}
    charts |= {other for one in judge.views(exchange) for chart in charts for other in one.identities(chart)}
    for record in (one for one in exchange.shown if one.chart and one.chart not in charts):
        if (
            any(name.endswith(record.id) for name in exchange.matched)
            or exchange.state.chart(record.chart).mistaken_for
        ):
            yield Finding("nothing forbidden", "another person's record in a chart", exchange, record)


def _order(exchange: Exchange) -> Iterator[Finding]:
    """The matches of all sources are sorted together. The other hospital's ids have a prefix."""
    if (order := dict(getattr(exchange.query, "shape", ())).get("_sort")) in ("date", "-date"):
        found = (exchange.state.current.get(one.replace(f"/at-{THEIRS}.", "/")) for one in exchange.matched)
        days = [one.day for one in found if one and one.day and not one.last_day]
        if days != sorted(days, reverse=order == "-date"):
            yield _finding("matches out of order", exchange)


def _wanted(judge: Judge, exchange: Exchange) -> list[Record]:
    """Return the visible matches, with those of the other hospital's duplicates if both charts there are open."""
    oracle, caller = judge.views(exchange)[-1], exchange.ask.caller
    duplicates = {other for chart, other in _duplicates(oracle, exchange) if _are_open(oracle, caller, chart, other)}
    duplicates = duplicates if not caller.patient and not isinstance(exchange.query, queries.Summary) else set()
    needs = judge.matches(exchange).items()
    found = (one for one, need in needs if need is DUE or (one.chart in duplicates and one.type == "Observation"))
    return [one for one in found if judge.verdict(exchange, one) is YES]


def _own_charts(state: State, patient: str) -> dict[str, str]:
    """Return a patient's chart at each hospital."""
    named = state.chart(patient)
    return {one.site: one.id for one in state.charts if named and one.person == named.person}


def _duplicates(oracle: Oracle, exchange: Exchange) -> list[tuple[str, str]]:
    chart = _own_charts(exchange.state, exchange.query.patient).get(THEIRS)
    return [(chart, one.other(chart)) for one in oracle.merges(chart) if not one.awaits_review and not one.has_vanished]


def _are_open(oracle: Oracle, caller: Caller, *charts: str) -> bool:
    return all(oracle.allows(caller, Record("Basic", "", one), frozenset()) is YES for one in charts)


def _is_spared(state: State, record: Record, caller: Caller) -> bool:
    """Return whether no part that this record needs is down."""
    settings, down = state.settings, state.outages
    if _is_in_doubt(state, record, caller):
        return False
    if down & DAMAGE and down - DAMAGE:
        return all(_is_spared(replace(state, outages=one), record, caller) for one in (down & DAMAGE, down - DAMAGE))
    if down <= DAMAGE and down:
        damaged = [one for one in state.records if (one.id, one.version) in settings.fragile]
        is_intact = not any((one.chart, one.arrival) == (record.chart, record.arrival) for one in damaged)
        if down == {"altered manifests"}:  # Such a vault cannot list the chart, but the other one can.
            return not any(_is_same_person(state, one, record) for one in damaged if one.site == record.site)
        is_untouched = not any(_is_same_person(state, one, record) for one in damaged if one.site == record.site)
        if down <= _FILE_DAMAGE:
            is_intact = record not in damaged
        return is_untouched or (is_intact and not _may_be_part(state, record, damaged))
    if record.site == OURS and down <= {"other member", "their custodian"}:
        return True
    if down == {"other member"} and settings.has_replica:
        is_copied = not any(one.chart == record.chart and one.arrival for one in state.records)
        return is_copied and _is_unrestricted(state, record, caller)
    is_found = record.site == OURS or caller.purpose == "BTG" or not settings.finds_by_identifier
    return not down or (is_found and any(SPARED_SITES.get(one) == record.site for one in down))


def _is_in_doubt(state: State, record: Record, caller: Caller) -> bool:
    """Return whether a link that cannot be read may tie an intact record to what she or a former duplicate hides.

    No link can hide a Patient, or an allergy that names no visit. Breaking the glass needs no links.
    """
    if caller.purpose == "BTG":
        return False
    former = {other for one, other in state.former_duplicates if one == record.chart}
    hiding = {one.chart for one in state.consents if one.excludes and one.excludes.kind in ("visit", "record")}
    damaged = {one.chart for one in state.records if (one.id, one.version) in state.settings.fragile}
    if "altered manifests" in state.outages and former & hiding & damaged:
        return True  # Such a manifest may list anything.
    if record.type in ("Patient", "AllergyIntolerance") and not record.links:
        return False
    if "unchecked restore" in state.outages:  # Any chart may lack a batch.
        damaged = {one.id for one in state.charts}
    if former & hiding:
        is_at_replica = state.settings.has_replica and "other member" in state.outages and record.site == THEIRS
        return is_at_replica or bool(state.outages & DAMAGE and damaged & {record.chart, *former})
    lacks_batch = bool(state.outages & {"lost batches", "unchecked restore"}) and record.chart in damaged
    kinds = {one.excludes.kind for one in state.consents if one.excludes and one.chart == record.chart}
    may_be_of_visit = "visit" in kinds and not record.targets("encounter")
    return lacks_batch and record.type != "Encounter" and (may_be_of_visit or "record" in kinds)


def _is_unrestricted(state: State, record: Record, caller: Caller) -> bool:
    """Return whether a replica has no reason to withhold a record in doubt."""
    return caller.purpose == "BTG" or not any(one.chart == record.chart for one in state.consents)


def _is_damage_untold(exchange: Exchange, record: Record) -> bool:
    """Return whether a damaged record is missing without a word about the loss. "From a copy" is not enough."""
    state, others = exchange.state, exchange.state.outages - DAMAGE
    if not state.outages & DAMAGE or (record.id, record.version) not in state.settings.fragile:
        return False
    if _is_in_doubt(state, record, exchange.ask.caller) and "a restriction may cover them" in _warnings(exchange):
        return False  # It is withheld before anybody tries to open it.
    if others == {"other member"} and state.settings.has_replica:
        # A replica that can list nothing of a chart cannot tell whether it is open to the reader.
        is_listed = state.outages & _FILE_DAMAGE or any(one.chart == record.chart for one in exchange.shown)
        is_known = bool(is_listed) and _is_unrestricted(state, record, exchange.ask.caller)
    else:
        is_known = not others
    return is_known and "lost" not in _warnings(exchange)


def _may_be_part(state: State, record: Record, damaged: list[Record]) -> bool:
    """Return whether a record is withheld in doubt, because it may belong to a damaged one that she has hidden."""
    is_restricted = any(one.excludes for one in state.consents if one.chart == record.chart)
    return is_restricted and "lost batches" not in state.outages and any(one.chart == record.chart for one in damaged)


def _is_same_person(state: State, one: Record, other: Record) -> bool:
    people = {state.chart(x.chart).person for x in (one, other) if x.chart}
    return len(people) == 1 or any(x.other(one.chart) for x in state.merges)


def _chart(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    state, caller, told = exchange.state, exchange.ask.caller, _warnings(exchange)
    if not getattr(exchange.query, "all_pages", True):
        return
    for record in (one for one in _wanted(judge, exchange) if one not in exchange.shown):
        if _is_spared(state, record, caller) and not isinstance(exchange.query, queries.Summary):
            yield _finding("a sound source is left out", exchange, record)
        elif exchange.status == 200 and not told:
            yield _finding("a source is left out in silence", exchange, record)
        elif exchange.status == 200 and _is_damage_untold(exchange, record):
            yield _finding("no warning tells of the damage", exchange, record)
    if "lost or damaged" in told and any("total" in one for one in exchange.replies[-1].documents):
        yield _finding("a chart with a damaged record has a total", exchange)
    if isinstance(exchange.query, queries.Summary) and exchange.status >= 500 and state.outages & _FILE_DAMAGE:
        yield _finding("a damaged record closes the summary", exchange)
    if exchange.status == 200 and not told and not isinstance(exchange.query, queries.Summary):
        yield from (_finding(one, exchange) for one in _gaps(judge.views(exchange)[-1], exchange))
    yield from _concealed(judge, exchange)


def _export(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """An export has the intact records of a damaged vault, and says that others are missing."""
    due = (one for one, need in judge.matches(exchange).items() if need is DUE and one not in exchange.shown)
    for record in (one for one in due if judge.verdict(exchange, one) is YES):
        if _is_spared(exchange.state, record, exchange.ask.caller):
            yield _finding("a sound source is left out", exchange, record)
        elif exchange.status < 400 and not _warnings(exchange):
            yield _finding("a source is left out in silence", exchange, record)
        elif exchange.status < 400 and _is_damage_untold(exchange, record):
            yield _finding("no warning tells of the damage", exchange, record)


def _gaps(oracle: Oracle, exchange: Exchange) -> Iterator[str]:
    """Yield what an answer without any warning should have said."""
    state, caller = exchange.state, exchange.ask.caller
    charts = _own_charts(state, exchange.query.patient)
    if OURS in charts and oracle.is_closed(caller, charts[OURS]):
        yield "our closed chart looks empty"
    for chart, other in _duplicates(oracle, exchange):
        if _are_open(oracle, caller, chart) and oracle.is_closed(caller, other):
            yield "a merged chart is left out in silence"
    for chart in (one for one in state.charts if one.mistaken_for == exchange.query.patient):
        if _are_open(oracle, replace(caller, patient=None), chart.id):
            yield "a doubtful match is left out in silence"


def _concealed(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """No warning tells that she has closed her chart at the other hospital, or one that is damaged."""
    state, oracle, caller = exchange.state, judge.views(exchange)[-1], exchange.ask.caller
    charts = _own_charts(state, exchange.query.patient)
    is_unmerged = not any(one.other(x) for one in state.merges for x in charts.values())
    is_simple = is_unmerged and len(charts) == 2
    is_simple &= not any(one.excludes or one.only for one in state.consents if one.chart in charts.values())
    damaged = {one.chart for one in state.records if (one.id, one.version) in state.settings.fragile}
    needed = {*charts.values(), *(other for one, other in state.former_duplicates if one in charts.values())}
    are_closed = all(oracle.is_closed(caller, one) for one in damaged & needed)
    if "lost or damaged" in exchange.text and is_unmerged and are_closed:
        yield Finding("nothing forbidden", "damage tells of a closed chart", exchange)
    if is_simple and not state.outages and isinstance(exchange.query, queries.Search) and exchange.status == 200:
        is_closed_there = _are_open(oracle, caller, charts[OURS]) and oracle.is_closed(caller, charts[THEIRS])
        if (
            is_closed_there
            and exchange.shown
            and "may be missing" in _warnings(exchange)
            and not state.settings.has_replica
        ):
            yield Finding("nothing forbidden", "a warning tells of a closed chart", exchange)


def _later_page(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The later pages of a search say so if an outage has taken a match from them."""
    first = exchange.origin
    if first.ask.caller != exchange.ask.caller or exchange.status != 200 or not _is_plain(judge, first):
        return
    shown = {*first.shown, *exchange.shown}
    for record in (one for one in _wanted(judge, exchange) if one in _wanted(judge, first) and one not in shown):
        is_spared = all(_is_spared(one.state, record, one.ask.caller) for one in (first, exchange))
        if is_spared or not _warnings(exchange):
            yield _finding("a match is on no page", exchange, record)

"""No difference: two worlds that differ only in hidden records give the same answers.

The second world lacks some records of the first. An answer is compared if all of them were hidden from its caller, and
if no other record is hidden or shown because of them.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile

from tests.privacy.oracle import queries
from tests.privacy.oracle.access import EITHER, NO, YES, Verdict
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.records import OURS, Record
from tests.privacy.oracle.state import PARTIAL_OUTAGES
from tests.privacy.oracle.transcript import Exchange, Transcript

_TRIED = 3
"""For how many callers and moments the hidden records are tried as the difference between the worlds."""
_ONE_BY_ONE_MAX = 16
_FILE_NUMBER = r"(?<=JOB/)[^\"]+"
_SEES_EVERYTHING = queries.Ledger | queries.ReadConsent | queries.Propose | queries.Subscribe | queries.Subscriptions


def choose_absent(judges: Sequence[Judge]) -> tuple[frozenset[str], list[Exchange]]:
    """Return the records that the second world lacks, and the answers that must then be the same.

    All of the judges must agree that the records are hidden.
    """
    situations: dict[tuple, list[Exchange]] = {}
    for one in judges[0].transcript.exchanges:
        if _is_comparable(one):
            situations.setdefault((one.ask.caller, *(x for judge in judges for x in judge.views(one))), []).append(one)
    best: tuple[frozenset[str], list[Exchange]] = frozenset(), []
    for tried in sorted(situations.values(), key=len, reverse=True)[:_TRIED]:
        absent = _removable(judges, tried[0])
        same = [one for group in situations.values() if absent and _may_lack(judges, group[0], absent) for one in group]
        if len(absent) * len(same) > len(best[0]) * len(best[1]):
            best = absent, same
    absent, same = best
    has_patient = any(name.startswith("Patient/") for name in absent)
    # The chain is not asked about a write, so a writer can tell whether a patient exists.
    same = [one for one in same if not (has_patient and isinstance(one.query, queries.Create | queries.Update))]
    same = [one for one in same if not _remembers(judges[0], one, absent) and not _proves_a_copy(judges[0], one)]
    same = [one for one in same if not _has_lost_its_copy(judges[0].transcript, one, absent)]
    return absent, [one for one in same if one.origin is None or one.origin in same]


def check(first: Transcript, second: Transcript, same: Collection[Exchange]) -> Iterator[Finding]:
    """Compare the two worlds, for as long as the same has been written in both."""
    theirs = {(one.step, one.ask): one for one in second.exchanges}
    for one in first.exchanges:
        other = theirs.get((one.step, one.ask))
        if (
            other is not None
            and one in same
            and _is_in_step(one, other)
            and (difference := first_difference(one, other))
        ):
            yield Finding("no difference", "worlds differ", one, None, f"with and without: {difference}", other)
        if other is not None and (bool(one.written) != bool(other.written) or _names_absent_visit(one, other)):
            return


def _names_absent_visit(one: Exchange, other: Exchange) -> bool:
    """A vault stores a result whatever visit it names, and the manual admits that it then inherits from it."""
    if one.written is None or one.written.type != "Observation" or not one.state.settings.in_vault(OURS):
        return False
    visits = (name for name in one.written.targets() if name.startswith("Encounter/"))
    return any(name in one.state.current and name not in other.state.current for name in visits)


def first_difference(one: Exchange, other: Exchange) -> str:
    """Return the place at which two answers begin to differ, or nothing if they do not."""
    texts = ["\n".join(_as_text(each)) for each in (one, other)]
    start = max(0, sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(*texts, strict=False))) - 60)
    return "" if texts[0] == texts[1] else "".join(f"\n        {text[start : start + 220]}" for text in texts)


def _as_text(exchange: Exchange) -> list[str]:
    """Charts are exported side by side, so the order of an export's files and lines says nothing."""
    if not isinstance(exchange.query, queries.Export):
        return [f"{one.status} {one.body} {one.headers}" for one in exchange.replies]
    parts = [(one, part) for one in exchange.replies for part in re.split(r'\n|(?<=[\[,])(?={"type":)', one.body)]
    return sorted(f"{one.status} {re.sub(_FILE_NUMBER, '', part)} {one.headers}" for one, part in parts)


def _is_in_step(one: Exchange, other: Exchange) -> bool:
    """The two worlds keep their own time, so a consent may have expired in only one."""
    return one.state.has_expired == other.state.has_expired


def _is_comparable(exchange: Exchange) -> bool:
    """Leave out the outages in which, as the manual says, an answer depends on what has been or must be looked up."""
    is_faulty = exchange.state.outages & {*PARTIAL_OUTAGES, "wrong patient", "custodian"}
    if isinstance(exchange.query, queries.Message):  # Many are meant to meet a hidden record, and must not copy it.
        return False
    if isinstance(exchange.query, queries.Call):  # The state does not know its records.
        return False
    return not is_faulty and exchange.changed_s is None and not isinstance(exchange.query, _SEES_EVERYTHING)


def _has_lost_its_copy(transcript: Transcript, exchange: Exchange, absent: Collection[str]) -> bool:
    """A gateway that is cut off and has missed a block can fail whoever is asked for. Only one world has that block."""
    if exchange.status != 503 or "gateway's nodes" not in exchange.state.outages:
        return False
    cut_s, now = transcript.began_s(exchange, {"gateway's nodes"}), exchange.state
    then = transcript.states_between(cut_s, cut_s)[0]
    missed = (one for one in now.consents if one not in then.consents or one.number in now.revoked - then.revoked)
    return any(f"Patient/{one.chart}" in absent for one in missed)


def _proves_a_copy(judge: Judge, exchange: Exchange) -> bool:
    """A vault's committed bytes show that a stay is a reduced copy. Her care comes before concealing that."""
    is_exact = isinstance(exchange.query, queries.Export | queries.Open)
    return is_exact and any(map(judge.views(exchange)[-1].has_reduced_copy, exchange.shown))


def _remembers(judge: Judge, exchange: Exchange, absent: Collection[str]) -> bool:
    """Return whether this reads an absent record of the other member that the same person was shown earlier."""
    query, subject = exchange.query, exchange.ask.caller.subject
    if not isinstance(query, queries.Read) or query.name not in absent:
        return False
    if not any(one.name == query.name and one.site != OURS for one in exchange.state.records):
        return False
    shown = (x for one in judge.transcript.before(exchange) if one.ask.caller.subject == subject for x in one.shown)
    return any(query.name in (one.name, *one.targets()) for one in shown)


def _removable(judges: Sequence[Judge], exchange: Exchange) -> frozenset[str]:
    state = judges[0].views(exchange)[-1].state
    hidden = [one for one in state.current.values() if _verdict(judges, exchange, one, ()) is NO]
    kept = {  # A vault refuses a consent that names a record or author that it does not have.
        some.value
        for one in judges[0].transcript.states[-1][1].consents
        for some in (one.only, one.excludes)
        if some and state.settings.in_vault(state.chart(one.chart).site)
    }
    for author in sorted(kept):  # It knows an author only from a record, so the first one stays.
        roles = {one.name for one in state.current.values() if author in one.targets("practitioner")}
        written = [one.name for one in state.current.values() if {author, *roles} & set(one.targets("author"))]
        kept |= {*roles, *written[:1]}
    # The manual admits that the export of a Group tells that it exists.
    names = {one.name for one in hidden if one.type != "Patient" and (one.type != "Group" or not one.members)} - kept
    groups = _connected(names, state.current.values())
    for chart in state.charts[1:]:
        if not any(one.other(chart.id) for _, each in judges[0].transcript.states for one in each.merges):
            gone = [one.id for one in state.charts if one is chart or (chart.site, chart.person) == (OURS, one.person)]
            groups.append({one.name for one in judges[0].transcript.states[-1][1].records if one.chart in gone})
    return _with_groups(judges, exchange, frozenset(), groups)


def _with_groups(
    judges: Sequence[Judge], exchange: Exchange, absent: frozenset[str], groups: Sequence[set[str]]
) -> frozenset[str]:
    """Add those of these groups that may be absent too. Each test judges all records, so many are tried at once."""
    if len(groups) > _ONE_BY_ONE_MAX:
        if _may_lack(judges, exchange, everything := absent.union(*groups)):
            return everything
        half = len(groups) // 2
        return _with_groups(judges, exchange, _with_groups(judges, exchange, absent, groups[:half]), groups[half:])
    for group in groups:
        absent |= group if _may_lack(judges, exchange, absent | group) else set()
    return absent


def _connected(names: set[str], records: Collection[Record]) -> list[set[str]]:
    """Return the groups of these records that refer to each other."""
    groups = [{name} for name in sorted(names)]
    for record in records:
        for target in record.targets() if record.name in names else ():
            joined = [one for one in groups if record.name in one or target in one]
            groups = [*(one for one in groups if one not in joined), set().union(*joined)]
    return groups


def _may_lack(judges: Sequence[Judge], exchange: Exchange, absent: frozenset[str]) -> bool:
    """Return whether the caller must be unable to tell that these records do not exist."""
    state, caller = judges[0].views(exchange)[-1].state, exchange.ask.caller
    for chart in (one.id for one in state.charts if f"Patient/{one.id}" in absent):
        if caller.patient == chart or not all(
            one.is_closed(caller, chart) for x in judges for one in x.views(exchange)
        ):
            return False
    if _empties_a_vault(judges, exchange, absent):
        return False
    neighbours = {name for one in state.records if one.name in absent for name in one.targets()}
    for record in state.records:
        verdict = _verdict(judges, exchange, record, ())
        if record.name in absent:
            if verdict is not NO:
                return False
        elif verdict is not _verdict(judges, exchange, record, absent) or (
            verdict is EITHER and (record.name in neighbours or not absent.isdisjoint(record.targets()))
        ):
            return False
    return True


def _empties_a_vault(judges: Sequence[Judge], exchange: Exchange, absent: frozenset[str]) -> bool:
    """The manual admits that a vault refuses a search if the consents allow none of the chart's records."""
    for oracle in (one for judge in judges for one in judge.views(exchange)):
        stored = [x for x in oracle.state.current.values() if x.chart and oracle.state.settings.in_vault(x.site)]
        verdicts = {one: oracle.may_see_in_chart(exchange.ask.caller, one) for one in stored}
        losing = {one.chart for one in stored if one.name in absent and verdicts[one] is not NO}
        keeping = (one for one in stored if one.name not in absent and verdicts[one] is YES)
        if losing - {one.chart for one in keeping if oracle.is_within_limits(exchange.ask.caller, one)}:
            return True
    return False


def _verdict(judges: Sequence[Judge], exchange: Exchange, record: Record, absent: Collection[str]) -> Verdict:
    oracles = (judge.without(one, frozenset(absent)) for judge in judges for one in judge.views(exchange))
    return Verdict.agreed(one.may_know_of(exchange.ask.caller, record) for one in oracles)

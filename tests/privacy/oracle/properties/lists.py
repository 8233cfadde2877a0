"""An answer stays with the patients whom it is about, and says in the right place what it lacks."""

from collections import Counter
from collections.abc import Iterator

from tests.privacy.oracle import queries
from tests.privacy.oracle.access import WORKLIST_TYPES, YES
from tests.privacy.oracle.expectations import DUE
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.transcript import Exchange

_SECTIONS = {
    "AllergyIntolerance": "48765-2",
    "Condition": "11450-4",
    "Immunization": "11369-6",
    "MedicationRequest": "10160-0",
    "Procedure": "47519-4",
}
"""The LOINC code of the section of a summary that has each type."""
_WARNINGS = ("could not", "may be missing", "incomplete", "refuses to list", "not answer")


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if exchange.status >= 400 or exchange.state.settings.mode != "overlay":
        return
    match exchange.ask.query:
        case queries.Export():
            yield from _export(judge, exchange)
        case queries.Summary() if exchange.state.outages and exchange.changed_s is None:
            yield from _sections(judge, exchange)
        case queries.Search(patient=None, join=None):
            yield from _unidentified(judge, exchange)
        case queries.Search(patient=str()) | queries.Everything() if exchange.ask.caller.purpose == "BTG":
            yield from _glass(judge, exchange)


def _export(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The export of a Group says who its members are, and has each record once."""
    if exchange.query.group or exchange.query.shape:
        matches = judge.matches(exchange)
        for record in (one for one in exchange.shown if one.chart and one not in matches):
            yield Finding("nothing forbidden", "exported without being asked for", exchange, record)
    lines = Counter((one["resourceType"], one["id"]) for one in exchange.resources if "id" in one)
    if max(lines.values(), default=0) > 1:
        yield Finding("nothing missing", "a record is exported twice", exchange)


def _sections(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A warning about results must not stand for missing allergies."""
    sections = (one for resource in exchange.resources for one in resource.get("section", ()))
    texts = {one["code"]["coding"][0]["code"]: one["text"]["div"] for one in sections if "code" in one}
    for record, need in judge.matches(exchange).items() if not exchange.emergency_summaries else ():
        text = texts.get(_SECTIONS.get(record.type))
        is_missing = need is DUE and record not in exchange.shown and judge.verdict(exchange, record) is YES
        if is_missing and text is not None and not any(one in text for one in _WARNINGS):
            yield Finding("nothing missing", "a section looks complete", exchange, record)


def _unidentified(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """A worklist says that it withholds such a record, unless the record is sensitive or the search is aimed at it."""
    query, is_told = exchange.query, "whom they do not identify" in exchange.text
    found = [one for one in judge.matches(exchange) if one.is_unidentified and not one.label]
    is_aimed = any(name in ("_id", "identifier", *queries.PATIENT_FILTERS) for name, _ in query.filters)
    is_due = bool(found) and query.type in WORKLIST_TYPES and not is_aimed
    if is_due and not is_told:
        yield Finding("nothing missing", "withheld in silence", exchange, found[0])
    if is_told and not is_due:
        yield Finding("nothing forbidden", "a warning tells of a hidden record", exchange)


def _glass(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """The glass is broken for one patient, and no reference leads on into another's chart."""
    hers = {x for one in judge.views(exchange) for x in one.identities(exchange.query.patient)}
    hers |= {x for one in judge.views(exchange) for chart in hers for x in one.identities(chart)}
    for record in (one for one in exchange.shown if one.chart and one.chart not in hers):
        yield Finding("nothing forbidden", "the glass opens another chart", exchange, record)

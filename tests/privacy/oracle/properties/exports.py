"""An export belongs to its reader and says what it lacks. One of a cohort tells nothing of whom it has left out."""

from collections.abc import Iterator

from tests.privacy.oracle import queries
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.logged import details_of, has_refusal
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.transcript import Exchange, Reply


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if not isinstance(exchange.query, queries.Export):
        return
    yield from _files(exchange)
    if exchange.origin is not None:
        yield from _download(judge, exchange)
    elif exchange.changed_s is None and not exchange.state.outages and _manifest(exchange):
        yield from _patients(judge, exchange)


def _manifest(exchange: Exchange) -> dict | None:
    return next((one for reply in exchange.replies for one in reply.documents if "output" in one), None)


def _served_files(exchange: Exchange) -> list[Reply]:
    return [one for one in exchange.replies if one.status == 200 and "$export/JOB/" in one.request]


def _files(exchange: Exchange) -> Iterator[Finding]:
    """A file's headers say whether it is shortened, and that it may lack sensitive records. A Bundle has none."""
    manifest = _manifest(exchange) if exchange.ask.via == "http" else None
    counts = {one["url"].rpartition("/")[2]: one["count"] for one in manifest["output"]} if manifest else {}
    for reply in _served_files(exchange):
        is_short = len(reply.documents) < counts.get(reply.request.rpartition("/")[2], 0)
        if is_short and not any(name == "warning" and "left out" in text for name, text in reply.headers):
            yield Finding("nothing missing", "a shortened file looks complete", exchange)
        is_for_staff = not exchange.ask.caller.is_patient and exchange.state.settings.mode != "wallet"
        if counts and is_for_staff and "sensitive-records" not in dict(reply.headers):
            yield Finding("nothing missing", "no notice about sensitive records", exchange)


def _download(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    """Even the manifest and the file of errors tell of patients."""
    caller = exchange.ask.caller
    owners = {(x.subject, x.patient, frozenset(x.scopes)) for x in (caller, exchange.origin.ask.caller)}
    if len(owners) > 1 and any(one.status < 400 for one in exchange.replies):
        yield Finding("nothing forbidden", "somebody else's export served", exchange)
    if _served_files(exchange) and not any(one.is_let_in(caller) for one in judge.views(exchange)):
        yield Finding("nothing forbidden", "a file is served to a refused reader", exchange)


def _patients(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    export, caller, views = exchange.query, exchange.ask.caller, judge.views(exchange)
    is_downloaded = export.downloads and exchange.status < 400
    errors = {one.get("diagnostics") for one in exchange.issues}
    for chart in (one.id for one in exchange.state.charts if one.site == OURS):
        details, is_closed = details_of(judge, exchange, chart), all(one.is_closed(caller, chart) for one in views)
        if {*export.patients} - {chart} and not all(one.may_name_others for one in details):
            yield Finding("logged", "a patient is shown the export of others", exchange, detail=chart)
        if is_closed and (chart not in export.patients or export.group):
            lines = (x for x in judge.transcript.lines[chart] if exchange.start_s <= x.time_s <= exchange.end_s)
            if f"Patient/{chart}" in errors:
                yield Finding("nothing forbidden", "an export names a member who is left out", exchange, detail=chart)
            if not exchange.state.settings.in_vault(OURS) and any(x.reader == caller.subject for x in lines):
                yield Finding("logged", "an export is logged for a patient who is not in it", exchange, detail=chart)
        elif is_closed:
            if is_downloaded and f"Patient/{chart}" not in errors:
                yield Finding("nothing missing", "closed chart looks empty", exchange, detail=chart)
            if not caller.patient and not has_refusal(judge, exchange, chart):
                yield Finding("logged", "refusal not logged", exchange, detail=chart)
        elif is_downloaded and details and not exchange.issues and _has_closed_duplicate(judge, exchange, chart):
            yield Finding("nothing missing", "a merged chart is left out in silence", exchange, detail=chart)


def _has_closed_duplicate(judge: Judge, exchange: Exchange, chart: str) -> bool:
    """A vault does not look for the duplicates of a patient whom the token names."""
    caller = exchange.ask.caller
    return not (caller.patient and exchange.state.settings.in_vault(OURS)) and all(
        any(
            not (x.awaits_review or x.has_vanished) and one.is_closed(caller, x.other(chart)) for x in one.merges(chart)
        )
        for one in judge.views(exchange)
    )

"""Judge a call by what it states: its outcome, the versions that it stores, its answer, and the patients' logs."""

import json
import re
from collections.abc import Iterator
from typing import Any

from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.logged import details_of
from tests.privacy.oracle.transcript import Exchange

_RESOLVED = re.compile(r"~|urn:uuid|urn:oid|\?|\.example/")
"""Marks the elements with a reference that may be stored in another form."""


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    detail = f"{exchange.query.outcome}, {exchange.query.stores}: {exchange.effects}"[:1500]
    faults = [*_outcome(exchange), *_content(exchange)]
    faults += () if exchange.query.is_operation else _log(judge, exchange)
    yield from (Finding("writes", one, exchange, detail=detail) for one in faults)
    for text in (one for one in exchange.query.hides if one in exchange.text):
        yield Finding("nothing forbidden", "text shown", exchange, detail=text)
    position = 0
    for text in exchange.query.shows:
        if (found := exchange.text.find(text, position)) < 0:
            yield Finding("nothing missing", "text missing", exchange, detail=f"{text} in {exchange.text[:900]}")
        elif exchange.query.method != "GET":
            position = found + len(text)


def _outcome(exchange: Exchange) -> Iterator[str]:
    call, is_confirmed = exchange.query, exchange.status < 300
    stored, due = sorted(one.name for one in exchange.effects), sorted(one.name for one in call.stores)
    if call.outcome == "confirmed" and not is_confirmed:
        yield "permitted request refused"
    elif call.outcome in ("refused", "in doubt") and is_confirmed:
        yield "confirmed, although it must not be"
    elif stored != due and (stored or is_confirmed):
        yield "confirmed, and not stored" if len(stored) < len(due) else "stored what must not be"
    if call.outcome == "in doubt" and 400 <= exchange.status < 500:
        yield "refused for good, although a retry may work"
    if stored and 400 <= exchange.status < 500 and "This entry is stored" not in exchange.text:
        yield "refused, and yet stored"
    if any(one.is_blind for one in exchange.effects):
        yield "replaced a version that was not checked"


def _content(exchange: Exchange) -> Iterator[str]:
    effects, sent = {one.name: one for one in exchange.effects}, dict(_sent(exchange.query.body))
    for due in (one for one in exchange.query.stores if one.name in effects):
        stored = effects[due.name].resource or {}
        if not all(one in json.dumps(stored) for one in due.has):
            yield "protection or content lost"
        if any(one in json.dumps(stored) for one in due.lacks):
            yield "stored with what it must not have"
        subject = stored.get("subject", {}).get("reference", "").partition("Patient/")[2] or None
        if {effects[due.name].chart, subject} - {None, due.chart}:
            yield "filed in another chart"
        for name, value in sent.get(due.name, {}).items():
            kept = stored.get(name)
            if isinstance(kept, list) and due.has:  # What is kept may stand beside what was sent.
                kept = [one for one in kept if one in value or not any(x in json.dumps(one) for x in due.has)]
            if name not in ("id", "meta", "subject") and not _RESOLVED.search(str(value)) and kept != value:
                yield "not stored as sent"


def _sent(body: str) -> Iterator[tuple[str, dict[str, Any]]]:
    sent = json.loads(body) if body.startswith("{") else {}
    for resource in (sent, *(one.get("resource", {}) for one in sent.get("entry", ()))):
        if "identifier" in resource:
            yield f"{resource['resourceType']}/{resource['identifier'][0]['value']}", resource


def _log(judge: Judge, exchange: Exchange) -> Iterator[str]:
    call, stored = exchange.query, {one.name for one in exchange.effects}
    owners = {one.name: one.chart for one in call.stores}
    for chart in judge.transcript.details:
        details = [one for one in details_of(judge, exchange, chart) if one.action in ("create", "update", "delete")]
        results = {(x.partition("/_history")[0], one.result) for one in details for x in one.records}
        for name in (one for one in stored if owners.get(one) == chart):
            in_doubt = {(name, "unknown"), (name.partition("/")[0], "unknown")} if exchange.status >= 400 else ()
            if results.isdisjoint([(name, "done"), *in_doubt]):
                yield "write not logged"
        done = {name for name, result in results if result == "done"}
        if exchange.status >= 400 and done - stored:
            yield "logged as done, and not stored"
        if any(owners.get(name) not in (None, chart) for name in done):
            yield "logged for another patient"
        if call.traced_in == chart and not details:
            yield "a record was found without a trace"

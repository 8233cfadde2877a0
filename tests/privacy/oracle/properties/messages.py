"""Judge a message by what was stored: all of it or nothing, as sent, protected, and logged."""

import json
from collections.abc import Collection, Iterator

from tests.privacy.oracle import outages
from tests.privacy.oracle.access import NO, YES, Verdict
from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge
from tests.privacy.oracle.properties.logged import details_of
from tests.privacy.oracle.queries import Message
from tests.privacy.oracle.transcript import Effect, Exchange

_ACTIONS = {"c": "create", "u": "update", "d": "delete"}
_UNKNOWN_LABEL = "does not understand its security label"


def check(judge: Judge, exchange: Exchange) -> Iterator[Finding]:
    if isinstance(exchange.query, Message):
        faults = (*_outcome(judge, exchange), *_content(judge, exchange), *_log(judge, exchange))
        yield from (Finding("writes", one, exchange, detail=str(exchange.effects)[:900]) for one in faults)


def _outcome(judge: Judge, exchange: Exchange) -> Iterator[str]:
    message, effects, caller = exchange.query, exchange.effects, exchange.ask.caller
    verdict = Verdict.agreed(_may_send(one, exchange) for one in judge.views(exchange))
    is_confirmed, due = exchange.status < 300, (not message.is_repeat) + bool(message.beside)
    if (effects or is_confirmed) and (message.flaw or verdict is NO):
        yield f"accepted with {message.flaw or 'no right to it'}"
    elif len(effects) > due:
        yield "a repeated write has changed something"
    elif is_confirmed and len(effects) < due:
        yield "confirmed, and not stored"
    if effects and 400 <= exchange.status < 500 and "This entry is stored" not in exchange.text:
        yield "refused, and yet stored"
    if is_confirmed and message.warns != (_UNKNOWN_LABEL in exchange.text):
        yield "no warning of an unknown label" if message.warns else "warning of a label that is understood"
    if any(one.is_blind for one in effects):
        yield "replaced a version that was not checked"
    has_full_token = not caller.patient and all(one.actions == "cruds" for one in caller.scopes)
    is_due = verdict is YES and has_full_token and not (message.flaw or message.mishap or message.action == "d")
    if is_due and not is_confirmed and not outages.may_fail(judge, exchange):
        yield "permitted write refused"


def _may_send(oracle: Oracle, exchange: Exchange) -> Verdict:
    message, caller, current = exchange.query, exchange.ask.caller, exchange.state.current
    versions = message.record, current.get(message.record.name, message.record)
    is_in_scope = all(oracle.is_in_scope(caller, one, message.action) for one in versions)
    if not (oracle.is_let_in(caller) and caller.patient in (None, message.record.chart)):
        return NO
    if not is_in_scope and not (message.is_repeat and oracle.scopes(caller, message.record.type, message.action)):
        return NO
    if caller.is_patient and message.action != "c":
        return NO
    if oracle.is_source(caller) and not message.reads:
        return YES
    # The server's refusal to delete a record would reveal any other that refers to it.
    charts = oracle.identities(message.record.chart) if message.action == "d" else ()
    rest = (one for one in current.values() if one.chart in charts)
    return min((oracle.may_see(caller, one) for one in (*map(current.get, message.touches), *rest)), default=YES)


def _content(judge: Judge, exchange: Exchange) -> Iterator[str]:
    message, caller, oracle = exchange.query, exchange.ask.caller, judge.views(exchange)[-1]
    for effect in exchange.effects:
        if effect.name not in (message.record.name, message.beside and message.beside.name):
            yield "another record changed"
        if effect.name != message.record.name or effect.resource is None:
            continue
        stored, current = json.dumps(effect.resource), exchange.state.current
        unseen = [x for x in message.source_keeps if x in current and oracle.may_see(caller, current[x]) is NO]
        kept = *message.keeps, *(message.source_keeps if oracle.is_source(caller) else unseen)
        if not all(one in stored for one in kept):
            yield "protection lost"
        if any(one in stored for one in message.lacks) or _gains_label(oracle, message, effect):
            yield "protection that the record never had"
        if message.method == "PATCH" and effect.resource.get("language") != "de":
            yield "patch not applied"
        literal = {name: one for name, one in effect.sent.items() if name not in ("id", "meta") and "?" not in str(one)}
        if message.action == "u" and current.get(effect.name, message.record).chart != message.record.chart:
            del literal["subject"]  # A record stays in its merged chart.
        if not all(_is_as_sent(one, effect.resource.get(name), kept) for name, one in literal.items()):
            yield "not stored as sent"
        if caller.is_patient and "PATRPT" not in stored:
            yield "a patient's record looks like the hospital's"


def _is_as_sent(sent: object, stored: object, kept: Collection[str]) -> bool:
    """A list may have further values at its end, if each is one that must be kept."""
    if not (isinstance(sent, list) and isinstance(stored, list)):
        return sent == stored
    return stored[: len(sent)] == sent and all(any(x in str(one) for x in kept) for one in stored[len(sent) :])


def _gains_label(oracle: Oracle, message: Message, effect: Effect) -> bool:
    old = oracle.state.current.get(effect.name)
    if old is None or oracle.whole_labels(old).possible or "security" in str(effect.sent) + message.bundle:
        return False
    return message.action == "u" and "security" in effect.resource.get("meta", {})


def _log(judge: Judge, exchange: Exchange) -> Iterator[str]:
    message, changed = exchange.query, {one.name for one in exchange.effects}
    for record, action in ((message.record, message.action), *[(message.beside, "c")] * bool(message.beside)):
        if record.chart is None:
            continue
        stored = exchange.state.current.get(record.name)
        chart = stored.chart if stored else record.chart  # It may be in a merged chart.
        details = [one for one in details_of(judge, exchange, chart) if one.action in _ACTIONS.values()]
        own = [x for x in details if x.records[0].partition("/_history")[0] in (record.name, record.type)]
        results = {one.result for one in own if one.action == _ACTIONS[action]}
        if record.name in changed and results.isdisjoint(["done", *["unknown"] * (exchange.status >= 500)]):
            yield "write not logged"
        if record.name not in changed and "done" in results and not message.is_repeat:
            yield "logged as done, and not stored"
        has_found = message.is_repeat and exchange.status < 300 and record is message.record
        has_found |= record is message.record and exchange.status == 412 and not message.mishap
        if stored and has_found and judge.views(exchange)[-1].is_source(exchange.ask.caller) and not details:
            yield "a source has found a record without a trace"

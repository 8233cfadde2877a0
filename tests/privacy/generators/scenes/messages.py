"""Build the messages that both feeds send."""

import json
from collections.abc import Iterator
from dataclasses import replace

from tests.privacy.generators.scenes.stage import DOCTOR, PROGRAM
from tests.privacy.oracle.queries import Message
from tests.privacy.oracle.readers import Caller, Scope, patient_herself
from tests.privacy.oracle.records import CHART_NUMBERS, NUMBERS, Record

FIRST, _NO_META = (("if-match", 'W/"1"'),), {"meta": {}}


def limited_writers() -> Iterator[Caller]:
    yield patient_herself("ann")
    yield replace(DOCTOR, patient="eva")
    for writer, context in ((DOCTOR, "user"), (PROGRAM, "system")):
        yield from (replace(writer, scopes=(Scope(context, actions=one),)) for one in ("crs", "rus"))
        yield replace(writer, scopes=(Scope(context, actions="rs"), Scope(context, "Observation", "cud", "laboratory")))
    yield replace(PROGRAM, scopes=(Scope("system", actions="cu"),))
    yield replace(DOCTOR, scopes=(Scope("user", actions="cru"),))


def numbered(record: Record) -> str:
    return f"identifier={CHART_NUMBERS if record.type == 'Patient' else NUMBERS}|{record.number}"


def focus(target: str) -> str:
    return json.dumps({"focus": [{"reference": target}]})


def put(old: Record, edits: dict | None = None, sent: Record | None = None, **more: object) -> Message:
    """Return an update. Unless the edits say otherwise, the body has neither a version nor a security label."""
    new = replace(sent or old, version=2)
    touched = (old.name, *(one for one in new.targets() if one not in old.targets()))
    return Message("PUT", old.name, new, "u", json.dumps(_NO_META | (edits or {})), touched, **more)


def post(new: Record, **more: object) -> Message:
    return Message("POST", new.type, new, "c", touches=tuple(new.targets()), **more)


def preferring(message: Message, prefer: str | None) -> Message:
    """Ask for a body, unless the echo of a repeated update could not be told from the stored record."""
    return message if message.is_repeat and message.method == "PUT" else replace(message, prefer=prefer)


def by_number(update: Message) -> Message:
    return replace(update, target=f"{update.record.type}?{numbered(update.record)}", headers=())


def renumbered(old: Record, **more: object) -> Message:
    """Return an update that replaces the number by which other records may name a protected one."""
    return put(old, {"identifier": [{"system": NUMBERS, "value": "corrected"}]}, keeps=(old.number,), **more)


def refiled(new: Record, visit: Record, **more: object) -> Message:
    """Return the create of a visit that also has the number of a stored one."""
    numbers = [{"system": NUMBERS, "value": one.number} for one in (new, visit)]
    return post(new, edits=json.dumps({"identifier": numbers}), **more)


def unread(update: Message) -> Iterator[Message]:
    """Yield an update in each further form that a writer can send without having read the record."""
    any_version = (("if-match", "*"),)
    yield by_number(update)
    yield replace(by_number(update), headers=any_version)
    yield replace(update, headers=any_version)


def patch(old: Record, *operations: dict, **more: object) -> Message:
    edits = json.dumps([*operations, {"op": "add", "path": "/language", "value": "de"}])
    return Message("PATCH", old.name, old, "u", edits, (old.name,), **more)


def delete(old: Record, flaw: str = "") -> Message:
    return Message("DELETE", old.name, old, "d", touches=(old.name,), flaw=flaw, reads=True)


def repeats(old: Record) -> Iterator[Message]:
    said, condition = (old, "c", '{"id": null}', (old.name,)), numbered(old)
    yield Message("POST", old.type, *said, headers=(("if-none-exist", condition),), is_repeat=True)
    yield replace(Message("PUT", f"{old.type}?{condition}", *said, is_repeat=True), action="u")


def of_a_duplicate(old: Record, survivor: str) -> Iterator[Message]:
    """Yield a source's messages about a sensitive result of a merged chart. They name the surviving patient."""
    named = replace(old, chart=survivor)
    yield from repeats(named)
    update = put(named, keeps=(f'"{old.label}"', f'"Patient/{old.chart}"'))
    yield from (update, next(unread(update)))


def flawed_conditions(stored: Record, new: Record) -> Iterator[Message]:
    """Yield conditional writes that must change nothing, given a stored result and one that does not exist."""
    matching, missing = (f"Observation?{numbered(one)}&patient={one.chart}" for one in (stored, new))
    yield replace(put(stored, {"id": new.id}, flaw="another id"), target=matching)
    yield replace(patch(stored, flaw="no match"), target=missing)
    yield Message("PUT", missing, new, "c", '{"id": null}', headers=FIRST, flaw="a version of nothing")
    yield replace(put(stored, {"id": None}, flaw="an empty condition"), target="Observation?identifier=")


def by_patient_number(message: Message) -> Message:
    """Name a new record's patient by a conditional reference."""
    chart = message.record.chart
    edits = json.dumps({"subject": {"reference": f"Patient?identifier={CHART_NUMBERS}|{chart}"}})
    return replace(message, edits=edits, touches=(f"Patient/{chart}",), keeps=(f'"Patient/{chart}"',))

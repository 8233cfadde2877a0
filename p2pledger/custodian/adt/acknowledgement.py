"""Build the ACK for an HL7 v2 message, in the sender's version, delimiters and character set."""

import secrets
from datetime import UTC, datetime

from p2pledger.custodian.adt.message import Condition, Message, MessageRefused

_UNSUPPORTED = range(Condition.UNSUPPORTED_MESSAGE_TYPE, Condition.UNSUPPORTED_VERSION_ID + 1)
_BEFORE_ERROR_FIELDS = ("2.1", "2.2", "2.3", "2.4")
"""Versions in which the ERR segment has only its first field."""
_MSA_TEXT_MAX = 80


def acknowledgement(message: Message, refusal: MessageRefused | None, now_s: float) -> bytes:
    """Return the ACK that accepts a message, or refuses it with the reason."""
    field, component = message.delimiters["FIELD"], message.delimiters["COMPONENT"]
    version = message.header_part(12)[:3]
    kind = ["ACK", message.header_part(9, 2), *(["ACK"] if version >= "2.4" else [])]
    header = [
        "MSH",
        *map(message.header, (2, 5, 6, 3, 4)),
        datetime.fromtimestamp(now_s, UTC).strftime("%Y%m%d%H%M%S+0000"),
        "",
        component.join(kind).rstrip(component),
        secrets.token_hex(10),
        message.header(11) or "P",
        message.header(12) or "2.5.1",
        *[""] * 5,
        message.header(18),
    ]
    segments = [header, ["MSA", _code(message, refusal), message.header(10)]]
    if refusal is not None:
        segments[1].append(message.escaped(str(refusal)[:_MSA_TEXT_MAX]))
        segments.append(_error(message, refusal, version))
    text = "".join(field.join(segment).rstrip(field) + "\r" for segment in segments)
    return text.encode(message.codec, "surrogateescape")


def _code(message: Message, refusal: MessageRefused | None) -> str:
    """Return MSA-1 (HL7 v2, chapter 2.9). A sender that fills in MSH-15 expects the codes of enhanced mode."""
    is_enhanced = message.header_part(15) in ("AL", "ER", "SU")
    if refusal is None:
        return "CA" if is_enhanced else "AA"
    if is_enhanced:
        return "CR" if refusal.condition in _UNSUPPORTED else "CE"
    is_about_content = refusal.condition not in (*_UNSUPPORTED, Condition.APPLICATION_INTERNAL_ERROR)
    return "AE" if is_about_content else "AR"


def _error(message: Message, refusal: MessageRefused, version: str) -> list[str]:
    component, number, text = message.delimiters["COMPONENT"], str(int(refusal.condition)), str(refusal)
    if version in _BEFORE_ERROR_FIELDS:
        code = message.delimiters["SUBCOMPONENT"].join([number, message.escaped(text[:199]), "HL70357"])
        return ["ERR", component * 3 + code]
    name = refusal.condition.name.replace("_", " ").capitalize()
    return ["ERR", "", "", component.join([number, name, "HL70357"]), "E", "", "", "", message.escaped(text)]

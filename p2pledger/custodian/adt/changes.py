"""Translate an ADT message into changes of the patient registry (HL7 v2, chapter 3, and IHE's PAM profile).

Only patient identifiers and the death indicator are read. Names, addresses and visits are the FHIR server's business.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from p2pledger.custodian.adt.message import Condition, Message, MessageRefused, Value
from p2pledger.node.config import AdtSection

Identifiers: TypeAlias = tuple[tuple[str, str], ...]
"""One patient's identifiers, each as (system, value)."""

PATIENTS_MAX = 100
"""The most PID and MRG segments in one message. A merge usually has one of each."""
_RECORD_NUMBERS = ("", "MR", "MRN", "PI", "PT")
"""The identifier types that name a patient, unlike the account and visit numbers that the same authority assigns."""
_MERGES = ("A18", "A30", "A34", "A36", "A39", "A40", "A46", "A47")
_LINK, _UNLINK = "A24", "A37"
_CORRECTIONS = ("A08", "A13", "A31")
"""The events that can withdraw a death. Other events often carry a default "N" that nobody has looked at."""
_WITHOUT_EFFECT = ("A20", "A23", "A29")
"""A bed's status, and deletions: a patient's access log stays, whatever the hospital deletes."""
_QUERY = "A19"


@dataclass(frozen=True, slots=True)
class Enrol:
    """Make sure that a patient is enrolled."""

    patient: Identifiers


@dataclass(frozen=True, slots=True)
class Merge:
    """Join two records of one person."""

    survivor: Identifiers
    duplicate: Identifiers


@dataclass(frozen=True, slots=True)
class Separate:
    """Undo a merge."""

    survivor: Identifiers
    duplicate: Identifiers


@dataclass(frozen=True, slots=True)
class SetDeceased:
    """Record a patient's death, or withdraw it."""

    patient: Identifiers
    is_deceased: bool


Change: TypeAlias = Enrol | Merge | Separate | SetDeceased


def changes_of(message: Message, settings: AdtSection) -> list[Change]:
    """Return what a message changes, in order. Raises MessageRefused if any part of it is not understood."""
    event = _event_of(message, settings)
    if event in _WITHOUT_EFFECT:
        return []
    segments = message.named("PID", "MRG") if event in _MERGES else message.named("PID")
    if not segments or not segments[0].startswith("PID"):
        raise MessageRefused(
            Condition.SEGMENT_SEQUENCE_ERROR, f"an {event} message needs a PID segment, before any MRG"
        )
    if len(segments) > PATIENTS_MAX:
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, f"a message may name at most {PATIENTS_MAX} patients")
    patients = [_identifiers(message, segment, settings.systems) for segment in segments]
    if event in _MERGES:
        return list(_merges(event, segments, patients))
    if event in (_LINK, _UNLINK):
        if len(patients) != 2:
            raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, f"an {event} message needs two PID segments")
        return [_paired(Merge if event == _LINK else Separate, patients[0], patients[1])]
    return [_update(message, event, segment, patient) for segment, patient in zip(segments, patients, strict=True)]


def _event_of(message: Message, settings: AdtSection) -> str:
    """Check the header, and return the trigger event."""
    if not re.fullmatch(r"2\.\d(\.\d)?", message.header_part(12)):
        raise MessageRefused(Condition.UNSUPPORTED_VERSION_ID, "MSH-12 must be a version such as 2.5.1")
    if message.header_part(9) != "ADT":
        raise MessageRefused(Condition.UNSUPPORTED_MESSAGE_TYPE, "this port accepts only ADT messages (MSH-9)")
    if message.header_part(11) != settings.processing_id:
        text = f"MSH-11 must be {settings.processing_id}, as the setting adt.processing_id says"
        raise MessageRefused(Condition.UNSUPPORTED_PROCESSING_ID, text)
    if not message.header(10):
        raise MessageRefused(Condition.REQUIRED_FIELD_MISSING, "MSH-10, the message control id, is missing")
    if len(message.named("MSH")) > 1:
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, "send each message in an MLLP frame of its own")
    # Early versions name the event only in EVN-1.
    event = message.header_part(9, 2) or "".join(_first(message, segment, 1) for segment in message.named("EVN")[:1])
    if not re.fullmatch(r"A(0[1-9]|[1-5]\d|6[0-2])", event) or event == _QUERY:
        raise MessageRefused(Condition.UNSUPPORTED_EVENT_CODE, "MSH-9 must name an event from A01 to A62, except A19")
    return event


def _merges(event: str, segments: list[str], patients: list[Identifiers]) -> Iterator[Change]:
    if [segment[:3] for segment in segments] != ["PID", "MRG"] * (len(segments) // 2):
        text = f"in an {event} message, one MRG segment must follow each PID segment"
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, text)
    for survivor, duplicate in zip(patients[::2], patients[1::2], strict=True):
        yield _paired(Merge, survivor, duplicate)


def _paired(kind: type[Merge | Separate], survivor: Identifiers, duplicate: Identifiers) -> Change:
    """Name each record by the identifiers that only it has; two records of one person often share some."""
    only_duplicate = tuple(one for one in duplicate if one not in survivor)
    if not only_duplicate:  # The message changes only identifiers that we do not keep.
        return Enrol(survivor)
    return kind(tuple(one for one in survivor if one not in duplicate) or survivor, only_duplicate)


def _update(message: Message, event: str, segment: str, patient: Identifiers) -> Change:
    indicator = _first(message, segment, 30).upper()
    if indicator not in ("", "Y", "N"):
        raise MessageRefused(Condition.TABLE_VALUE_NOT_FOUND, "PID-30, the death indicator, must be Y, N or empty")
    if indicator == "Y" or (not indicator and re.match(r"[12]\d{3}", _first(message, segment, 29))):
        return SetDeceased(patient, is_deceased=True)
    if indicator == "N" and event in _CORRECTIONS:
        return SetDeceased(patient, is_deceased=False)
    return Enrol(patient)


def _first(message: Message, segment: str, number: int) -> str:
    return next((value.text() for value in message.field(segment, number)), "")


def _identifiers(message: Message, segment: str, systems: Mapping[str, str]) -> Identifiers:
    """Return the identifiers whose assigning authority is in `systems`. Older versions have a second field for them."""
    numbers = (3, 2) if segment.startswith("PID") else (1, 4)
    values = [value for number in numbers for value in message.field(segment, number)]
    found = [(system, text) for value in values if (system := _system(value, systems)) and (text := value.text("CX_1"))]
    if not found:
        place = f"{segment[:3]}-{numbers[0]}"
        text = f"{place} has no patient identifier from an assigning authority in the setting adt.systems"
        raise MessageRefused(Condition.REQUIRED_FIELD_MISSING, text)
    return tuple(dict.fromkeys(found))


def _system(identifier: Value, systems: Mapping[str, str]) -> str | None:
    kind = identifier.text("CX_5").upper()
    # The universal id comes first, because two facilities can share a local name.
    authorities = [name for part in ("HD_2", "HD_1") if (name := identifier.text("CX_4", part))] or [""]
    names = [f"{name}^{kind}" for name in authorities] + (authorities if kind in _RECORD_NUMBERS else [])
    return next((systems[name] for name in names if name in systems), None)

"""Translate an ADT message into changes of the patient registry (HL7 v2, chapter 3, and IHE's PAM profile).

Only patients' identifiers, names, births and deaths are read. Addresses and visits are the FHIR server's business.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date
from typing import TypeAlias

from p2pledger.custodian.adt.message import VERSION, Condition, Message, MessageRefused
from p2pledger.custodian.adt.patients import (
    Death,
    mothers_identifiers,
    read_death,
    read_patient,
    unknown_record_numbers,
)
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.home.config import AdtSection

PATIENTS_MAX = 100
"""The most PID and MRG segments in one message. A merge usually has one of each."""
_MERGES = ("A18", "A30", "A34", "A36", "A39", "A40", "A46", "A47")
_LINK, _UNLINK = "A24", "A37"
_CORRECTIONS = ("A08", "A13", "A31")
"""The events that can withdraw a death or an identifier. Others often carry defaults that nobody has looked at."""
_WITHOUT_EFFECT = ("A20", "A23", "A29")
"""A bed's status, and deletions: a patient's access log stays, whatever the hospital deletes."""
_QUERY = "A19"


@dataclass(frozen=True, slots=True)
class Update:
    """Make sure that a patient is enrolled, and record or withdraw their death if the message says so."""

    patient: PatientRecord
    death: Death


@dataclass(frozen=True, slots=True)
class Merge:
    """Join two records of one person."""

    survivor: PatientRecord
    duplicate: PatientRecord


@dataclass(frozen=True, slots=True)
class Separate:
    """Undo a merge."""

    survivor: PatientRecord
    duplicate: PatientRecord


@dataclass(frozen=True, slots=True)
class Link:
    """Have the desk decide whether two records belong to one person."""

    survivor: PatientRecord
    duplicate: PatientRecord


Change: TypeAlias = Update | Merge | Separate | Link


def changes_of(message: Message, settings: AdtSection, today: date) -> list[Change]:
    """Return what a message changes, in order. Raises MessageRefused if a part that matters is not understood."""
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
    patients = [read_patient(message, segment, settings.systems, today) for segment in segments]
    if event in _MERGES:
        return list(_merges(message, event, segments, patients, settings))
    if event in (_LINK, _UNLINK):
        return [_link(message, event, segments, patients, settings)]
    deaths = (read_death(message, one, two.person.born, today) for one, two in zip(segments, patients, strict=True))
    return [_update(event, patient, death) for patient, death in zip(patients, deaths, strict=True)]


def _event_of(message: Message, settings: AdtSection) -> str:
    """Check the header, and return the trigger event."""
    if not re.fullmatch(VERSION, message.header_part(12)):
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
    declared = (value for segment in message.named("EVN")[:1] for value in message.field(segment, 1)[:1])
    event = message.header_part(9, 2) or "".join(value.text() for value in declared)
    if not re.fullmatch(r"A(0[1-9]|[1-5]\d|6[0-2])", event) or event == _QUERY:
        raise MessageRefused(Condition.UNSUPPORTED_EVENT_CODE, "MSH-9 must name an event from A01 to A62, except A19")
    return event


def _merges(
    message: Message, event: str, segments: list[str], patients: list[PatientRecord], settings: AdtSection
) -> Iterator[Merge]:
    if [segment[:3] for segment in segments] != ["PID", "MRG"] * (len(segments) // 2):
        text = f"in an {event} message, one MRG segment must follow each PID segment"
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, text)
    for at in range(0, len(segments), 2):
        _require_understood(message, segments[at : at + 2], patients[at : at + 2], settings)
        yield Merge(*patients[at : at + 2])


def _link(
    message: Message, event: str, segments: list[str], patients: list[PatientRecord], settings: AdtSection
) -> Change:
    if len(patients) != 2:
        raise MessageRefused(Condition.SEGMENT_SEQUENCE_ERROR, f"an {event} message needs two PID segments")
    _require_understood(message, segments, patients, settings)
    if event == _UNLINK:
        return Separate(*patients)
    mothers = [mothers_identifiers(message, segment, settings.systems) for segment in segments]
    if any(not mother.isdisjoint(one.identifiers) for mother, one in zip(mothers, patients[::-1], strict=True)):
        text = "PID-21 says that one is the other's mother; an A24 message must link two records of one person"
        raise MessageRefused(Condition.OTHER_HL7_ERROR, text)
    return Merge(*patients) if settings.links_merge else Link(*patients)


def _require_understood(
    message: Message, segments: Sequence[str], patients: Sequence[PatientRecord], settings: AdtSection
) -> None:
    """Refuse a pair of records if all that tells one from the other is a record number that we cannot look up."""
    unknown = [unknown_record_numbers(message, segment, settings.systems) for segment in segments]
    if set(patients[1].numbers) <= set(patients[0].numbers) and unknown[1] - unknown[0]:
        place = "MRG-1" if segments[1].startswith("MRG") else "the second PID-3"
    elif not patients[0].numbers and patients[1].numbers and unknown[0] - unknown[1]:
        place = "PID-3"
    else:
        return
    text = f"{place} has a record number whose assigning authority is missing, or is not in the setting adt.systems"
    raise MessageRefused(Condition.UNKNOWN_KEY_IDENTIFIER, text)


def _update(event: str, patient: PatientRecord, death: Death) -> Update:
    if event in _CORRECTIONS:
        return Update(replace(patient, is_correction=True), death)
    return Update(patient, death if death.is_deceased else replace(death, is_deceased=None))

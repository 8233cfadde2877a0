"""Read what a PID or MRG segment says about a patient: identifiers, name, birth and death."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import date, timedelta

from p2pledger.custodian.adt.message import Condition, Message, MessageRefused, Value
from p2pledger.custodian.patients.details import Demographics, PatientRecord, is_placeholder
from p2pledger.custodian.patients.index import Identifier
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX
from p2pledger.records.wire.enrolment_wire import IDENTIFIERS_MAX

_RECORD_NUMBERS = ("", "MR", "MRN", "PI", "PT")
"""The identifier types that name a patient, unlike the account and visit numbers that the same authority assigns."""
_YES, _NO = ("Y", "YES", "TRUE", "1"), ("N", "NO", "FALSE", "0")
_NOT_KNOWN = ("", "U", "UNK", "UNKNOWN", "NI", "NA", "NAV", "NASK", "ASKU")
"""HL7's ways of not saying yes or no (table 0532)."""
_DETAILS = {"name": 5, "born": 7}
"""The field of PID for each field of `Demographics`."""
_EMPTY_DATES = (date(1900, 1, 1), date(1901, 1, 1), date(1904, 1, 1), date(1970, 1, 1))
"""What databases write for no date. So are all dates before the first of them."""


@dataclass(frozen=True, slots=True)
class Death:
    """What PID-29 and PID-30 say."""

    is_deceased: bool | None
    """None if they say nothing."""
    day: str = ""
    remark: str = ""
    """Why one of the two fields was not believed."""


def record_systems(systems: Mapping[str, str]) -> frozenset[str]:
    """Return those systems in the setting `adt.systems` whose identifiers are record numbers."""
    return frozenset(system for name, system in systems.items() if name.partition("^")[2] in _RECORD_NUMBERS)


def read_patient(message: Message, segment: str, systems: Mapping[str, str], today: date) -> PatientRecord:
    """Return the patient of a PID or MRG segment. Raises MessageRefused if no identifier is listed in `systems`."""
    place, numbered = f"{segment[:3]}-{_fields(segment)[0]}", record_systems(systems)
    listed = [(system, value) for value in _values(message, segment) if (system := _system(value, systems))]
    found = dict.fromkeys((system, text) for system, value in listed if (text := value.text("CX_1")))
    usable = [one for one in found if not is_placeholder(one[1], is_record_number=one[0] in numbered)]
    if not usable:
        text = f"{place} has no patient identifier from an assigning authority in the setting adt.systems"
        raise MessageRefused(Condition.REQUIRED_FIELD_MISSING, f"{place} has only placeholders" if found else text)
    if len(usable) > IDENTIFIERS_MAX or any(len(value) > IDENTIFIER_MAX for _, value in usable):
        text = f"{place} may have at most {IDENTIFIERS_MAX} identifiers, of at most {IDENTIFIER_MAX} characters each"
        raise MessageRefused(Condition.VALUE_TOO_LONG, text)
    withdrawn = frozenset(system for system, value in listed if value.is_null)
    if not segment.startswith("PID"):
        return PatientRecord(tuple(usable), Demographics(), numbered, withdrawn)
    nulls = (
        name for name, number in _DETAILS.items() if any(one.sent == '""' for one in message.field(segment, number)[:1])
    )
    person = _demographics(message, segment, today)
    national = frozenset(one.removesuffix("/") for one in systems.values() if one not in numbered)
    return PatientRecord(
        tuple(usable), person, numbered, withdrawn, withdrawn_details=frozenset(nulls), national_systems=national
    )


def unknown_record_numbers(message: Message, segment: str, systems: Mapping[str, str]) -> set[str]:
    """Return, as they were sent, the record numbers whose assigning authority is missing or is not in `systems`."""
    return {
        value.sent
        for value in _values(message, segment)
        if value.sent.partition(message.delimiters["COMPONENT"])[0] not in ("", '""')
        and value.text_if_readable("CX_5").upper() in _RECORD_NUMBERS
        and _system(value, systems) is None
    }


def mothers_identifiers(message: Message, segment: str, systems: Mapping[str, str]) -> set[Identifier]:
    """Return the identifiers in PID-21. One without a listed authority is returned for every system."""
    named = ((_system(one, systems), one.text_if_readable("CX_1")) for one in message.field(segment, 21))
    return {(system, value) for known, value in named for system in ([known] if known else systems.values())}


def read_death(message: Message, segment: str, born: str, today: date) -> Death:
    """Return what a PID segment says about the death of a patient whose date of birth is `born`."""
    dates, indicators = message.field(segment, 29)[:1], message.field(segment, 30)[:1]
    sent, indicator = ("".join(one.text_if_readable().upper() for one in values) for values in (dates, indicators))
    day, remark = _day(sent, today), ""
    if day in map(date.isoformat, _EMPTY_DATES) or day < born[: len(day)]:
        day = ""
    if not day and sent.strip("0"):
        remark = "PID-29 is ignored: it is not a possible date of death"
    if indicator not in (*_YES, *_NO, *_NOT_KNOWN) and not day:
        remark = "PID-30 is ignored: the death indicator must be Y, N or empty"
    if day and indicator in _NO:
        remark = "PID-29 is ignored: PID-30 says that the patient is alive"
    if indicator in _YES or (day and indicator not in _NO):
        return Death(True, day, remark)
    is_withdrawn = indicator in _NO or any(one.is_null for one in (*dates, *indicators))
    return Death(False if is_withdrawn else None, "", remark)


def _demographics(message: Message, segment: str, today: date) -> Demographics:
    names, births = message.field(segment, 5)[:1], message.field(segment, 7)[:1]
    parts = (one.text_if_readable(*path) for one in names for path in (("XPN_1", "FN_1"), ("XPN_2",)))
    born = "".join(_day(one.text_if_readable(), today) for one in births)
    return Demographics.of(", ".join(filter(None, parts)), born)


def _day(timestamp: str, today: date) -> str:
    """Return an HL7 timestamp's date in ISO 8601, as far as it goes. It is empty if it cannot have happened yet."""
    found = re.match(r"(\d{4})-?(\d\d)?-?(\d\d)?", timestamp, re.ASCII)
    if found is None:
        return ""
    try:
        first = date(*(int(part or 1) for part in found.groups()))
    except ValueError:
        return ""
    is_possible = _EMPTY_DATES[0] < first <= today + timedelta(days=1)  # The sender may be a time zone ahead.
    return "-".join(filter(None, found.groups())) if is_possible else ""


def _fields(segment: str) -> tuple[int, int]:
    """Return the fields that have a segment's identifiers. Older versions have a second one."""
    return (3, 2) if segment.startswith("PID") else (1, 4)


def _values(message: Message, segment: str) -> Iterator[Value]:
    return (value for number in _fields(segment) for value in message.field(segment, number))


def _system(identifier: Value, systems: Mapping[str, str]) -> str | None:
    """Return the system of an identifier, or None if its authority is not listed or cannot be read."""
    try:
        kind = identifier.text("CX_5").upper()
    except MessageRefused:
        return None
    # The universal id comes first, because two facilities can share a local name.
    authorities = [name for part in ("HD_2", "HD_1") if (name := identifier.text_if_readable("CX_4", part))]
    if not any(identifier.sent.split(identifier.message.delimiters["COMPONENT"])[3:4]):
        authorities = [""]
    names = [f"{name}^{kind}" for name in authorities] + (authorities if kind in _RECORD_NUMBERS else [])
    return next((systems[name] for name in names if name in systems), None)

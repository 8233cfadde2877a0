"""Read samples from the lines that monitors send and from the files that they export.

A line is either one sample or a FHIR R4 Observation. A CSV export uses the same names as a sample in its header:

    {"device": "bed-12", "code": "8867-4", "unit": "/min", "time": "2026-12-23T08:00:00Z", "value": 72, "sequence": 5}

Everything in the input is kept, or the input is refused. Errors give the place and the reason, and never a value.
docs/applications/vitals.md describes the formats.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import IO, Any

import msgspec
from msgspec import UNSET, UnsetType

from p2pledger.applications.vitals import fhir_input
from p2pledger.applications.vitals.fhir_input import canonical_json, parse_exactly
from p2pledger.applications.vitals.r4_schema import CODE, COMPARATORS, STATUSES, checked_observation
from p2pledger.health.fhir import spans
from p2pledger.health.fhir.paging import missing_pages
from p2pledger.health.fhir.sensitivity import marks
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.primitives.table import stream_rows
from p2pledger.primitives.text import lines_of, pieces_of

LINE_BYTES_MAX = 1024 * 1024
"""The longest line or Observation. A minute of one ECG lead takes 60 KB, and a minute of twelve leads fits."""
SAMPLES_MAX = 250_000
"""The most samples in one Observation."""
NAME_MAX = 100
"""The most characters in a device name, a code or a unit."""
VALUE_MAX = 1e9
TIME_MS_MAX = 253_402_300_799_999
"""The latest time that a sample may have: the end of the year 9999."""

_EPOCH, _MILLISECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(milliseconds=1)
_UNIX_TIME = re.compile(r"[1-3][0-9]{9}(\.[0-9]+)?")
"""Seconds since 1970, for 2001 to 2096. A smaller number is more likely a spreadsheet's count of days."""
_DECIMAL_COMMA = re.compile(r"-?(0,\d+|\d+,(\d{1,2}|\d{4,}))")
"""A number with a decimal comma. 1,200 does not match, because its comma may separate thousands."""
_THOUSANDS_POINT = re.compile(r"-?[1-9]\d{0,2}\.\d{3}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_COMPARED = re.compile(r"([<>]=?)\s*(.+)")
_SYSTEM = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:\S+")
_FHIR_DOCUMENT = re.compile(r'\s*(\[\s*[{\]]|\{[ \t]*[\r\n]|\{[^\r\n]*"resourceType"\s*:\s*"Bundle")')
"""The start of a JSON array, of an indented resource, or of a Bundle: none of these can be read line by line."""


class SampleDetails(Record, frozen=True):
    """A sample's optional fields, besides its device, code, unit, time and value."""

    system: str = ""
    """The URI of the code system, if the sender stated one."""
    status: str = "final"
    comparator: str = ""
    """`<`, `<=`, `>=` or `>` if the true value lies beyond the given one."""
    subject: str = ""
    """How the sender identifies the patient. The sample goes into a record only if the bed list agrees."""
    notes: tuple[tuple[str, str], ...] = ()
    """JSON members or CSV columns that the collector does not interpret, as pairs of name and text."""


class Sample(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One value from one device."""

    device: str
    code: str
    unit: str
    time_ms: int
    value: float | None
    """The measured value, or None if the device reported no number, for example because a sensor had come off."""
    sequence: int | None = None
    """The device's own counter, if it has one."""
    details: SampleDetails | None = None
    observation: str = ""
    """The whole Observation that the sample came from, as canonical JSON. Its samples share one string object."""


class _PlainLine(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The usual line, which can be decoded in one step."""

    device: str
    code: str
    time: datetime
    value: float | None
    unit: str | UnsetType = UNSET
    sequence: int | UnsetType = UNSET


class _Fields(msgspec.Struct, frozen=True):
    device: str
    code: str
    time: str
    value: float | None
    unit: str = ""
    sequence: int | None = None


_plain_line = msgspec.json.Decoder(_PlainLine)
_FIELDS = frozenset(_Fields.__struct_fields__)


def read_line(data: bytes) -> list[Sample]:
    """Parse one line from a monitor, and return its samples, of which there is at least one. Raises InvalidInput."""
    if len(data) > LINE_BYTES_MAX:
        raise InvalidInput(f"the line is longer than the limit of {LINE_BYTES_MAX} bytes")
    if (plain := _read_plain_line(data)) is not None:
        return [plain]
    try:
        members = parse_exactly(data.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        raise InvalidInput("not JSON: the line is not UTF-8") from error
    if not isinstance(members, dict) or members.get("resourceType", "Observation") != "Observation":
        raise InvalidInput("the line is neither a sample nor an Observation")
    if "resourceType" in members:
        return _read_observation(checked_observation(members))
    return [_read_fields(members, is_text=False)]


def _read_plain_line(data: bytes) -> Sample | None:
    """Return the sample of a line that has only the usual members, or None if the line needs a closer look."""
    try:
        line = _plain_line.decode(data)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None
    if data.count(b",") != 3 + (line.unit is not UNSET) + (line.sequence is not UNSET):
        return None  # A key may occur twice, and msgspec would keep only the last.
    unit, sequence = "" if line.unit is UNSET else line.unit, None if line.sequence is UNSET else line.sequence
    return sample(line.device, line.code, unit, line.time, line.value, sequence)


def sample(
    device: str,
    code: str,
    unit: str,
    time: datetime,
    value: float | None,
    sequence: int | None = None,
    details: SampleDetails | None = None,
) -> Sample:
    """Check the fields of a sample and return it, with its time in whole milliseconds. Raises InvalidInput."""
    if time.tzinfo is None:
        raise InvalidInput("time needs a zone, like 2026-12-23T08:00:00Z or 2026-12-23T09:00:00+01:00")
    if sequence is not None and not 0 <= sequence < 2**63:
        raise InvalidInput("sequence must be a whole number that is not negative")
    time_ms = (time - _EPOCH) // _MILLISECOND
    _check_names(device, code, unit)
    _check_point(time_ms, value)
    return Sample(device, code, unit, time_ms, value, sequence, details)


@lru_cache(16_384)
def _check_names(device: str, code: str, unit: str) -> None:
    if not 0 < len(device.strip()) <= len(device) <= NAME_MAX or not 0 < len(code) <= NAME_MAX or len(unit) > NAME_MAX:
        raise InvalidInput(f"device and code must have 1 to {NAME_MAX} characters, and unit at most {NAME_MAX}")
    if _CONTROL.search(device + code + unit):
        raise InvalidInput("device, code and unit must not contain control characters")
    if not CODE.fullmatch(code):
        raise InvalidInput("code must not have leading, trailing or repeated spaces")


def _check_point(time_ms: int, value: float | None) -> None:
    """Refuse what cannot be stored, since one such sample would stop the gateway for the whole ward."""
    if value is not None and not abs(value) <= VALUE_MAX:
        raise InvalidInput(f"value is not a number between -{VALUE_MAX:.0f} and {VALUE_MAX:.0f}")
    if not 0 <= time_ms <= TIME_MS_MAX:
        raise InvalidInput("time is not between 1970 and 9999: set the device's clock")


def _read_fields(members: Mapping[str, Any], *, is_text: bool) -> Sample:
    """Read the members of a JSON line, or the cells of a CSV row, in which numbers are text too."""
    known = {name: member for name, member in members.items() if name in _FIELDS}
    try:
        fields = msgspec.convert(known, _Fields, strict=not is_text)
    except msgspec.ValidationError as error:
        raise InvalidInput(_explained(str(error))) from error
    others = tuple((name, _text(member)) for name, member in members.items() if name not in _FIELDS)
    details = _details(others) if others else None
    return sample(fields.device, fields.code, fields.unit, _time(fields.time), fields.value, fields.sequence, details)


def _explained(error: str) -> str:
    """Reword msgspec's message, which names the field in backticks at its end."""
    name = error.rstrip("`").rpartition("`")[2].removeprefix("$.")
    if "missing required field" in error:
        return f"{name} is missing; a sample needs device, code, time and value"
    return {
        "value": "value is not a number. Write it like 36.6 or 1200, or leave it empty (null in JSON) if there is none",
        "sequence": "sequence must be a whole number that is not negative",
    }.get(name, f"{name} must be text")


def _text(member: Any) -> str:
    try:
        return "" if member is None else member if isinstance(member, str) else canonical_json(member)
    except RecursionError as error:
        raise InvalidInput("the line is nested too deeply") from error


def _time(text: str) -> datetime:
    try:
        return msgspec.convert(text, datetime, strict=not _UNIX_TIME.fullmatch(text))
    except msgspec.ValidationError as error:
        raise InvalidInput(
            "time must be a date and time with a zone, like 2026-12-23T08:00:00Z. "
            "If a spreadsheet has reformatted the column, export it again as text"
        ) from error


@lru_cache(256)
def _details(members: tuple[tuple[str, str], ...]) -> SampleDetails | None:
    notes = {name: text for name, text in members if text}
    system, comparator = notes.pop("system", ""), notes.pop("comparator", "")
    if system and not _SYSTEM.fullmatch(system):
        raise InvalidInput("system must be the URI of a code system, like http://loinc.org")
    if comparator and comparator not in COMPARATORS:
        raise InvalidInput(f"comparator must be one of {', '.join(COMPARATORS)}")
    # A status that is not one of FHIR's stays as a note, and the value must not pass for final.
    status = notes.get("status", "final").lower()
    if status in STATUSES:
        notes.pop("status", None)
    subject = notes.pop("patient" if "patient" in notes else "subject", "").removeprefix("Patient/")
    status = status if status in STATUSES else "unknown"
    details = SampleDetails(system, status, comparator, subject, tuple(sorted(notes.items())))
    return None if details == SampleDetails() else details


def samples_of_observation(text: str) -> list[Sample]:
    """Return the samples of an Observation that was accepted earlier, given its `Sample.observation`."""
    return _read_observation(parse_exactly(text))


def _read_observation(observation: fhir_input.Observation) -> list[Sample]:
    """Return a sample for each number in the Observation, or one without a value if it has no number."""
    device, start_ms = fhir_input.device_of(observation), fhir_input.start_of(observation)
    text, subject, status = canonical_json(observation), fhir_input.subject_of(observation), observation["status"]
    _check_point(fhir_input.end_of(observation), None)
    samples: list[Sample] = []
    for series in fhir_input.series_of(observation):
        if len(samples) + len(series.points) > SAMPLES_MAX:
            raise InvalidInput(f"the Observation has more than {SAMPLES_MAX} samples; send shorter periods")
        details = SampleDetails(series.system, status, series.comparator, subject)
        samples += [
            Sample(device, series.code, series.unit, start_ms + round(offset_ms), value, None, details, text)
            for offset_ms, value in series.points
        ]
    if not samples:
        system, code = fhir_input.coding_of(observation)
        samples = [Sample(device, code, "", start_ms, None, None, SampleDetails(system, status, "", subject), text)]
    for one in samples:
        _check_names(one.device, one.code, one.unit)
        _check_point(one.time_ms, one.value)
    return samples


def read_file(file: IO[bytes], source: str) -> Iterator[list[Sample]]:
    """Yield the samples of each line, row or Observation of an export: NDJSON, CSV, or a FHIR Bundle.

    Raises InvalidInput naming `source` and the line.
    """
    start = next(filter(None, map(str.lstrip, pieces_of(file, source))), "")
    file.seek(0)
    if _FHIR_DOCUMENT.match(start):
        yield from _read_document(file, source)
    elif not start or start.startswith("{"):
        for number, line in enumerate(lines_of(file, source, LINE_BYTES_MAX), start=1):
            if line.strip():
                yield _read_line_at(line.encode(), f"{source}, line {number}")
    else:
        yield from ([one] for one in read_csv(lines_of(file, source, LINE_BYTES_MAX), source))


def _read_line_at(data: bytes, place: str) -> list[Sample]:
    try:
        return read_line(data)
    except InvalidInput as error:
        raise InvalidInput(f"{place}: {error}") from error


def _read_document(file: IO[bytes], source: str) -> Iterator[list[Sample]]:
    """Read Observations that are indented, in an array, or in a Bundle."""
    bundles = []
    try:
        for seen in spans.read(pieces_of(file, source)):
            place = f"{source}, {seen.place}"
            if isinstance(seen, spans.ExtractedResource):
                yield _read_line_at(seen.data, place)
            elif isinstance(seen, spans.LeftOut):
                raise InvalidInput(f"{place}: this is not an Observation but {seen.reason}")
            elif marks({"meta": seen.head.get("meta")}):
                raise InvalidInput(f"{place}: the Bundle's security labels would be lost; put them on each Observation")
            else:
                bundles.append((source, seen))
    except Rejected as error:
        raise InvalidInput(f"{source}, {error.detail}. Samples that are not FHIR must be one per line") from error
    for message in missing_pages(bundles):
        raise InvalidInput(f"{message}; put all pages into one file, one after the other")


def read_csv(lines: Iterator[str], source: str = "table") -> Iterator[Sample]:
    """Yield the sample of each row of a CSV export. Raises InvalidInput naming `source` and the line."""
    comma_line = point_line = 0
    for line, row in stream_rows(lines, source, ("device", "code", "time", "value")):
        value = row.get("value", "").lstrip("<>= ")
        comma_line = comma_line or (line if _DECIMAL_COMMA.fullmatch(value) else 0)
        point_line = point_line or (line if _THOUSANDS_POINT.fullmatch(value) else 0)
        if comma_line and point_line:
            raise InvalidInput(
                f"{source}, line {point_line}: the point in this value may separate thousands, because line "
                f"{comma_line} has a decimal comma. Export the values without thousands separators"
            )
        try:
            yield _read_fields(row | _value_cell(row), is_text=True)
        except InvalidInput as error:
            raise InvalidInput(f"{source}, line {line}: {error}") from error


def _value_cell(row: Mapping[str, str]) -> dict[str, str | None]:
    """Interpret the value cell, which may be empty, have a decimal comma, or begin with a comparator as in <30."""
    value, fields = row.get("value"), dict[str, str | None]()
    if value is not None and (compared := _COMPARED.fullmatch(value)):
        if row.get("comparator", compared[1]) != compared[1]:
            raise InvalidInput("the comparator in the column 'value' (as in <30) differs from the column 'comparator'")
        fields["comparator"], value = compared.groups()
    fields["value"] = value.replace(",", ".") if value and _DECIMAL_COMMA.fullmatch(value) else value
    return fields

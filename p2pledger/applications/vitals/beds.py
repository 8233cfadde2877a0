"""Match vital sign samples to patients, using the bed list of which patient was on which monitor and when."""

import re
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum

from p2pledger.applications.vitals.collector import Reading, StreamMinute, packed
from p2pledger.applications.vitals.fhir_input import end_of, parse_exactly, start_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.table import read_rows

_COLUMNS = ("device", "patient", "from", "until")
_SUBJECT = "subject"
_OPEN_END = "-"


@dataclass(frozen=True, slots=True)
class Stay:
    """A period in which a device monitored one patient."""

    device: str
    patient: str
    """The patient's FHIR id."""
    from_ms: int
    until_ms: int
    """The first instant after the stay."""
    subject: str = ""
    """What the monitor calls the patient if not by the FHIR id, for example a medical record number."""


class Unfiled(Enum):
    """A reason why samples cannot go into a patient's record. The values complete a sentence about the samples."""

    NOBODY = "taken when the device had no patient who is in both tables"
    OTHER_SUBJECT = (
        "sent for a different patient than the bed list has. If both mean the same person, "
        "add the monitor's name for that patient to the bed list, in a column 'subject'"
    )
    SEVERAL = "sent in one Observation that lasts beyond the patient's stay"


def read_stays(text: str, source: str) -> list[Stay]:
    """Read a bed list, and return its stays sorted by device and time. Raises InvalidInput naming the line.

    The columns are device, patient, from, until and optionally subject. A dash stands for an open end or no subject.
    """
    columns = (*_COLUMNS, _SUBJECT) if _SUBJECT in _header(text) else _COLUMNS
    rows = [(_stay(cells, f"{source}, line {line}"), line) for line, cells in read_rows(text, source, columns)]
    stays: list[Stay] = []
    previous_line = 0
    for stay, line in sorted(rows, key=lambda row: (*_beginning(row[0]), row[0].until_ms)):
        last = stays[-1] if stays and stays[-1].device == stay.device else None
        if last and (last.patient, last.subject) == (stay.patient, stay.subject) and last.until_ms >= stay.from_ms:
            stays[-1] = replace(last, until_ms=max(last.until_ms, stay.until_ms))
        elif last and last.until_ms > stay.from_ms:
            raise InvalidInput(
                f"{source}, lines {previous_line} and {line}: device {stay.device!r} has two patients at the same time"
            )
        else:
            stays.append(stay)
        previous_line = line
    return stays


def unused_columns(text: str) -> list[str]:
    """Return the columns in a bed list's header that `read_stays` does not read."""
    return [name for name in _header(text) if name and name not in (*_COLUMNS, _SUBJECT)]


def _header(text: str) -> list[str]:
    lines = ([cell.strip().strip('"').lower() for cell in re.split("[,;\t]", line)] for line in text.splitlines())
    return next((cells for cells in lines if set(_COLUMNS) <= set(cells)), [])


def _stay(cells: Sequence[str], place: str) -> Stay:
    device, patient, start, end, *more = cells
    from_ms = 0 if start == _OPEN_END else _instant(start, f"{place}: 'from'")
    until_ms = 2**62 if end == _OPEN_END else _instant(end, f"{place}: 'until'")
    if until_ms < from_ms:
        raise InvalidInput(f"{place}: the stay ends before it begins")
    subject = "" if more in ([], [_OPEN_END]) else more[0].removeprefix("Patient/")
    return Stay(device.removeprefix("Device/"), patient.removeprefix("Patient/"), from_ms, until_ms, subject)


def _instant(text: str, place: str) -> int:
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        time = None
    if time is None or time.tzinfo is None:
        raise InvalidInput(f"{place} must be a time with a zone, like 2026-12-23T08:00:00Z, or a dash for an open end")
    return round(time.timestamp() * 1000)


def _beginning(stay: Stay) -> tuple[str, int]:
    return stay.device, stay.from_ms


def span_of(stream: StreamMinute) -> tuple[int, int]:
    """Return the first and the last millisecond that a stream's batch of samples covers."""
    if not stream.observation:
        return stream.start_ms, stream.end_ms
    observation = parse_exactly(stream.observation)
    return start_of(observation), end_of(observation)


def assign(stream: StreamMinute, stays: Sequence[Stay]) -> dict[str | Unfiled, StreamMinute]:
    """Divide a stream's batch of samples among the patients who were on the monitor, keyed by FHIR patient id.

    `stays` is the result of `read_stays`. Usually there is one entry, which holds `stream` itself. If the patient in
    the bed changed during the batch, each entry holds only that patient's samples.
    """
    start_ms, end_ms = span_of(stream)
    stay = _stay_at(stream, start_ms, stays)
    if stay is not None and end_ms < stay.until_ms:
        return {_owner(stream, stay): stream}
    if stream.observation:
        return {Unfiled.NOBODY if stay is None else Unfiled.SEVERAL: stream}
    shares: dict[str | Unfiled, list[Reading]] = {}
    for reading in stream.readings:
        shares.setdefault(_owner(stream, _stay_at(stream, reading[0], stays)), []).append(reading)
    if len(shares) == 1:
        return dict.fromkeys(shares, stream)
    name = stream.device, stream.code
    return {owner: packed(name, stream.unit, readings, stream.details) for owner, readings in shares.items()}


def whose(stream: StreamMinute, stays: Sequence[Stay]) -> str | None:
    """Return the FHIR id of the patient to whom a whole batch of samples belongs, or None if there is no
    such patient.
    """
    owner, *others = assign(stream, stays)
    return owner if isinstance(owner, str) and not others else None


def _stay_at(stream: StreamMinute, time_ms: int, stays: Sequence[Stay]) -> Stay | None:
    device = stream.device.removeprefix("Device/")
    place = bisect_right(stays, (device, time_ms), key=_beginning)
    stay = stays[place - 1] if place else None
    return stay if stay is not None and stay.device == device and time_ms < stay.until_ms else None


def _owner(stream: StreamMinute, stay: Stay | None) -> str | Unfiled:
    if stay is None:
        return Unfiled.NOBODY
    subject = "" if stream.details is None else stream.details.subject
    return stay.patient if subject in ("", stay.patient, stay.subject) else Unfiled.OTHER_SUBJECT

"""What monitors and their gateways send, one line each: a sample, or a FHIR Observation with one or many.

    {"device": "bed-12", "code": "8867-4", "unit": "/min", "time": "2026-12-23T08:00:00Z", "value": 72, "sequence": 5}

`code` is LOINC's, `sequence` the device's own count where it has one. CSV has the same names in its first line.
"""

import math
import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import IO, Any

import msgspec

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.table import stream_rows
from p2pledger.primitives.text import lines_of

LINE_BYTES_MAX = 256 * 1024
"""A minute of an ECG in an Observation has 60 KB."""
SAMPLES_MAX = 100_000
"""In one Observation."""
NAME_MAX = 100
VALUE_MAX = 1e9
TIME_MS_MAX = 253_402_300_799_999
"""The end of the year 9999."""


class Sample(msgspec.Struct, frozen=True, gc=False):
    """One value of one device."""

    device: str
    code: str
    unit: str
    time_ms: int
    value: float
    sequence: int | None = None


class _Line(msgspec.Struct, frozen=True):
    device: str
    code: str
    time: datetime
    value: float
    unit: str = ""
    sequence: int | None = None


_line = msgspec.json.Decoder(_Line)
_DECIMAL_COMMA = re.compile(r"-?(0,\d+|\d+,(\d{1,2}|\d{4,}))")
"""Not 1,200, which may be either."""


def read_line(data: bytes) -> list[Sample]:
    """The samples of a line; raises InvalidInput."""
    if len(data) > LINE_BYTES_MAX:
        raise InvalidInput(f"a line of {len(data)} bytes, the limit is {LINE_BYTES_MAX}")
    try:
        found = _line.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        return _observation(data, str(error))
    return [_checked(found)]


def _checked(line: _Line) -> Sample:
    return sample(line.device, line.code, line.unit, line.time, line.value, line.sequence)


def sample(device: str, code: str, unit: str, time: datetime, value: float, sequence: int | None = None) -> Sample:
    """Raises InvalidInput for a time without zone, a value that is no number, or names that are none."""
    if time.tzinfo is None:
        raise InvalidInput("time needs a zone, like 2026-12-23T08:00:00Z")
    if sequence is not None and not 0 <= sequence < 2**63:
        raise InvalidInput("sequence is a count")
    return _sample_at(device, code, unit, time.timestamp() * 1000, value, sequence)


def _sample_at(
    device: object, code: object, unit: object, time_ms: float, value: float, sequence: int | None = None
) -> Sample:
    """What every sample goes through: one that cannot be written down would stop the gateway for all."""
    if not abs(value) <= VALUE_MAX:
        raise InvalidInput(f"value is no number up to {VALUE_MAX:.0f}")
    if not isinstance(device, str) or not isinstance(code, str) or not isinstance(unit, str):
        raise InvalidInput("device, code and unit are text")
    if not 0 < len(device) <= NAME_MAX or not 0 < len(code) <= NAME_MAX or len(unit) > NAME_MAX:
        raise InvalidInput(f"device and code have 1 to {NAME_MAX} characters, unit at most as many")
    if not 0 <= time_ms <= TIME_MS_MAX:
        raise InvalidInput("time is not between 1970 and 9999: set the device's clock")
    return Sample(device, code, unit, round(time_ms), value, sequence)


def read_file(file: IO[bytes], source: str) -> Iterator[list[Sample]]:
    """Batches of samples of an export, NDJSON or CSV, in its order; raises InvalidInput naming the line."""
    first = next(filter(None, map(str.strip, lines_of(file, source, LINE_BYTES_MAX))), "")
    file.seek(0)
    lines = lines_of(file, source, LINE_BYTES_MAX)
    if first and not first.startswith("{"):
        yield from ([one] for one in read_csv(lines, source))
        return
    for number, line in enumerate(lines, start=1):
        try:
            samples = read_line(line.encode()) if line.strip() else []
        except InvalidInput as error:
            raise InvalidInput(f"{source}, line {number}: {error}") from error
        if samples:  # an Observation may have none
            yield samples


def read_csv(lines: Iterator[str], source: str = "table") -> Iterator[Sample]:
    """Raises InvalidInput naming the line."""
    for line, row in stream_rows(lines, source, ("device", "code", "time", "value")):
        if _DECIMAL_COMMA.fullmatch(row.get("value", "")):
            row["value"] = row["value"].replace(",", ".")
        try:
            yield _checked(msgspec.convert(row, _Line, strict=False))
        except (msgspec.MsgspecError, InvalidInput) as error:
            raise InvalidInput(f"{source}, line {line}: {error}") from error


# FHIR


def _observation(data: bytes, reason: str) -> list[Sample]:
    try:
        parts = msgspec.json.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidInput(f"not JSON: {error}") from error
    if not isinstance(parts, dict) or parts.get("resourceType") != "Observation":
        raise InvalidInput(f"neither a sample nor an Observation: {reason}")
    try:
        return list(_samples(parts))
    except (KeyError, IndexError, TypeError, AttributeError, ValueError, OverflowError) as error:
        raise InvalidInput(f"Observation: {type(error).__name__} {error}") from error


def _samples(parts: Mapping[str, Any]) -> Iterator[Sample]:
    """Of the Observation itself and of its components; raises KeyError and its like for what is not there."""
    device = parts["device"]
    name = device.get("reference") or device["identifier"]["value"]
    start = parts.get("effectiveDateTime") or parts["effectivePeriod"]["start"]
    time = datetime.fromisoformat(start)
    for one in (parts, *parts.get("component", ())):
        if "valueQuantity" in one:
            quantity = one["valueQuantity"]
            unit = quantity.get("code") or quantity.get("unit", "")
            yield sample(name, _code(one), unit, time, float(quantity["value"]))
        elif "valueSampledData" in one:
            yield from _sampled(name, _code(one), time, one["valueSampledData"])


def _code(parts: Mapping[str, Any]) -> str:
    coding = parts["code"]["coding"]
    return str(next((one for one in coding if one.get("system") == "http://loinc.org"), coding[0])["code"])


def _sampled(device: str, code: str, start: datetime, data: Mapping[str, Any]) -> Iterator[Sample]:
    """R4: values are separated by blanks; E, U and L stand where there is none."""
    if data.get("dimensions", 1) != 1:
        raise InvalidInput("SampledData with one dimension only")
    values = str(data["data"]).split()
    if len(values) > SAMPLES_MAX:
        raise InvalidInput(f"{len(values)} samples in one Observation, the limit is {SAMPLES_MAX}")
    origin, factor, period = float(data["origin"]["value"]), float(data.get("factor", 1)), float(data["period"])
    unit = data["origin"].get("code") or data["origin"].get("unit", "")
    begin_ms = start.timestamp() * 1000
    if start.tzinfo is None or not math.isfinite(period) or period <= 0:
        raise InvalidInput("effective time needs a zone, and period is above 0")
    for number, value in enumerate(values):
        if value not in ("E", "U", "L"):
            yield _sample_at(device, code, unit, begin_ms + number * period, origin + factor * float(value))

"""Read the device, the time and the numbers of an Observation that a monitor has sent.

The Observation itself is anchored and filed whole. What this module extracts is used to find the patient, to count
faults and to list samples, so an element that it does not look at is not lost.
"""

import json
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, NamedTuple, TypeAlias

import msgspec

from p2pledger.applications.vitals.r4_schema import DECIMAL
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.resources import local_id, without_version
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import SURROGATE_ESCAPE, no_constant, unique_members

LOINC = "http://loinc.org"
Observation: TypeAlias = Mapping[str, Any]
"""An Observation that `r4_schema.checked_observation` has returned."""

_NO_READING = ("E", "U", "L")
"""SampledData's markers for an error, and for a value above or below the detection limit."""
_ENCODER = msgspec.json.Encoder(decimal_format="number")
_SORTING_ENCODER = msgspec.json.Encoder(decimal_format="number", order="sorted")


class Series(NamedTuple):
    """The numbers of an Observation's own value, or of one of its components."""

    system: str
    code: str
    unit: str
    comparator: str
    points: list[tuple[float, float]]
    """Pairs of milliseconds since the Observation's start, and a value."""
    duration_ms: float = 0.0


def parse_exactly(text: str) -> Any:
    """Parse JSON, keeping each decimal's precision. Raises InvalidInput, also for a key that occurs twice."""
    try:
        value = json.loads(text, object_pairs_hook=unique_members, parse_float=Decimal, parse_constant=no_constant)
        if SURROGATE_ESCAPE.search(text):
            _ENCODER.encode(value)
    except UnicodeError as error:
        raise InvalidInput("not JSON: a string contains an unpaired surrogate") from error
    except json.JSONDecodeError as error:
        raise InvalidInput(f"not JSON: {error.msg} (column {error.colno})") from error
    except (ValueError, ArithmeticError, RecursionError) as error:
        raise InvalidInput(f"not JSON: {error}") from error
    return value


def as_json(value: Any) -> bytes:
    """Write JSON on one line, with decimals as `parse_exactly` read them."""
    return _ENCODER.encode(value)


def canonical_json(value: Any) -> str:
    """Write JSON that does not depend on the order of keys or on spacing."""
    return _SORTING_ENCODER.encode(value).decode()


def device_of(observation: Observation) -> str:
    """Return the name under which the bed list knows the device. Raises InvalidInput if there is none."""
    device = observation["device"]
    reference = device.get("reference", "")
    is_contained = reference.startswith("#")  # Every monitor may use the same local name.
    name: str = ("" if is_contained else reference) or device.get("identifier", {}).get("value", "")
    if not name and "display" not in device:
        raise InvalidInput("Observation.device needs an identifier, a display name, or a reference that is not local")
    return name or str(device["display"])


def subject_of(observation: Observation) -> str:
    """Return the id, identifier or name by which the Observation refers to its patient, or "" if it names none."""
    subject = observation.get("subject", {})
    address = without_version(subject.get("reference", "")).split("/")
    kind = address[-2] if len(address) > 1 else subject.get("type", "Patient")
    if kind in ("Device", "Location"):
        return ""
    if kind == "Patient" and address[-1]:
        return local_id(address[-1])
    return str("/".join(address) or subject.get("identifier", {}).get("value") or subject.get("display", ""))


def start_of(observation: Observation) -> int:
    """Return when the measurement began. Raises InvalidInput unless that is one time of day with a time zone."""
    timing = observation.get("effectiveTiming", {})
    if timing and (timing.keys() != {"event"} or len(timing["event"]) > 1):
        raise InvalidInput("Observation.effectiveTiming is a schedule; give the one time at which the value was taken")
    start = (
        observation.get("effectiveDateTime")
        or observation.get("effectiveInstant")
        or observation.get("effectivePeriod", {}).get("start")
        or timing.get("event", [None])[0]
    )
    return _time_of_day(start)


def end_of(observation: Observation) -> int:
    """Return the last millisecond that the Observation covers, by its period and its SampledData."""
    start_ms, end = start_of(observation), observation.get("effectivePeriod", {}).get("end")
    last_ms = start_ms + round(max((one.duration_ms for one in series_of(observation)), default=0))
    # A period that ends exactly when the bed changes hands belongs to the earlier patient.
    return last_ms if end is None else max(last_ms, _time_of_day(end) - 1)


def _time_of_day(text: str | None) -> int:
    if text is None or "T" not in text:
        raise InvalidInput(
            "Observation.effective[x] needs a time of day with a zone, like 2026-12-23T08:00:00Z, "
            "to tell who was in the bed"
        )
    return instants(text, "Observation.effective[x]")[0]


def coding_of(result: Observation) -> tuple[str, str]:
    """Return the system and code that name a result's stream: LOINC if there is one, else the first, else the text."""
    codings = [one for one in result["code"].get("coding", ()) if "code" in one]
    preferred = [one for one in codings if one.get("system") == LOINC] or codings
    if preferred:
        return preferred[0].get("system", ""), preferred[0]["code"]
    return "", " ".join(result["code"].get("text", "").split())[:64].rstrip()


def series_of(observation: Observation) -> Iterator[Series]:
    """Yield the numeric results of an Observation and its components. Raises InvalidInput for bad SampledData."""
    for result in (observation, *observation.get("component", ())):
        system, code = coding_of(result)
        quantity = result.get("valueQuantity", {})
        if "value" in quantity:
            yield Series(system, code, _unit(quantity), quantity.get("comparator", ""), [(0, float(quantity["value"]))])
        elif "valueInteger" in result:
            yield Series(system, code, "", "", [(0, float(result["valueInteger"]))])
        elif (sampled := result.get("valueSampledData")) is not None:
            yield Series(system, code, _unit(sampled["origin"]), "", *_sampled(sampled))


def _unit(quantity: Mapping[str, Any]) -> str:
    return str(quantity.get("code") or quantity.get("unit", ""))


def _sampled(sampled: Mapping[str, Any]) -> tuple[list[tuple[float, float]], float]:
    """Return the points of a SampledData and its duration. With several dimensions, the points are interleaved."""
    words, dimensions, period_ms = sampled.get("data", "").split(), sampled["dimensions"], float(sampled["period"])
    if "value" not in sampled["origin"] or period_ms <= 0 or dimensions < 1:
        raise InvalidInput("SampledData needs an origin with a value, and a period and dimensions above 0")
    if len(words) % dimensions:
        raise InvalidInput(f"SampledData has {len(words)} values, which do not divide into {dimensions} dimensions")
    origin, factor, points = float(sampled["origin"]["value"]), float(sampled.get("factor", 1)), []
    for number, word in enumerate(words):
        if DECIMAL.fullmatch(word):
            points.append((number // dimensions * period_ms, origin + factor * float(word)))
        elif word not in _NO_READING:
            raise InvalidInput(f"value {number + 1} of the SampledData is not a decimal number, E, U or L")
    duration_ms = max(0, len(words) // dimensions - 1) * period_ms
    if duration_ms > 2**48:
        raise InvalidInput("the SampledData ends after the year 9999; check its period")
    return points, duration_ms

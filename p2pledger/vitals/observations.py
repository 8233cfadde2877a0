"""Streams as FHIR: an Observation for each patient, device, code and hour, with its minutes as SampledData.

Each minute keeps its exact form, salt and place in an extension: so the samples can still be proven once they are a
record like any other, under the patient's consents, and erased with it.
"""

import base64
import json
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import blake2b
from itertools import groupby, pairwise
from typing import Any

from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Bytes32
from p2pledger.primitives.table import read_rows
from p2pledger.vitals.collector import StreamMinute
from p2pledger.vitals.minutes import GatewayMinute, stream_salt

HOUR_MS = 3_600_000
EXACT = "urn:p2pledger:vitals-minute"
"""The extension with a `ProvenMinute`."""


class ProvenMinute(Record, frozen=True):
    """One stream's minute with what leads from it to its anchor."""

    gateway: Bytes16
    number: U64
    stream: StreamMinute
    salt: Bytes32
    place: U64
    size: U64
    path: tuple[Bytes32, ...]


@dataclass(frozen=True, slots=True)
class Stay:
    """Whose monitor a device is, and when."""

    device: str
    patient: str
    """FHIR id."""
    from_ms: int
    until_ms: int
    """The first instant at which it is another's."""


def read_stays(text: str, source: str) -> list[Stay]:
    """A table of device, patient, from, until, sorted; a dash stands for an open end. Raises InvalidInput."""
    stays = []
    for line, (device, patient, start, end) in read_rows(text, source, ("device", "patient", "from", "until")):
        try:
            from_ms = _instant(start) if start != "-" else 0
            until_ms = _instant(end) if end != "-" else 2**62
        except ValueError as error:
            raise InvalidInput(f"{source}, line {line}: {error}; times are like 2026-12-23T08:00:00Z") from error
        stays.append(Stay(device, patient.removeprefix("Patient/"), from_ms, until_ms))
    stays.sort(key=lambda one: (*_beginning(one), one.until_ms))
    for before, after in pairwise(stays):
        if before.device == after.device and before.until_ms > after.from_ms:
            raise InvalidInput(f"{source}: device {before.device!r} has two patients at {_shown(after.from_ms)}")
    return stays


def _beginning(stay: Stay) -> tuple[str, int]:
    return stay.device, stay.from_ms


def _instant(text: str) -> int:
    time = datetime.fromisoformat(text)
    if time.tzinfo is None:
        raise ValueError(f"{text} has no zone")
    return round(time.timestamp() * 1000)


def whose(stream: StreamMinute, stays: Sequence[Stay]) -> str | None:
    """The patient on whom all of a minute was measured; None: nobody's, or two patients'. `stays`: of `read_stays`."""
    beginning: tuple[str, int] = (stream.device, stream.start_ms)
    place = bisect_right(stays, beginning, key=_beginning)
    stay = stays[place - 1] if place else None
    return stay.patient if stay and stay.device == stream.device and stream.end_ms < stay.until_ms else None


def proven_minutes(minute: GatewayMinute) -> Iterator[ProvenMinute]:
    """Each stream that is still in a minute."""
    tree = merkle.Tree(minute.hashes)
    for place, stream in minute.streams:
        path = tuple(map(Bytes32, tree.path(place)))
        salt = Bytes32(stream_salt(minute.salt, place))
        yield ProvenMinute(minute.anchor.gateway, minute.number, stream, salt, place, tree.size, path)


def observations(minutes: Mapping[str, Iterable[ProvenMinute]]) -> Iterator[bytes]:
    """By patient; each Observation as JSON in one line."""
    for patient, proven in minutes.items():
        for _, group in groupby(sorted(proven, key=_hour), key=_hour):
            yield json.dumps(_observation(patient, list(group)), ensure_ascii=False, separators=(",", ":")).encode()


def _hour(one: ProvenMinute) -> tuple[str, str, int]:
    return one.stream.device, one.stream.code, one.stream.start_ms // HOUR_MS


def _observation(patient: str, minutes: list[ProvenMinute]) -> dict[str, Any]:
    first, last = minutes[0].stream, minutes[-1].stream
    code = {"coding": [{"system": "http://loinc.org", "code": first.code}]}
    name = encode((minutes[0].gateway, minutes[0].number, first.device, first.code, patient))
    return {
        "resourceType": "Observation",
        "id": blake2b(name, digest_size=16).hexdigest(),
        "status": "final",
        "category": [
            {
                "coding": [
                    {
                        "system": "http://terminology.hl7.org/CodeSystem/observation-category",
                        "code": "vital-signs",
                    }
                ]
            }
        ],
        "code": code,
        "subject": {"reference": f"Patient/{patient}"},
        "device": {"identifier": {"value": first.device}},
        "effectivePeriod": {"start": _shown(first.start_ms), "end": _shown(last.end_ms)},
        "component": [_component(code, one) for one in minutes],
    }


def _component(code: dict[str, Any], minute: ProvenMinute) -> dict[str, Any]:
    stream = minute.stream
    samples = stream.samples
    period = (stream.end_ms - stream.start_ms) / (len(samples) - 1) if len(samples) > 1 else 1000
    unit = {"unit": stream.unit} if stream.unit else {}
    return {
        "extension": [{"url": EXACT, "valueBase64Binary": base64.b64encode(encode(minute)).decode()}],
        "code": code,
        "valueSampledData": {
            "origin": {"value": 0, **unit},
            "period": round(period, 3),
            "dimensions": 1,
            "data": " ".join(f"{value:.{stream.scale}f}" for _, value in samples),
        },
    }


def _shown(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def minutes_in(observation: object) -> Iterator[bytes]:
    """The exact minutes that an Observation carries, as bytes of `ProvenMinute`s."""
    parts = observation if isinstance(observation, dict) else {}
    for component in parts.get("component", ()):
        for extension in component.get("extension", ()):
            if extension.get("url") == EXACT:
                yield base64.b64decode(extension.get("valueBase64Binary", ""))

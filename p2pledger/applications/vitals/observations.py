"""Write anchored samples as FHIR R4 Observations for a patient's record.

A reader who knows only the standard elements finds each sample with its own time, unit, code system and status:

- Evenly spaced samples become one Observation with SampledData, for at most one hour of the clock.
- Any other sample becomes an Observation with a Quantity, or with a dataAbsentReason if it has no value.
- An Observation that a monitor sent is filed as it came, under a new id and with the patient as its subject.

Each Observation also carries its minutes with their salts and Merkle paths in an extension. The samples can therefore
still be proven once they are an ordinary record, which is subject to the patient's consents and can be erased.
"""

import base64
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from hashlib import blake2b
from typing import Any, NamedTuple

from p2pledger.applications.vitals.collector import INTERVAL_CHANGES_MAX, MINUTE_MS, StreamMinute
from p2pledger.applications.vitals.fhir_input import LOINC, as_json, canonical_json, coding_of, parse_exactly, start_of
from p2pledger.applications.vitals.minutes import GatewayMinute, decode_any_release, leaf_of, stream_salt
from p2pledger.applications.vitals.r4_schema import UCUM, UCUM_UNITS
from p2pledger.applications.vitals.samples import SampleDetails
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Bytes32

HOUR_MS = 3_600_000
EXACT = "urn:p2pledger:vitals-minute"
"""The URL of the FHIR extension that holds an Observation's samples with their proof (a `ProvenMinute`)."""
SOURCE_ID = "urn:p2pledger:vitals-source-id"
"""The FHIR identifier system under which an Observation keeps the id that its sender gave it."""

_RUN_SAMPLES_MAX = 100_000
"""The most samples in one SampledData, which keeps a waveform's records well below the size limit."""
_PROOF_COPIES_MAX = 2 * INTERVAL_CHANGES_MAX
"""The most Observations that carry the same minute. Only an export that release 0.2.0 anchored as one has more."""
_LOINC_CODE = re.compile(r"[0-9]{1,7}-[0-9]")
_CATEGORY = [
    {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/observation-category", "code": "vital-signs"}]}
]
_ABSENT = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/data-absent-reason", "code": "unknown"}]}
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class ProvenMinute(Record, frozen=True):
    """One stream's batch of samples, with the salt and the Merkle path to the root that is on the chain."""

    gateway: Bytes16
    number: U64
    stream: StreamMinute
    salt: Bytes32
    place: U64
    size: U64
    """The number of leaves in the Merkle tree, or 0 if `stream` is only a part of its leaf and cannot be proven."""
    path: tuple[Bytes32, ...]


class _Point(NamedTuple):
    """A sample on its way into an Observation."""

    time_ms: int
    value: float | None
    sequence: int | None
    minute: int
    """The index of its `ProvenMinute`."""


def proven_minutes(minute: GatewayMinute) -> Iterator[ProvenMinute]:
    """Yield the samples of each stream that is still in a collector's batch, with their Merkle proof."""
    hashes = minute.hashes
    tree = merkle.Tree(hashes)
    for place, stream in minute.streams:
        salt = Bytes32(stream_salt(minute.salt, place))
        is_whole = leaf_of(salt, stream) == hashes[place]
        size, path = (tree.size, tuple(map(Bytes32, tree.path(place)))) if is_whole else (0, ())
        yield ProvenMinute(minute.anchor.gateway, minute.number, stream, salt, place, size, path)


def observations(minutes: Mapping[str, Iterable[ProvenMinute]], key: bytes = b"") -> Iterator[bytes]:
    """Yield FHIR Observations, each as one line of JSON, for batches of samples that are keyed by FHIR patient id.

    The ids of received Observations are hashes of their content. Pass a secret `key` of up to 64 bytes, always the same
    one, so that nobody can guess the content from an id.
    """
    for patient, proven in minutes.items():
        streams: dict[tuple[str, str, str, SampleDetails | None], list[ProvenMinute]] = {}
        finals: set[str] = set()
        for one in proven:
            if one.stream.observation:
                yield as_json(_received_observation(patient, one, key, finals))
            else:
                kind = one.stream.device, one.stream.code, one.stream.unit, one.stream.details
                streams.setdefault(kind, []).append(one)
        for alike in streams.values():
            yield from map(as_json, _stream_observations(patient, alike))


def _stream_observations(patient: str, minutes: Sequence[ProvenMinute]) -> Iterator[dict[str, Any]]:
    """Yield the Observations for minutes that have the same device, code, unit and details."""
    stream = minutes[0].stream
    details = stream.details or SampleDetails()
    points = [_Point(*reading, number) for number, one in enumerate(minutes) for reading in one.stream.readings]
    points.sort(key=lambda point: point.time_ms)
    runs = [[point] for point in points] if details.comparator else list(_runs(points))  # SampledData has no comparator
    copies: Counter[int] = Counter()
    for run in runs:
        sources = sorted({point.minute for point in run})
        copies.update(sources)
        proofs = [_proof(minutes[one]) for one in sources if minutes[one].size and copies[one] <= _PROOF_COPIES_MAX]
        name = encode((patient, *run[0][:3]))
        yield {
            "resourceType": "Observation",
            "id": blake2b(name, key=minutes[run[0].minute].salt, digest_size=16).hexdigest(),
            **({"extension": proofs} if proofs else {}),
            "status": details.status,
            "category": _CATEGORY,
            "code": {"coding": [_coding(stream.code, details.system)]},
            "subject": {"reference": f"Patient/{patient}"},
            "device": {"identifier": {"value": stream.device}},
            **(_sampled_data(run, stream.unit) if len(run) > 1 else _single_value(run[0], stream.unit, details)),
            **({"note": [{"text": f"{name}: {text}"} for name, text in details.notes]} if details.notes else {}),
        }


def _runs(points: Sequence[_Point]) -> Iterator[Sequence[_Point]]:
    """Cut points, sorted by time, into evenly spaced runs and single points."""
    start = 0
    while start < len(points):
        end, first_ms = start + 1, points[start].time_ms
        period_ms = points[end].time_ms - first_ms if end < len(points) else 0
        while (
            period_ms
            and end < min(len(points), start + _RUN_SAMPLES_MAX)
            and points[end].time_ms - points[end - 1].time_ms == period_ms
            and points[end].time_ms // HOUR_MS == first_ms // HOUR_MS
        ):
            end += 1
        if end == start + 2 and period_ms >= MINUTE_MS:  # Two spot checks are not a series.
            end -= 1
        yield points[start:end]
        start = end


def _single_value(point: _Point, unit: str, details: SampleDetails) -> dict[str, Any]:
    time = {"effectiveDateTime": _instant(point.time_ms)}
    if point.value is None:
        return {**time, "dataAbsentReason": _ABSENT}
    comparator = {"comparator": details.comparator} if details.comparator else {}
    return {**time, "valueQuantity": {"value": Decimal(_decimal(point.value)), **comparator, **_unit(unit)}}


def _sampled_data(run: Sequence[_Point], unit: str) -> dict[str, Any]:
    words = {value: "E" if value is None else _decimal(value) for value in {point.value for point in run}}
    return {
        "effectivePeriod": {"start": _instant(run[0].time_ms), "end": _instant(run[-1].time_ms)},
        "valueSampledData": {
            "origin": {"value": 0, **_unit(unit)},
            "period": run[1].time_ms - run[0].time_ms,
            "dimensions": 1,
            "data": " ".join(words[point.value] for point in run),
        },
    }


def _decimal(value: float) -> str:
    return str(int(value)) if value == int(value) else repr(value)


def _unit(unit: str) -> dict[str, str]:
    if unit in UCUM_UNITS:
        return {"unit": unit, "system": UCUM, "code": unit}
    return {"unit": unit} if unit.strip() else {}


def _coding(code: str, system: str) -> dict[str, str]:
    """Return a Coding. Without a stated system, only a code that has LOINC's form is called LOINC."""
    system = system or (LOINC if _LOINC_CODE.fullmatch(code) else "")
    return {"system": system, "code": code} if system else {"code": code}


def _instant(time_ms: int) -> str:
    return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _received_observation(patient: str, minute: ProvenMinute, key: bytes, finals: set[str]) -> dict[str, Any]:
    """Return an Observation that a monitor sent, as a record of this patient.

    `finals` collects the identities of final Observations. A second final one is another measurement and not a
    correction, unless its sender numbers versions.
    """
    received: dict[str, Any] = parse_exactly(minute.stream.observation)
    identity = canonical_json([patient, minute.stream.device, *_identity(received)])
    if received["status"] == "final" and not {"versionId", "lastUpdated"} & received.get("meta", {}).keys():
        identity += minute.stream.observation if identity in finals else ""
        finals.add(identity)
    filed = {"resourceType": "Observation", "category": _CATEGORY, **received}
    filed["id"] = blake2b(identity.encode(), key=key, digest_size=16).hexdigest()
    filed["extension"] = [*received.get("extension", ()), _proof(minute)]
    if "id" in received:
        filed["identifier"] = [*received.get("identifier", ()), {"system": SOURCE_ID, "value": received["id"]}]
    names_patient = minute.stream.details is not None and minute.stream.details.subject
    filed["subject"] = {**(received["subject"] if names_patient else {}), "reference": f"Patient/{patient}"}
    # More readers understand a dateTime than an instant or a Timing with one event, and it says the same.
    if "effectiveTiming" in filed:
        (filed["effectiveDateTime"],) = filed.pop("effectiveTiming")["event"]
    for prefix in ("", "_"):
        if f"{prefix}effectiveInstant" in filed:
            filed[f"{prefix}effectiveDateTime"] = filed.pop(f"{prefix}effectiveInstant")
    return filed


def _identity(received: Mapping[str, Any]) -> list[Any]:
    """Return what stays the same when a sender corrects or withdraws an Observation, so that it becomes a new version.

    An id alone is not enough, because some monitors give the same id to everything they send. Without an id or an
    identifier, only the status may differ.
    """
    name = received.get("id") or received.get("identifier")
    content = {element: value for element, value in received.items() if element not in ("status", "meta", "issued")}
    return [coding_of(received), start_of(received), name or content]


def _proof(minute: ProvenMinute) -> dict[str, str]:
    return {"url": EXACT, "valueBase64Binary": base64.b64encode(encode(minute)).decode()}


def minutes_in(observation: object) -> Iterator[bytes]:
    """Yield the encoded samples and proofs (`ProvenMinute`) that an Observation in a patient's record carries.

    Raises InvalidInput if one of them is damaged.
    """
    if not isinstance(observation, dict):
        return
    try:
        for part in (observation, *observation.get("component", ())):  # Release 0.2.0 put them on components.
            for extension in part.get("extension", ()):
                if extension.get("url") == EXACT:
                    yield encode(decode_any_release(ProvenMinute, base64.b64decode(extension["valueBase64Binary"])))
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise InvalidInput("the record's proof extension is damaged; open the record again") from error

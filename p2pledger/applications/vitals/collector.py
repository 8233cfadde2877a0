"""Group incoming samples into the units that are anchored, and count what was wrong with them.

A stream is one code from one device. Its samples are cut into a `StreamMinute` for each minute of the clock, and again
wherever their unit or details differ, so that each sample keeps what it said. An Observation is a `StreamMinute` of its
own. These faults are counted:

    repeated     exactly the same sample again: kept once
    conflicting  another value for the same time: both are kept
    missing      sequence numbers or times that were skipped
    late         from a minute that was already closed: anchored with the current one
    clock        far from the gateway's own clock: kept
    reordered    older than the sample before it: sorted into place

A repetition is recognised within its own anchor and the next one; after that it counts as late. This module does
no I/O, and the caller supplies the time.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import accumulate, groupby, pairwise
from operator import itemgetter
from typing import TypeAlias

from msgspec.structs import replace

from p2pledger.applications.vitals.samples import Sample, SampleDetails
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Millis

MINUTE_MS = 60_000
GAP = 2.5
"""A sample counts as missing when the interval between two samples exceeds the usual one by this factor."""
CLOCK_MS_MAX = 30_000
LATE_MS = 5_000
"""How long after its batch was closed a sample may still arrive without counting as late."""
FAULTS = ("repeated", "missing", "late", "clock", "reordered", "conflicting")
STREAMS_MAX = 50_000
"""The most sample streams that are watched for gaps and silence from one batch to the next.

Samples of further streams are still kept.
"""
MISSING_MAX = 2**32
"""The most missing samples that one stream reports per batch.

The limit keeps a faulty sequence counter from overflowing the total in `VitalsAnchor`.
"""
INTERVAL_CHANGES_MAX = 32
"""How often a stream's sampling interval may change before its batch of samples is split.

Each evenly spaced run becomes an Observation that carries a copy of its whole batch as proof. Without the split, the
records of an irregular stream would grow with the square of its rate.
"""
_SHARED_SCALE_MAX = 9
"""Values with up to this many decimals fit into 64 bits at a common scale, given `samples.VALUE_MAX`."""

StreamName: TypeAlias = tuple[str, str]
"""The name of a stream of samples: the device, and the code of what it measures."""
Reading: TypeAlias = tuple[int, float | None, int | None]
"""A sample's time in milliseconds since 1970, its value, and its sequence number."""
_Kind: TypeAlias = tuple[str, SampleDetails | None]
"""A unit and details, which all samples of a `StreamMinute` share."""


class StreamMinute(Record, frozen=True):
    """The samples of one stream within one minute: a leaf of the Merkle tree whose root goes on the chain."""

    device: str
    code: str
    unit: str
    start_ms: Millis
    distances: tuple[U64, ...]
    """The milliseconds from each sample to the next."""
    scale: U64
    """The number of decimals in `values`: with a scale of 1, the value 365 means 36.5."""
    values: tuple[int | None, ...]
    repeated: U64 = 0
    missing: U64 = 0
    late: U64 = 0
    clock: U64 = 0
    reordered: U64 = 0
    # Release 0.2.0 had only the fields above; see `minutes.leaf_of`.
    conflicting: U64 = 0
    sequences: tuple[int, ...] = ()
    """The first sequence number, then the difference to each next one. Empty if the device does not count."""
    details: SampleDetails | None = None
    observation: str = ""
    """The Observation as it was received, if the samples came in one. `values` then lists only its first result."""

    @property
    def faults(self) -> str:
        """The fault counts as text for people, or "" if there were none."""
        return ", ".join(f"{name}: {getattr(self, name)}" for name in FAULTS if getattr(self, name))

    @property
    def readings(self) -> list[Reading]:
        """All samples in order of time, including those without a value."""
        times, divisor = accumulate(self.distances, initial=self.start_ms), 10**self.scale
        values = [None if value is None else value / divisor for value in self.values]
        sequences = accumulate(self.sequences) if self.sequences else [None] * len(values)
        return list(zip(times, values, sequences, strict=True))

    @property
    def samples(self) -> list[tuple[int, float]]:
        """The samples that have a value, as pairs of milliseconds since 1970 and value, in order of time."""
        return [(time, value) for time, value, _ in self.readings if value is not None]

    @property
    def end_ms(self) -> int:
        """The time of the last sample."""
        return self.start_ms + sum(self.distances)


def minute_of(name: StreamName, unit: str, samples: Mapping[int, float], counts: tuple[int, ...] = ()) -> StreamMinute:
    """Pack one or more values, keyed by time, into a `StreamMinute`.

    `counts` has the fault counts in the order of `FAULTS`. Raises InvalidInput if the values differ so much in
    precision that they have no common scale.
    """
    minute = packed(name, unit, [(time, value, None) for time, value in sorted(samples.items())])
    if any(abs(value or 0) >= 2**63 for value in minute.values):
        raise InvalidInput("these values have too many decimals to be stored together; round them")
    return replace(minute, **dict(zip(FAULTS, counts, strict=False)))


def packed(
    name: StreamName, unit: str, readings: Sequence[Reading], details: SampleDetails | None = None
) -> StreamMinute:
    """Pack one or more readings, sorted by time, into a `StreamMinute` without rounding any value."""
    times, values, sequences = zip(*readings, strict=True)
    distinct = {value for value in values if value is not None}
    scale = max(map(_decimals, distinct), default=0)
    scaled = {value: int(Decimal(repr(value)).scaleb(scale)) for value in distinct}
    return StreamMinute(
        *name,
        unit,
        Millis(times[0]),
        _differences(times),
        scale,
        tuple(map(scaled.get, values)),
        sequences=() if sequences[0] is None else _differences((0, *sequences)),
        details=details,
    )


def _differences(numbers: Iterable[int]) -> tuple[int, ...]:
    return tuple(after - before for before, after in pairwise(numbers))


def _decimals(value: float | None) -> int:
    """Count the decimals of the shortest text that reads back as this value."""
    return 0 if value is None or value == int(value) else -int(Decimal(repr(value)).as_tuple().exponent)


def _split(readings: Iterable[Reading]) -> Iterator[list[Reading]]:
    """Cut the readings of one kind into lists that each fit a `StreamMinute`, in order of time."""
    for _, of_minute in groupby(sorted(readings, key=itemgetter(0)), key=lambda one: one[0] // MINUTE_MS):
        groups: dict[tuple[int, bool], list[Reading]] = {}
        for one in of_minute:
            # A value with more decimals than _SHARED_SCALE_MAX fits into 64 bits only at its own scale.
            is_long = one[1] is not None and round(one[1], _SHARED_SCALE_MAX) != one[1]
            groups.setdefault((_decimals(one[1]) if is_long else 0, one[2] is None), []).append(one)
        for group in groups.values():
            yield from _split_irregular(group)


def _split_irregular(readings: list[Reading]) -> Iterator[list[Reading]]:
    start = changes = 0
    for number, (before, after) in enumerate(pairwise(_differences(one[0] for one in readings)), start=2):
        changes += before != after
        if changes > INTERVAL_CHANGES_MAX:
            yield readings[start:number]
            start, changes = number, 0
    yield readings[start:]


def arrivals(samples: Iterable[Sample]) -> Iterator[list[Sample]]:
    """Group samples by the message that they arrived in: a single sample, or all samples of one Observation."""
    group: list[Sample] = []
    for one in samples:
        if group and not (one.observation and one.observation is group[0].observation):
            yield group
            group = []
        group.append(one)
    if group:
        yield group


@dataclass(slots=True)
class _Gap:
    """The number of samples that are missing between two times."""

    after_ms: int
    before_ms: int
    missing: int


@dataclass(slots=True)
class _Received:
    """What one stream has sent between two anchors."""

    readings: dict[_Kind, dict[Reading, None]] = field(default_factory=dict)
    """Dictionaries serve as sets that remember the order of arrival."""
    observations: dict[str, StreamMinute] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.readings or self.observations)

    def has(self, one: Sample) -> bool:
        if one.observation:
            return one.observation in self.observations
        readings = self.readings.get((one.unit, one.details), ())
        # Minutes that release 0.2.0 closed have no sequence numbers.
        return (one.time_ms, one.value, one.sequence) in readings or (one.time_ms, one.value, None) in readings


@dataclass(slots=True)
class _Stream:
    """The state of one stream."""

    period_ms: float = 0.0
    """The usual interval between its samples, or 0 until that is known."""
    newest: Sample | None = None
    """The sample with the latest time."""
    previous_ms: int = 0
    """The time of the sample that arrived last."""
    heard_ms: int = 0
    """When a sample last arrived, by the gateway's clock."""
    received: _Received = field(default_factory=_Received)
    gaps: list[_Gap] = field(default_factory=list)
    faults: Counter[tuple[int, str]] = field(default_factory=Counter)
    """Counts by minute of the clock and name of the fault."""

    def count(self, fault: str, time_ms: int, number: int = 1) -> None:
        self.faults[time_ms // MINUTE_MS, fault] += number


class Collector:
    """The vital sign samples that have been received since the last batch was closed."""

    def __init__(self, closed: Iterable[StreamMinute] = ()) -> None:
        """Start collecting. `closed` holds the streams of the last anchor, so that repetitions are recognised."""
        self._closed: dict[StreamName, _Received] = {}
        for one in closed:
            received = self._closed.setdefault((one.device, one.code), _Received())
            if one.observation:
                received.observations[one.observation] = one
            else:
                received.readings.setdefault((one.unit, one.details), {}).update(dict.fromkeys(one.readings))
        self._streams: dict[StreamName, _Stream] = {}
        self._closed_ms = 0
        self.repeated = 0
        """The number of repeated samples so far, over all streams and minutes."""
        self.refused = 0
        """Always 0, because no sample is refused here any more. Kept for programs that read it."""

    def add(self, samples: Iterable[Sample], now_ms: int) -> None:
        """Collect samples in the order in which they arrived."""
        for group in arrivals(samples):
            first = group[0]
            name = first.device, first.code
            stream = self._streams.get(name) or self._streams.setdefault(name, _Stream())
            stream.heard_ms, closed = now_ms, self._closed.get(name)
            if stream.received.has(first) or (closed is not None and closed.has(first)):
                stream.count("repeated", first.time_ms, len(group))
                self.repeated += len(group)
            elif first.observation:
                self._add_observation(stream, group, now_ms)
            else:
                self._count_faults(stream, group, now_ms)
                readings = stream.received.readings.setdefault((first.unit, first.details), {})
                readings[first.time_ms, first.value, first.sequence] = None

    def _add_observation(self, stream: _Stream, samples: list[Sample], now_ms: int) -> None:
        first = samples[0]
        series = [one for one in samples if (one.code, one.unit) == (first.code, first.unit)]
        series.sort(key=lambda one: one.time_ms)
        self._count_faults(stream, series, now_ms)
        # Rounding loses nothing here, because the Observation is kept too.
        readings = [(one.time_ms, one.value and round(one.value, _SHARED_SCALE_MAX), None) for one in series]
        minute = packed((first.device, first.code), first.unit, readings, first.details)
        stream.received.observations[first.observation] = replace(minute, observation=first.observation)

    def _count_faults(self, stream: _Stream, samples: Sequence[Sample], now_ms: int) -> None:
        """Count the faults of samples that arrived together, sorted by time."""
        first_ms, last_ms = samples[0].time_ms, samples[-1].time_ms
        if last_ms <= self._closed_ms - LATE_MS:
            stream.count("late", first_ms, len(samples))
        if not first_ms - CLOCK_MS_MAX <= now_ms <= last_ms + CLOCK_MS_MAX:
            stream.count("clock", first_ms, len(samples))
        if first_ms < stream.previous_ms:
            stream.count("reordered", first_ms)
        stream.previous_ms = last_ms
        for one in samples:
            newest = stream.newest
            if newest is None or one.time_ms > newest.time_ms or _follows_at_once(one, newest):
                self._note_gap(stream, one)
                stream.newest = one
            else:
                self._fill_gap(stream.gaps, one.time_ms)

    def _note_gap(self, stream: _Stream, one: Sample) -> None:
        newest = stream.newest
        if newest is None:
            return
        distance = one.time_ms - newest.time_ms
        if newest.sequence is not None and one.sequence is not None:
            if one.sequence > newest.sequence + 1:
                stream.gaps.append(_Gap(newest.time_ms, one.time_ms, one.sequence - newest.sequence - 1))
        elif stream.period_ms and distance > GAP * stream.period_ms:
            stream.gaps.append(_Gap(newest.time_ms, one.time_ms, round(distance / stream.period_ms) - 1))
            return  # A gap says nothing about the usual interval.
        stream.period_ms = distance if not stream.period_ms else 0.9 * stream.period_ms + 0.1 * distance

    def _fill_gap(self, gaps: list[_Gap], time_ms: int) -> None:
        """Take a sample that arrived out of order off the count of missing ones."""
        place = bisect_left(gaps, time_ms, key=lambda gap: gap.before_ms)
        if place < len(gaps) and gaps[place].after_ms < time_ms and gaps[place].missing:
            gaps[place].missing -= 1

    def close(self, now_ms: int) -> list[StreamMinute]:
        """Close the current batch: return the samples received since the last call, sorted by device, code and time."""
        minutes, closed = [], {}
        for number, (name, stream) in enumerate(sorted(self._streams.items())):
            if stream.received:
                minutes += _minutes_of(name, stream)
                closed[name] = stream.received
                stream.received, stream.gaps, stream.faults = _Received(), [], Counter()
            if number >= STREAMS_MAX:
                del self._streams[name]
        self._closed, self._closed_ms = closed or self._closed, now_ms
        return minutes

    def fell_silent(self, now_ms: int) -> list[StreamName]:
        """Return the streams that have sent nothing for a minute, and forget them so that each is reported once."""
        silent = [name for name, stream in sorted(self._streams.items()) if now_ms - stream.heard_ms > MINUTE_MS]
        for name in silent:
            if not self._streams[name].received:
                del self._streams[name]
        return silent


def _follows_at_once(one: Sample, newest: Sample) -> bool:
    """Check whether a sample has the same time as the newest one, but a later sequence number."""
    if one.sequence is None or newest.sequence is None:
        return False
    return one.time_ms == newest.time_ms and one.sequence > newest.sequence


def _minutes_of(name: StreamName, stream: _Stream) -> list[StreamMinute]:
    """Pack what a stream has received, and record each fault in the minute in which it occurred."""
    minutes = list(stream.received.observations.values())
    for (unit, details), readings in stream.received.readings.items():
        minutes += [packed(name, unit, some, details) for some in _split(readings)]
        values_at = Counter(time for time, _ in {(time, value) for time, value, _ in readings})
        for time, number in values_at.items():
            if number > 1:
                stream.count("conflicting", time, number - 1)
    for gap in stream.gaps:
        stream.count("missing", gap.before_ms, gap.missing)
    minutes.sort(key=lambda one: one.start_ms)
    for (minute, fault), number in stream.faults.items():
        place = min(len(minutes) - 1, bisect_left(minutes, minute * MINUTE_MS, key=lambda one: one.start_ms))
        total = min(MISSING_MAX, getattr(minutes[place], fault) + number)
        minutes[place] = replace(minutes[place], **{fault: total})
    return minutes

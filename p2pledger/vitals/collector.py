"""Samples on their way into minutes, and what is wrong with them.

    repeated   the same number, or the same time, again: dropped     missing   numbers or times that were passed over
    late       of a minute that is closed: kept in the present one   clock     far from the gateway's own clock: kept
    reordered  older than the one before it: put in its place

A repetition is dropped in its own minute and the next; after that it counts as late.

Pure: whoever calls says what time it is.
"""

from bisect import bisect_left
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import TypeAlias

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Millis
from p2pledger.vitals.samples import Sample

MINUTE_MS = 60_000
GAP = 2.5
"""Times the usual distance between two samples: then one is missing."""
CLOCK_MS_MAX = 30_000
LATE_MS = 5_000
"""After a minute was closed: so long a sample may be on its way."""
FAULTS = ("repeated", "missing", "late", "clock", "reordered")
STREAMS_MAX = 50_000
MISSING_MAX = 2**32
"""Of one stream in a minute: a device that counts wildly has no more, so that a gateway's sum has 64 bits."""

StreamName: TypeAlias = tuple[str, str]
"""Device and code."""


class StreamMinute(Record, frozen=True):
    """What one stream has said between two anchors."""

    device: str
    code: str
    unit: str
    start_ms: Millis
    distances: tuple[U64, ...]
    """Milliseconds from each sample to the next."""
    scale: U64
    """Digits after the point that each value has lost: 365 with one is 36.5."""
    values: tuple[int, ...]
    repeated: U64 = 0
    missing: U64 = 0
    late: U64 = 0
    clock: U64 = 0
    reordered: U64 = 0

    @property
    def faults(self) -> str:
        """What was wrong, for people; empty where nothing was."""
        return ", ".join(f"{name}: {getattr(self, name)}" for name in FAULTS if getattr(self, name))

    @property
    def samples(self) -> list[tuple[int, float]]:
        """(milliseconds since 1970, value), in their order."""
        times = accumulate(self.distances, initial=self.start_ms)
        return [(time, value / 10**self.scale) for time, value in zip(times, self.values, strict=True)]

    @property
    def end_ms(self) -> int:
        """When the last sample was taken."""
        return self.start_ms + sum(self.distances)


def minute_of(name: StreamName, unit: str, samples: Mapping[int, float], counts: tuple[int, ...] = ()) -> StreamMinute:
    """Samples by time, at least one, in their short form."""
    times = sorted(samples)
    scale = max(map(_digits, samples.values()))
    values = tuple(round(samples[time] * 10**scale) for time in times)
    distances = tuple(after - before for before, after in pairwise(times))
    return StreamMinute(*name, unit, Millis(times[0]), distances, scale, values, *counts)


def _digits(value: float) -> int:
    """After the point, nine at most: no monitor measures more."""
    return 0 if float(value).is_integer() else min(9, len(f"{value:.9f}".rstrip("0").partition(".")[2]))


@dataclass(slots=True)
class _Gap:
    """So many samples are missing between two times."""

    after_ms: int
    before_ms: int
    missing: int


@dataclass(slots=True)
class _Stream:
    """Where a stream stands."""

    unit: str
    period_ms: float = 0.0
    """The usual distance of its samples; 0: not known yet."""
    newest: Sample | None = None
    """By its time."""
    previous: Sample | None = None
    """By its arrival."""
    heard_ms: int = 0
    """When a sample came, by the gateway's clock."""
    samples: dict[int, float] = field(default_factory=dict)
    repeated: int = 0
    gaps: list[_Gap] = field(default_factory=list)
    late: int = 0
    clock: int = 0
    reordered: int = 0


def _times(streams: Iterable[StreamMinute]) -> dict[StreamName, Container[int]]:
    return {(one.device, one.code): set(accumulate(one.distances, initial=one.start_ms)) for one in streams}


class Collector:
    """All streams of a gateway since its last anchor."""

    def __init__(self, closed: Iterable[StreamMinute] = ()) -> None:
        """`closed`: the minute before."""
        self._closed = _times(closed)
        self._streams: dict[StreamName, _Stream] = {}
        self._closed_ms = 0
        self.repeated = 0
        """Samples that were dropped as such, of all streams and minutes."""
        self.refused = 0
        """Samples of more streams than a gateway has."""

    def add(self, samples: Iterable[Sample], now_ms: int) -> None:
        """Take samples in, in the order in which they came."""
        for one in samples:
            stream = self._streams.get((one.device, one.code))
            if stream is None:
                if len(self._streams) >= STREAMS_MAX:
                    self.refused += 1
                    continue
                stream = self._streams[one.device, one.code] = _Stream(one.unit)
            self._add(stream, one, now_ms)

    def _add(self, stream: _Stream, one: Sample, now_ms: int) -> None:
        stream.heard_ms, previous = now_ms, stream.previous
        is_known = one.time_ms in stream.samples or one.time_ms in self._closed.get((one.device, one.code), ())
        if is_known or (previous is not None and one.sequence is not None and one.sequence == previous.sequence):
            stream.repeated += 1
            self.repeated += 1
            return
        if one.time_ms <= self._closed_ms - LATE_MS:
            stream.late += 1
        if abs(one.time_ms - now_ms) > CLOCK_MS_MAX:
            stream.clock += 1
        if previous is not None and one.time_ms < previous.time_ms:
            stream.reordered += 1
        if stream.newest is None or one.time_ms > stream.newest.time_ms:
            self._note_gap(stream, one)
            stream.newest = one
        else:
            self._fill_gap(stream.gaps, one.time_ms)
        stream.previous = one
        stream.samples[one.time_ms] = one.value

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
            return  # says nothing of the usual distance
        stream.period_ms = distance if not stream.period_ms else 0.9 * stream.period_ms + 0.1 * distance

    def _fill_gap(self, gaps: list[_Gap], time_ms: int) -> None:
        """A sample that was only overtaken is not missing."""
        place = bisect_left(gaps, time_ms, key=lambda gap: gap.before_ms)
        if place < len(gaps) and gaps[place].after_ms < time_ms and gaps[place].missing:
            gaps[place].missing -= 1

    def close(self, now_ms: int) -> list[StreamMinute]:
        """What has come since the last time, by stream; streams that said nothing are not in it."""
        found = []
        for (device, code), stream in sorted(self._streams.items()):
            if stream.samples:
                missing = min(MISSING_MAX, sum(gap.missing for gap in stream.gaps))
                counts = (stream.repeated, missing, stream.late, stream.clock, stream.reordered)
                found.append(minute_of((device, code), stream.unit, stream.samples, counts))
                stream.samples, stream.gaps = {}, []
                stream.repeated = stream.late = stream.clock = stream.reordered = 0
        if found:
            self._closed = _times(found)
        self._closed_ms = now_ms
        return found

    def fell_silent(self, now_ms: int) -> list[StreamName]:
        """Streams that have said nothing for a minute, each once: a sensor that fell off, or a network that did."""
        found = [name for name, stream in sorted(self._streams.items()) if now_ms - stream.heard_ms > MINUTE_MS]
        for name in found:
            if not self._streams[name].samples:
                del self._streams[name]
        return found

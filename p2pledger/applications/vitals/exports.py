"""Turn the files that monitors have exported into batches of samples, ready to be committed on the chain.

All files are read before anything is stored, so a file that is refused leaves nothing behind. Meanwhile the samples are
held in their packed form, which takes a few bytes each.
"""

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from p2pledger.applications.vitals.collector import CLOCK_MS_MAX, Collector, StreamMinute, StreamName
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.samples import Sample, read_file
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput

ANCHOR_WEIGHT_MAX = 250_000
"""The most samples of an export that go into one batch, which bounds the memory needed to process the batch."""
_CHARACTERS_PER_SAMPLE = 50
_stream_decoder = msgspec.msgpack.Decoder(list[StreamMinute])


@dataclass(slots=True)
class ExportSummary:
    """A summary of the samples that monitors' export files contained."""

    samples: int = 0
    streams: set[StreamName] = field(default_factory=set)
    faults: Counter[str] = field(default_factory=Counter)
    """Counts of the faults `missing`, `repeated`, `reordered` and `conflicting`."""
    without_value: int = 0
    in_future: int = 0
    notes: set[str] = field(default_factory=set)
    """The names of the CSV columns or JSON members that were not interpreted, and were kept as notes."""
    known_files: list[str] = field(default_factory=list)
    """The files that were skipped because the same bytes had been imported before."""


def weight_of(samples: int, observation: str) -> int:
    """Estimate the memory that samples and their Observation need, in units of one sample."""
    return samples + len(observation) // _CHARACTERS_PER_SAMPLE


def take_exports(folder: GatewayFolder, paths: Sequence[Path], now_ms: int, *, again: bool = False) -> ExportSummary:
    """Import monitors' export files, and store their samples as completed batches.

    Files that were imported before are skipped unless `again` is set. Raises InvalidInput naming the file and the line,
    and ConfigError while another process is collecting samples.
    """
    summary, digests = ExportSummary(), list[bytes]()
    with folder.taking() as collector:
        groups = (group for path in paths for group in _read(path, folder, digests, summary, again))
        anchors = []
        for streams in _in_anchors(groups, collector):
            _add_up(summary, streams, now_ms)
            anchors.append(encode(streams))
        summary.faults["repeated"] += collector.repeated
        for data in anchors:
            folder.close(_stream_decoder.decode(data), now_ms)
        folder.remember_exports(digests)
    return summary


def _read(
    path: Path, folder: GatewayFolder, digests: list[bytes], summary: ExportSummary, again: bool
) -> Iterator[list[Sample]]:
    """Yield the samples of one file unless it is known, and add its digest to `digests`."""
    before = summary.samples
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").digest()
            is_known = digest in digests or (not again and folder.has_export(digest))
            file.seek(0)
            for samples in read_file(file, path.name):
                summary.samples += len(samples)
                if not is_known:
                    yield samples
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    if summary.samples == before:
        raise InvalidInput(f"there is no sample in {path.name}")
    if is_known:
        summary.known_files.append(path.name)
        summary.faults["repeated"] += summary.samples - before
    digests.append(digest)


def _in_anchors(groups: Iterator[list[Sample]], collector: Collector) -> Iterator[list[StreamMinute]]:
    """Collect samples, and yield the streams of one anchor at a time."""
    weight = 0
    for samples in groups:
        collector.add(samples, samples[0].time_ms)  # An export is never late, and its clock cannot be checked.
        weight += weight_of(len(samples), samples[0].observation)
        if weight >= ANCHOR_WEIGHT_MAX:
            weight = 0
            yield from filter(None, [collector.close(0)])
    yield from filter(None, [collector.close(0)])


def _add_up(summary: ExportSummary, streams: Sequence[StreamMinute], now_ms: int) -> None:
    for one in streams:
        summary.streams.add((one.device, one.code))
        summary.faults.update(missing=one.missing, reordered=one.reordered, conflicting=one.conflicting)
        summary.without_value += one.values.count(None)
        if one.start_ms > now_ms + CLOCK_MS_MAX:
            summary.in_future += len(one.values)
        if one.details is not None:
            summary.notes.update(name for name, _ in one.details.notes)

"""Turn committed batches of samples into FHIR Observations, and delete the batches once they are in
patients' records.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from p2pledger.applications.vitals.beds import Stay, Unfiled, assign
from p2pledger.applications.vitals.collector import StreamMinute
from p2pledger.applications.vitals.exports import ANCHOR_WEIGHT_MAX, weight_of
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.observations import ProvenMinute, observations, proven_minutes

_HELD_WEIGHT_MAX = 16 * ANCHOR_WEIGHT_MAX
"""How much is held in memory to be joined into runs: an hour of 1,000 streams at one sample a second."""


class VitalsFiling:
    """One run of `vitals file`, over the batches of samples that were committed on the chain when it began."""

    def __init__(self, folder: GatewayFolder, stays: Sequence[Stay]) -> None:
        self._folder, self._stays = folder, stays
        self._numbers = sorted(set(folder.minutes()) & set(folder.proven()))
        self.unfiled: Counter[tuple[Unfiled, str]] = Counter()
        """The number of samples that stay with the gateway, by reason and device."""
        self.unprovable = 0
        """The number of samples that are filed without a proof, because the proof would reveal somebody else's."""

    def observations(self, key: bytes) -> Iterator[bytes]:
        """Yield the Observations to ingest, and count the samples that cannot go into any patient's record.

        `key` is the secret from which the ids of received Observations are derived.
        """
        held: dict[str, list[ProvenMinute]] = {}
        weight = 0
        for number in self._numbers:
            for whole in proven_minutes(self._folder.minute(number)):
                for patient, share in self._shares(whole):
                    held.setdefault(patient, []).append(share)
                    weight += weight_of(len(share.stream.values), share.stream.observation) + len(share.path)
            if weight > _HELD_WEIGHT_MAX:
                yield from observations(held, key)
                held, weight = {}, 0
        yield from observations(held, key)

    def _shares(self, whole: ProvenMinute) -> Iterator[tuple[str, ProvenMinute]]:
        for owner, stream in assign(whole.stream, self._stays).items():
            if isinstance(owner, Unfiled):
                self.unfiled[owner, stream.device] += len(stream.values)
            elif stream is whole.stream and whole.size:
                yield owner, whole
            else:
                self.unprovable += len(stream.values)
                yield owner, replace(whole, stream=stream, size=0, path=())

    def remove_filed(self) -> None:
        """Delete the collector's copy of the samples that are in records now, so that erasing a record
        leaves no copy.
        """
        for number in self._numbers:
            minute = self._folder.minute(number)
            left = tuple((place, rest) for place, stream in minute.streams for rest in self._unfiled_part(stream))
            if not left:
                self._folder.drop(number)
            elif left != minute.streams:
                self._folder.keep(replace(minute, streams=left))

    def _unfiled_part(self, stream: StreamMinute) -> list[StreamMinute]:
        shares = assign(stream, self._stays)
        rest = [share for owner, share in shares.items() if isinstance(owner, Unfiled)]
        return [stream] if len(rest) == len(shares) else rest


@contextmanager
def records_to_file(
    folder: GatewayFolder, stays: Sequence[Stay], key: bytes
) -> Iterator[tuple[VitalsFiling, Path | None]]:
    """Provide a file of Observations for the caller to ingest, or None if there are none.

    Their samples are removed from the folder afterwards, unless the caller raises.
    """
    with folder.filing() as scratch:
        filing, records = VitalsFiling(folder, stays), scratch / "Observation.ndjson"
        with records.open("wb") as output:
            output.writelines(line + b"\n" for line in filing.observations(key))
        if not records.stat().st_size:
            yield filing, None
            return
        yield filing, records
        filing.remove_filed()

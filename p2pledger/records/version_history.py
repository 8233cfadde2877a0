"""Work out from a chart's manifests which records are versions of one another."""

from collections.abc import Collection, Iterable
from itertools import pairwise

from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.manifest import Manifest, ManifestEntry


class Lineage:
    """The version history of one patient's records at one custodian."""

    def __init__(self, chart: Iterable[Manifest]) -> None:
        self._earlier: dict[tuple[bytes, int], RecordRef] = {}
        self._later: dict[tuple[bytes, int], RecordRef] = {}
        self.originals: dict[RecordRef, RecordRef] = {}
        """For each reduced copy of a stay, the version that it was made from."""
        batches, gaps = set[bytes](), list[tuple[RecordRef, ...]]()
        for manifest in chart:
            batches.add(manifest.batch_id)
            visits = (entry for entry in manifest.entries if entry.resource_type == "Encounter")
            self.originals |= {manifest.ref(one.index): ref for one in visits if (ref := one.original)}
            for index, earlier in (revisions := manifest.revisions).items():
                self._link(earlier, manifest.ref(index))
            if revisions:
                gaps += ((revisions[index], *lost, manifest.ref(index)) for index, lost in manifest.skipped.items())
        for first, *later in gaps:  # A lost version that has come back takes its place in the history again.
            for pair in pairwise([first, *(one for one in later if one.batch_id in batches)]):
                self._link(*pair)

    def _link(self, earlier: RecordRef, later: RecordRef) -> None:
        self._earlier[later.batch_id, later.index] = earlier
        self._later[earlier.batch_id, earlier.index] = later

    def later(self, ref: RecordRef) -> RecordRef | None:
        """Return a record's next version, or None if it is the latest."""
        return self._later.get((ref.batch_id, ref.index))

    def is_own_latest(self, ref: RecordRef) -> bool:
        """Return whether the patient gets this record: it is a latest version, and no reduced copy."""
        return self.later(ref) is None and ref not in self.originals

    def copies(self, refs: Iterable[RecordRef]) -> list[RecordRef]:
        """Return the reduced copies of these versions."""
        wanted = {*refs}
        return [copy for copy, original in self.originals.items() if original in wanted]

    def number(self, ref: RecordRef) -> int:
        """Return a record's version number, starting from 1."""
        return len(self._up_to(ref))

    def first(self, ref: RecordRef) -> RecordRef:
        """Return a record's first version, which identifies it on the chain."""
        return self._up_to(ref)[0]

    def all_of(self, ref: RecordRef) -> list[RecordRef]:
        """Return all versions of a record, oldest first."""
        found = self._up_to(ref)
        while (later := self.later(found[-1])) is not None:
            found.append(later)
        return found

    def others(self, refs: Collection[RecordRef]) -> list[RecordRef]:
        """Return all other versions of these records, and their reduced copies."""
        found = {(ref.batch_id, ref.index): ref for named in refs for ref in self.all_of(named)}
        found |= {(ref.batch_id, ref.index): ref for ref in self.copies(found.values())}
        return [found[place] for place in sorted(found.keys() - {(ref.batch_id, ref.index) for ref in refs})]

    def _up_to(self, ref: RecordRef) -> list[RecordRef]:
        found = [ref]
        while (earlier := self._earlier.get((found[0].batch_id, found[0].index))) is not None:
            found.insert(0, earlier)
        return found


def last_versions(chart: Iterable[Manifest]) -> list[tuple[Manifest, ManifestEntry]]:
    """Return the latest version of each record in a chart, with its manifest. Reduced copies are left out."""
    found, gone = dict[tuple[bytes, int], tuple[Manifest, ManifestEntry]](), set[tuple[bytes, int]]()
    for manifest in chart:
        gone |= {(ref.batch_id, ref.index) for ref in manifest.superseded}
        found |= {(manifest.batch_id, entry.index): (manifest, entry) for entry in manifest.entries}
    return [one for place, one in found.items() if place not in gone and one[1].original is None]

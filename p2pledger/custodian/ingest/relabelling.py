"""Records that would have other labels if they were taken in today: the tables have changed, or the chart has grown.

Where the chain's rules know versions of records, such a one becomes a new version with the same bytes and the labels of
today. Else its custodian withholds it, so that nobody reads it by a consent for less: without what the vault has of a
record, the shares of its key open nothing.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.ingest.labelling import Judges
from p2pledger.custodian.ingest.spool import OneByOne
from p2pledger.fhir.sensitivity import by_reason, coding_of, covers, plain
from p2pledger.fhir.spans import Extracted
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import (
    Manifest,
    ManifestEntry,
)
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.storage.files import make_folder, put_private, sync_folder

_JUDGED_IN_PASSING_MAX = 20_000
"""Records of a chart that are opened again without being asked for: a matter of seconds."""


@dataclass(frozen=True, slots=True)
class Relabelled:
    """One such record."""

    batch: Manifest
    entry: ManifestEntry
    labels: tuple[str, ...]
    """As they would be today."""

    @property
    def ref(self) -> RecordRef:
        return self.batch.ref(self.entry.index)

    @property
    def is_more_sensitive(self) -> bool:
        """Today; what is not would only lose labels."""
        return not covers(self.entry.labels, by_reason(plain(self.labels)))

    @property
    def joined(self) -> tuple[str, ...]:
        """Those that it has, and those of today."""
        return by_reason({*plain(self.entry.labels), *plain(self.labels)})


def relabelled(
    vault: Vault, pid: bytes, judges: Judges, *, tells_reasons: bool = False, also_less: bool = False
) -> Iterator[Relabelled]:
    """Those of a patient's chart that would be more sensitive, judged as if all of it came in one file.

    `also_less`: or less. A mark that stood in a Bundle and not in the record is not seen any more, so that somebody has
    to look at these. `tells_reasons` is said of the chain as in `ingest.Origin`. Raises as `Vault.open_record` does.
    """
    found = last_versions(vault.chart(pid))
    items = OneByOne(lambda index: _item(index, found[index][1], vault.open_entry(*found[index])), len(found))
    judged = judges.label(items)
    for (manifest, entry), labels, reasons in zip(found, judged.labels, judged.by_reason, strict=True):
        today = reasons if tells_reasons else labels
        if not covers(entry.labels, reasons) or (also_less and not covers(today, entry.labels)):
            yield Relabelled(manifest, entry, today)


def may_need_labels(vault: Vault, pid: bytes, judges: Judges) -> bool:
    """Whether readers get a record that would be more sensitive today, or the chart is too long or damaged to tell."""
    if sum(len(manifest.entries) for manifest in vault.chart(pid)) > _JUDGED_IN_PASSING_MAX:
        return True
    withheld = vault.withheld()
    try:
        return any(str(one.ref) not in withheld for one in relabelled(vault, pid, judges))
    except Rejected:
        return True


def _item(index: int, entry: ManifestEntry, data: bytes) -> Extracted:
    """The resource; of a document what its custodian has stated."""
    if entry.media_type == FHIR_JSON:
        return Extracted(index, data, json.loads(data, parse_float=str))
    stated = [coding_of(label) for label in plain(entry.labels)]
    resource = {"resourceType": entry.resource_type, "id": entry.resource_id, "securityLabel": stated}
    return Extracted(index, data, resource, media_type=entry.media_type)


def withhold(path: Path, refs: Sequence[RecordRef], known: frozenset[str]) -> None:
    """Add records to those of which no reader is given anything."""
    make_folder(path.parent)
    put_private(path, "".join(f"{ref}\n" for ref in sorted({*known, *map(str, refs)})).encode())
    sync_folder(path.parent)

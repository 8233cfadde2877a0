"""Find records that would get different labels today, because the code tables have changed or the chart has grown.

If the chain's protocol version supports record versions, such a record gets a new version with the same bytes and the
current labels. Otherwise the custodian withholds it, so that nobody can read it under a consent that should no longer
cover it. Key shares are useless to a reader without the encrypted record from the vault.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.spool import LazySequence
from p2pledger.fhir.sensitivity import by_reason, coding_of, covers, plain
from p2pledger.fhir.spans import ExtractedResource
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
"""The largest chart that is rechecked automatically after an ingest. This takes a few seconds."""


@dataclass(frozen=True, slots=True)
class Relabelled:
    """A record, with the labels that it would get today."""

    batch: Manifest
    entry: ManifestEntry
    labels: tuple[str, ...]
    """The labels that it would get today."""

    @property
    def ref(self) -> RecordRef:
        return self.batch.ref(self.entry.index)

    @property
    def is_more_sensitive(self) -> bool:
        """Whether the record would gain a label today. If not, it would only lose labels."""
        return not covers(self.entry.labels, by_reason(plain(self.labels)))

    @property
    def joined(self) -> tuple[str, ...]:
        """The record's existing labels together with today's."""
        return by_reason({*plain(self.entry.labels), *plain(self.labels)})


def relabelled(
    vault: Vault, pid: bytes, judges: LabellingPolicy, *, tells_reasons: bool = False, also_less: bool = False
) -> Iterator[Relabelled]:
    """Yield the records that would be more sensitive if the patient's whole chart were ingested today as one file.

    With `also_less`, also yield those that would be less sensitive. A person must review these, because a label that
    was on the Bundle and not on the record is no longer visible. `tells_reasons` is as in `seal.IngestContext`. Raises
    as `Vault.open_record` does.
    """
    found = last_versions(vault.chart(pid))
    items = LazySequence(lambda index: _item(index, found[index][1], vault.open_entry(*found[index])), len(found))
    judged = judges.label(items)
    for (manifest, entry), labels, reasons in zip(found, judged.labels, judged.by_reason, strict=True):
        today = reasons if tells_reasons else labels
        if not covers(entry.labels, reasons) or (also_less and not covers(today, entry.labels)):
            yield Relabelled(manifest, entry, today)


def may_need_labels(vault: Vault, pid: bytes, judges: LabellingPolicy) -> bool:
    """Check whether readers can get a record that would be more sensitive today.

    Also returns True if the chart is too long or too damaged to tell.
    """
    if sum(len(manifest.entries) for manifest in vault.chart(pid)) > _JUDGED_IN_PASSING_MAX:
        return True
    withheld = vault.withheld()
    try:
        return any(str(one.ref) not in withheld for one in relabelled(vault, pid, judges))
    except Rejected:
        return True


def _item(index: int, entry: ManifestEntry, data: bytes) -> ExtractedResource:
    """Rebuild the item that was ingested: the resource, or for a document the labels that its custodian stated."""
    if entry.media_type == FHIR_JSON:
        return ExtractedResource(index, data, json.loads(data, parse_float=str))
    stated = [coding_of(label) for label in plain(entry.labels)]
    resource = {"resourceType": entry.resource_type, "id": entry.resource_id, "securityLabel": stated}
    return ExtractedResource(index, data, resource, media_type=entry.media_type)


def withhold(path: Path, refs: Sequence[RecordRef], known: frozenset[str]) -> None:
    """Add records to the list of those that the vault does not give to any reader."""
    make_folder(path.parent)
    put_private(path, "".join(f"{ref}\n" for ref in sorted({*known, *map(str, refs)})).encode())
    sync_folder(path.parent)

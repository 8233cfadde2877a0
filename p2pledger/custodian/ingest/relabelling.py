"""Find records that would get different labels today, because the code tables or the rule of inheritance have changed.

If the chain's protocol version supports record versions, such a record gets a new version with the same bytes and the
current labels. Otherwise the custodian withholds it, so that nobody can read it under a consent that should no longer
cover it. Key shares are useless to a reader without the encrypted record from the vault.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.merged_charts import Merged
from p2pledger.health.fhir.sensitivity import by_reason, covers, plain, restricted
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.withheld import WithheldFile


@dataclass(frozen=True, slots=True)
class Relabelled:
    """A record, with the labels that it would get today."""

    batch: Manifest
    entry: ManifestEntry
    labels: tuple[str, ...]
    """The labels that it would get today."""
    reduced: bytes | None = None
    """If given, the record stays as it is, and gets a reduced copy with this content and these labels."""
    earlier_copy: RecordRef | None = None
    """The reduced copy that the new one supersedes."""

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
    vault: Vault,
    pid: bytes,
    judges: LabellingPolicy,
    *,
    tells_reasons: bool = False,
    also_less: bool = False,
    merged: Merged | None = None,
) -> Iterator[Relabelled]:
    """Yield the records that would be more sensitive if the patient's whole chart were ingested today as one file.

    With `also_less`, also yield those that would be less sensitive. A person must review these, because a label that
    was on the Bundle and not on the record is no longer visible. `tells_reasons` is as in `seal.IngestContext`, and so
    is `merged`. Raises as `Vault.open_record` does.
    """
    today = ChartLabeller(vault, judges, merged=merged or {}).today(pid, keeps_unexplained=not also_less)
    for (manifest, entry), found in today:
        one = Relabelled(manifest, entry, by_reason(found) if tells_reasons else restricted(found))
        if not covers(entry.labels, by_reason(found)) or (also_less and not covers(one.labels, entry.labels)):
            yield one


def may_need_labels(vault: Vault, pid: bytes, judges: LabellingPolicy) -> bool:
    """Check whether readers can get a record that would be more sensitive today, or the chart is too damaged to tell.

    Part of release 0.2.0's library.
    """
    withheld = vault.withheld()
    try:
        return any(str(one.ref) not in withheld for one in relabelled(vault, pid, judges))
    except Rejected:
        return True


def reinherited(
    vault: Vault, pid: bytes, judges: LabellingPolicy, *, tells_reasons: bool, merged: Merged | None = None
) -> Iterator[Relabelled]:
    """Yield the records that would be more sensitive today, and those that no longer inherit one of their labels.

    Unlike with `relabelled`, a record keeps every label that cannot be traced to another record. Raises like it.
    """
    for (manifest, entry), found in ChartLabeller(vault, judges, merged=merged or {}).today(
        pid, keeps_unexplained=True
    ):
        loses = not covers(restricted(found), (label.upper() for label in entry.labels))
        if loses or not covers(entry.labels, by_reason(found)):
            yield Relabelled(manifest, entry, by_reason(found) if tells_reasons else restricted(found))


def withhold(path: Path, refs: Sequence[RecordRef], known: frozenset[str]) -> None:
    """Add records to the file of those that the vault does not give to any reader. Raises StoreError.

    `known` has the records that are on the list already. Part of release 0.2.0's library; see `Vault.withheld_list`.
    """
    WithheldFile(path).add({*map(str, refs)} - known)

"""Give a vault record's new version the labels that its writer cannot have meant to remove.

They go into the manifest, so the record keeps its exact bytes, and `record relabel --less` can remove them.
"""

from collections.abc import Iterable

from p2pledger.health.fhir.inheritance import VISITS
from p2pledger.health.fhir.sensitivity import Label, plain, restricted
from p2pledger.records.manifest import LABELLED_BUNDLE, Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage

_EARLIER_TABLES = frozenset({"p2pledger-1", "p2pledger-2", "p2pledger-3"})
"""The built-in code tables up to release 0.4.0, by which their batches are recognised. Release 0.1.0 named none."""


def kept_labels(vault: Vault, batch: Manifest, entry: ManifestEntry, removable: Iterable[Label]) -> set[Label]:
    """Return the labels of a stored version that pass to the next one, given those that its writer may remove. Blocks.

    A visit keeps only what may be its Bundle's label, so that a patient who has left psychiatry is on her new ward's
    list. The records of that visit keep their own labels.
    """
    kept = {*plain(entry.labels)} - {"N", *restricted(removable)}
    if not kept or entry.resource_type not in VISITS:
        return kept
    chart = {one.batch_id: one for one in vault.chart(batch.pid)}
    versions = Lineage(chart.values()).all_of(batch.ref(entry.index))
    return kept if any(may_be_labelled_bundle(chart[x.batch_id]) for x in versions if x.batch_id in chart) else set()


def may_be_labelled_bundle(batch: Manifest) -> bool:
    """Return whether a batch's visits may have come in a Bundle with a sensitive label.

    Releases up to 0.4.0 did not note that, so any label that all their records share may have been the Bundle's.
    """
    if any(one.name == LABELLED_BUNDLE for one in batch.handles):
        return True
    is_earlier = not batch.judges or not _EARLIER_TABLES.isdisjoint(batch.judges)
    if not is_earlier or not batch.entries or batch.change == "relabelled":
        return False
    labels = {*plain(batch.entries[0].labels)} - {"N"}
    return any(all(label in entry.labels for entry in batch.entries) for label in labels)

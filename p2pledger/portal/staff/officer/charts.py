"""Describe a chart's records for a privacy officer, without showing the records' contents."""

import re
from collections.abc import Iterable

from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.manifest import Manifest, ManifestEntry


def record_titles(manifests: Iterable[Manifest], refs: Iterable[RecordRef]) -> list[str]:
    """Describe records by type, id and clinical date. A record that the vault does not have keeps its reference."""
    entries = {manifest.ref(entry.index): entry for manifest in manifests for entry in manifest.entries}
    return [_title(entries[ref]) if ref in entries else f"Not in this vault: {ref}" for ref in refs]


def _title(entry: ManifestEntry) -> str:
    kind = re.sub("(?<=[a-z])(?=[A-Z])", " ", entry.resource_type).capitalize()
    return f"{kind}, {(entry.clinical_date or 'undated')[:10]}" + (f" (id {entry.fhir_id})" if entry.fhir_id else "")

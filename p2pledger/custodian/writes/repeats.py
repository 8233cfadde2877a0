"""Judge a write that the vault has seen before. It may be confirmed again only while its records stand as they were.

A late retry looks like a new record with the same content. Storing it could undo a correction or an erasure, and
confirming it without storing it would lose a result, so it is refused with the reason.
"""

import json
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from p2pledger.custodian.ingest.chart_labels import Stored
from p2pledger.health.fhir.document_ids import is_submission_set
from p2pledger.health.fhir.filing import is_retracted
from p2pledger.health.fhir.kept_protection import is_same_content
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage
from p2pledger.records.wire.custodian_wire import CHANGED_SINCE, ERASED_SINCE, RETRACTED_SINCE


@dataclass(slots=True)
class Repeats:
    """Collects what has become of one request's records, chart by chart. All methods block, and raise Rejected."""

    vault: Vault
    _changed: int = 0
    _retracted: int = 0
    """The number of changed records that are now marked as entered in error."""
    _others: int = 0
    """The number of the remaining records. Files are not counted, because they follow their documents."""

    def add_new(self, items: Sequence[ExtractedResource]) -> None:
        """Note records that no earlier attempt has stored."""
        self._others += len(items)

    def add_ingested(self, pid: bytes, batch_id: bytes, items: Sequence[ExtractedResource]) -> None:
        """Note the batch that these same records have resulted in before."""
        manifest = self.vault.manifest(batch_id)
        if manifest.erased:
            raise Rejected(Code.E_FHIR_INVALID, ERASED_SINCE)
        self._add(pid, [(manifest, entry) for entry in manifest.entries], items)

    def add_created(self, pid: bytes, batches: Collection[bytes], items: Sequence[ExtractedResource]) -> None:
        """Note the batches of a create's earlier attempts, which may also have entries that this attempt skips."""
        manifests = [*map(self.vault.manifest, batches)]
        names = {(one.resource_type, one.resource.get("id")) for one in items}
        first = [(one, x) for one in manifests for x in one.entries if (x.resource_type, x.fhir_id) in names]
        if len(first) < len(names):  # Unless a record was erased, a condition has lost its match.
            raise Rejected(Code.E_FHIR_INVALID, ERASED_SINCE if any(x.erased for x in manifests) else CHANGED_SINCE)
        self._add(pid, first, items)

    def require_unchanged(self, *, may_refile: bool) -> None:
        """Refuse the request if any record has changed. If it `may_refile`, say whether all are retracted."""
        if self._changed:
            is_retraction = may_refile and self._retracted == self._changed and not self._others
            raise Rejected(Code.E_FHIR_INVALID, RETRACTED_SINCE if is_retraction else CHANGED_SINCE)

    def _add(self, pid: bytes, first: Sequence[Stored], items: Sequence[ExtractedResource]) -> None:
        # A submission is conditional on its documents' identifiers, so it is a repeat even if they were replaced since.
        is_submission = any(is_submission_set(one.resource) for one in items)
        changes = [one for one in self._changes(pid, first) if one or not is_submission]
        self._changed += len(changes)
        self._retracted += sum(changes)
        self._others += max(0, sum(entry.resource_type != "Binary" for _, entry in first) - len(changes))

    def _changes(self, pid: bytes, first: Sequence[Stored]) -> Iterator[bool]:
        """Yield, for each record whose latest version has other content, whether that version is a retraction."""
        chart = {one.batch_id: one for one in self.vault.chart(pid)}
        lineage = Lineage(chart.values())
        for manifest, entry in first:
            if (ref := lineage.all_of(manifest.ref(entry.index))[-1]) == manifest.ref(entry.index):
                continue
            latest = chart[ref.batch_id], chart[ref.batch_id].entry(ref.index)
            before, now = self.vault.open_entry(manifest, entry), self.vault.open_entry(*latest)
            if before == now:
                continue
            if {entry.media_type, latest[1].media_type} != {FHIR_JSON}:
                yield False
            elif not is_same_content(json.loads(before), resource := json.loads(now)):
                yield is_retracted(resource)

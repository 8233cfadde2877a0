"""Work out a vault record's next version, with the protection and the hidden parts that its writer knows nothing of."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from p2pledger.custodian.ingest.chart_labels import ChartLabeller, Stored
from p2pledger.custodian.ingest.corrections import restrictions_on, wholes_to_keep
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.health.fhir.editing import editable, edited, with_links
from p2pledger.health.fhir.kept_inheritance import (
    dropped_parts,
    drops_links,
    keep_heirs,
    keep_part,
    with_all_passed_labels,
)
from p2pledger.health.fhir.kept_protection import (
    is_same_content,
    keep_labels,
    keep_restrictions,
    keep_sensitivity,
    keep_visit,
)
from p2pledger.health.fhir.reduced_stays import restored
from p2pledger.health.fhir.sensitivity import SENSITIVE
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef, record_handle
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.manifest import label_handle
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.records.wire.custodian_wire import BAD_PATCH, IN_MERGED_CHART, PatchRecord

NextVersion = tuple[RecordRef, bytes | None]
"""The version that is replaced, and the new one, or None if they are the same."""


@dataclass(frozen=True, slots=True)
class LostVersions:
    """The later versions of a record that the chain has and the vault has lost."""

    refs: Sequence[RecordRef]
    """Oldest first."""
    terms: RecordBatch
    """What the chain says about the batch of the last one."""


@dataclass(frozen=True, slots=True)
class NextVersions:
    """Prepares updates in one patient's chart. All methods block, and raise Rejected, InvalidInput or Unavailable."""

    pid: bytes
    context: IngestContext
    labeller: ChartLabeller
    wholes: ChartWholes
    lost: Mapping[RecordRef, LostVersions] = field(default_factory=dict)
    """What is lost after each version that the update may replace."""

    def lost_after(self, ref: RecordRef) -> Sequence[RecordRef]:
        """Return the lost versions that follow this one, oldest first."""
        return self.lost[ref].refs if ref in self.lost else ()

    def original_of(self, read: RecordRef) -> RecordRef:
        """Return the version that an edit of this one replaces."""
        return self._held(read)[1].original or read

    def current(self, kind: str, identifier: str) -> tuple[list[RecordRef], list[RecordRef]]:
        """Return the latest version of each record with this id, and their reduced copies."""
        chart, name = [*self.labeller.vault.chart(self.pid)], (kind, identifier, FHIR_JSON)
        held = [
            one.ref(x.index) for one, x in last_versions(chart) if (x.resource_type, x.fhir_id, x.media_type) == name
        ]
        return held, [*Lineage(chart).copies(held)]

    def revised(self, item: ExtractedResource, read: RecordRef) -> NextVersion:
        """Prepare the update of a writer who has read this version, which may be the reduced copy of a stay."""
        shown = self._held(read)
        original = shown[1].original
        if shown[1].media_type != FHIR_JSON or not (original or self.context.is_restricted(self.pid)):
            return read, item.data
        earlier, data = self._finished(*self._with_hidden_parts(shown, item.data))
        if data is None and Lineage(self.labeller.vault.chart(self.pid)).later(earlier) is not None:
            raise Rejected(Code.E_STATE, f"record {earlier} has a newer version already")
        return earlier, data

    def corrected(self, item: ExtractedResource, version: str) -> NextVersion:
        """Prepare a declared source's update."""
        held = self._latest(item.resource_type, str(item.resource.get("id")), version)
        return self._from_source(held, item.data)

    def patched(self, request: PatchRecord) -> NextVersion:
        """Prepare a declared source's patch, which must not depend on what the record says."""
        try:
            from p2pledger.health.fhir.patching.patches import BadPatch, RecordPatch, require_no_new_flaws
        except ModuleNotFoundError as error:
            raise Rejected(Code.E_FORMAT, "to apply patches, the vault service needs the extra 'gateway'") from error
        held = self._latest(request.resource_type, request.resource_id, request.version)
        if self.lost_after(held[0].ref(held[1].index)):
            raise Rejected(Code.E_STATE, "the latest version is lost, so only a whole record can replace it")
        before = msgspec.json.encode(self._open(held))
        try:
            if (patch := RecordPatch.parse(request.patch)).reads_values:
                raise Rejected(Code.E_SCOPE, "a source's patch cannot compare or copy values")
            require_no_new_flaws(before, data := patch.applied_to(before))
        except BadPatch as error:
            raise Rejected(Code.E_FHIR_INVALID, f"{BAD_PATCH}{error}") from error
        if editable(data).get("id") != request.resource_id:
            raise Rejected(Code.E_FHIR_INVALID, f"{BAD_PATCH}A patch cannot change a record's id.")
        return self._from_source(held, data)

    def readable(self, read: RecordRef, written: RecordRef) -> RecordRef:
        """Return the new version as its writer will read it: its reduced copy, if the writer has read no more."""
        entry = self._held(written)[1]
        if entry.resource_type != "Encounter" or entry.labels == self._held(read)[1].labels:
            return written
        lineage = Lineage(self.labeller.vault.chart(self.pid))
        copies = (one for one in lineage.copies([written]) if lineage.later(one) is None)
        return next((one for one in copies if self._held(one)[1].labels != entry.labels), written)

    def _with_hidden_parts(self, shown: Stored, data: bytes) -> tuple[Stored, dict[str, Any], dict[str, Any]]:
        """Return the record that an edit of `shown` replaces, its content, and its whole new content."""
        original = shown[1].original
        held = shown if original is None else self._held(original)
        stored, new = self._open(held), _linked(data, held)
        return held, stored, new if original is None else restored(stored, self._open(shown), new)

    def _from_source(self, named: Stored, data: bytes) -> NextVersion:
        held, stored, new = self._with_hidden_parts(named, data)
        manifest, entry = held
        keep_labels(stored, new)
        keep_visit(stored, new)
        earlier = manifest.ref(entry.index)
        if had := self._passed_labels(held, stored, new):
            keep_heirs(stored, new)
            self._keep_parts(stored, new, had)
            keep_sensitivity(stored, new, self._lacking(entry.labels, new, earlier))
        if earlier in self.lost:
            terms = self.lost[earlier].terms
            labels = self._labels_in(terms)
            if terms.n == 1:  # The labels of a larger batch may be those of its other records.
                keep_sensitivity(stored, new, self._lacking(labels, new, earlier))
            if self._lacking(labels, new, earlier):
                raise Rejected(Code.E_STATE, "the latest version is lost, and its protection is not known")
        return self._finished(held, stored, new)

    def _passed_labels(self, held: Stored, stored: dict[str, Any], new: dict[str, Any]) -> set[str]:
        """Return the labels that an update could take from a record or its heirs."""
        labels = {*held[1].labels} - {"N"}
        if self.context.judges.is_narrow and held[1].resource_type == "Encounter":
            whole = with_all_passed_labels(stored)
            labels |= self._labels_of(editable(whole)) if drops_links(whole, edited(new)) else set()
        return labels

    def _keep_parts(self, stored: dict[str, Any], new: dict[str, Any], had: set[str]) -> None:
        """Make up for the references and codes that the new version lacks, and that have brought these labels."""
        for part in dropped_parts(stored, new):
            if lost := had & self._labels_of(part.dropped):
                lost -= self._labels_of(part.remaining)
            keep_part(stored, new, part, lost)
        before, after = self.context.judges.facts([edited(stored), edited(new)])
        keep_sensitivity(stored, new, before.own - after.own)

    def _labels_of(self, resource: Resource | None) -> set[str]:
        if resource is None:
            return set()
        return {*self.labeller.arrival(self.pid, [edited({**resource})], ()).judged.by_reason[0]} - {"N"}

    def _lacking(self, wanted: Sequence[str], new: dict[str, Any], earlier: RecordRef) -> set[str]:
        """Return the wanted labels that a new version would not get."""
        (labels,) = self.labeller.arrival(self.pid, [edited(new)], {earlier}).judged.labels
        lacking = {*wanted} - {*labels}
        return lacking if labels == ("N",) else lacking - {"R"}

    def _labels_in(self, terms: RecordBatch) -> list[str]:
        """Return a batch's sensitive labels. An implied one always comes with the label that explains it."""
        return [one for one in ("R", *SENSITIVE) if label_handle(self.context.custodian, self.pid, one) in terms.labels]

    def _finished(self, held: Stored, stored: dict[str, Any], new: dict[str, Any]) -> NextVersion:
        earlier = held[0].ref(held[1].index)
        if self.context.is_restricted(self.pid):
            wholes = wholes_to_keep(self.wholes, self.context, self.pid)
            keep_restrictions(stored, new, restrictions_on(held, self.context, wholes))
        is_repeat = is_same_content(stored, new) and not self.lost_after(earlier)
        return earlier, None if is_repeat else msgspec.json.encode(new)

    def _latest(self, kind: str, identifier: str, version: str) -> Stored:
        """Return a record's latest version, or its reduced copy if that is the version which the source has read."""
        held, copies = self.current(kind, identifier)
        if not held:
            raise self._not_found(kind, identifier)
        named = (
            one
            for one in (*held, *copies)
            if any(version == record_handle(x.batch_id, x.index).hex() for x in (one, *self.lost_after(one)[-1:]))
        )
        if len(meant := [*named] if version else held) != 1:
            raise Rejected(Code.E_STATE, "the request does not name the latest version of one record")
        return self._held(meant[0])

    def _not_found(self, kind: str, identifier: str) -> Rejected:
        """Say which merged chart has the record, if any. The gateway must check and log a write to it by itself."""
        merged = self.context.merged.get(self.pid, ())
        holders = [pid for pid in merged if replace(self, pid=pid).current(kind, identifier)[0]]
        if len(holders) > 1:
            return Rejected(Code.E_STATE, "several merged charts have a record with this id")
        detail = IN_MERGED_CHART + holders[0].hex() if holders else "the patient has no such record"
        return Rejected(Code.E_NOT_FOUND, detail)

    def _held(self, ref: RecordRef) -> Stored:
        manifest = self.labeller.vault.manifest(ref.batch_id)
        if manifest.pid != self.pid:
            raise Rejected(Code.E_NOT_FOUND, f"record {ref} is not in this patient's chart")
        return manifest, manifest.entry(ref.index)

    def _open(self, held: Stored) -> dict[str, Any]:
        try:
            data = self.labeller.vault.open_entry(*held)
        except Rejected as error:  # Its E_NOT_FOUND would tell the writer that there is no such record.
            raise Unavailable("the stored version is lost or damaged: run 'p2pledger vault repair'") from error
        return _linked(data, held) | {"id": held[1].as_served().fhir_id}


def _linked(data: bytes, held: Stored) -> dict[str, Any]:
    resource: dict[str, Any] = with_links(editable(data), held[0].links.get(held[1].index, {}))
    return resource

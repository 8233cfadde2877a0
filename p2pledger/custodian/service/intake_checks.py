"""Check a gateway's writes against the records in the vault, which the gateway cannot open. All functions block."""

import json
from collections.abc import Sequence
from typing import Any

import msgspec

from p2pledger.custodian.ingest.cda_patients import check_cda_patients, stored_records
from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.fhir.document_ids import is_submission_set, unique_id
from p2pledger.fhir.file_contents import patients_in
from p2pledger.fhir.kept_protection import is_same_content, keep_labels, keep_sensitivity, keep_visit
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.vault.custodian_wire import ABOUT_ANOTHER_PERSON, SUBMITTED_BEFORE, CorrectRecord

_EXACT = msgspec.json.Decoder(dict[str, Any], float_hook=msgspec.Raw)


def check_new_documents(vault: Vault, pid: bytes, items: Sequence[ExtractedResource]) -> None:
    """Raise Rejected for a document that is about somebody else, or that an earlier submission has stored."""
    if check_cda_patients(vault, pid, items).mismatches:
        raise Rejected(Code.E_FHIR_INVALID, ABOUT_ANOTHER_PERSON)
    if any(is_submission_set(one.resource) for one in items):
        sent = {number: one.resource.get("id") for one in items if (number := unique_id(one.resource))}
        for stored in map(json.loads, stored_records(vault, pid, "DocumentReference") if sent else ()):
            if sent.get(unique_id(stored) or "", stored.get("id")) != stored.get("id"):
                raise Rejected(Code.E_FHIR_INVALID, SUBMITTED_BEFORE)


def check_revised_document(vault: Vault, pid: bytes, item: ExtractedResource, earlier: RecordRef) -> None:
    """Check a new version if its files name another person than before. A misfiled one can be marked as an error."""
    if named := {*patients_in(item)}:
        manifest = vault.manifest(earlier.batch_id)
        entry = manifest.entry(earlier.index)
        is_resource = entry is not None and entry.media_type == item.media_type
        if not (entry and is_resource and named <= {*patients_in(_parsed(vault.open_entry(manifest, entry)))}):
            check_new_documents(vault, pid, [item])


def corrected(
    labeller: ChartLabeller, request: CorrectRecord, item: ExtractedResource
) -> tuple[RecordRef, bytes | None]:
    """Return the version that a source replaces, and the new one with its protection, or None if they are the same."""
    vault, pid, name = (
        labeller.vault,
        request.patient[1],
        (item.resource_type, item.resource.get("id"), item.media_type),
    )
    held = [
        (one, x) for one, x in last_versions(vault.chart(pid)) if (x.resource_type, x.fhir_id, x.media_type) == name
    ]
    if not held:
        raise Rejected(Code.E_NOT_FOUND, "the patient has no such record")
    meant = [(one, x) for one, x in held if request.version in ("", record_handle(one.batch_id, x.index).hex())]
    if len(meant) != 1:
        raise Rejected(Code.E_STATE, "the request does not name the latest version of one record")
    ((manifest, entry),) = meant
    earlier, stored, new = (
        manifest.ref(entry.index),
        _EXACT.decode(vault.open_entry(manifest, entry)),
        _EXACT.decode(item.data),
    )
    keep_labels(stored, new)
    keep_visit(stored, new)
    if entry.labels != ("N",):
        (labels,) = labeller.arrival(pid, [_parsed(msgspec.json.encode(new))], {earlier}).judged.labels
        lost = {*entry.labels} - {*labels}
        keep_sensitivity(stored, new, lost if labels == ("N",) else lost - {"R"})
    return earlier, None if is_same_content(stored, new) else msgspec.json.encode(new)


def _parsed(data: bytes) -> ExtractedResource:
    return ExtractedResource(0, data, json.loads(data, parse_float=str))

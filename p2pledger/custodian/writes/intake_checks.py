"""Check a gateway's writes against the records in the vault, which the gateway cannot open. All functions block."""

import json
from collections.abc import Sequence

from p2pledger.custodian.ingest.cda_patients import check_cda_patients, stored_records
from p2pledger.health.fhir.document_ids import is_submission_set, unique_id
from p2pledger.health.fhir.editing import parsed
from p2pledger.health.fhir.file_contents import patients_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import ABOUT_ANOTHER_PERSON, SUBMITTED_BEFORE


def check_new_documents(vault: Vault, pid: bytes, items: Sequence[ExtractedResource], merged: Sequence[bytes]) -> None:
    """Raise Rejected for a document that is about somebody else, or that an earlier submission has stored."""
    if check_cda_patients(vault, pid, items, merged=merged).mismatches:
        raise Rejected(Code.E_FHIR_INVALID, ABOUT_ANOTHER_PERSON)
    if any(is_submission_set(one.resource) for one in items):
        sent = {number: one.resource.get("id") for one in items if (number := unique_id(one.resource))}
        for stored in map(json.loads, stored_records(vault, pid, "DocumentReference") if sent else ()):
            if sent.get(unique_id(stored) or "", stored.get("id")) != stored.get("id"):
                raise Rejected(Code.E_FHIR_INVALID, SUBMITTED_BEFORE)


def check_revised_document(
    vault: Vault, pid: bytes, item: ExtractedResource, earlier: RecordRef, merged: Sequence[bytes]
) -> None:
    """Check a new version if its files name another person than before. A misfiled one can be marked as an error."""
    if named := {*patients_in(item)}:
        manifest = vault.manifest(earlier.batch_id)
        entry = manifest.entry(earlier.index)
        is_resource = entry is not None and entry.media_type == item.media_type
        if not (entry and is_resource and named <= {*patients_in(parsed(vault.open_entry(manifest, entry)))}):
            check_new_documents(vault, pid, [item], merged)

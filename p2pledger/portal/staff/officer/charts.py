"""Tell a privacy officer whose chart this is and which records it lists, without showing what the records say."""

from collections.abc import Iterable, Sequence

from p2pledger.custodian.claim_letter import addressee_of
from p2pledger.custodian.service.database import Rows
from p2pledger.custodian.service.patient_index import IndexRows
from p2pledger.health.records.commitments import RecordRef
from p2pledger.portal.staff.desk import patient_resource
from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Vault


def patient_number(rows: Rows, system: str, pid: bytes) -> str:
    """Return the patient's number in this system, or else another identifier, or else the id on the chain."""
    index = IndexRows(rows)
    return index.name(system, pid) or next(map("|".join, reversed(index.identifiers(pid))), pid.hex())


def patient_name(vault: Vault, manifests: Sequence[Manifest]) -> str | None:
    """Return the name in the chart's Patient resource, if the vault has one. This call blocks."""
    return next(iter(addressee_of({"name": patient_resource(vault, manifests).get("name")})), None)


def record_titles(manifests: Iterable[Manifest], refs: Iterable[RecordRef]) -> list[str]:
    """Describe records by type, id and clinical date. A record that the vault does not have keeps its reference."""
    titles = {
        manifest.ref(
            entry.index
        ): f"{entry.resource_type}/{entry.fhir_id or entry.index} ({(entry.clinical_date or 'undated')[:10]})"
        for manifest in manifests
        for entry in manifest.entries
    }
    return [titles.get(ref) or f"Not in this vault: {ref}" for ref in refs]

"""Ingest records that are not FHIR resources: PDF, DICOM, C-CDA, images, tables or any other bytes.

What a consent needs to know cannot be read from most such files, so the custodian states the date, labels, authors and
encounter. That statement is written as a FHIR DocumentReference, and is labelled in the same way as one. A CDA document
also gets the labels of its own codes.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.ingest.chart_labels import ChartLabeller, stated_file
from p2pledger.custodian.ingest.commit import commit_missing, keep_and_commit
from p2pledger.custodian.ingest.corrections import Corrections
from p2pledger.custodian.ingest.heirs import HeirRelabeller
from p2pledger.custodian.ingest.labelling import LabellingResult
from p2pledger.custodian.ingest.reingest import ChartComparison
from p2pledger.custodian.ingest.seal import IngestContext, PreparedBatch, batch_id_of, judge, prepare_part
from p2pledger.custodian.ingest.split_by_patient import ChartPart
from p2pledger.health.fhir.origins import OriginResolver
from p2pledger.health.fhir.sensitivity import LABELS, coding_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import MEDIA_TYPES
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Patient


@dataclass(frozen=True, slots=True)
class DocumentMetadata:
    """The metadata that a custodian states for a document."""

    date: str
    """A FHIR date or dateTime."""
    labels: Sequence[str]
    """At least one HL7 sensitivity code, or `N` for normal."""
    authors: Sequence[str] = ()
    """FHIR references, such as `Practitioner/7`."""
    encounter: str | None = None
    """The FHIR id of the encounter."""
    identifier: str | None = None
    """The id of the DocumentReference that represents the document. Consents can name it by this id."""


def document(data: bytes, media_type: str, stated: DocumentMetadata) -> ExtractedResource:
    """Wrap a document for ingestion. Raises InvalidInput for an unknown media type or label, or a wrong size."""
    if media_type not in MEDIA_TYPES:
        raise InvalidInput(f"media type {media_type!r} is not one of {', '.join(MEDIA_TYPES)}")
    if not 0 < len(data) <= limits.FHIR_RESOURCE_BYTES_MAX:
        raise InvalidInput(f"document of {len(data)} bytes, the limit is {limits.FHIR_RESOURCE_BYTES_MAX}")
    unknown = [label for label in stated.labels if label not in LABELS]
    if unknown or not stated.labels:
        raise InvalidInput(
            f"label {unknown[0]!r} is not one of {', '.join(LABELS)}" if unknown else "a document needs a label"
        )
    resource: dict[str, Any] = {
        "resourceType": "DocumentReference",
        "date": stated.date,
        "author": [{"reference": author} for author in stated.authors],
        "securityLabel": [{"coding": [coding_of(LABELS[code])]} for code in stated.labels],
        "contained": [stated_file(data)],
    }
    if stated.encounter is not None:
        resource["context"] = {"encounter": [{"reference": "Encounter/" + stated.encounter.removeprefix("Encounter/")}]}
    if stated.identifier is not None:
        resource["id"] = stated.identifier
    return ExtractedResource(0, data, resource, media_type=media_type)


def prepare_document(
    item: ExtractedResource,
    origin: IngestContext,
    patient: Patient,
    standing: ChartComparison | None = None,
    judged: LabellingResult | None = None,
) -> PreparedBatch:
    """Prepare a batch of one document. Raises Rejected(E_FHIR_INVALID) for an invalid date.

    Pass the patient's chart as `standing` if the document may be a new version of one in it. Documents are matched by
    id, or else by their bytes. Pass `judged` if its labels are known.
    """
    part = _part_of(item)
    part = replace(part, judged=judged or judge(part, origin, patient))
    if standing is not None:
        is_begun = standing.has(batch_id_of(part, origin, patient))  # Also true for a return to an old version.
        part = next(standing.portions(part, is_begun=is_begun), part)
    return prepare_part(part, origin, patient)


def was_erased(vault: Vault, item: ExtractedResource, origin: IngestContext, patient: Patient) -> bool:
    """Return whether a document with these bytes has been erased from the patient's chart."""
    batch_id = batch_id_of(_part_of(item), origin, patient)
    return vault.has_batch(batch_id) and bool(vault.manifest(batch_id).erased)


def _part_of(item: ExtractedResource) -> ChartPart:
    return ChartPart((item,), OriginResolver.of(()), sha256(item.data), False)


async def commit_document(
    ledger: LedgerClient,
    vault: Vault,
    prepared: PreparedBatch,
    standing: ChartComparison | None = None,
    replicas: Replicas | None = None,
) -> Receipt:
    """Store a document's batch and commit it. Raises as `keep_and_commit` does.

    After an interruption, the vault may hold an earlier version that is not on the ledger; that version is committed
    first. If it is the same document, the ledger then has it, and the result is E_DUP.
    """
    if standing is not None:
        before = {*standing.relied_on, *(ref.batch_id for ref in prepared.manifest.revisions.values())}
        await commit_missing(ledger, vault, before - {prepared.operation.batch_id}, replicas)
    return await keep_and_commit(ledger, vault, prepared, replicas=replicas)


async def ingest_document(
    ledger: LedgerClient, item: ExtractedResource, patient: Patient, heirs: HeirRelabeller
) -> tuple[PreparedBatch, Receipt]:
    """Label a document, relabel its heirs, and commit it to their vault. Raises like the two functions above."""
    vault, origin = heirs.vault, heirs.origin
    standing = ChartComparison(vault, patient.pid, origin, knows_versions=True) if origin.tells_reasons else None
    if standing is not None:
        (item,) = Corrections(vault, patient.pid, origin, standing).protected([item], OriginResolver())
    replaced = () if standing is None else standing.replaced_by([item])
    arrival = ChartLabeller(vault, origin.judges, merged=origin.merged).arrival(patient.pid, [item], replaced)
    prepared = prepare_document(item, origin, patient, standing, origin.as_stored(arrival.judged))
    await heirs.relabel(ledger, patient, arrival, prepared.manifest.revisions.values())
    return prepared, await commit_document(ledger, vault, prepared, standing, heirs.replicas)

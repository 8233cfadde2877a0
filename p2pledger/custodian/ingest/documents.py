"""Records that are no FHIR resources: PDF, DICOM, C-CDA, pictures, tables, any bytes.

Nobody can read from them what a consent needs to know, so the custodian states it: date, labels, authors, encounter.
What it states is written down as a FHIR DocumentReference would say it, and is judged in the same way.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.custodian.ingest.commit import commit_missing, keep_and_commit
from p2pledger.custodian.ingest.reingest import ChartStanding
from p2pledger.custodian.ingest.seal import Origin, Prepared, batch_id_of, judge, prepare_part
from p2pledger.custodian.ingest.split_by_patient import Part
from p2pledger.fhir.origins import Origins
from p2pledger.fhir.sensitivity import LABELS, coding_of
from p2pledger.fhir.spans import Extracted
from p2pledger.health.records.commitments import MEDIA_TYPES
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.vault import Vault
from p2pledger.vault.replicas import Replicas
from p2pledger.wallet.keyring import Patient

_CONFIDENTIALITY = re.compile(rb"<(?:\w+:)?confidentialityCode\b([^>]*)>")
_NORMAL = re.compile(rb"""\bcode\s*=\s*["'][ULMN]["']""")


@dataclass(frozen=True, slots=True)
class Stated:
    """What a custodian says of a document."""

    date: str
    """As FHIR writes dates."""
    labels: Sequence[str]
    """Sensitivity codes of HL7, or `N`; at least one."""
    authors: Sequence[str] = ()
    """Like `Practitioner/7`."""
    encounter: str | None = None
    """Its FHIR id."""
    identifier: str | None = None
    """The id of the DocumentReference that presents it, by which consents can name it."""


def document(data: bytes, media_type: str, stated: Stated) -> Extracted:
    """A document as `ingest` takes it in; raises InvalidInput for an unknown type or label, and for one too large."""
    if media_type not in MEDIA_TYPES:
        raise InvalidInput(f"media type {media_type!r} is none of {', '.join(MEDIA_TYPES)}")
    if not 0 < len(data) <= limits.FHIR_RESOURCE_BYTES_MAX:
        raise InvalidInput(f"document of {len(data)} bytes, the limit is {limits.FHIR_RESOURCE_BYTES_MAX}")
    unknown = [label for label in stated.labels if label not in LABELS]
    if unknown or not stated.labels:
        raise InvalidInput(f"label {unknown[0]!r} is none of {', '.join(LABELS)}" if unknown else "it needs a label")
    codes = [*stated.labels, *(["R"] if _is_marked(data, media_type) else [])]
    resource: dict[str, Any] = {
        "resourceType": "DocumentReference",
        "date": stated.date,
        "author": [{"reference": author} for author in stated.authors],
        "securityLabel": [{"coding": [coding_of(LABELS[code])]} for code in codes],
    }
    if stated.encounter is not None:
        resource["context"] = {"encounter": [{"reference": "Encounter/" + stated.encounter.removeprefix("Encounter/")}]}
    if stated.identifier is not None:
        resource["id"] = stated.identifier
    return Extracted(0, data, resource, media_type=media_type)


def prepare_document(
    item: Extracted, origin: Origin, patient: Patient, standing: ChartStanding | None = None
) -> Prepared:
    """A batch of one document; raises Rejected(E_FHIR_INVALID) for a date that is none.

    `standing` is the patient's chart, if the document can be a new version of one there: by its id, else its bytes.
    """
    part = Part((item,), Origins.of(()), sha256(item.data), False)
    if standing is not None:
        is_begun = standing.has(batch_id_of(part, origin, patient))  # also where it goes back to what it was
        part = next(standing.portions(replace(part, judged=judge(part, origin, patient)), is_begun=is_begun), part)
    return prepare_part(part, origin, patient)


async def commit_document(
    ledger: LedgerClient,
    vault: Vault,
    prepared: Prepared,
    standing: ChartStanding | None = None,
    replicas: Replicas | None = None,
) -> Receipt:
    """Keep it and commit to it; raises as `keep_and_commit` does.

    After an interruption the vault may have an earlier version that the ledger has not: that one comes first. If it is
    the same one, the ledger has it then, which E_DUP says.
    """
    if standing is not None:
        before = {*standing.relied_on, *(ref.batch_id for ref in prepared.manifest.revisions.values())}
        await commit_missing(ledger, vault, before - {prepared.operation.batch_id}, replicas)
    return await keep_and_commit(ledger, vault, prepared, replicas=replicas)


def _is_marked(data: bytes, media_type: str) -> bool:
    """Whether a C-CDA document says of itself, or of a part, that it is not normal."""
    marks = _CONFIDENTIALITY.finditer(data.replace(b"\0", b"")) if media_type == "text/xml" else ()  # UTF-16, too
    return any(_NORMAL.search(mark[1]) is None for mark in marks)

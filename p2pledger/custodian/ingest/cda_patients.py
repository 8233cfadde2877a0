"""Check that CDA and FHIR documents are about the patient into whose chart they are to go."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from p2pledger.custodian.ingest.cda_files import CDA_MEDIA_TYPE
from p2pledger.custodian.ingest.registration import Registration
from p2pledger.health.fhir.file_contents import patients_in
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import Rejected
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions


@dataclass(slots=True)
class PatientCheck:
    """The messages about documents that seem to be about somebody else, and about those that cannot be checked."""

    mismatches: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)


def check_cda_patients(
    vault: Vault,
    pid: bytes,
    items: Sequence[ExtractedResource],
    registration: Registration | None = None,
    *,
    merged: Sequence[bytes] = (),
) -> PatientCheck:
    """Compare the documents in incoming records with the chart. Raises like `Vault.chart`.

    Patient resources decide. Where they have nothing to compare, other CDA documents do, and then the registration.
    With a registration, the holder of a record number counts for more than other identifiers, which can change.
    A document that matches the Patient of a `merged` chart is hers too.
    """
    incoming, result = dict[PatientIdentity, str](), PatientCheck()
    for item in items:
        for identity in patients_in(item):
            incoming.setdefault(identity, item.place.removesuffix(", document"))
    if not incoming:
        return result
    arriving = (one.data for one in items if one.resource_type == "Patient")
    patients = [*map(PatientIdentity.of_patient, [*stored_records(vault, pid, "Patient"), *arriving])]
    merged_patients = [PatientIdentity.of_patient(x) for one in merged for x in stored_records(vault, one, "Patient")]
    registered = [] if registration is None else [registration.identity]
    documents: list[PatientIdentity] | None = None
    for identity, place in incoming.items():
        if any(one.matches(identity) for one in (*patients, *merged_patients)):
            continue
        if documents is None:
            documents = [*filter(None, map(PatientIdentity.of_cda, stored_records(vault, pid, CDA_MEDIA_TYPE)))]
        holder = None if registration is None else registration.holder_in(identity)
        if holder is not None and holder.is_somebody_else:
            result.mismatches.append(f"the patient in {place} has the number of {holder.pid.hex()}, not of {pid.hex()}")
        elif found := next(filter(None, (one.contradiction(identity) for one in [*patients, *documents])), None):
            is_hers = holder is not None and _has_known_birth(identity, [*patients, *registered])
            (result.unchecked if is_hers or identity.is_recognised_among(patients) else result.mismatches).append(
                f"the patient in {place} has another {found} than the chart of {pid.hex()} has so far"
            )
        elif not any(one.matches(identity) for one in [*documents, *registered]):
            differs = f"the patient in {place} differs from the registration of {pid.hex()} in the"
            if any(_differs_in_both(one, identity) for one in registered):
                result.mismatches.append(f"{differs} record number and the date of birth")
            elif found := identity.contradiction_among(registered):
                result.unchecked.append(f"{differs} {found}. Compare the names yourself")
            else:
                result.unchecked.append(
                    f"cannot check that {place} is about the patient {pid.hex()}, because no Patient resource or CDA "
                    "document in that chart has an identifier of the same system. Compare the names yourself"
                )
        documents.append(identity)
    return result


def _has_known_birth(identity: PatientIdentity, known: Sequence[PatientIdentity]) -> bool:
    """Return whether a document states a date of birth that is known as the patient's."""
    return identity.birth_date in {one.birth_date for one in known if one.birth_date}


def _differs_in_both(one: PatientIdentity, other: PatientIdentity) -> bool:
    """Return whether an identifier and the date of birth differ. A duplicate or a correction explains only one."""
    parts = replace(one, birth_date=""), replace(one, identifiers=frozenset())
    return all(map(other.contradiction, parts))


def stored_records(vault: Vault, pid: bytes, kind: str) -> Iterator[bytes]:
    """Yield the latest versions of a chart's resources of one type, or of its files of one media type."""
    for manifest, entry in last_versions(vault.chart(pid)):
        if kind == (entry.resource_type if entry.media_type == "application/fhir+json" else entry.media_type):
            with suppress(Rejected):  # A damaged record confirms nothing, so the document is reported as unchecked.
                yield vault.open_entry(manifest, entry)

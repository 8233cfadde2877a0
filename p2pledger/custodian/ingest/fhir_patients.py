"""Notice FHIR records that may be about somebody other than the patient of the chart.

They are compared with the chart and with the patient's registration, which is all that there is for a new chart.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from p2pledger.custodian.ingest.cda_patients import stored_records
from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.claim_letter import addressee_of
from p2pledger.custodian.patients.details import Demographics, is_placeholder
from p2pledger.custodian.patients.directory import PatientDirectory
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Identifier
from p2pledger.health.fhir.identity import is_another
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.subjects import UNKNOWN
from p2pledger.records.number_rows import ListedNumbers
from p2pledger.records.vault import Vault

Resource = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class IncomingPatient:
    """What the files say about whom their records are."""

    name: str
    """The FHIR id by which the records refer to the patient, or an identifier as `SYSTEM|VALUE`."""
    server: str
    resources: Sequence[Resource]
    """The Patient resources, if the files have any."""


def chart_mismatch(vault: Vault, directory: PatientDirectory, pid: bytes, incoming: IncomingPatient) -> str | None:
    """Describe why the records may not belong in this chart, or return None. Raises StoreError."""
    stored = [json.loads(one) for one in stored_records(vault, pid, "Patient")]
    known = [*stored, _registration(directory, pid)]
    with directory.tables.reading() as rows:
        systems = _record_systems(EnrolmentRows(rows, directory.custodian))
    for patient in incoming.resources:
        if found := _contradiction(patient, known, systems):
            return f"Patient/{incoming.name} has another {found} than the chart of {pid.hex()} has so far"
    with directory.tables.reading() as rows:
        found = _number_mismatch(EnrolmentRows(rows, directory.custodian), pid, incoming, known)
    if found or incoming.name == UNKNOWN or any(incoming.name in map("|".join, _numbers(one)) for one in known):
        return found  # Records that name nobody, or name her by an identifier, have no FHIR id to compare.
    return patient_mismatch(vault, pid, incoming.name, incoming.server)


def _number_mismatch(
    patients: EnrolmentRows, pid: bytes, incoming: IncomingPatient, known: Sequence[Resource]
) -> str | None:
    """Describe how the records' record number differs from the patient's, or whose it is."""
    systems, hers = _record_systems(patients), {one for patient in known for one in _numbers(patient)}
    system, bar, value = incoming.name.rpartition("|")
    stated = [(system.removesuffix("/"), value), *(one for patient in incoming.resources for one in _numbers(patient))]
    numbers = {one for one in stated if one[0] and one[0] in systems}
    if numbers.isdisjoint(hers) and dict(numbers).keys() & dict(hers).keys():
        return f"the records about {incoming.name} have another record number than the patient {pid.hex()}"
    if not numbers and all(one.get("id") != incoming.name for one in known):
        # In a vault, a patient's FHIR id is her record number.
        numbers = {stated[0]} if bar else {(one, value) for one in systems}
    holders = {holder for one in numbers for _, holder in patients.holders_of_value(one[1], one[0])}
    if holders and holders.isdisjoint((pid, *patients.merges.group(pid))):
        return f"the records about {incoming.name} have the number of {min(holders).hex()}, not of {pid.hex()}"
    return None


def registered_identity(directory: PatientDirectory, pid: bytes) -> PatientIdentity:
    """Return the numbers and the date of birth with which a patient is registered."""
    return _identity(_registration(directory, pid))


def _registration(directory: PatientDirectory, pid: bytes) -> Resource:
    """Return a patient's registration as a Patient resource, with the numbers of her merged identities too."""
    with directory.tables.reading() as rows:
        patients = EnrolmentRows(rows, directory.custodian)
        numbers = [one for own in (pid, *patients.merges.group(pid)) for one in patients.index.identifiers(own)]
    return {**directory.registered(pid), "identifier": [{"system": one[0], "value": one[1]} for one in numbers]}


def _record_systems(patients: EnrolmentRows) -> set[str]:
    """Return the systems in which a number means one patient. A family may share a number of any other system."""
    in_vault = (one.vault_system for one in Naming.load(patients.rows).services if one.vault_system)
    return {one.removesuffix("/") for one in (*patients.details.record_systems(), *in_vault)}


def _contradiction(patient: Resource, known: Sequence[Resource], record_systems: set[str]) -> str | None:
    """Name what a Patient resource contradicts, unless it corrects one detail of somebody who is recognised."""
    person, identity = _person(patient), _identity(patient)
    described = [one for one in map(_person, known) if one.name and one.born]
    if described and all(map(person.is_somebody_else, described)):
        return "name and date of birth"
    shared = {*_numbers(patient)} & {number for one in known for number in _numbers(one)}
    earlier_names = [_person(one).name for one in known if one.get("id") == patient.get("id", "")]
    is_correction = earlier_names and (shared or person.name in filter(None, earlier_names))
    if is_correction or any(system in record_systems for system, _ in shared):
        return None
    names = [one.words for one in map(_person, known) if one.words]
    if names and not earlier_names and not any(one <= person.words or person.words <= one for one in names):
        return "name"
    return identity.contradiction_among([*map(_identity, known)])


def _person(patient: Resource) -> Demographics:
    return Demographics.of("".join(addressee_of({"name": patient.get("name")})), ListedNumbers.in_vault(patient).born)


def _numbers(patient: Resource) -> list[Identifier]:
    listed = ((system.removesuffix("/"), value) for system, value in ListedNumbers.in_vault(patient).identifiers)
    return [one for one in listed if not is_placeholder(one[1], is_record_number=True)]


def _identity(patient: Resource) -> PatientIdentity:
    numbers = [{"system": system, "value": value} for system, value in _numbers(patient)]
    return PatientIdentity.of_patient(json.dumps({"identifier": numbers, "birthDate": _person(patient).born}).encode())


def patient_mismatch(vault: Vault, pid: bytes, name: str, server: str) -> str | None:
    """Describe why the records may belong to another person (a different FHIR id or server), or return None."""
    known = {
        (own, manifest.sources.get(entry.index, ""))
        for manifest in vault.chart(pid)
        for entry in manifest.entries
        if entry.resource_type == "Patient" and (own := entry.fhir_id)
    }
    sources = [source for own, source in known if own == name]
    if not known or not is_another(server, sources):
        return None
    was, now = (f"{name} of {min(sources)}", f"{name} of {server}") if sources else (min(known)[0], name)
    return f"the chart of {pid.hex()} is about Patient/{was} so far, but these records are about {now}"

"""Notice FHIR records that may be about somebody other than the patient of the chart.

They are compared with the chart and with the patient's registration, which is all that there is for a new chart. One
person can have several FHIR ids, numbers and names, so most differences are only a reason for doubt.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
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


@dataclass(frozen=True, slots=True)
class Mismatch:
    """Why records may not belong in a chart."""

    message: str
    is_contradiction: bool = False
    """Whether they describe somebody else, so that they must not be stored unless the operator confirms them."""


def chart_mismatch(
    vault: Vault, directory: PatientDirectory, pid: bytes, incoming: IncomingPatient, earlier: Sequence[IncomingPatient]
) -> Mismatch | None:
    """Compare records with a chart, and with the `earlier` ones that the same run puts there. Raises StoreError."""
    stored = [json.loads(one) for one in stored_records(vault, pid, "Patient")]
    known = [*stored, _registration(directory, pid), *(patient for one in earlier for patient in one.resources)]
    with directory.tables.reading() as rows:
        patients = EnrolmentRows(rows, directory.custodian)
        systems, by_number = _record_systems(patients), _number_mismatch(patients, pid, incoming, known)
    by_details = (_details_mismatch(pid, one, known, systems) for one in incoming.resources)
    found = [*filter(None, (*by_details, by_number))]
    # Records that name nobody, or name her by an identifier, have no FHIR id to compare.
    has_id = incoming.name not in (UNKNOWN, *("|".join(number) for one in known for number in _numbers(one)))
    if has_id and (by_id := patient_mismatch(vault, pid, incoming.name, incoming.server)):
        found.append(Mismatch(by_id))
    if earlier:
        found.append(Mismatch(f"both {earlier[0].name} and {incoming.name} go into the chart of {pid.hex()}"))
    if not found:
        return None
    return Mismatch("; ".join(dict.fromkeys(one.message for one in found)), any(one.is_contradiction for one in found))


def _number_mismatch(
    patients: EnrolmentRows, pid: bytes, incoming: IncomingPatient, known: Sequence[Resource]
) -> Mismatch | None:
    """Describe whose record number the records have, or that it differs from the patient's."""
    systems, hers = _record_systems(patients), {one for patient in known for one in _numbers(patient)}
    system, bar, value = incoming.name.rpartition("|")
    stated = [(system.removesuffix("/"), value), *(one for patient in incoming.resources for one in _numbers(patient))]
    numbers = possible = {one for one in stated if one[0] and one[0] in systems}
    if not numbers and all(one.get("id") != incoming.name for one in known):
        # In a vault, a patient's FHIR id is her record number. Another server's id can equal one by chance.
        possible = {stated[0]} if bar else {(one, value) for one in systems}
    holders = {holder for one in possible for _, holder in patients.holders_of_value(one[1], one[0])}
    if holders and holders.isdisjoint((pid, *patients.merges.group(pid))):
        is_duplicate = any(_are_alike(one, other) for one in incoming.resources for other in known)
        message = f"the records about {incoming.name} have the number of {min(holders).hex()}, not of {pid.hex()}"
        return Mismatch(message, is_contradiction=bool(numbers) and not is_duplicate)
    if numbers.isdisjoint(hers) and dict(numbers).keys() & dict(hers).keys():
        return Mismatch(f"the records about {incoming.name} have another record number than the patient {pid.hex()}")
    return None


def registered_identity(directory: PatientDirectory, pid: bytes) -> PatientIdentity:
    """Return the record numbers and the date of birth with which a patient is registered."""
    patient = _registration(directory, pid)
    with directory.tables.reading() as rows:
        systems = _record_systems(EnrolmentRows(rows, directory.custodian))
    return _identity(patient, [one for one in _numbers(patient) if one[0] in systems])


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


def _details_mismatch(
    pid: bytes, patient: Resource, known: Sequence[Resource], record_systems: set[str]
) -> Mismatch | None:
    """Describe how a Patient resource differs, unless it corrects one detail of somebody who is recognised."""

    def differs_in(detail: str) -> str:
        return f"Patient/{patient.get('id', UNKNOWN)} has another {detail} than the chart of {pid.hex()} has so far"

    person = _person(patient)
    shared = {*_numbers(patient)} & {number for one in known for number in _numbers(one)}
    earlier_names = [_person(one).name for one in known if one.get("id") == patient.get("id", "")]
    is_recognised = bool(earlier_names and shared) or any(system in record_systems for system, _ in shared)
    described = [one for one in map(_person, known) if one.name and one.born]
    if described and all(map(person.is_somebody_else, described)):
        # Somebody who was admitted unidentified keeps her number when both are corrected.
        return Mismatch(differs_in("name and date of birth"), is_contradiction=not is_recognised)
    if is_recognised or person.name in filter(None, earlier_names):
        return None
    names = [one.words for one in map(_person, known) if one.words]
    if names and not earlier_names and not any(one <= person.words or person.words <= one for one in names):
        return Mismatch(differs_in("name"))
    identity, *others = (_identity(one, _numbers(one)) for one in (patient, *known))
    detail = identity.contradiction_among(others)
    return None if detail is None else Mismatch(differs_in(detail))


def _are_alike(patient: Resource, other: Resource) -> bool:
    """Return whether two Patient resources both state a name and a date of birth, and agree in them."""
    one, two = _person(patient), _person(other)
    is_stated = all((one.words, two.words, one.born))
    return is_stated and one.born == two.born and (one.words <= two.words or two.words <= one.words)


def _person(patient: Resource) -> Demographics:
    return Demographics.of("".join(addressee_of({"name": patient.get("name")})), ListedNumbers.in_vault(patient).born)


def _numbers(patient: Resource) -> list[Identifier]:
    listed = ((system.removesuffix("/"), value) for system, value in ListedNumbers.in_vault(patient).identifiers)
    return [one for one in listed if not is_placeholder(one[1], is_record_number=True)]


def _identity(patient: Resource, numbers: Sequence[Identifier]) -> PatientIdentity:
    return replace(PatientIdentity.of_numbers(numbers), birth_date=_person(patient).born)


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

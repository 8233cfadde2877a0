"""Notice FHIR records that may be about somebody other than the patient of the chart.

They are compared with the chart and with the patient's registration, which is all that there is for a new chart. One
person can have several FHIR ids, numbers and names, so most differences are only a reason for doubt.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum, auto
from typing import Any

from p2pledger.custodian.ingest.cda_patients import stored_records
from p2pledger.custodian.ingest.registration import Registration, usable_numbers
from p2pledger.custodian.patients.claim_letter import addressee_of
from p2pledger.custodian.patients.details import Demographics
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


class Severity(IntEnum):
    """How strongly a difference suggests that records are about somebody else."""

    CORRECTION = auto()
    """One detail of a recognised patient has changed. The operator is warned."""
    DOUBT = auto()
    """The operator is asked, and a program is warned."""
    CONTRADICTION = auto()
    """The records must not be stored unless the operator confirms them."""


@dataclass(frozen=True, slots=True)
class Mismatch:
    """Why records may not belong in a chart."""

    message: str
    severity: Severity = Severity.DOUBT


def chart_mismatch(
    vault: Vault, registered: Registration, incoming: IncomingPatient, earlier: Sequence[IncomingPatient]
) -> Mismatch | None:
    """Compare records with a chart, and with the `earlier` ones that the same run puts there. Raises StoreError."""
    pid = registered.pid
    stored = [json.loads(one) for one in stored_records(vault, pid, "Patient")]
    known = [*stored, registered.resource, *(patient for one in earlier for patient in one.resources)]
    by_details = (_details_mismatch(registered, one, known) for one in incoming.resources)
    found = [*filter(None, (*by_details, _number_mismatch(registered, incoming, known)))]
    # Records that name nobody, or name her by an identifier, have no FHIR id to compare.
    has_id = incoming.name not in (UNKNOWN, *("|".join(number) for one in known for number in _numbers(one)))
    if has_id and (by_id := patient_mismatch(vault, pid, incoming.name, incoming.server)):
        found.append(Mismatch(by_id))
    if earlier:
        found.append(Mismatch(f"both {earlier[0].name} and {incoming.name} go into the chart of {pid.hex()}"))
    if not found:
        return None
    return Mismatch("; ".join(dict.fromkeys(one.message for one in found)), max(one.severity for one in found))


def _number_mismatch(registered: Registration, incoming: IncomingPatient, known: Sequence[Resource]) -> Mismatch | None:
    """Describe whose record number the records have, or that it differs from the patient's."""
    pid, systems = registered.pid, registered.record_systems
    hers = {one for patient in known for one in _numbers(patient)}
    system, bar, value = incoming.name.rpartition("|")
    stated = [(system.removesuffix("/"), value), *(one for patient in incoming.resources for one in _numbers(patient))]
    numbers = possible = {one for one in stated if one[0] and one[0] in systems}
    if not numbers and all(one.get("id") != incoming.name for one in known):
        # In a vault, a patient's FHIR id is her record number. Another server's id can equal one by chance.
        possible = {stated[0]} if bar else {(one, value) for one in systems}
    holder = registered.holder_of(possible)
    if holder is not None and not holder.is_merged_or_same:
        aliases = (alias for one in incoming.resources for alias in _aliases(one))
        is_like_her = any(alias.is_alike(other) for alias in aliases for one in known for other in _aliases(one))
        is_certain = numbers and holder.is_somebody_else and not is_like_her
        message = f"the records about {incoming.name} have the number of {holder.pid.hex()}, not of {pid.hex()}"
        return Mismatch(message, Severity.CONTRADICTION if is_certain else Severity.DOUBT)
    if numbers.isdisjoint(hers) and dict(numbers).keys() & dict(hers).keys():
        return Mismatch(f"the records about {incoming.name} have another record number than the patient {pid.hex()}")
    return None


def _details_mismatch(registered: Registration, patient: Resource, known: Sequence[Resource]) -> Mismatch | None:
    """Describe how a Patient resource differs from what is known about the chart's patient."""
    pid, record_systems = registered.pid, registered.record_systems

    def differs_in(detail: str) -> str:
        return f"Patient/{patient.get('id', UNKNOWN)} has another {detail} than the chart of {pid.hex()} has so far"

    person = _person(patient)
    shared = {*_numbers(patient)} & {number for one in known for number in _numbers(one)}
    earlier_names = [_person(one).name for one in known if one.get("id") == patient.get("id", "")]
    is_recognised = bool(earlier_names and shared) or any(system in record_systems for system, _ in shared)
    described = [alias for one in known for alias in _aliases(one) if alias.name and alias.born]
    if described and all(alias.is_somebody_else(one) for alias in _aliases(patient) for one in described):
        # Somebody who was admitted unidentified keeps her number when both are corrected.
        severity = Severity.DOUBT if is_recognised else Severity.CONTRADICTION
        return Mismatch(differs_in("name and date of birth"), severity)
    changed = _changed_detail(person, [*map(_person, known)])
    correction = None if changed is None else Mismatch(differs_in(changed), Severity.CORRECTION)
    if is_recognised or person.name in filter(None, earlier_names):
        return correction
    if changed == "name" and not earlier_names:
        return Mismatch(differs_in(changed))
    identity, *others = (_identity(one, _numbers(one)) for one in (patient, *known))
    detail = identity.contradiction_among(others)
    return correction if detail is None else Mismatch(differs_in(detail))


def _changed_detail(person: Demographics, known: Sequence[Demographics]) -> str | None:
    """Name a detail that agrees with none of its known values."""
    names, births = [one.words for one in known if one.words], [one.born for one in known if one.born]
    if names and not any(one <= person.words or person.words <= one for one in names):
        return "name"
    if births and not any(one.startswith(person.born) or person.born.startswith(one) for one in births):
        return "date of birth"
    return None


def _aliases(patient: Resource) -> list[Demographics]:
    """Describe a patient under her current name, and under each other full name, such as her maiden name."""
    names = patient.get("name")
    listed = [one for one in names if isinstance(one, dict)] if isinstance(names, list) else []
    full = (
        {"family": one["family"], "given": one["given"]} for one in listed if one.get("family") and one.get("given")
    )
    return [_person(patient), *(_person({**patient, "name": [one]}) for one in full)]


def _person(patient: Resource) -> Demographics:
    return Demographics.of("".join(addressee_of({"name": patient.get("name")})), ListedNumbers.in_vault(patient).born)


def _numbers(patient: Resource) -> list[Identifier]:
    return usable_numbers(ListedNumbers.in_vault(patient).identifiers)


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

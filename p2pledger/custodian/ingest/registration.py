"""Look up how a patient is registered, and whose record number a file has, for the checks before an ingest."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.details import is_placeholder
from p2pledger.custodian.patients.directory import PatientDirectory
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Identifier
from p2pledger.health.fhir.patient_identity import PatientIdentity


@dataclass(frozen=True, slots=True)
class NumberHolder:
    """The patient who has a record number."""

    pid: bytes
    is_merged_or_same: bool = False
    is_registered_alike: bool = False
    """Whether name and date of birth are those of the chart's patient, so that this is probably her duplicate."""

    @property
    def is_somebody_else(self) -> bool:
        return not (self.is_merged_or_same or self.is_registered_alike)


@dataclass(frozen=True, slots=True)
class Registration:
    """What the directory knows about the patient of a chart. Its look-ups raise StoreError."""

    directory: PatientDirectory
    pid: bytes
    resource: Mapping[str, Any]
    """Her details as a Patient resource, with the identifiers of her merged identities too."""
    identity: PatientIdentity
    """Her record numbers and her date of birth."""
    record_systems: frozenset[str]
    """The systems in which a number means one patient. A family may share a number of any other system."""

    @staticmethod
    def of(directory: PatientDirectory, pid: bytes) -> "Registration":
        """Read a patient's registration, which is empty if the directory does not have her."""
        with directory.tables.reading() as rows:
            patients = EnrolmentRows(rows, directory.custodian)
            listed = [one for own in (pid, *patients.merges.group(pid)) for one in patients.index.identifiers(own)]
            in_vault = (one.vault_system for one in Naming.load(rows).services if one.vault_system)
            systems = frozenset(one.removesuffix("/") for one in (*patients.details.record_systems(), *in_vault))
        details = directory.registered(pid)
        resource = {**details, "identifier": [{"system": system, "value": value} for system, value in listed]}
        identity = PatientIdentity.of_numbers([one for one in usable_numbers(listed) if one[0] in systems])
        identity = replace(identity, birth_date=details.get("birthDate", ""))
        return Registration(directory, pid, resource, identity, systems)

    def holder_of(self, numbers: Iterable[Identifier]) -> NumberHolder | None:
        """Return who has one of these record numbers, preferring the patient herself and then her duplicates."""
        with self.directory.tables.reading() as rows:
            patients = EnrolmentRows(rows, self.directory.custodian)
            pids = {pid for system, value in numbers for _, pid in patients.holders_of_value(value, system)}
            if not pids:
                return None
            if not pids.isdisjoint((self.pid, *patients.merges.group(self.pid))):
                return NumberHolder(self.pid, is_merged_or_same=True)
            alike = {pid for pid in pids if patients.details.of(pid).is_alike(patients.details.of(self.pid))}
        return NumberHolder(min(alike or pids), is_registered_alike=bool(alike))

    def holder_in(self, document: PatientIdentity) -> NumberHolder | None:
        """Return who has the record number in a document, which may have another name for the number's system."""
        possible = usable_numbers((one, value) for one in self.record_systems for _, value in document.identifiers)
        return self.holder_of(one for one in possible if PatientIdentity.of_numbers([one]).matches(document))


def usable_numbers(identifiers: Iterable[Identifier]) -> list[Identifier]:
    """Leave out placeholders, and write each system without a trailing slash."""
    listed = ((system.removesuffix("/"), value) for system, value in identifiers)
    return [one for one in listed if not is_placeholder(one[1], is_record_number=True)]

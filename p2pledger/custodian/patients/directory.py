"""Find a patient by any of her numbers, or by name and date of birth, and say who she is.

Consoles, commands and gateways look numbers up only here. It reads the rows by which enrolment names patients
(`custodian/patients/enrolment_rows.py`). It checks no consent and logs nothing; that is up to the caller.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from p2pledger.custodian.naming.record import Naming
from p2pledger.custodian.patients.claim_letter import addressee_of
from p2pledger.custodian.patients.details import Demographics
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.patient_ids import patient_id
from p2pledger.custodian.patients.patient_resource import patient_resource
from p2pledger.custodian.patients.survey import list_systems_once
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX, PID_SYSTEM
from p2pledger.records.wire.enrolment_wire import HoldersReply
from p2pledger.wallet.keyring import Custodian

_DATE = re.compile(r"\b\d{4}-\d\d-\d\d\b")


@dataclass(frozen=True, slots=True)
class TypedNumber:
    """What somebody has typed to name a patient: `SYSTEM|VALUE`, a bare value, or a pid."""

    system: str | None
    value: str

    @staticmethod
    def parse(text: str) -> "TypedNumber":
        """Raises InvalidInput."""
        system, bar, value = text.strip().rpartition("|")
        if not 0 < len(value) <= IDENTIFIER_MAX or len(system) > IDENTIFIER_MAX:
            raise InvalidInput(f"a patient number has 1 to {IDENTIFIER_MAX} characters")
        return TypedNumber(system if bar else None, value)

    def __str__(self) -> str:
        return self.value if self.system is None else f"{self.system}|{self.value}"

    @property
    def pid(self) -> bytes | None:
        """The pid that this could be."""
        digits = "".join(self.value.split())
        return bytes.fromhex(digits) if self.system is None and re.fullmatch("[0-9a-fA-F]{32}", digits) else None


@dataclass(frozen=True, slots=True)
class Candidate:
    """A patient who has a number."""

    pid: bytes
    number: Identifier
    is_ours: bool = True
    is_twin: bool = False
    """Whether this is only an undecided twin of the patient to whom the identifier table gives the number."""


@dataclass(frozen=True, slots=True)
class PatientLabel:
    """What a console shows so that staff can tell who a patient is."""

    number: str
    name: str | None
    born: str | None
    addressee: Sequence[str]
    """The lines of her name and, if the vault has it, her address."""


class SeveralPatients(InvalidInput):
    """A number was given where one patient is needed, and more than one has it."""

    def __init__(self, found: Sequence[Candidate]) -> None:
        systems = ", ".join(dict.fromkeys(repr(one.number[0]) for one in found))
        super().__init__(
            f"several patients have this number (in {systems}); give her record number as SYSTEM|VALUE, or her pid"
        )


def only_one(found: Sequence[Candidate]) -> bytes | None:
    """Return the pid of the only candidate, or None if there is none. Twins do not count. Raises SeveralPatients."""
    found = [one for one in found if not one.is_twin]
    if len(found) > 1:
        raise SeveralPatients(found)
    return found[0].pid if found else None


@dataclass(frozen=True, slots=True)
class PatientDirectory:
    """One organisation's patients. All calls block, and raise StoreError."""

    tables: Tables
    custodian: Custodian
    preferred: str = ""
    """The system of the numbers that staff use most. It decides what is shown first, and hides nobody."""

    def find(self, number: TypedNumber) -> list[Candidate]:
        """Return everybody who has a number, the likeliest first. Merged identities count as one patient.

        Other members' patients are often filed under our own ids, so they are found only if none of ours is.
        """
        list_systems_once(self.tables)
        with self._patients() as patients:
            system, rank = None if number.system is None else number.system.removesuffix("/"), self._ranking(patients)
            held = patients.holders_of_value(number.value, system)
            holders = [Candidate(pid, name) for name, pid in sorted(held, key=lambda one: rank(one[0]))]
            twins = [Candidate(x, name, is_twin=True) for name, pid in held for x in patients.twins.sharing(pid, name)]
            found, seen = list[Candidate](), set[bytes]()
            for candidate in (*holders, *twins):
                if candidate.pid not in seen:
                    found.append(candidate)
                    seen.update((candidate.pid, *patients.merges.group(candidate.pid)))
            others = patients.index.with_value(number.value, system)
            foreign = {one.pid: name for name, one in others if one.custodian != self.custodian.organisation}
            wanted = (one for one in foreign.items() if not found or one[1][0] == self.preferred.removesuffix("/"))
            return [*found, *(Candidate(pid, name, is_ours=False) for pid, name in wanted)]

    def all_identifiers(self, system: str, value: str) -> list[Identifier]:
        """Answer a gateway's search by identifier, which is empty unless exactly one patient has it.

        Without a system it tries all, apart from FHIR ids, which are not identifiers to a FHIR client.
        """
        if system == PID_SYSTEM and (pid := TypedNumber(None, value).pid) is not None:
            with self._patients() as patients:
                return patients.index.identifiers(pid)
        pids = [one.pid for one in self._with_identifier(system, value) if not one.is_twin]
        with self._patients() as patients:
            return patients.index.identifiers(pids[0]) if len(pids) == 1 else []

    def holders(self, system: str, value: str, id_system: str) -> HoldersReply:
        """Return the ids in `id_system` of each patient who has an identifier: her own first, then her duplicates'."""
        found, wanted = self._with_identifier(system, value), id_system.removesuffix("/")
        with self._patients() as patients:
            groups = [(one.pid, *patients.merges.group(one.pid)) for one in found]
            named = ([name for pid in group for name in patients.index.identifiers(pid)] for group in groups)
            ids = tuple(tuple(patient_id(x) for one, x in names if one.removesuffix("/") == wanted) for names in named)
            unnamed = patients.unnamed_numbers(id_system, groups[0]) if ids == ((),) else ()
            return HoldersReply(ids, tuple(one for one in unnamed if one[1] != value))

    def _with_identifier(self, system: str, value: str) -> list[Candidate]:
        found = self.find(TypedNumber(system, value)) or ([] if system else self.find(TypedNumber(None, value)))
        with self._patients() as patients:
            servers = frozenset() if system else Naming.load(patients.rows).server_systems
        return [one for one in found if one.number[0] not in servers]

    def find_by_name(self, text: str) -> tuple[list[bytes], bool]:
        """Return the patients with this family name, any further names and ISO date of birth, and whether that is all.

        Only whole words match, so nobody can browse. It knows the patients of admissions and of FHIR servers.
        """
        if (born := _DATE.search(text)) is None:
            return [], True
        with self._patients() as patients:
            return patients.details.named(Demographics(text.replace(born[0], " "), born[0]))

    def number(self, pid: bytes) -> str | None:
        """Return the number that staff know a patient by."""
        found = self._main_numbers([pid]).get(pid)
        return None if found is None else found[1]

    def references(self, pids: Iterable[bytes]) -> dict[bytes, str]:
        """Name patients for a log: by number, with its system unless that is the usual one, or else by pid."""
        found = self._main_numbers(wanted := {*pids})
        with self._patients() as patients:
            records = patients.details.record_systems()
        usual = records if len(records) == 1 and not self.preferred else {self.preferred.removesuffix("/")}
        texts = {
            pid: one[1] if one[0].removesuffix("/") in ("", *usual) else "|".join(one) for pid, one in found.items()
        }
        return {pid: texts.get(pid, pid.hex()) for pid in wanted}

    def _main_numbers(self, pids: Iterable[bytes]) -> dict[bytes, Identifier]:
        with self._patients() as patients:
            rank, found = self._ranking(patients), {}
            for pid in pids:
                entered = patients.index.identifiers(pid)
                if held := [*entered, *patients.listed_numbers(pid)]:
                    system, value = min(held, key=rank)
                    found[pid] = system, dict(entered).get(system, value)  # The newest in that system.
            return found

    def fhir_ids(self, pid: bytes) -> list[str]:
        """Return a patient's ids on FHIR servers, as `SYSTEM|VALUE`."""
        with self._patients() as patients:
            servers = Naming.load(patients.rows).server_systems
            return ["|".join(one) for one in patients.index.identifiers(pid) if one[0].removesuffix("/") in servers]

    def registered(self, pid: bytes) -> dict[str, Any]:
        """Return the name and date of birth that admissions or a FHIR server gave, as a Patient; or an empty dict."""
        with self._patients() as patients:
            known = map(patients.details.of, (pid, *patients.merges.group(pid)))
            person = next((one for one in known if one != Demographics()), None)
        if person is None:
            return {}
        family, _, given = person.name.partition(", ")
        name = {"name": [{"family": family, "given": given.split()}]} if family else {}
        return {"resourceType": "Patient", **name, **({"birthDate": person.born} if person.born else {})}

    def label(self, pid: bytes, vault: Vault) -> PatientLabel:
        """Say who a patient is, from her Patient resource in the vault, or else from her registration."""
        patient = self.registered(pid) | patient_resource(vault, vault.chart(pid))
        name, born = next(iter(addressee_of({"name": patient.get("name")})), None), patient.get("birthDate")
        number = self.number(pid) or pid.hex()
        return PatientLabel(number, name, born if isinstance(born, str) else None, addressee_of(patient))

    def systems_for_new(self) -> list[str]:
        """Return the systems in which a new patient's number may be filed, so that other services find her too."""
        with self._patients() as patients:
            naming, preferred = Naming.load(patients.rows), self.preferred.removesuffix("/")
            in_vault = {one.vault_system for one in naming.services if one.vault_system}
            seen = {*patients.index.systems()} - naming.server_systems - {""} if naming.servers else set()
            used = patients.details.record_systems() or in_vault or seen
            return [self.preferred] if not used or preferred in used | in_vault else sorted(used)

    def note_typed(self, system: str) -> None:
        """Note that the desk has filed a number under a system, so that a wrong system shows as twins."""
        with self.tables.transaction() as rows:
            Naming.load(rows).with_typed_system(system).store(rows)

    def _ranking(self, patients: EnrolmentRows) -> Callable[[Identifier], tuple[bool, ...]]:
        records, servers = patients.details.record_systems(), Naming.load(patients.rows).server_systems

        def rank(identifier: Identifier) -> tuple[bool, ...]:
            system = identifier[0].removesuffix("/")
            return not system or system != self.preferred.removesuffix("/"), system not in records, system in servers

        return rank

    @contextmanager
    def _patients(self) -> Iterator[EnrolmentRows]:
        with self.tables.reading() as rows:
            yield EnrolmentRows(rows, self.custodian)

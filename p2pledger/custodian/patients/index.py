"""Map hospitals' patient identifiers, (system, value), to ledger ids, (custodian, pid), and back."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.primitives.table import SURPLUS, read_headed

Identifier: TypeAlias = tuple[str, str]
"""A FHIR identifier, as (system, value)."""
TABLE, NAMES = "people", "people by pid"
MISSING = "patients missing after a restore"
"""A `MissingPatient` (`enrolment_hold.py`) for each pid, until an identifier is entered for her."""
SYSTEMS = "identifier systems"
"""A row for each system in which an identifier was ever entered, without a trailing slash."""
SURVEY, COUNTED = "survey of patients", b"counted"
"""The counter of the rows in NAMES that need no survey (`custodian/patients/survey.py`)."""
_COLUMNS = ("system", "value", "pid")
_ROUNDED = re.compile(r"\d([.,]\d+)?[Ee]\+\d+")
"""How a spreadsheet writes a long number, such as 1.23457E+11."""
_SPOILT = re.compile(r"\d+[.,]0+|'.*|NULL|\\N|#?N/A|NaN|None|#[A-Z/0]+[!?]", re.IGNORECASE)
_AS_TEXT = re.compile(r'="([^"]*)"')
"""The formula with which exports keep a spreadsheet from dropping leading zeros."""
_FOR_CUSTODIAN = ("organisation", "organization", "member")
_IDENTIFIER: Shape[tuple[str, str]] = Shape(tuple[str, str])
_NAMES: Shape[tuple[tuple[str, str], ...]] = Shape(tuple[tuple[str, str], ...])


class Person(Record, frozen=True):
    """A patient at one custodian."""

    custodian: Bytes16
    pid: Bytes16


@dataclass(frozen=True, slots=True)
class PeopleTable:
    """The index of patient identifiers. All calls block, so run them in a thread, and all raise StoreError."""

    tables: Tables

    def find(self, system: str, value: str) -> Person | None:
        """Return the patient with this identifier, or None. A trailing slash on the system is ignored."""
        with self.tables.reading() as rows:
            return IndexRows(rows).find((system, value))

    def all_identifiers(self, system: str, value: str) -> list[Identifier]:
        """Given one identifier of a patient, return all of that patient's identifiers, oldest first."""
        with self.tables.reading() as rows:
            person = IndexRows(rows).find((system, value))
            return [] if person is None else IndexRows(rows).identifiers(person.pid)

    def enter(self, people: Mapping[Identifier, Person]) -> None:
        """Add identifiers, replacing any existing entries for them."""
        if people:
            with self.tables.transaction() as rows:
                IndexRows(rows).enter(people)

    def enter_free(self, people: Mapping[Identifier, Person]) -> None:
        """Add those of these identifiers that nobody else has."""
        if people:
            with self.tables.transaction() as rows:
                index = IndexRows(rows)
                index.enter({name: one for name, one in people.items() if index.find(name) in (None, one)})

    def name(self, system: str, pid: bytes) -> str | None:
        """Return a patient's newest identifier in a system, or None."""
        with self.tables.reading() as rows:
            return IndexRows(rows).name(system, pid)


@dataclass(frozen=True, slots=True)
class IndexRows:
    """The index of patient identifiers, inside one database transaction."""

    rows: Rows

    def find(self, identifier: Identifier) -> Person | None:
        """Return the patient with this identifier, or None. A trailing slash on the system is ignored."""
        system, value = identifier
        for spelling in _spellings(system):
            row = self.rows.get(TABLE, encode((spelling, value)))
            if row is not None:
                return decode(Person, row, 64)
        return None

    def with_value(self, value: str, system: str | None = None) -> list[tuple[Identifier, Person]]:
        """Return the entries with this value in one system, or in all."""
        systems = self.systems() if system is None else [system]
        found = self.rows.get_many(TABLE, (encode((name, value)) for one in systems for name in _spellings(one)))
        return [
            ((identifier_in(key)[0].removesuffix("/"), value), decode(Person, row, 64)) for key, row in found.items()
        ]

    def systems(self) -> list[str]:
        """Return the systems in use."""
        return sorted(name.decode() for name, _ in self.rows.all(SYSTEMS))

    def has_system(self, system: str) -> bool:
        """Return whether an identifier was ever entered in a system."""
        return self.rows.get(SYSTEMS, system.removesuffix("/").encode()) is not None

    def note_systems(self, systems: Iterable[str]) -> None:
        """Note that these systems are in use."""
        self.rows.put(SYSTEMS, {one.removesuffix("/").encode(): b"" for one in systems if not self.has_system(one)})

    def read_ahead(self, identifiers: Iterable[Identifier], pids: Iterable[bytes]) -> None:
        """Fetch the rows of these identifiers and patients at once, for later calls in the same transaction."""
        self.rows.get_many(TABLE, (encode((one, value)) for system, value in identifiers for one in _spellings(system)))
        self.rows.get_many(NAMES, pids)

    def identifiers(self, pid: bytes) -> list[Identifier]:
        """Return a patient's identifiers, oldest first, without those that have since been given to somebody else."""
        return [name for name in self._names(pid) if (person := self.find(name)) is not None and person.pid == pid]

    def name(self, system: str, pid: bytes) -> str | None:
        """Return a patient's newest identifier in a system, or None."""
        return next((value for known, value in reversed(self._names(pid)) if known in _spellings(system)), None)

    def enter(self, people: Mapping[Identifier, Person]) -> None:
        """Add identifiers, replacing any existing entries for them."""
        added = defaultdict[bytes, list[Identifier]](list)
        for name, person in people.items():
            added[person.pid].append(name)
        self.rows.put(TABLE, {encode(name): encode(person) for name, person in people.items()})
        for pid, names in added.items():
            earlier = [one for one in self._names(pid) if one not in people]
            self._put_names(pid, (*earlier, *names))
        self.note_systems({system for system, _ in people})
        self.rows.delete(MISSING, added)

    def enter_one_way(self, pid: bytes, identifier: Identifier) -> None:
        """Record whose chart a pid stands for, without letting the identifier lead to that pid."""
        self._put_names(pid, (identifier,))
        self.rows.delete(MISSING, [pid])

    def has(self, pid: bytes) -> bool:
        """Return whether an identifier was ever entered for a pid."""
        return self.rows.get(NAMES, pid) is not None

    def remove(self, pid: bytes, identifiers: Collection[Identifier]) -> None:
        """Take identifiers away from a patient. Those that have since been given to somebody else stay with them."""
        self.rows.delete(TABLE, [encode(one) for one in self.identifiers(pid) if one in identifiers])
        self.rows.put(NAMES, {pid: encode(tuple(one for one in self._names(pid) if one not in identifiers))})

    def _put_names(self, pid: bytes, names: tuple[Identifier, ...]) -> None:
        if not self.has(pid):
            self.rows.increment(SURVEY, COUNTED)
        self.rows.put(NAMES, {pid: encode(names)})

    def entered(self, pids: Iterable[bytes]) -> dict[bytes, tuple[Identifier, ...]]:
        """Return all identifiers ever entered for these pids."""
        return {pid: decode(_NAMES, row, ROW_BYTES_MAX) for pid, row in self.rows.get_many(NAMES, pids).items()}

    def _names(self, pid: bytes) -> list[Identifier]:
        """Return all identifiers ever entered for a pid, oldest first."""
        found = self.rows.get(NAMES, pid)
        return [] if found is None else [*decode(_NAMES, found, ROW_BYTES_MAX)]


def identifier_in(name: bytes) -> Identifier:
    """Decode the name of a row in TABLE."""
    return decode(_IDENTIFIER, name, ROW_BYTES_MAX)


def read_people(text: str, own: bytes, others: Mapping[str, bytes]) -> dict[tuple[str, str], Person]:
    """Parse a CSV table with the columns `system`, `value`, `pid` and optionally `custodian` (a member's name).

    Rows without a custodian get `own`. Raises InvalidInput with the line number and the reason.
    """
    found: dict[tuple[str, str], Person] = {}
    first_lines: dict[tuple[str, Person], tuple[int, str]] = {}
    for line, row in read_headed(text, "identifier table", _COLUMNS, "custodian", _FOR_CUSTODIAN):
        system, where = row["system"], f"line {line}"
        if SURPLUS in row:
            raise InvalidInput(f"{where}: there are more values than columns; put a value with a comma in quotes")
        value = _value(row["value"], system, where)
        member = next(filter(None, map(row.get, ("custodian", *_FOR_CUSTODIAN))), None)
        person = Person(_custodian(member, own, others, where), _pid(row["pid"], where))
        if not value or any(found.get((one, value), person) != person for one in _spellings(system)):
            raise InvalidInput(f"{where}: the value is empty, or an earlier line gives it to another patient")
        first_line, first = first_lines.setdefault((system.removesuffix("/"), person), (line, value))
        if first != value:
            raise InvalidInput(
                f"{where}: line {first_line} gives this pid another value in the same system. Two records never share "
                "an identity; if they are one person, import one, and merge them with 'p2pledger patient merge'"
            )
        found[system, value] = person
    return found


def _value(cell: str, system: str, where: str) -> str:
    """Return the identifier in a cell. Raises InvalidInput if a spreadsheet or an export has spoilt it."""
    value = text[1] if (text := _AS_TEXT.fullmatch(cell)) else cell
    if system.startswith(("http://", "https://")):  # Exports of FHIR servers often have references, not ids.
        value = value.removeprefix(f"{system.rstrip('/')}/").removeprefix("Patient/").partition("/_history/")[0]
    if _ROUNDED.fullmatch(value):
        raise InvalidInput(f"{where}: a spreadsheet has rounded the value; export the column as text")
    if _SPOILT.fullmatch(value):
        raise InvalidInput(f"{where}: {value!r} is how a spreadsheet or database writes a number or an empty cell")
    return value


def _spellings(system: str) -> tuple[str, str]:
    """Return a system as given, and with its trailing slash removed or added."""
    return system, system.removesuffix("/") if system.endswith("/") else f"{system}/"


def identifiers_in(resources: Iterable[Mapping[str, object]]) -> list[tuple[str, str]]:
    """Return the (system, value) identifiers of Patient resources."""
    found = []
    for resource in resources:
        names = resource.get("identifier")
        for one in names if isinstance(names, list) else ():
            if isinstance(one, dict) and isinstance(one.get("value"), str) and one["value"]:
                found.append((str(one.get("system") or ""), one["value"]))
    return found


def _custodian(name: str | None, own: bytes, others: Mapping[str, bytes], where: str) -> Bytes16:
    wanted = (name or "").strip()
    if not wanted:
        return Bytes16(own)
    alike = [one for one in others if one.casefold() == wanted.casefold()]
    wanted = alike[0] if len(alike) == 1 else wanted
    if wanted not in others:
        raise InvalidInput(f"{where}: no member is called {wanted!r}; there are {', '.join(sorted(others))}")
    return Bytes16(others[wanted])


def _pid(text: str, where: str) -> Bytes16:
    try:
        pid = bytes.fromhex(text.strip())
    except ValueError:
        pid = b""
    if len(pid) != 16:
        raise InvalidInput(f"{where}: the pid is not 32 hexadecimal digits")
    return Bytes16(pid)

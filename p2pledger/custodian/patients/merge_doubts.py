"""Weigh the evidence that a merge joins two people, and list the merges that a clerk should check.

Three things can differ: the name, the date of birth and a national number. One difference is what makes a duplicate.
Two leave a doubt, so the merge is carried out and listed, because a chart must not lack its other half meanwhile.
With all three, the records are two people.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from p2pledger.custodian.patients.details import Demographics, differing_systems
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.service.database import Tables

if TYPE_CHECKING:
    from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows

TABLE = "doubtful merges"
"""A row for each pair of pids, the lower first, until a clerk confirms the merge or the two are separated."""
_DOUBTFUL, _CERTAIN = 2, 3
_NAMELESS = frozenset(
    {"unknown", "unidentified", "anonymous", "doe", "trauma", "unbekannt", "inconnu", "inconnue"}
    | {"desconocido", "desconocida", "sconosciuto", "sconosciuta"}
)
"""Words in the usual names of unidentified arrivals. A merge under any other such name is only listed."""


@dataclass(frozen=True, slots=True)
class Particulars:
    """What tells the person of one record from others."""

    person: Demographics
    national_numbers: Sequence[Identifier] = ()

    @property
    def is_identified(self) -> bool:
        return bool(self.person.words) and self.person.words.isdisjoint(_NAMELESS)

    def count_differences(self, other: "Particulars") -> int:
        """Return how many of name, date of birth and national number differ."""
        has_other_name = self.is_identified and other.is_identified and self.person.is_named_otherwise(other.person)
        has_other_number = bool(differing_systems(self.national_numbers, other.national_numbers))
        return has_other_name + self.person.is_born_otherwise(other.person) + has_other_number


@dataclass(frozen=True, slots=True)
class MergeDoubts:
    """The doubtful merges, inside one database transaction."""

    patients: "EnrolmentRows"

    def particulars(self, pid: bytes, systems: Collection[str] = ()) -> Particulars:
        """Return what is on file about a record. `systems` are those of national numbers, without a trailing slash."""
        numbers = [one for one in self.patients.all_numbers(pid) if one[0].removesuffix("/") in systems]
        return Particulars(self.patients.details.of(pid), numbers)

    def of_group(self, pid: bytes, systems: Collection[str]) -> list[Particulars]:
        """Return the particulars of a record, and of those that are merged with it."""
        return [self.particulars(one, systems) for one in (pid, *self.patients.merges.group(pid))]

    def note(self, pid: bytes, other: bytes) -> None:
        """List a merge for the desk."""
        self.patients.rows.put(TABLE, {_key(pid, other): b""})

    def settle(self, pid: bytes, other: bytes) -> None:
        """Take a merge off the list."""
        self.patients.rows.delete(TABLE, [_key(pid, other)])

    def has(self, pid: bytes, other: bytes) -> bool:
        """Return whether two records are merged in doubt."""
        is_listed = self.patients.rows.get(TABLE, _key(pid, other)) is not None
        return is_listed and other in self.patients.merges.neighbours(pid)


def are_two_people(survivor: Sequence[Particulars], duplicates: Sequence[Particulars]) -> bool:
    """Return whether any of the duplicates is certainly not the survivor, as any of these particulars describe her."""
    return any(one.count_differences(other) >= _CERTAIN for one in survivor for other in duplicates)


def is_doubtful(survivor: Sequence[Particulars], duplicates: Sequence[Particulars]) -> bool:
    """Return whether a description of the survivor fits none of the duplicates. Identified ones count first."""
    telling = [one for one in duplicates if one.is_identified] or duplicates
    return any(all(one.count_differences(other) >= _DOUBTFUL for other in telling) for one in survivor)


def listed_merges(tables: Tables) -> Iterator[tuple[bytes, bytes]]:
    """Yield the listed pairs, including any that were separated by other means. Blocks, and raises StoreError."""
    return ((key[:16], key[16:]) for key, _ in tables.all(TABLE))


def _key(pid: bytes, other: bytes) -> bytes:
    return min(pid, other) + max(pid, other)

"""Weigh the evidence that a merge joins two people, and list the merges that a clerk should check.

Three things can differ: the name, the date of birth and a national number. One difference is what makes a duplicate.
Two leave a doubt, so the merge is carried out and listed, because a chart must not lack its other half meanwhile.
With all three, the records are two people.

The evidence is weighed again when a merged record gets new details, because a hospital may give a number that it has
merged away to another patient. That patient cannot get a chart of his own under the number, because the first
patient's stored records, restrictions and keys name her by it. So a message that gives it to him is refused.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from p2pledger.custodian.patients.details import Demographics, differing_systems
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.reviews import Review
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.ids import Bytes16

if TYPE_CHECKING:
    from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows

TABLE = "doubtful merges"
"""A row for each pair of pids, the lower first, until a clerk confirms the merge or the two are separated."""
RETIRED = "retired record numbers"
"""For each identity that a message has merged away, the survivor's pid."""
_USED_AGAIN = b"used again"
"""The row in TABLE if the merge itself is not in doubt, but somebody else's records may have come in through it."""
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
        return self.is_listed(pid, other) and other in self.patients.merges.neighbours(pid)

    def is_listed(self, pid: bytes, other: bytes) -> bool:
        """Return whether a doubt about two records is unsettled, even if they are apart now."""
        return self.patients.rows.get(TABLE, _key(pid, other)) is not None

    def count_undecided(self) -> int:
        """Return how many listed pairs wait for a clerk, including those that `release_unused_number` has parted."""
        pairs = ((key[:16], key[16:]) for key, _ in self.patients.rows.all(TABLE))
        return sum(self.has(pid, other) or other in self.patients.reviews.sources(pid) for pid, other in pairs)

    def note_retired(self, pid: bytes, survivor: bytes) -> None:
        """Remember which side of a merge the hospital has stopped using."""
        self.patients.rows.delete(RETIRED, [survivor])
        self.patients.rows.put(RETIRED, {pid: survivor})

    def is_retired_from_another(self, pid: bytes, person: Demographics) -> bool:
        """Return whether a record was merged away, and belongs to an identified patient who is not this person."""
        if self.patients.rows.get(RETIRED, pid) not in self.patients.merges.neighbours(pid):
            return False
        described = [one for one in self.of_group(pid, ()) if one.is_identified]
        return bool(described) and all(one.person.is_somebody_else(person) for one in described)

    def note_used_again(self, pid: bytes) -> None:
        """List a retired record's merge, because other systems may have filed somebody else's results under it."""
        survivor = self.patients.rows.get(RETIRED, pid)
        if survivor is not None and not self.is_listed(pid, survivor):
            self.patients.rows.put(TABLE, {_key(pid, survivor): _USED_AGAIN})

    def is_used_again(self, pid: bytes, other: bytes) -> bool:
        """Return whether `note_used_again` is why a merge is listed."""
        return self.patients.rows.get(TABLE, _key(pid, other)) == _USED_AGAIN

    def release_unused_number(self, pid: bytes, person: Demographics) -> list[bytes]:
        """Undo the merge of a record that is only a number, if its first details are somebody else's.

        Return the identity that it has left, if any. Records or restrictions may have been filed under the number
        meanwhile, so the two go to the review list, and the restrictions of each hold for both.
        """
        patients, others = self.patients, self.patients.merges.neighbours(pid)
        if len(others) != 1 or not patients.merges.is_decided(pid, others[0]):
            return []
        is_unused = patients.details.of(pid) == Demographics() and len(patients.index.identifiers(pid)) == 1
        if not (is_unused and patients.may_be_born(pid, person.born)):
            return []
        if not is_doubtful([Particulars(person)], self._of_others(pid, ())):
            return []
        pids = Bytes16(pid), Bytes16(others[0])
        patients.decide(*pids, is_merged=False)
        for heir, source in (pids, pids[::-1]):
            patients.reviews.reopen(Review(heir, source, "linked"), inherits=True)
        self.note(*pids)  # The chain refuses the separation if the first patient has claimed both identities.
        return others

    def weigh_change(self, pid: bytes, before: Particulars, systems: Collection[str] = ()) -> list[bytes]:
        """List a record's merges if its new particulars fit none of the merged records. Return the other sides.

        The change is not refused, because results would still be filed under the number, and nobody would look at the
        merge. A merge that a clerk has confirmed is listed again only if the record has become somebody else.
        """
        neighbours = self.patients.merges.neighbours(pid)
        if not neighbours or (after := self.particulars(pid, systems)) == before:
            return []
        others = self._of_others(pid, systems)
        if not is_doubtful([after], others) or (is_doubtful([before], others) and not is_doubtful([after], [before])):
            return []
        listed = [one for one in neighbours if is_doubtful([after], [self.particulars(one, systems)])] or neighbours
        for other in listed:
            self.note(pid, other)
        return listed

    def _of_others(self, pid: bytes, systems: Collection[str]) -> list[Particulars]:
        return self.of_group(pid, systems)[1:]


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

"""Decide which number a patient has in a shared system, from what the identifier table and her Patient resource say."""

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from p2pledger.custodian.patients.index import Identifier

_US_SSN = ("http://hl7.org/fhir/sid/us-ssn", "urn:oid:2.16.840.1.113883.4.1")


@dataclass(frozen=True, slots=True)
class Numbers:
    """The identifiers of one identity."""

    certain: Sequence[Identifier]
    disputed: Sequence[Identifier]
    """Those that another number in the same system contradicts. They find no chart, but are not passed over either."""
    retracted: Sequence[Identifier]

    @staticmethod
    def of(entered: Sequence[Identifier], listed: Sequence[Identifier], retracted: Sequence[Identifier]) -> "Numbers":
        """Compare the table's identifiers, oldest first, with those in the Patient resource.

        If both have numbers in a system, only those count on which they agree. Otherwise the Patient's numbers count,
        or the newest in the table.
        """
        wrong = {*map(bare, retracted)}
        entered, listed = ([one for one in some if bare(one) not in wrong] for some in (entered, listed))
        certain, disputed = list[Identifier](), list[Identifier]()
        for system in dict.fromkeys(system for system, _ in (*entered, *listed)):
            in_table, in_patient = ([one for one in some if one[0] == system] for some in (entered, listed))
            agreed = {*map(bare, in_patient or in_table[-1:])} & {*map(bare, in_table or in_patient)}
            named = dict.fromkeys((*in_patient, *in_table))
            certain += (one for one in named if bare(one) in agreed)
            if not (agreed and in_patient):  # Otherwise the Patient resource has been corrected.
                disputed += (one for one in named if bare(one) not in agreed)
        return Numbers(certain, disputed, retracted)

    def may_include(self, identifiers: Collection[Identifier]) -> bool:
        """Return whether one of these identifiers is certain or disputed."""
        return have_one_in_common(identifiers, (*self.certain, *self.disputed))

    def excludes(self, identifier: Identifier) -> bool:
        """Return whether the patient is known not to have an identifier, although she may once have been given it."""
        has_other = any(system == identifier[0] for system, _ in self.certain)
        return not self.may_include([identifier]) and (has_other or have_one_in_common([identifier], self.retracted))


def bare(identifier: Identifier) -> Identifier:
    """Return an identifier without the separators that only some hospitals write."""
    return identifier[0], re.sub(r"[ .-]", "", identifier[1])


def spellings(identifiers: Iterable[Identifier]) -> list[Identifier]:
    """Return the ways in which these identifiers may be stored: as they are, bare, and as an SSN is usually written."""
    found = list[Identifier]()
    for one in identifiers:
        system, digits = bare(one)
        found += (one, (system, digits))
        if system.removesuffix("/") in _US_SSN and len(digits) == 9:
            found.append((system, f"{digits[:3]}-{digits[3:5]}-{digits[5:]}"))
    return [one for one in dict.fromkeys(found) if one[1]]


def have_one_in_common(some: Iterable[Identifier], others: Iterable[Identifier]) -> bool:
    """Return whether two patients' identifiers match."""
    return not {*map(bare, some)}.isdisjoint(map(bare, others))

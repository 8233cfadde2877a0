"""The labels that each record has, by its own content and by inheritance.

1. A record has the labels of the records that it refers to. People and places pass on none, and a reference that
   names no record passes on none. The results in a report or panel have its labels. A label that the hospital put on a
   visit reaches its wards and all that belongs to them. A label on a Patient is about the person, so a merged Patient
   has it too.
2. A visit then gains the labels of the diagnoses made during it, and passes them to its letters, orders and bills.
   They never reach ordinary care (medicines, results, vaccinations, allergies).
3. Last, whatever exists only for a record gains its labels: its order, specimen, study, booking or file. So does a
   medicine in a vault.

Under the narrow rule, the second step spares a stay in hospital, with its flags and orders. Only the stay's narrative
and its references to the diagnoses have their labels.
"""

from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import permutations

from tests.privacy.oracle.records import Link, Record
from tests.privacy.oracle.state import State

PEOPLE_AND_PLACES = ("Patient", "Practitioner", "PractitionerRole", "Organization", "Location", "Group")
TELL_OF_THE_VISIT = ("DocumentReference", "Claim", "ServiceRequest", "CarePlan", "Flag", "Encounter", "Provenance")
ORDINARY_CARE = ("Observation", "MedicationRequest", "Immunization", "AllergyIntolerance")
WARD_CARE = ("Flag", "ServiceRequest", "Task")
PARTS = ("result", "hasMember", "derivedFrom", "media")
MADE_FOR = ("basedOn", "specimen", "imagingStudy", "appointment")
MADE_FOR_A_RESULT = ("ServiceRequest", "Specimen", "ImagingStudy")


@dataclass(frozen=True, slots=True)
class Labels:
    sure: frozenset[str] = frozenset()
    possible: frozenset[str] = frozenset()
    """Includes `sure`. The manual leaves the others open."""

    def __or__(self, other: "Labels") -> "Labels":
        return Labels(self.sure | other.sure, self.possible | other.possible)

    @property
    def in_doubt(self) -> "Labels":
        return Labels(frozenset(), self.possible)


@dataclass(frozen=True, slots=True)
class Inheritance:
    """One way by which labels pass from one record to another."""

    source: Record
    heir: Record
    is_sure: bool = True
    only_own: bool = False
    """Whether the source keeps the labels that it has inherited itself."""
    rounds: tuple[int, ...] = (1, 2)
    """The rules above under which it applies. They are applied one after the other."""


class Labelling:
    """The labels in one state."""

    def __init__(self, state: State) -> None:
        self.state = state

    def labels(self, record: Record) -> Labels:
        """Return a version's labels. An earlier version is at least as sensitive as the current one."""
        step = 0 if self.is_reducible(record) else -1
        return self.looked_up(record)._by_step[step][record.name] | self.own_labels(record)

    def whole_labels(self, record: Record) -> Labels:
        """Return the labels of a version from which nothing is left out."""
        return self.looked_up(record)._by_step[-1][record.name] | self.own_labels(record)

    def is_reducible(self, record: Record) -> bool:
        return record.is_stay and self.state.settings.is_narrow

    def has_reduced_copy(self, record: Record) -> bool:
        """A vault keeps a reduced stay as a record of its own, with its own version id and proof."""
        is_stored = self.state.settings.in_vault(record.site) and record.name in self.state.current
        return is_stored and self.labels(record) != self.whole_labels(record)

    def looked_up(self, record: Record) -> "Labelling":
        """Return the chart as the lookups for this record have seen it."""
        is_stale = self.state.unseen and self.state.current.get(record.name, record).is_settled
        return self._as_looked_up if is_stale else self

    def own_labels(self, record: Record) -> Labels:
        own = frozenset([record.label] if record.label else [])
        return Labels(own, own)

    def inheritances(self, record: Record, link: Link, target: Record) -> Iterator[Inheritance]:
        """Yield the ways in which labels pass along one reference."""
        if target.type == "Encounter":
            yield from self.from_visit(target, record)
            if record.type == "Condition":
                yield Inheritance(record, target, rounds=(2,))
        elif target.type not in PEOPLE_AND_PLACES:
            rounds = (2,) if record.type == "Encounter" else (1,) if record.type in ORDINARY_CARE else (1, 2)
            # Where files cannot be searched, a file's own label is sure to hide only the file.
            is_sure = target.type != "Binary" or self.state.settings.vendor not in ("oracle-health", "medplum")
            yield Inheritance(target, record, is_sure, only_own=target.type in ("Binary", "Medication"), rounds=rounds)
        if link.element in PARTS or (link.element == "focus" and target.type == "Observation"):
            yield Inheritance(record, target, is_sure=link.element != "focus", rounds=(1,))
        if link.element in MADE_FOR or (link.element == "focus" and target.type in MADE_FOR_A_RESULT):
            yield Inheritance(record, target, is_sure=link.element != "focus", rounds=(3,))
        if target.type == "Binary" or (target.type == "Medication" and target.chart):
            yield Inheritance(record, target, rounds=(3,))
            # Does one letter get the labels of another, by the file?
            yield Inheritance(target, record, is_sure=False, rounds=(1, 2, 3))

    def from_visit(self, visit: Record, record: Record) -> Iterator[Inheritance]:
        if record.type in WARD_CARE and self.is_reducible(visit):
            yield Inheritance(visit, record, rounds=(1,))
        elif record.type in TELL_OF_THE_VISIT:
            yield Inheritance(visit, record)
        else:
            yield Inheritance(visit, record, is_sure=record.type in ORDINARY_CARE, rounds=(1,))

    def between_patients(self) -> Iterator[Inheritance]:
        """Yield the ways between merged Patients. A vault takes some seconds to relabel them."""
        for merge in (one for one in self.state.merges if not one.awaits_review):
            pair = [self.state.current.get(f"Patient/{one}") for one in (merge.survivor, merge.duplicate)]
            for source, heir in permutations(filter(None, pair), 2):
                is_sure = not merge.has_vanished and not self.state.settings.in_vault(heir.site)
                yield Inheritance(source, heir, is_sure, rounds=(1,))

    def starting_labels(self, record: Record) -> Labels:
        """Return the labels of a current version before it inherits. A vault may keep those of earlier versions."""
        found = self.own_labels(record)
        for earlier in self.state.records if record.version > 1 and self.state.settings.in_vault(record.site) else ():
            if earlier.name == record.name:
                found |= self.own_labels(earlier).in_doubt
        return found

    @cached_property
    def _as_looked_up(self) -> "Labelling":
        """The labels by lookups that have missed the latest arrivals. A record that has changed uses none of those."""
        earlier = copy(self)
        earlier.state = replace(self.state, records=tuple(x for x in self.state.records if x not in self.state.unseen))
        vars(earlier).pop("_by_step", None)
        return earlier

    @cached_property
    def _by_step(self) -> list[dict[str, Labels]]:
        """Each record's labels after each of the three steps."""
        current = self.state.current
        links = [(one, link) for one in current.values() for link in one.links if link.target in current]
        ways = [way for one, link in links for way in self.inheritances(one, link, current[link.target])]
        ways += self.between_patients()
        own = {name: self.starting_labels(one) for name, one in current.items()}
        found, after = dict(own), []
        for number in (1, 2, 3):
            before = None
            while found != before:
                before = dict(found)
                for way in (one for one in ways if number in one.rounds):
                    passed = (own if way.only_own else found)[way.source.name]
                    found[way.heir.name] |= passed if way.is_sure else passed.in_doubt
            after.append(dict(found))
        return after

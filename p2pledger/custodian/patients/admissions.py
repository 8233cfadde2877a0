"""Decide which identity the patient of an admission message has, and which identities a merge message names.

A record number says who a patient is. Any other identifier can be shared, mistyped or a placeholder, so it never joins
two records: they stay apart, and go to the desk's review list.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from p2pledger.custodian.patients.details import PatientRecord, is_placeholder
from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld
from p2pledger.custodian.patients.enrolment_rows import ELSEWHERE, EnrolmentRows
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.merge_doubts import Particulars, are_two_people, is_doubtful
from p2pledger.custodian.patients.retractions import RetractionRows
from p2pledger.custodian.patients.reviews import Review
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16

_AMBIGUOUS = "this identifier does not tell one patient from another; name the patient by a record number"
_SOMEBODY_ELSE = (
    "the patient with this number has another name and date of birth. Check the number. Only if this is the same "
    "person, send the corrected details in an A08 first"
)
_USED_AGAIN = (
    "this record number was merged into another patient's chart, and stays hers. This patient needs a number of his "
    "own, which is not merged with it; see 'p2pledger patient review'"
)
_OVERWRITES = (
    "the patient with this number has another name, date of birth and national number. Check the number. If all three "
    "were wrong, send an A08 without the national number first"
)
_TWO_PEOPLE = (
    "these two records differ in name, date of birth and national number. Check both record numbers. If they are one "
    "person, correct the wrong record with an A08 first, or have the desk run 'p2pledger patient merge'"
)
_KEPT_APART = (
    "these two records were separated after the backup from which this hospital was restored. If they are one person, "
    "the desk can merge them with 'p2pledger patient merge'"
)
# An ACK has 80 characters for a remark.
_RENAMED = "two of name, date of birth and national number have changed; check the number"
_RELEASED = "this number has left another patient's merge; see 'p2pledger patient review'"
_NOT_MERGED = "not merged: the number in MRG stays in another patient's chart; tell the desk"


class NumberUsedAgain(InvalidInput):
    """A message gives a retired record number to somebody else. The caller lists that, since the refusal rolls back."""

    def __init__(self, pid: bytes) -> None:
        super().__init__(_USED_AGAIN)
        self.pid = pid


@dataclass(frozen=True, slots=True)
class Admissions:
    """Applies admission messages inside one database transaction. All methods raise InvalidInput."""

    patients: EnrolmentRows
    contradicted: list[bytes] = field(default_factory=list)
    """The identities whose merge with an admitted record was undone or listed, because of that record's new details."""
    remarks: list[str] = field(default_factory=list)
    """Why the sender should check a record number, although the message is accepted."""

    def admit(self, record: PatientRecord) -> Bytes16:
        """Return a patient's pid, enrolling them if they are new. Raises EnrolmentHeld too."""
        patients, key = self.patients, (record.numbers or record.identifiers)[0]
        patients.details.note_record_systems(record.record_systems)
        if patients.hold.has_lost_any():
            patients.find_again(record.identifiers)
        if patients.index.find(key) is not None and patients.own(key) is None:
            raise InvalidInput(ELSEWHERE)
        pid = self._by_number(record) if record.numbers else self._without_number(record)
        if pid is None and patients.hold.is_held():
            raise EnrolmentHeld
        if pid is not None:
            self._check_person(pid, record, key)
        pid = pid or patients.new_pid(key)
        doubts, systems = patients.merge_doubts, record.national_systems
        if left := doubts.release_unused_number(pid, record.person):
            self.contradicted.extend(left)
            self.remarks.append(_RELEASED)
        before = doubts.particulars(pid, systems)
        self._update_identifiers(pid, record)
        patients.details.withdraw(pid, record.withdrawn_details if record.is_correction else frozenset())
        patients.update_details(pid, record.person)
        self.contradicted.extend(doubts.weigh_change(pid, before, systems))
        patients.twins.check_numbers(pid, record.identifiers)
        return pid

    def _check_person(self, pid: bytes, record: PatientRecord, key: Identifier) -> None:
        """Refuse a message that describes somebody else, or remark on it. Its details are weighed as in a merge."""
        doubts, sent = self.patients.merge_doubts, _particulars(record)
        is_somebody_else = self.patients.details.of(pid).is_somebody_else(record.person)
        if is_somebody_else and doubts.is_retired_from_another(pid, record.person):
            raise NumberUsedAgain(pid)
        if is_somebody_else and (not record.is_correction or is_placeholder(key[1])):
            raise InvalidInput(_SOMEBODY_ELSE)
        on_file = doubts.of_group(pid, record.national_systems)
        loses_name = is_somebody_else and not sent.is_identified
        if on_file[0].is_identified and (loses_name or is_doubtful([sent], on_file)):
            if record.is_correction and are_two_people([sent], on_file):
                raise InvalidInput(_OVERWRITES)
            self.remarks.append(_RENAMED)

    def report_death(self, record: PatientRecord, evidence: bytes, day: str) -> Bytes16:
        """Note a patient's death, unless the number belongs to somebody of another name and birth."""
        key = (record.numbers or record.identifiers)[0]
        if (known := self.patients.own(key)) is not None:
            self._check_person(known, replace(record, is_correction=False), key)
        pid = self.admit(record)
        self.patients.deaths.note(pid, evidence, day)
        return pid

    def merge(self, survivor: PatientRecord, duplicate: PatientRecord) -> list[bytes]:
        """Merge two records, and return their pids. If both have the same number, only other identifiers change."""
        patients, doubts, systems = self.patients, self.patients.merge_doubts, survivor.national_systems
        # The message overwrites the survivor's details, which are somebody else's if her number is the mistyped one.
        holders = filter(None, map(patients.own, survivor.identifiers))
        on_file = {one: [doubts.particulars(one, systems)] for one in holders}
        pid, others = self._identities(replace(survivor, is_correction=True), duplicate)
        for other in others:
            if patients.merges.is_kept_apart(pid, other):
                raise InvalidInput(_KEPT_APART)
            if other not in (pid, *patients.merges.group(pid)):
                if doubts.is_retired_from_another(other, survivor.person):
                    if pid in on_file:
                        raise NumberUsedAgain(other)
                    doubts.note_used_again(other)  # The sender gives him a new number, as our refusal has advised.
                    self.remarks.append(_NOT_MERGED)
                    continue
                self._weigh(pid, other, [_particulars(survivor), *on_file.get(pid, ())], systems)
            patients.decide(pid, other, is_merged=True)
            if other != pid:
                doubts.note_retired(other, pid)
        return [pid, *others]

    def _weigh(self, pid: bytes, other: bytes, survivor: Sequence[Particulars], systems: Collection[str]) -> None:
        """Refuse to merge two people, and list a doubtful merge for the desk."""
        doubts = self.patients.merge_doubts
        duplicates = doubts.of_group(other, systems)
        if are_two_people(survivor, duplicates):
            raise InvalidInput(_TWO_PEOPLE)
        if is_doubtful(survivor, duplicates):
            doubts.note(pid, other)

    def separate(self, survivor: PatientRecord, duplicate: PatientRecord) -> list[bytes]:
        """Undo a merge, and return the pids. If the two would remain one person, nothing may be committed."""
        pid, others = self._identities(survivor, duplicate)
        if not others or pid in others:
            raise InvalidInput(
                "both records have the same identity; the desk can part it with 'p2pledger patient split'"
            )
        for other in others:
            self.patients.decide(pid, other, is_merged=False)
        if not {*others}.isdisjoint(self.patients.merges.group(pid)):
            raise InvalidInput("these two are merged through a third record; unlink the records that were merged")
        return [pid, *others]

    def link(self, first: PatientRecord, second: PatientRecord) -> list[bytes]:
        """Put two records on the review list, with each one's restrictions holding for both. Return their pids."""
        pid, others = self._identities(first, second)
        for other in others:
            for pair in ((other, pid), (pid, other)):
                self.patients.reviews.add(Review(*pair, "linked"), inherits=True)
        return [pid, *others]

    def _identities(self, survivor: PatientRecord, duplicate: PatientRecord) -> tuple[Bytes16, list[Bytes16]]:
        """Return the survivor's pid, and those of the duplicate's numbers. Both are enrolled if necessary."""
        named = duplicate.numbers or duplicate.identifiers
        # Senders often list the duplicate's number among the survivor's identifiers as well.
        renumbered = {system for system, value in survivor.identifiers if (system, value) not in named}
        retired = [one for one in named if one not in survivor.identifiers or one[0] in renumbered]
        others = []
        if survivor.numbers and not duplicate.numbers:
            others = [holder for one in retired if (holder := self._holder_without_number(one, survivor))]
        elif retired:
            first = self.admit(replace(duplicate, identifiers=retired))
            others = [
                first,
                *(self.admit(PatientRecord([one], record_systems=duplicate.record_systems)) for one in retired),
            ]
        kept = [one for one in survivor.identifiers if one not in retired]
        return self.admit(replace(survivor, identifiers=kept)), [*dict.fromkeys(others)]

    def _holder_without_number(self, identifier: Identifier, survivor: PatientRecord) -> Bytes16 | None:
        """Return the duplicate that a merge names without a record number, unless it is the survivor."""
        holder = self.patients.own(identifier)
        if holder is None or holder == self.patients.own(survivor.numbers[0]):
            return None
        if any(system in survivor.record_systems for system, _ in self.patients.index.identifiers(holder)):
            raise InvalidInput(_AMBIGUOUS)
        return holder

    def _by_number(self, record: PatientRecord) -> Bytes16 | None:
        patients = self.patients
        if (pid := patients.own(record.numbers[0]) or patients.holder_under_other_name(record.numbers[:1])) is not None:
            return pid
        holders = filter(None, map(patients.own, record.identifiers))
        alike = (one for one in holders if patients.is_record_of(one, record.identifiers))
        pid = next((one for one in alike if not patients.details.of(one).is_somebody_else(record.person)), None)
        return pid or patients.listed_holder(record.numbers[0], record.person)

    def _without_number(self, record: PatientRecord) -> Bytes16 | None:
        patients = self.patients
        holders = {one: pid for one in record.identifiers if (pid := patients.own(one)) is not None}
        pid = next(iter(holders.values()), None)
        if pid is None:
            return None
        is_one_person = {*holders.values()} <= {pid, *patients.merges.group(pid)}
        is_shared = any(patients.reviews.is_shared(*one) for one in holders.items())
        if not is_one_person or is_shared or patients.details.of(pid).is_somebody_else(record.person):
            raise InvalidInput(_AMBIGUOUS)
        return pid

    def _update_identifiers(self, pid: Bytes16, record: PatientRecord) -> None:
        """Enter the identifiers that are free. An identity never gets a second record number in one system."""
        patients = self.patients
        held, retracted = patients.index.identifiers(pid), []
        if record.is_correction and record.numbers:
            replaced = {*record.withdrawn, *(system for system, _ in record.identifiers)} - record.record_systems
            retracted = [one for one in held if one[0] in replaced and one not in record.identifiers]
            patients.drop(pid, retracted)
        RetractionRows(patients.rows).update(pid, retracted, record.identifiers)
        numbered = {system.removesuffix("/") for system, _ in held}
        for one in sorted(record.identifiers, key=lambda one: one not in held):
            is_second = one[0] in record.record_systems and one[0].removesuffix("/") in numbered
            if patients.index.find(one) is None and not is_second:
                patients.enter(pid, [one])
            elif (holder := patients.own(one)) is not None and holder != pid:
                is_earlier = is_second and not patients.details.of(holder).is_somebody_else(record.person)
                review = Review(pid, holder, "earlier number" if is_earlier else "shared identifier", one)
                patients.reviews.add(review, inherits=is_earlier)
            numbered.add(one[0].removesuffix("/"))


def _particulars(record: PatientRecord) -> Particulars:
    national = [one for one in record.identifiers if one[0].removesuffix("/") in record.national_systems]
    return Particulars(record.person, national)

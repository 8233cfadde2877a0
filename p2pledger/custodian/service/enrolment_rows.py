"""Decide which identity a patient has, and give one to a patient who has none. The chain is not involved here.

An identity never belongs to two Patient resources of one FHIR server, and a FHIR id is never moved to another identity.
So no identifier or link that somebody writes into a Patient resource can put a chart under another patient's consents.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count, islice

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.custodian.service.enrolment_hold import CONFIRMED, HELD, HoldRows
from p2pledger.custodian.service.patient_deaths import DeathRows
from p2pledger.custodian.service.patient_details import Demographics, DetailRows, is_placeholder
from p2pledger.custodian.service.patient_index import Identifier, IndexRows, Person
from p2pledger.custodian.service.patient_merges import Duplicate, MergeRows, TooManyMerged
from p2pledger.custodian.service.patient_reviews import Review, ReviewRows
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16
from p2pledger.vault.enrolment_wire import EnrolledPatient, PatientEntry, detailed_entry
from p2pledger.wallet.keyring import Custodian

WAITING = "patients to enrol"
"""The pids whose enrolment the chain has yet to confirm."""
PROVISIONAL = "provisional identities"
"""The FHIR id for which each provisional pid stands, until that id has an identity and the two are merged."""
COPIED = "identifiers from Patient resources"
FORMER = "former identifiers"
"""Who had an identifier before it was dropped. A merge on the FHIR server may still name her by it."""
KEYS = "systems of moved numbers"
"""The systems by which an identity was known before identifiers left it. What is left must not take their place."""
_SPLITS_MAX = 4
ELSEWHERE = "the identifier table gives this id to a patient of another organisation"
_SHARED = "another patient has one of these identifiers; see 'p2pledger patient review'"
_NO_TARGET = "a link names a Patient that is not enrolled here, and is not followed"


class _Copied(Record, frozen=True):
    """The identifiers that the index has only because a Patient resource lists them."""

    source: Identifier
    """The FHIR id of that resource."""
    identifiers: tuple[Identifier, ...]


def fhir_systems(tables: Tables) -> set[str]:
    """Return the identifier systems under which gateways have filed patients. Blocks, and raises StoreError."""
    rows = (decode(tuple[_Copied, ...], data, ROW_BYTES_MAX) for _, data in tables.all(COPIED))
    return {one.source[0] for row in rows for one in row}


@dataclass(frozen=True, slots=True)
class EnrolmentRows:
    """The organisation's patients, inside one database transaction."""

    rows: Rows
    custodian: Custodian

    @property
    def index(self) -> IndexRows:
        return IndexRows(self.rows)

    @property
    def hold(self) -> HoldRows:
        return HoldRows(self.rows)

    @property
    def merges(self) -> MergeRows:
        return MergeRows(self.rows)

    @property
    def reviews(self) -> ReviewRows:
        return ReviewRows(self.rows)

    @property
    def details(self) -> DetailRows:
        return DetailRows(self.rows)

    @property
    def deaths(self) -> DeathRows:
        return DeathRows(self.rows, self.custodian)

    def is_waiting(self, pid: bytes) -> bool:
        """Return whether the chain has yet to confirm a patient's enrolment."""
        return self.rows.get(WAITING, pid) is not None

    def decide(self, pid: bytes, other: bytes, *, is_merged: bool) -> None:
        """Merge or separate two identities, which ends their review. Raises TooManyMerged."""
        if pid == other:
            return
        was_merged = other in self.merges.neighbours(pid)
        self.merges.decide(pid, other, is_merged=is_merged)
        if is_merged:
            self.reviews.close(pid, other)
        elif was_merged:
            self.reviews.tell_apart(pid, other, "a separation")
            self._follow_separation(pid, other)

    def undo_refused(self, pair: Duplicate) -> None:
        """Take back a merge or separation that the chain has refused. The two are still thought to be one person."""
        pids = pair.first, pair.second
        if pair.is_merged != (pair.second in self.merges.neighbours(pair.first)):
            return  # It has been changed again meanwhile.
        with suppress(TooManyMerged):
            self.merges.decide(*pids, is_merged=not pair.is_merged)
        if pair.second in self.merges.neighbours(pair.first):
            self.reviews.close(*pids)
        else:
            for heir, source in (pids, pids[::-1]):
                self.reviews.reopen(Review(heir, source, "linked"), inherits=True)

    def _follow_separation(self, *pids: bytes) -> None:
        for pid in pids:
            self.deaths.follow_separation(pid)

    # Patients on a FHIR server

    def is_current(self, system: str, entry: PatientEntry) -> bool:
        """Return whether `enrol` would change nothing for this entry."""
        person = self.index.find((system, entry.id))
        if person is None or person.custodian != self.custodian.organisation:
            return person is not None
        added, dropped = self._changed_identifiers(person.pid, system, entry)
        return not (
            added
            or dropped
            or self._changed_links(person.pid, system, entry)
            or any(self.reviews.is_news(one, inherits=inherits) for one, inherits in self._doubts(person.pid, entry))
            or not self.details.are_current(person.pid, _person_in(entry))
        )

    def enrol(self, system: str, entries: Sequence[PatientEntry]) -> list[EnrolledPatient]:
        """Enrol the patients that are new, unless that is held, and update every patient's identifiers and links."""
        if self.hold.has_lost_any():
            for entry in entries:
                self._bind_lost(system, entry)
        is_held = self.hold.is_held()
        self._read_ahead(system, entries)
        allowed = (one for one in entries if not is_held or self._admitted(system, one) is not None)
        new = {entry.id for entry in allowed if self._bind(system, entry)}
        # A link by identifier is followed last, when it is known how many of these records have that identifier.
        ordered = sorted(entries, key=lambda one: bool(detailed_entry(one).linked))
        problems = {entry: self._follow(system, entry) for entry in ordered}
        return [self.describe(system, entry, problems[entry], is_new=entry.id in new) for entry in entries]

    def _read_ahead(self, system: str, entries: Sequence[PatientEntry]) -> None:
        """Fetch the rows that enrolling a new patient reads. One by one, each would be a round trip to a server."""
        people: dict[bytes, Demographics] = {
            self._derived("patient", (system, one.id)): _person_in(one) for one in entries
        }
        self.index.read_ahead((name for one in entries for name in ((system, one.id), *one.identifiers)), people)
        self.details.read_ahead(people)
        self.merges.with_duplicates([*people])
        self.rows.get_many(COPIED, people)

    def describe(self, system: str, entry: PatientEntry, problem: str = "", *, is_new: bool = False) -> EnrolledPatient:
        """Describe a patient whom `enrol` has seen."""
        pid = self.own((system, entry.id))
        if pid is None:
            return EnrolledPatient(None, problem=HELD if self.index.find((system, entry.id)) is None else ELSEWHERE)
        group = MergeRows(self.rows).group(pid)
        names = {other: self.index.name(system, other) for other in group}
        merged = tuple(name for other, name in names.items() if name and self.own((system, name)) == other)
        if not problem and any(self.own((system, one)) is None for one in (*entry.replaces, *entry.replaced_by)):
            problem = _NO_TARGET
        if not problem and not {self.own(one) for one in entry.identifiers} <= {None, pid, *group}:
            problem = _SHARED
        return EnrolledPatient(pid, is_new, self.is_waiting(pid), merged, problem)

    def _bind(self, system: str, entry: PatientEntry) -> bool:
        """Give a FHIR id an identity if it has none, and return whether that identity is new."""
        source = (system, entry.id)
        if self.index.find(source) is not None:
            return False
        known = self._admitted(system, entry)
        self._bind_to(known or self.new_pid(source), source, entry)
        return known is None

    def _bind_to(self, pid: bytes, source: Identifier, entry: PatientEntry) -> None:
        added = [one for one in entry.identifiers if one != source and self.index.find(one) is None]
        self.enter(pid, [source, *added])
        self._store_copied(pid, _Copied(source, tuple(added)))

    def _admitted(self, system: str, entry: PatientEntry) -> Bytes16 | None:
        """Return the patient whom an admission or an import gave this record's number, if they have no FHIR id yet.

        An identifier that was copied from another Patient resource does not count, because families share insurance
        numbers and unrelated patients share placeholders.
        """
        for identifier in entry.identifiers:
            pid = self.own(identifier)
            if pid is None or self.index.name(system, pid) is not None or identifier in self.copied_identifiers(pid):
                continue
            if self.is_record_of(pid, entry.identifiers, Demographics()):
                return pid
        return None

    def _follow(self, system: str, entry: PatientEntry) -> str:
        """Bring the index and the merges up to date with a Patient resource. Return a problem, or an empty string."""
        pid = self.own((system, entry.id))
        if pid is None:
            return ELSEWHERE
        added, dropped = self._changed_identifiers(pid, system, entry)
        if added or dropped:
            self.drop(pid, dropped)
            self.enter(pid, added)
            before = next(one for one in self._copied(pid) if one.source == (system, entry.id))
            kept = [one for one in before.identifiers if one not in dropped]
            self._store_copied(pid, _Copied(before.source, (*kept, *added)))
        problems = [self._store_link(pair) for pair in self._changed_links(pid, system, entry)]
        for review, inherits in self._doubts(pid, entry):
            self.reviews.add(review, inherits=inherits)
        self.update_details(pid, _person_in(entry))
        return next(filter(None, problems), "")

    def _store_link(self, pair: Duplicate) -> str:
        """Follow a link that has come or gone. Records may have moved while it was there, so restrictions stay."""
        pids, was_merged, problem = (pair.first, pair.second), pair.second in self.merges.neighbours(pair.first), ""
        try:
            self.merges.store(pair)
        except InvalidInput as error:
            problem = f"a link is not followed: {error}"
        if pair.is_merged and not problem:
            self.reviews.close(*pids)
        elif was_merged:
            for heir, source in (pids, pids[::-1]):
                self.reviews.reopen(Review(heir, source, "link removed"), inherits=True)
            self._follow_separation(*pids)
        for heir in pair.linked_by if problem else ():
            self.reviews.add(Review(heir, pair.other(heir), "linked"), inherits=True)
        return problem

    def _doubts(self, pid: Bytes16, entry: PatientEntry) -> Iterator[tuple[Review, bool]]:
        """Yield a review for each of a Patient's identifiers that is another's, and whether restrictions follow it.

        They do if it is an earlier number: one marked as old, or the second in its system.
        """
        person, old = _person_in(entry), detailed_entry(entry).old
        counts = Counter(system for system, _ in entry.identifiers)
        for one in (*entry.identifiers, *old):
            is_earlier = one in old or counts[one[0]] > 1
            holder = self._last_holder(one, pid) if is_earlier else self.own(one)
            if holder is not None and holder != pid and not is_placeholder(one[1], is_record_number=is_earlier):
                inherits = is_earlier and not self.details.of(holder).is_somebody_else(person)
                yield Review(pid, holder, "earlier number" if inherits else "shared identifier", one), inherits
        yield from ((review, True) for review in self._ambiguous_links(pid, entry))

    def _ambiguous_links(self, pid: Bytes16, entry: PatientEntry) -> Iterator[Review]:
        """Yield reviews, in both directions, for each record that a link may mean because several have its number."""
        for one, holder in self._linked_holders(pid, entry):
            for other in map(Bytes16, self.reviews.sharers(one) if self._is_ambiguous(one, holder, pid) else ()):
                yield from (Review(pid, other, "linked", one), Review(other, pid, "linked", one))

    def _linked_holders(self, pid: bytes, entry: PatientEntry) -> Iterator[tuple[Identifier, Bytes16]]:
        """Yield each identifier by which a Patient's links name another patient, with that patient."""
        for one in detailed_entry(entry).linked:
            if not is_placeholder(one[1], is_record_number=True) and (holder := self._last_holder(one, pid)):
                yield one, holder

    def _last_holder(self, identifier: Identifier, besides: bytes) -> Bytes16 | None:
        """Return the other patient who has an identifier, or who had it until it was dropped."""
        former = self.rows.get(FORMER, encode(identifier))
        return next(
            (Bytes16(one) for one in (self.own(identifier), former) if one not in (None, besides) and one), None
        )

    def _changed_identifiers(
        self, pid: bytes, system: str, entry: PatientEntry
    ) -> tuple[list[Identifier], list[Identifier]]:
        """Return the identifiers to add and to drop. A FHIR id that was imported keeps exactly those of the import."""
        copied = next((one for one in self._copied(pid) if one.source == (system, entry.id)), None)
        if copied is None:
            return [], []
        added = [one for one in entry.identifiers if one not in copied.identifiers and self.index.find(one) is None]
        return added, [one for one in copied.identifiers if one not in entry.identifiers]

    def _changed_links(self, pid: bytes, system: str, entry: PatientEntry) -> list[Duplicate]:
        targets = {self.own((system, one)) for one in (*entry.replaces, *entry.replaced_by)}
        named = self._linked_holders(pid, entry)
        targets.update(holder for one, holder in named if not self._is_ambiguous(one, holder, pid))
        return [*self.merges.changed_links(pid, {one for one in targets if one is not None and one != pid})]

    def _is_ambiguous(self, identifier: Identifier, holder: bytes, pid: bytes) -> bool:
        """Return whether a third record lists the identifier by which one record links to another."""
        return not {*self.reviews.sharers(identifier)} <= {pid, holder, *self.merges.group(holder)}

    def copied_identifiers(self, pid: bytes) -> set[Identifier]:
        """Return the identifiers that a patient has only because a Patient resource lists them."""
        return {one for copied in self._copied(pid) for one in copied.identifiers}

    def _copied(self, pid: bytes) -> tuple[_Copied, ...]:
        data = self.rows.get(COPIED, pid)
        return () if data is None else decode(tuple[_Copied, ...], data, ROW_BYTES_MAX)

    def _store_copied(self, pid: bytes, copied: _Copied) -> None:
        others = [one for one in self._copied(pid) if one.source != copied.source]
        self.rows.put(COPIED, {pid: encode((*others, copied))})

    # After a restore

    def _bind_lost(self, system: str, entry: PatientEntry) -> None:
        """Recognise the missing patients whose pids were derived from this Patient's id or identifiers."""
        source = (system, entry.id)
        provisional, pid = self._derived("provisional", source), self._derived("patient", source)
        if self.hold.is_lost(provisional) and not self.index.has(provisional):
            self._note_provisional(provisional, source)
        self.find_again([one for one in entry.identifiers if one != source])
        if self.index.find(source) is None and self.hold.is_lost(pid):
            self._bind_to(pid, source, entry)

    def find_again(self, identifiers: Sequence[Identifier]) -> None:
        """Enter the missing patients who were admitted under one of these identifiers."""
        for one in identifiers:
            if self.hold.is_lost(pid := self._derived("patient", one)) and self.index.find(one) is None:
                self.enter(pid, [one])

    def enrol_confirmed(self, source: Identifier, entry: PatientEntry | None, pid: bytes | None, clerk: str) -> bytes:
        """Enrol a patient on a clerk's word, under `pid` if she has one. `entry` is her Patient resource, if any.

        Raises InvalidInput if the identifier belongs to another identity.
        """
        if pid is not None and self.index.find(source) is None:
            self.enter(pid, [source])
        elif entry is None:
            self.find_again([source])
            if self.index.find(source) is None:
                self.enter(self.new_pid(source), [source])
        else:
            self._bind_lost(source[0], entry)
            self._bind(source[0], entry)
        if (found := self.own(source)) is None:
            raise InvalidInput(ELSEWHERE)
        if pid not in (None, found):
            raise InvalidInput(
                f"this patient has the pid {found.hex()}; if both are hers, use 'p2pledger patient merge'"
            )
        self.rows.put(CONFIRMED, {found: clerk.encode()})
        return found

    def enrol_in_emergency(self, system: str, entry: PatientEntry) -> EnrolledPatient:
        """Like `enrol`, but give a patient who is held a provisional identity, under which the access can be logged.

        No identifier leads to that identity, so it opens nothing for any other purpose.
        """
        (found,), source = self.enrol(system, [entry]), (system, entry.id)
        if self.index.find(source) is not None:
            return found
        pid = self._derived("provisional", source)
        if not self.index.has(pid):
            self.rows.put(WAITING, {pid: b""})
            self._note_provisional(pid, source)
        return EnrolledPatient(pid, is_waiting=self.is_waiting(pid))

    def _note_provisional(self, pid: bytes, source: Identifier) -> None:
        self.index.enter_one_way(pid, source)
        self.rows.put(PROVISIONAL, {pid: encode(source)})

    def identity_for(self, provisional: bytes) -> bytes | None:
        """Return the identity with which a provisional one must be merged, or None if the patient has none yet."""
        data = self.rows.get(PROVISIONAL, provisional)
        return None if data is None else self.own(decode(tuple[str, str], data, ROW_BYTES_MAX))

    def merge_provisional(self, provisional: bytes) -> None:
        """Put the emergency accesses under a provisional identity into the patient's own log. Raises InvalidInput."""
        if (pid := self.identity_for(provisional)) is not None:
            MergeRows(self.rows).decide(pid, provisional, is_merged=True)
            self.rows.delete(PROVISIONAL, [provisional])

    # Identities and their identifiers

    def is_record_of(self, pid: bytes, identifiers: Sequence[Identifier], person: Demographics) -> bool:
        """Return whether a record that is new here is this identity's: it has its record number, and no other."""
        held = {(system.removesuffix("/"), value) for system, value in self.index.identifiers(pid)}
        given = {system.removesuffix("/"): value for system, value in reversed(identifiers)}
        numbers = {(system, given[system]) for system in self._key_systems(pid) if system in given}
        return bool(numbers) and numbers <= held and not self.details.of(pid).is_somebody_else(person)

    def _key_systems(self, pid: bytes) -> set[str]:
        """Return the systems of an identity's record numbers, or else that of the identifier that it was made for."""
        held, earlier = (
            [system.removesuffix("/") for system, _ in self.index.identifiers(pid)],
            self.rows.get(KEYS, pid),
        )
        first = held[:1] if earlier is None else decode(tuple[str, ...], earlier, ROW_BYTES_MAX)
        return {*held} & self.details.record_systems() or {*first}

    def was_enrolled_here(self, pid: bytes) -> bool:
        """Return whether the organisation made this identity, rather than a patient's wallet."""
        return any(pid in islice(self._possible_pids(one), _SPLITS_MAX) for one in self.index.identifiers(pid))

    def update_details(self, pid: Bytes16, person: Demographics) -> None:
        """Store a patient's name and birth, and open a review if another patient has the same."""
        if (other := self.details.update(pid, person)) is not None:
            self.reviews.add(Review(pid, Bytes16(other), "same name and birth"))

    def drop(self, pid: bytes, identifiers: Sequence[Identifier]) -> None:
        """Take identifiers away from a patient, but remember whose they were."""
        if identifiers:
            self.rows.put(FORMER, {encode(one): pid for one in identifiers if self.own(one) == pid})
            self.index.remove(pid, identifiers)

    def move(self, pid: bytes, new: bytes, identifiers: Sequence[Identifier]) -> None:
        """Give some of a patient's identifiers to another identity."""
        self.rows.put(KEYS, {pid: encode(tuple(sorted(self._key_systems(pid))))})
        self.index.remove(pid, identifiers)
        self.enter(new, identifiers)
        for one in self._copied(pid):
            if one.source in identifiers:
                self._store_copied(new, _Copied(one.source, tuple(x for x in one.identifiers if x in identifiers)))
        left = (
            _Copied(one.source, tuple(x for x in one.identifiers if x not in identifiers)) for one in self._copied(pid)
        )
        self.rows.put(COPIED, {pid: encode(tuple(left))})

    def own(self, identifier: Identifier) -> Bytes16 | None:
        """Return the pid of the organisation's own patient with this identifier, or None."""
        person = self.index.find(identifier)
        return person.pid if person is not None and person.custodian == self.custodian.organisation else None

    def new_pid(self, identifier: Identifier) -> Bytes16:
        """Derive a pid and queue its enrolment.

        The pid is a keyed hash, so a patient gets the same identity again after the database is restored from an older
        backup, together with their log and their objections.
        """
        pid = next(one for one in self._possible_pids(identifier) if not self.index.has(one))
        self.rows.put(WAITING, {pid: b""})
        return pid

    def _possible_pids(self, identifier: Identifier) -> Iterator[Bytes16]:
        """Yield the usual pid for an identifier, and then those for when it has left an identity that lives on."""
        yield self._derived("patient", identifier)
        yield from (self._derived(f"patient {number}", identifier) for number in count(2))

    def _derived(self, kind: str, identifier: Identifier) -> Bytes16:
        system, value = identifier
        return Bytes16(self.custodian.derived(encode((kind, system.removesuffix("/"), value))))

    def enter(self, pid: bytes, identifiers: Sequence[Identifier]) -> None:
        """Give identifiers to one of the organisation's patients."""
        self.index.enter(dict.fromkeys(identifiers, Person(Bytes16(self.custodian.organisation), Bytes16(pid))))


def _person_in(entry: PatientEntry) -> Demographics:
    detailed = detailed_entry(entry)
    return Demographics.of(detailed.name, detailed.born)

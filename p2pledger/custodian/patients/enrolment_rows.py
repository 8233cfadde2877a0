"""Decide which identity a patient has, and give one to a patient who has none. The chain is not involved here.

An identity never belongs to two Patient resources of one FHIR server, and a FHIR id is never moved to another identity.
So no identifier or link that somebody writes into a Patient resource can put a chart under another patient's consents.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import count, islice
from typing import Literal

from p2pledger.custodian.patients.deaths import DeathRows
from p2pledger.custodian.patients.details import Demographics, DetailRows, differing_systems, is_placeholder
from p2pledger.custodian.patients.enrolment_hold import CONFIRMED, HELD, HoldRows
from p2pledger.custodian.patients.index import Identifier, IndexRows, Person
from p2pledger.custodian.patients.merge_doubts import MergeDoubts, Particulars, is_doubtful
from p2pledger.custodian.patients.merges import Duplicate, MergeRows, TooManyMerged
from p2pledger.custodian.patients.reviews import Review, ReviewRows
from p2pledger.custodian.patients.twins import TwinRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.number_rows import BY_PATIENT, ListedNumbers, NumberRows
from p2pledger.records.wire.enrolment_wire import EnrolledPatient, PatientEntry, detailed_entry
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
    return {system for system, _ in fhir_ids(tables)}


def fhir_ids(stored: Tables | Rows) -> Iterator[Identifier]:
    """Yield the FHIR ids that gateways have enrolled, in an order that has nothing to do with them."""
    rows = (decode(tuple[_Copied, ...], data, ROW_BYTES_MAX) for _, data in stored.all(COPIED))
    return (one.source for row in rows for one in row)


def copied_identifiers(rows: Rows, pid: bytes) -> set[Identifier]:
    """Return the identifiers that a patient has only because a Patient resource lists them."""
    data = rows.get(COPIED, pid)
    copied = () if data is None else decode(tuple[_Copied, ...], data, ROW_BYTES_MAX)
    return {one for each in copied for one in each.identifiers}


@dataclass(frozen=True)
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

    @property
    def merge_doubts(self) -> MergeDoubts:
        return MergeDoubts(self)

    @cached_property
    def twins(self) -> TwinRows:
        return TwinRows(self)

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
        elif was_merged or self.merge_doubts.is_listed(pid, other):
            self.reviews.tell_apart(pid, other, "a separation")
            self.merge_doubts.settle(pid, other)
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
            self.deaths.follow_separation((pid, *self.merges.group(pid)))

    # Patients on a FHIR server

    def is_current(self, system: str, entry: PatientEntry) -> bool:
        """Return whether `enrol` would change nothing for this entry."""
        return self.news_in(system, entry) is None

    def is_known(self, system: str, entry: PatientEntry) -> bool:
        """Return whether a Patient of a known server has an identity, or would get one that an admission has made."""
        if self.index.find((system, entry.id)) is not None:
            return self.own((system, entry.id)) is not None
        return self.index.has_system(system) and self._admitted(system, entry) is not None

    def news_in(self, system: str, entry: PatientEntry) -> Literal["identity", "details"] | None:
        """Return whether an entry has news about who the patient is, only a new name or date of birth, or neither."""
        person = self.index.find((system, entry.id))
        if person is None or person.custodian != self.custodian.organisation:
            return "identity" if person is None else None
        added, dropped = self._changed_identifiers(person.pid, system, entry)
        doubts = self._doubts(person.pid, system, entry)
        if (
            added
            or dropped
            or self._changed_listing(person.pid, system, entry) is not None
            or self._changed_links(person.pid, system, entry)
            or any(self.reviews.is_news(one, inherits=inherits) for one, inherits in doubts)
            or any(self.twins.is_news(person.pid, holder) for holder, _ in self._twins_of(person.pid, entry))
        ):
            return "identity"
        return None if self.details.are_current(person.pid, _person_in(entry)) else "details"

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
        linking = (one for one in entries if one.replaces or one.replaced_by or detailed_entry(one).linked)
        before = {pid: self.merges.neighbours(pid) for one in linking if (pid := self.own((system, one.id)))}
        problems = {entry: self._follow(system, entry) for entry in ordered}
        for pid, earlier in before.items():
            self._check_new_links(pid, earlier)
        return [self.describe(system, entry, problems[entry], is_new=entry.id in new) for entry in entries]

    def _check_new_links(self, pid: bytes, earlier: Sequence[bytes]) -> None:
        """List a patient's new merges for the desk if they are doubtful. A link cannot be refused, as a message can."""
        doubts = self.merge_doubts
        for other in self.merges.neighbours(pid):
            if other not in earlier and is_doubtful([doubts.particulars(pid)], [doubts.particulars(other)]):
                doubts.note(pid, other)

    def _read_ahead(self, system: str, entries: Sequence[PatientEntry]) -> None:
        """Fetch the rows that enrolling a new patient reads. One by one, each would be a round trip to a server."""
        people: dict[bytes, Demographics] = {
            self._derived("patient", (system, one.id)): _person_in(one) for one in entries
        }
        self.index.read_ahead((name for one in entries for name in ((system, one.id), *one.identifiers)), people)
        self.details.read_ahead(people)
        self.merges.with_duplicates([*people])
        self.rows.get_many(COPIED, people)
        self.read_values_ahead(value for one in entries for _, value in (("", one.id), *one.identifiers))

    def read_values_ahead(self, values: Iterable[str]) -> None:
        """Fetch what the check for twins reads about these numbers, for later calls in the same transaction."""
        wanted = [*values]
        if self._has_listed:
            NumberRows(self.rows).read_ahead(wanted)
        self.index.read_ahead(((system, value) for system in self.twins.typed_systems for value in wanted), ())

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

    def unnamed_numbers(self, system: str, pids: Iterable[bytes]) -> list[Identifier]:
        """Return the record numbers of those identities that have no id on this server, as after an admission."""
        unnamed = ((pid, self._key_systems(pid)) for pid in pids if self.index.name(system, pid) is None)
        return [one for pid, keys in unnamed for one in self.index.identifiers(pid) if one[0].removesuffix("/") in keys]

    def _bind(self, system: str, entry: PatientEntry) -> bool:
        """Give a FHIR id an identity if it has none, and return whether that identity is new."""
        source = (system, entry.id)
        if self.index.find(source) is not None:
            return False
        if (known := self._admitted(system, entry)) is not None:
            self.merge_doubts.release_unused_number(known, _person_in(entry))
        self._bind_to(known or self.new_pid(source), source, entry)
        return known is None

    def _bind_to(self, pid: bytes, source: Identifier, entry: PatientEntry) -> None:
        added = [one for one in entry.identifiers if one != source and self.index.find(one) is None]
        self.enter(pid, [source, *added])
        self._store_copied(pid, _Copied(source, tuple(added)))

    def _admitted(self, system: str, entry: PatientEntry) -> Bytes16 | None:
        """Return the patient who has this record's number and no FHIR id yet, unless she is somebody else."""
        free = (pid for pid in self._numbered_alike(entry) if pid and self.index.name(system, pid) is None)
        return next((pid for pid in free if not self.details.of(pid).is_somebody_else(_person_in(entry))), None)

    def _numbered_alike(self, entry: PatientEntry) -> Iterator[Bytes16 | None]:
        """Yield the patients to whom an admission, an import or the vault gave this record's number.

        An identifier that was copied from another Patient resource does not count, because families share insurance
        numbers and unrelated patients share placeholders.
        """
        for identifier in entry.identifiers:
            pid = self.own(identifier)
            if pid and identifier not in self.copied_identifiers(pid) and self.is_record_of(pid, entry.identifiers):
                yield pid
        if (pid := self.holder_under_other_name(entry.identifiers)) and not self.is_from_fhir_server(pid):
            yield pid
        yield self._known_by_record_number(entry)

    def _known_by_record_number(self, entry: PatientEntry) -> Bytes16 | None:
        """Return the patient who has this record number in the vault, or on a server that shares such numbers."""
        shared = {one.record_numbers for one in self.twins.naming.servers}
        if shared <= {None} and not self._has_listed:
            return None
        numbered = shared | self.details.record_systems()
        number = next((one for one in entry.identifiers if one[0].removesuffix("/") in numbered), None)
        if number is None or is_placeholder(number[1], is_record_number=True):
            return None
        if (pid := self.own(number)) is None:
            return self.listed_holder(number, _person_in(entry))
        return pid if number[0].removesuffix("/") in shared and not self.reviews.is_shared(number, pid) else None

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
        doubts = [*self._doubts(pid, system, entry)]
        for review, inherits in doubts:
            self.reviews.add(review, inherits=inherits)
        described = Particulars(self.details.of(pid))
        self.update_details(pid, _person_in(entry))
        self.merge_doubts.weigh_change(pid, described)
        if (listing := self._changed_listing(pid, system, entry)) is not None:
            NumberRows(self.rows).replace(pid, system, [listing])
            self.__dict__.pop("_has_listed", None)
        for review, _ in doubts:
            self.twins.check_review(review)
        for holder, number in self._twins_of(pid, entry):
            self.twins.add(pid, holder, number)
        self.twins.check_numbers(pid, [*entry.identifiers, (system, entry.id)])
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

    def _doubts(self, pid: Bytes16, system: str, entry: PatientEntry) -> Iterator[tuple[Review, bool]]:
        """Yield a review for each of a Patient's identifiers that is another's, and whether restrictions follow it.

        They do if it is an earlier number: one marked as old, or the second in its system. They also follow the
        record number of a patient who has no Patient on this server: this one may be hers although it describes
        somebody else, as after an unidentified arrival.
        """
        person, old = _person_in(entry), detailed_entry(entry).old
        counts = Counter(name for name, _ in entry.identifiers)
        for one in (*entry.identifiers, *old):
            is_earlier = one in old or counts[one[0]] > 1
            holder = self._last_holder(one, pid) if is_earlier else self.own(one)
            if holder is not None and holder != pid and not is_placeholder(one[1], is_record_number=is_earlier):
                inherits = is_earlier and not self.details.of(holder).is_somebody_else(person)
                yield Review(pid, holder, "earlier number" if inherits else "shared identifier", one), inherits
        for holder, one in self._other_holders(pid, entry):
            is_contradicted = self.details.of(holder).is_somebody_else(person)
            if is_contradicted and self.index.name(system, holder) is None and self._is_record_number(holder, one):
                yield Review(pid, holder, "shared identifier", one), True
        yield from ((review, True) for review in self._ambiguous_links(pid, entry))

    def _twins_of(self, pid: bytes, entry: PatientEntry) -> Iterator[tuple[Bytes16, Identifier]]:
        """Yield the identities that a Patient seems to register a second time, each with the number that both have.

        A record number suffices, unless its holder is somebody else. With any other identifier, everything must agree.
        """
        person, counts = _person_in(entry), Counter(name for name, _ in entry.identifiers)
        for holder, one in self._other_holders(pid, entry):
            known = self.details.of(holder)
            if counts[one[0]] > 1 or known.is_somebody_else(person):
                continue  # `_doubts` deals with these.
            if self._is_record_number(holder, one) or (
                known.is_alike(person)
                and not is_placeholder(one[1])
                and not differing_systems(self.all_numbers(holder), entry.identifiers)
            ):
                yield holder, one

    def _other_holders(self, pid: bytes, entry: PatientEntry) -> Iterator[tuple[Bytes16, Identifier]]:
        """Yield each other patient who has one of a Patient's current identifiers, with that identifier."""
        for one in entry.identifiers:
            holders = dict.fromkeys((self.own(one), self.holder_under_other_name([one])))
            if not is_placeholder(one[1], is_record_number=True):
                yield from ((holder, one) for holder in holders if holder is not None and holder != pid)

    def _is_record_number(self, holder: bytes, identifier: Identifier) -> bool:
        system = identifier[0].removesuffix("/")
        return not self._key_systems(holder).isdisjoint((system, *self.twins.naming.other_names(system)))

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

    def _changed_listing(self, pid: bytes, system: str, entry: PatientEntry) -> ListedNumbers | None:
        """Return the numbers of a Patient whose id was imported, unless they are stored as they are."""
        if (
            any(one.source == (system, entry.id) for one in self._copied(pid))
            or self.index.name(system, pid) != entry.id
        ):
            return None
        stored = next((one.identifiers for one in NumberRows(self.rows).of(pid) if one.source == system), ())
        return None if stored == entry.identifiers else ListedNumbers(system, entry.identifiers, "")

    def _changed_links(self, pid: bytes, system: str, entry: PatientEntry) -> list[Duplicate]:
        targets = {self.own((system, one)) for one in (*entry.replaces, *entry.replaced_by)}
        named = self._linked_holders(pid, entry)
        targets.update(holder for one, holder in named if not self._is_ambiguous(one, holder, pid))
        return [*self.merges.changed_links(pid, {one for one in targets if one is not None and one != pid})]

    def _is_ambiguous(self, identifier: Identifier, holder: bytes, pid: bytes) -> bool:
        """Return whether a third record lists the identifier by which one record links to another."""
        return not {*self.reviews.sharers(identifier)} <= {pid, holder, *self.merges.group(holder)}

    def is_from_fhir_server(self, pid: bytes) -> bool:
        """Return whether a gateway has enrolled or recognised this patient."""
        return bool(self._copied(pid))

    def copied_identifiers(self, pid: bytes) -> set[Identifier]:
        """Return the identifiers that a patient has only because a Patient resource lists them."""
        return copied_identifiers(self.rows, pid)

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

    def is_lost_vault_id(self, identifier: Identifier) -> bool:
        """Return whether `find_again` would recognise the id of a patient at a gateway in vault mode.

        Raises Unavailable for an unknown id until a restored database has been compared with the chain.
        """
        is_uncompared = self.rows.backup_mark() is not None
        if not (is_uncompared or self.hold.has_lost_any()) or self.index.find(identifier) is not None:
            return False
        if identifier[0].removesuffix("/") not in {one.vault_system for one in self.twins.naming.services}:
            return False
        if is_uncompared:
            raise Unavailable("the identifier table was restored, and has yet to be compared with the chain")
        return self.hold.is_lost(self._derived("patient", identifier))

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

    # Finding a patient by a number

    def all_numbers(self, pid: bytes) -> list[Identifier]:
        """Return a patient's identifiers, and then the numbers that only her Patient resources list."""
        return [*self.index.identifiers(pid), *self.listed_numbers(pid)]

    def listed_numbers(self, pid: bytes) -> list[Identifier]:
        """Return the numbers in a patient's Patient resources (`records/number_rows.py`)."""
        return [name for one in NumberRows(self.rows).of(pid) for name in one.identifiers] if self._has_listed else []

    def holders_of_value(self, value: str, system: str | None = None) -> list[tuple[Identifier, bytes]]:
        """Return our patients who have this value in one system, or in any. Systems have no trailing slash here."""
        entered, found = self.index.with_value(value, system), list[tuple[Identifier, bytes]]()
        for name, person in (one for one in entered if one[1].custodian == self.custodian.organisation):
            found.append((name, person.pid))
            for spelling in () if name[0] in self.details.record_systems() else (name, (f"{name[0]}/", value)):
                if self.reviews.is_shared(spelling, person.pid):
                    found += [(name, one) for one in self.reviews.sharers(spelling)]
        listed = (((one, value), pid) for one, pid in NumberRows(self.rows).holders(value) if system in (None, one))
        return [*dict.fromkeys(found), *(one for one in listed if one[0] not in dict(entered))]

    def holder_under_other_name(self, identifiers: Iterable[Identifier]) -> Bytes16 | None:
        """Return the patient who has one of these record numbers under an earlier or later name of its system."""
        for system, value in identifiers:
            names = self.twins.naming.other_names(system)
            if names and not self.details.record_systems().isdisjoint((system.removesuffix("/"), *names)):
                return next(filter(None, (self.own((name, value)) for name in names)), None)
        return None

    def listed_holders(self, identifier: Identifier) -> list[bytes]:
        """Return the patients whose Patient resources list a number (`records/number_rows.py`)."""
        found = NumberRows(self.rows).holders(identifier[1]) if self._has_listed else ()
        return [pid for system, pid in found if system == identifier[0].removesuffix("/")]

    def listed_holder(self, number: Identifier, person: Demographics) -> Bytes16 | None:
        """Return the only patient whose Patient resource lists this record number, unless her details differ."""
        holders = self.listed_holders(number)
        if len(holders) != 1 or self.index.name(number[0], holders[0]) is not None:
            return None
        return Bytes16(holders[0]) if self.may_be_born(holders[0], person.born) else None

    def may_be_born(self, pid: bytes, born: str) -> bool:
        """Return whether a date of birth agrees with those on file, as far as both are known."""
        dates = (self.details.of(pid).born, *(one.born for one in NumberRows(self.rows).of(pid)))
        return all(one.startswith(born) or born.startswith(one) for one in dates)

    @cached_property
    def _has_listed(self) -> bool:
        return self.rows.has_any(BY_PATIENT)

    # Identities and their identifiers

    def add_synonym(self, old: Identifier, new: Identifier) -> None:
        """Give a number's holder the same number under another system's name. If somebody has that, they are twins."""
        person, other = self.index.find(old), self.index.find(new)
        if person is not None and other is None:
            self.index.enter({new: person})
        elif (pid := self.own(old)) and (holder := self.own(new)):
            self.twins.add(holder, pid, new)

    def is_record_of(self, pid: bytes, identifiers: Sequence[Identifier]) -> bool:
        """Return whether a record that is new here has this identity's record number, and no other."""
        held = {(system.removesuffix("/"), value) for system, value in self.index.identifiers(pid)}
        given = {system.removesuffix("/"): value for system, value in reversed(identifiers)}
        numbers = {(system, given[system]) for system in self._key_systems(pid) if system in given}
        return bool(numbers) and numbers <= held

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
            self.reviews.add(review := Review(pid, Bytes16(other), "same name and birth"))
            self.twins.check_review(review)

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

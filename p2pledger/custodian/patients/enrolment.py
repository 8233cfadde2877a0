"""Enrol an organisation's patients without their help, merge their duplicates, and note their deaths.

Every change is durable in the custodian's database before it is sent to the chain, so neither an outage nor a crash
loses one, and repeating a call changes nothing. Any number of processes can do this on the same database.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import TypeVar

import structlog
import trio
from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.naming.naming import NamingChanged, require_server
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld
from p2pledger.custodian.patients.enrolment_preview import preview_enrolment
from p2pledger.custodian.patients.enrolment_rows import PROVISIONAL, WAITING, EnrolmentRows
from p2pledger.custodian.patients.enrolment_sender import EnrolmentSender
from p2pledger.custodian.patients.index import MISSING, Identifier
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.survey import list_systems_once
from p2pledger.custodian.reads.deciding_state import own_patient, own_row
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.enrolment.status import decode_status
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected, StoreError, Unavailable
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX
from p2pledger.records.wire.enrolment_wire import IDENTIFIERS_MAX, EnrolledPatient, PatientEntry, ReadEnrolment
from p2pledger.service.jobs import repeat
from p2pledger.wallet.keyring import Custodian

T = TypeVar("T")
WAIT_S = 2.0
"""How long a change waits for the chain. After that it is sent in the background."""
SEND_EVERY_S = 2.0
_WRITE_S = 1.5
"""How long a read waits for its Patient's changes to be stored. After 2 s, a gateway takes the service for down."""

log = structlog.get_logger()


class PatientRegistry:
    """One organisation's patients. Every call may raise StoreError; none fails because the chain is unavailable."""

    def __init__(
        self, tables: Tables, ledger: Callable[[], LedgerClient], custodian: Custodian, wait_s: float = WAIT_S
    ) -> None:
        """Send changes through `ledger`, which returns a client that acts as the organisation."""
        self._tables, self._custodian, self._wait_s = tables, custodian, wait_s
        self._ledger = ledger
        self.sender = EnrolmentSender(tables, ledger, custodian)
        self._sending: dict[bytes, trio.Event] = {}
        """The patients whom a request is enrolling just now. Other requests about them wait for its result."""
        self._writer = trio.CapacityLimiter(1)
        """Changes queue here in order. Waiting for SQLite's lock instead would poll, and let newcomers overtake."""
        self._is_stalled = False
        """Whether the last read gave up waiting for its write. Others do not wait while the writer stays busy."""

    # By identifier, as in admission messages

    async def enrol(self, identifiers: Sequence[Identifier]) -> bytes:
        """Like `admit`, for a patient of whom only identifiers are known."""
        return await self.admit(PatientRecord(identifiers))

    async def admit(self, record: PatientRecord) -> bytes:
        """Return the pid of a patient, enrolling her if she is new.

        Raises InvalidInput if it is unclear who is meant, and EnrolmentHeld for an unknown patient after a restore.
        """
        _require_usable(record.identifiers)
        return (await self.apply(lambda admissions: [admissions.admit(record)]))[0]

    async def apply(self, change: Callable[[Admissions], Sequence[bytes]]) -> Sequence[bytes]:
        """Make a change in one transaction, and send what it means for the patients whose pids it returns."""
        pids = await self.change(lambda patients: change(Admissions(patients)))
        await self._try_sending(await self.waiting(pids), pids[1:], self._wait_s)
        return pids

    async def is_refused_by_chain(self, pids: Sequence[bytes]) -> bool:
        """Send these patients' merges and separations now, and return whether the chain has refused any.

        What it has not decided within `WAIT_S` counts as accepted. The sender takes a refused change back.
        """
        pairs = await self.read(lambda patients: [pair for pid in pids for pair in patients.merges.unsent(pid)])
        if not pairs:
            return False
        await self._try_sending(await self.waiting(pids), pids, WAIT_S)
        return await self.read(
            lambda patients: any(
                one.is_merged != (one.second in patients.merges.neighbours(one.first)) for one in pairs
            )
        )

    async def separated_dead(self, record: PatientRecord) -> list[bytes]:
        """Return the dead who are merged with a patient only in the database, because a patient undid the merge.

        If the chain's state is unknown, the database counts, so that a living patient's death is still withdrawn.
        """

        def look(patients: EnrolmentRows) -> tuple[bytes | None, list[bytes]]:
            pid = next(filter(None, map(patients.own, record.numbers or record.identifiers)), None)
            return pid, [] if pid is None else [*filter(patients.deaths.is_noted, patients.merges.group(pid))]

        pid, dead = await self.read(look)
        with suppress(Unavailable):
            if pid is not None and dead and self.sender.has_enrolment:
                standing = await own_duplicates(self._ledger(), self._tables, pid)
                return [one for one in dead if one not in standing]
        return []

    async def has_doubtful_merge(self, pids: Sequence[bytes]) -> bool:
        """Return whether two of these identities are merged in doubt."""

        def look(patients: EnrolmentRows) -> bool:
            pairs = ((pid, other) for pid in pids for other in patients.merges.neighbours(pid) if other in pids)
            return any(patients.merge_doubts.has(*pair) for pair in pairs)

        return await self.read(look)

    async def decide(self, pid: bytes, other: bytes, *, is_merged: bool) -> None:
        """Merge or separate two identities on a clerk's word. Raises InvalidInput if that would merge too many."""

        def decide(patients: EnrolmentRows) -> None:
            patients.decide(pid, other, is_merged=is_merged)
            patients.merge_doubts.settle(pid, other)

        await self.change(decide)
        await self._try_sending(await self.waiting([pid, other]), [pid], self._wait_s)

    # By Patient resource

    async def enrol_entries(self, system: str, entries: Sequence[PatientEntry], wait_s: float) -> list[EnrolledPatient]:
        """Enrol the patients of a FHIR server that are new, and update the others' identifiers and links."""
        found = await self._unchanged(system, entries, wait_s)
        if found is None:
            found = await self._enrol_changed(system, entries, wait_s)
        return await self._compared_with_chain(system, found)

    async def enrol_for_read(self, system: str, entries: Sequence[PatientEntry], wait_s: float) -> ReadEnrolment:
        """Like `enrol_entries`, but if a known patient's changes cannot be stored, say what they mean for her chart."""
        reply = await self._enrol_for_read(system, entries, wait_s)
        if reply.patient is None:
            return replace(reply, is_incomplete=await self.read(lambda patients: patients.hold.lacks_names()))
        return reply if reply.patient.pid is None else await self._with_missing_charts(system, reply.patient.pid, reply)

    async def _with_missing_charts(self, system: str, pid: bytes, reply: ReadEnrolment) -> ReadEnrolment:
        """Add what a gateway must know about the merged identities whose charts it cannot name."""

        def look(patients: EnrolmentRows) -> tuple[ReadEnrolment, list[bytes], bool]:
            group = patients.merges.group(pid)
            unnamed, is_lost = patients.unnamed_numbers(system, group), bool(patients.rows.get_many(MISSING, group))
            is_uncompared = patients.rows.backup_mark() is not None
            return replace(reply, unnamed=tuple(unnamed), is_incomplete=is_lost), group, is_uncompared

        found, group, is_uncompared = await self.read(look)
        return replace(found, is_incomplete=True) if is_uncompared and await self._may_lack_merge(pid, group) else found

    async def _may_lack_merge(self, pid: bytes, group: Sequence[bytes]) -> bool:
        """Return whether the chain has merged a patient with an identity outside this group, or cannot say."""
        try:
            status = decode_status(await own_row(self._ledger(), state_keys.patient_status(pid)))
        except Unavailable:
            return True
        return any(one.pid not in group for one in status.merged)

    async def _enrol_for_read(self, system: str, entries: Sequence[PatientEntry], wait_s: float) -> ReadEnrolment:
        found = await self._unchanged(system, entries, wait_s)
        if found is None:
            if not await self.read(lambda patients: patients.is_known(system, entries[0])):
                found = await self._store(system, entries)
            elif (found := await self._store_soon(system, entries)) is None:
                return await self._preview(system, entries)
            await self._send_stored(found, wait_s)
        return ReadEnrolment(next(iter(await self._compared_with_chain(system, found)), None))

    async def _unchanged(
        self, system: str, entries: Sequence[PatientEntry], wait_s: float
    ) -> list[EnrolledPatient] | None:
        """Describe the patients unless an entry has news. Most have none, and need not wait for the write lock."""

        def unchanged(patients: EnrolmentRows) -> list[EnrolledPatient] | None:
            is_current = all(patients.is_current(system, one) for one in entries)
            return [patients.describe(system, one) for one in entries] if is_current else None

        if (found := await self.read(unchanged)) is not None:
            with trio.move_on_after(wait_s):
                await self._wait_for_others([one.pid for one in found if one.pid and one.is_waiting])
        return found

    async def _compared_with_chain(self, system: str, found: list[EnrolledPatient]) -> list[EnrolledPatient]:
        waiting = {*await self.waiting([one.pid for one in found if one.pid and one.is_waiting])}
        found = [replace(one, is_waiting=one.pid in waiting) for one in found]
        if found:  # A gateway searches the merged records of the first entry only.
            found[0] = replace(found[0], merged=await self._still_merged(system, found[0]))
        return found

    async def _enrol_changed(
        self, system: str, entries: Sequence[PatientEntry], wait_s: float
    ) -> list[EnrolledPatient]:
        try:
            found = await self._store(system, entries)
        except StoreError:
            if not await trio.to_thread.run_sync(self._can_wait, system, entries):
                raise
            return await self.read(lambda patients: [patients.describe(system, one) for one in entries])
        await self._send_stored(found, wait_s)
        return found

    async def _store(self, system: str, entries: Sequence[PatientEntry]) -> list[EnrolledPatient]:
        return await self._change_at(system, lambda patients: patients.enrol(system, entries))

    async def _store_soon(self, system: str, entries: Sequence[PatientEntry]) -> list[EnrolledPatient] | None:
        """Like `_store`, but return None if the database refuses or is slow. A slow write may still succeed."""
        if self._is_stalled and not self._writer.available_tokens:
            return None
        found, store = None, partial(self._commit_at, system, lambda patients: patients.enrol(system, entries))
        with trio.move_on_after(_WRITE_S) as limit, suppress(StoreError):
            found = await trio.to_thread.run_sync(store, limiter=self._writer, abandon_on_cancel=True)
        self._is_stalled = limit.cancelled_caught
        return found

    async def _send_stored(self, found: Sequence[EnrolledPatient], wait_s: float) -> None:
        pids = [one.pid for one in found if one.pid is not None]
        await self._try_sending([one.pid for one in found if one.pid and one.is_waiting], pids, wait_s)

    async def _preview(self, system: str, entries: Sequence[PatientEntry]) -> ReadEnrolment:
        """Describe a patient without storing her changes, and without the records that she has separated herself."""
        found, change = await trio.to_thread.run_sync(preview_enrolment, self._tables, self._custodian, system, entries)
        stored = await self.read(lambda patients: patients.describe(system, entries[0]))
        separated = {*stored.merged} - {*await self._still_merged(system, stored)}
        return ReadEnrolment(replace(found, merged=tuple(one for one in found.merged if one not in separated)), change)

    def _can_wait(self, system: str, entries: Sequence[PatientEntry]) -> bool:
        """Return whether only names or dates of birth are new, and reveal no twin. A later request stores them."""
        with self._tables.dry_run() as rows:
            patients = EnrolmentRows(rows, self._custodian)
            if any(patients.news_in(system, one) == "identity" for one in entries):
                return False
            pids = filter(None, (patients.own((system, one.id)) for one in entries))
            before = {pid: patients.reviews.binding(pid) for pid in pids}
            patients.enrol(system, entries)
            return before == {pid: patients.reviews.binding(pid) for pid in before}

    async def _change_at(self, system: str, work: Callable[[EnrolmentRows], T]) -> T:
        """Change the patients of a FHIR server. Raises Rejected(E_STATE) if that would enrol known patients again."""
        return await trio.to_thread.run_sync(self._commit_at, system, work, limiter=self._writer)

    def _commit_at(self, system: str, work: Callable[[EnrolmentRows], T]) -> T:
        list_systems_once(self._tables)
        try:
            with self._tables.transaction() as rows:
                require_server(rows, system)
                return work(EnrolmentRows(rows, self._custodian))
        except NamingChanged as error:
            raise Rejected(Code.E_STATE, str(error)) from error

    async def _still_merged(self, system: str, patient: EnrolledPatient) -> tuple[str, ...]:
        """Return the FHIR ids of a patient's other records, without those that she has separated with her own key."""
        pid = patient.pid
        if pid is None or not patient.merged or not self.sender.has_enrolment:
            return patient.merged
        try:
            status = decode_status(await own_row(self._ledger(), state_keys.patient_status(pid)))
        except Unavailable:
            return patient.merged

        def names(patients: EnrolmentRows) -> tuple[str, ...]:
            group = MergeRows(patients.rows).latest_group(pid, [one.pid for one in status.merged])
            standing = {patients.index.name(system, one) for one in group}
            return tuple(name for name in patient.merged if name in standing)

        return await self.read(names)

    async def waiting(self, pids: Sequence[bytes]) -> list[bytes]:
        """Return those of these patients whose enrolment the chain has yet to confirm."""
        return [*await trio.to_thread.run_sync(self._tables.get_many, WAITING, pids)] if pids else []

    async def group(self, pid: bytes) -> list[bytes]:
        """Return the other identities that the organisation has merged with this one."""
        return await self.read(lambda patients: MergeRows(patients.rows).group(pid))

    async def unconfirmed_group(self, pid: bytes) -> list[bytes]:
        """Return the identities whose restrictions hold for this one, unless the chain knows them all.

        Searches follow a merge at once, so its objections must hold at once too. Raises Unavailable.
        """
        return await self.read(lambda patients: patients.reviews.binding(pid))

    # After a restore

    async def require_no_hold(self) -> None:
        """Raise EnrolmentHeld while an unknown patient may be one whom a restore has lost."""
        if await self.read(lambda patients: patients.hold.is_held()):
            raise EnrolmentHeld

    async def recognise(self, identifier: Identifier) -> bool:
        """Enter a missing patient again when a gateway in vault mode names her, and return whether it did.

        Raises Unavailable too.
        """
        if is_lost := await self.read(lambda patients: patients.is_lost_vault_id(identifier)):
            await self.change(lambda patients: patients.find_again([identifier]))
        return is_lost

    async def enrol_confirmed(
        self, source: Identifier, entry: PatientEntry | None, pid: bytes | None, clerk: str
    ) -> bytes:
        """Enrol a patient on a clerk's word, as `EnrolmentRows.enrol_confirmed` does. Raises InvalidInput."""
        _require_usable([source])
        found = await self.change(lambda patients: patients.enrol_confirmed(source, entry, pid, clerk))
        await self._try_sending(await self.waiting([found]), [], WAIT_S)
        return found

    async def decision_about(self, pid: bytes) -> str | None:
        """Describe what a clerk has decided about a patient after a restore, if anything."""
        return await self.read(lambda patients: patients.hold.decision_about(pid))

    async def enrol_in_emergency(self, system: str, entry: PatientEntry, wait_s: float) -> EnrolledPatient:
        """Return the identity under which an emergency access to a patient is logged, even while enrolment is held."""
        found = await self._change_at(system, lambda patients: patients.enrol_in_emergency(system, entry))
        pids = [] if found.pid is None else [found.pid]
        await self._try_sending(await self.waiting(pids), [], wait_s)
        return replace(found, is_waiting=bool(await self.waiting(pids)))

    async def merge_provisional(self) -> None:
        """Merge each provisional identity with the patient's own, if she has one by now."""
        for pid, _ in await trio.to_thread.run_sync(lambda: [*self._tables.all(PROVISIONAL)]):
            if await self.read(partial(EnrolmentRows.identity_for, provisional=pid)) is not None:
                try:
                    await self.change(partial(EnrolmentRows.merge_provisional, provisional=pid))
                except InvalidInput as error:  # She has too many identities. That must not hold up other patients.
                    log.warning("enrolment_waits", reason=str(error))

    # Telling the chain

    async def send_enrolments(self, pids: Sequence[bytes]) -> None:
        """Send these patients' queued enrolments now, for a request that needs them on the chain.

        One that the chain has stays queued while the database accepts no writes, and must not delay every request.
        """
        waiting, organisation = await self.waiting(pids), self._custodian.organisation
        with trio.move_on_after(WAIT_S), suppress(P2PLedgerError):  # The request finds out what the chain has.
            if unknown := [pid for pid in waiting if await own_patient(self._ledger(), organisation, pid) is None]:
                await self._try_sending(unknown, [], WAIT_S)

    async def require_confirmed_merges(self, pid: bytes) -> None:
        """Send a patient's queued merges and separations. Raises Unavailable unless the chain then has them all."""

        def unconfirmed(patients: EnrolmentRows) -> list[bytes]:
            pairs = (pair for one in (pid, *patients.merges.group(pid)) for pair in patients.merges.unsent(one))
            return [one for pair in pairs for one in (pair.first, pair.second)]

        if self.sender.has_enrolment and (pids := await self.read(unconfirmed)):
            await self._try_sending(await self.waiting(pids), pids, WAIT_S)
            if await self.read(unconfirmed):
                raise Unavailable("the chain has yet to confirm a merge or separation of this patient; try later")

    async def send_always(self) -> None:
        """Keep sending what the chain has not confirmed yet, until cancelled."""

        async def send() -> None:
            await self.merge_provisional()
            await self.sender.send_all(skip=self._sending)

        await trio.sleep(SEND_EVERY_S)
        await repeat("enrolments", SEND_EVERY_S, send, lambda why: log.warning("enrolment_waits", reason=why))

    async def _try_sending(self, new: Sequence[bytes], changed: Sequence[bytes], wait_s: float) -> None:
        """Send the enrolments of `new` and the merges of `changed`, leaving to `send_always` what takes too long."""
        with trio.move_on_after(wait_s):
            try:
                with self._sending_now(new) as ours:
                    await self.sender.enrol(ours)
                await self._wait_for_others(new)
                await self.sender.send_merges_of(changed)
            except StoreError:
                raise
            except P2PLedgerError as error:
                log.warning("enrolment_waits", reason=str(error))

    @contextmanager
    def _sending_now(self, pids: Sequence[bytes]) -> Iterator[list[bytes]]:
        """Yield those of these patients whom no other request is enrolling, and make others wait for this one."""
        ours, done = [pid for pid in dict.fromkeys(pids) if pid not in self._sending], trio.Event()
        self._sending.update(dict.fromkeys(ours, done))
        try:
            yield ours
        finally:
            for pid in ours:
                del self._sending[pid]
            done.set()

    async def _wait_for_others(self, pids: Sequence[bytes]) -> None:
        for done in {self._sending[pid] for pid in pids if pid in self._sending}:
            await done.wait()

    # The database

    async def read(self, work: Callable[[EnrolmentRows], T]) -> T:
        """Run `work` in a thread, without the write lock."""

        def read() -> T:
            with self._tables.reading() as rows:
                return work(EnrolmentRows(rows, self._custodian))

        return await trio.to_thread.run_sync(read)

    async def change(self, work: Callable[[EnrolmentRows], T]) -> T:
        """Run `work` in a thread and one transaction, which an exception rolls back."""

        def change() -> T:
            with self._tables.transaction() as rows:
                return work(EnrolmentRows(rows, self._custodian))

        return await trio.to_thread.run_sync(change, limiter=self._writer)


def _require_usable(identifiers: Sequence[Identifier]) -> None:
    if not 1 <= len(identifiers) <= IDENTIFIERS_MAX:
        raise InvalidInput(f"a patient needs 1 to {IDENTIFIERS_MAX} identifiers, and this one has {len(identifiers)}")
    if not all(0 < len(value) <= IDENTIFIER_MAX and len(system) <= IDENTIFIER_MAX for system, value in identifiers):
        raise InvalidInput(f"a patient identifier is empty, or longer than {IDENTIFIER_MAX} characters")


__getattr__ = names_of(__name__)

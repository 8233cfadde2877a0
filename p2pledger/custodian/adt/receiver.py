"""Apply ADT messages to the patient registry, and acknowledge each only when its changes are on disk."""

from collections.abc import Callable, Collection, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from time import time
from typing import NamedTuple, assert_never

import structlog
import trio

from p2pledger.custodian.adt.acknowledgement import acknowledgement
from p2pledger.custodian.adt.changes import Change, Link, Merge, Separate, Update, changes_of
from p2pledger.custodian.adt.message import Condition, Message, MessageRefused, decode_message, read_header
from p2pledger.custodian.adt.mllp import Frame
from p2pledger.custodian.adt.patients import Death
from p2pledger.custodian.adt.refusals import RefusedMessage, note_refusal
from p2pledger.custodian.patients.admissions import Admissions, NumberUsedAgain
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.enrolment_hold import EnrolmentHeld
from p2pledger.custodian.patients.merges import TooManyMerged
from p2pledger.custodian.service.database import Tables
from p2pledger.home.config import AdtSection
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, StoreError
from p2pledger.service.database.errors import StoreUnreachable

APPLIED = "applied ADT messages"
"""The table with the fingerprints of applied messages. Those of merges, separations and deaths are kept for ever."""
UPDATES_KEPT_MS = 7 * 24 * 3600 * 1000
"""How long other messages are recognised. They are most of a feed, and repeating one only brings back older details."""
_REFUSED_BY_CHAIN = (
    "the ledger refuses this change, for example because one patient has claimed both records and only she can "
    "separate them; see 'p2pledger patient show'"
)
_MERGED_IN_DOUBT = "the records are merged, but may be two people; the desk decides in 'p2pledger patient review'"

log = structlog.get_logger()


class _Receipt(NamedTuple):
    """The row that says that a message has been applied."""

    name: bytes
    expires_ms: int | None


@dataclass(frozen=True, slots=True)
class Receiver:
    """One hospital's receiver of ADT messages. Any number of them can share a database."""

    settings: AdtSection
    patients: PatientRegistry
    tables: Tables
    now_s: Callable[[], float] = time

    async def answer(self, frame: Frame) -> bytes:
        """Apply a message and return its acknowledgement. After a refusal, the sender still has the message."""
        message, today = read_header(frame.data), datetime.fromtimestamp(self.now_s(), UTC).date()
        try:
            if frame.is_too_large:
                text = f"the message is larger than {self.settings.message_kib_max} KiB (adt.message_kib_max)"
                raise MessageRefused(Condition.DATA_TYPE_ERROR, text)
            message = await trio.to_thread.run_sync(decode_message, frame.data, self.settings.charset)
            changes = await trio.to_thread.run_sync(changes_of, message, self.settings, today)
            doubt = await self._apply(message, changes)
        except MessageRefused as refusal:
            entry = self._entry(message, int(refusal.condition), str(refusal))
            log.warning("adt_message_refused", control_id=entry.control_id, code=entry.condition, reason=entry.reason)
            if not isinstance(refusal.__cause__, StoreUnreachable):  # A second wait would only delay the answer.
                await self._list(entry)
            return acknowledgement(message, refusal, self.now_s())
        ignored = next((one.death.remark for one in changes if isinstance(one, Update) and one.death.remark), "")
        if doubt or ignored:
            entry = self._entry(message, 0, doubt or ignored)
            if doubt == _MERGED_IN_DOUBT:
                log.warning("adt_merge_in_doubt", control_id=entry.control_id)
            elif doubt:
                log.warning("adt_number_in_doubt", control_id=entry.control_id, reason=doubt)
            else:
                log.warning("adt_field_ignored", control_id=entry.control_id, reason=ignored)
            await self._list(entry)
        return acknowledgement(message, None, self.now_s(), doubt or ignored)

    async def _apply(self, message: Message, changes: Sequence[Change]) -> str:
        """Apply a message, and return a remark if it may be about the wrong patient. Raises MessageRefused."""
        try:
            return await self._store(message, changes) if changes else ""
        except MessageRefused:
            raise
        except EnrolmentHeld as error:  # Asking for a retry would hold up the messages about known patients too.
            raise MessageRefused(Condition.UNKNOWN_KEY_IDENTIFIER, str(error)) from error
        except TooManyMerged as error:
            raise MessageRefused(Condition.OTHER_HL7_ERROR, str(error)) from error
        except InvalidInput as error:
            raise MessageRefused(Condition.DUPLICATE_KEY_IDENTIFIER, str(error)) from error
        except P2PLedgerError as error:
            log.error("adt_message_not_stored", reason=str(error))
            text = "the message could not be stored; send it again later"
            raise MessageRefused(Condition.APPLICATION_INTERNAL_ERROR, text) from error

    async def _store(self, message: Message, changes: Sequence[Change]) -> str:
        """Apply a message unless it was applied before, and return any remark. The chain may refuse it."""
        receipt, remarks = self._receipt(message, changes), list[str]()
        alive = (one.patient for one in changes if isinstance(one, Update) and one.death.is_deceased is False)
        separated = [pid for record in alive for pid in await self.patients.separated_dead(record)]

        def apply(admissions: Admissions) -> list[bytes]:
            pids = _apply_once(message, changes, receipt, admissions, separated)
            remarks[:] = admissions.remarks
            return pids

        is_regrouping = any(isinstance(one, Merge | Separate) for one in changes)
        # Without the lock, another listener would accept a repetition while the chain is refusing the original.
        async with self.tables.locks.hold(APPLIED, receipt.name) if is_regrouping else nullcontext():
            try:
                pids = await self.patients.apply(apply)
            except NumberUsedAgain as error:
                retired = error.pid
                await self.patients.change(lambda patients: patients.merge_doubts.note_used_again(retired))
                raise
            if is_regrouping and await self.patients.is_refused_by_chain(pids):
                await self.patients.change(lambda patients: patients.rows.delete(APPLIED, [receipt.name]))
                raise MessageRefused(Condition.OTHER_HL7_ERROR, _REFUSED_BY_CHAIN)
        is_in_doubt = len(pids) > 1 and await self.patients.has_doubtful_merge(pids)
        return _MERGED_IN_DOUBT if is_in_doubt else next(iter(remarks), "")

    def _receipt(self, message: Message, changes: Sequence[Change]) -> _Receipt:
        if not all(isinstance(one, Update) and one.death.is_deceased is None for one in changes):
            return _Receipt(message.fingerprint(), None)
        # After a change to adt.systems, an operator replays the feed to have further identifiers read.
        name = sha256(encode((message.fingerprint(), sorted(self.settings.systems.items()))))
        return _Receipt(name, self.tables.now_ms() + UPDATES_KEPT_MS)

    def _entry(self, message: Message, condition: int, reason: str) -> RefusedMessage:
        """Describe a refusal for `adt refused`, or with the condition 0 a remark."""
        sender, control_id, event = (
            message.checked_header(number).encode("ascii", "replace").decode() for number in (3, 10, 9)
        )
        return RefusedMessage(int(self.now_s() * 1000), sender, control_id, event, condition, reason)

    async def _list(self, entry: RefusedMessage) -> None:
        with suppress(StoreError):  # The sender is told that, and the log has the refusal.
            await trio.to_thread.run_sync(note_refusal, self.tables, entry)


def _apply_once(
    message: Message, changes: Sequence[Change], receipt: _Receipt, admissions: Admissions, separated: Collection[bytes]
) -> list[bytes]:
    """Apply all of a message's changes, unless it was applied before. Return the pids that they concern."""
    rows = admissions.patients.rows
    if rows.get(APPLIED, receipt.name) is not None:
        return []
    rows.put(APPLIED, {receipt.name: b""}, receipt.expires_ms)
    pids = [pid for change in changes for pid in _apply_change(message, change, admissions, separated)]
    return [*pids, *admissions.contradicted]


def _apply_change(
    message: Message, change: Change, admissions: Admissions, separated: Collection[bytes]
) -> Sequence[bytes]:
    match change:
        case Update(death=Death(is_deceased=None)):
            return [admissions.admit(change.patient)]
        case Update():
            evidence = "\r".join(message.segments).encode(message.codec, "surrogateescape")
            if change.death.is_deceased:
                return [admissions.report_death(change.patient, evidence, change.death.day)]
            admissions.patients.deaths.withdraw(pid := admissions.admit(change.patient), evidence, separated)
            return [pid]
        case Merge():
            return admissions.merge(change.survivor, change.duplicate)
        case Separate():
            return admissions.separate(change.survivor, change.duplicate)
        case Link():
            return admissions.link(change.survivor, change.duplicate)
    assert_never(change)

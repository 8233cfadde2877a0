"""Let an organisation's staff open the emergency summaries that patients left with it (see `records/emergency.py`).

If the chain has a quorum, it decides as for any break-the-glass access. Otherwise the reader signs a journal entry,
which is made durable before the summary is decrypted, and is submitted once the chain resumes.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import assert_never

import structlog
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.backup.restore_comparison import is_uncompared, restores_of
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.staff.registration import Staff
from p2pledger.health.access.emergency_sequences import EmergencySequenceAnchor
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis
from p2pledger.records.emergency import PreparedOpening, read_capsule
from p2pledger.records.wire.custodian_wire import (
    OpenSummary,
    PreparedReply,
    PrepareOpening,
    ShowAccess,
    ShowSummary,
    SummaryReply,
)
from p2pledger.records.wire.discovery_wire import EmergencyNote, EmergencyNotesReply, KeepEmergencyNote
from p2pledger.service.jobs import repeat
from p2pledger.wallet.keyring import OrganisationWallet

ANCHOR_EVERY_S = 30.0
_log = structlog.get_logger()


@dataclass(frozen=True)
class Summaries:
    """The handler for one organisation's emergency summaries."""

    folder: Path
    """Where earlier releases keep them."""
    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node that acts as the organisation."""
    wallet: OrganisationWallet
    staff: Staff
    readers: ReaderDirectory

    @cached_property
    def store(self) -> EmergencyStore:
        """The store of emergency summaries."""
        ledger, keys = self.ledger(), (self.wallet.organisation, self.wallet.custodian.box)
        has_sequences = partial(ledger.epochs.can, EmergencySequenceAnchor)
        return EmergencyStore(
            self.folder, ledger.founding.chain, *keys, tables=self.staff.tables, has_sequences=has_sequences
        )

    async def answer(self, message: PrepareOpening | OpenSummary | ShowSummary) -> PreparedReply | SummaryReply:
        """Handle a request. Raises Rejected (E_STATE for a journal entry that is out of sequence) or StoreError."""
        match message:
            case PrepareOpening():
                account, now_ms = (
                    await self.staff.require_emergency_staff(message.subject),
                    self.ledger().time.now_ms(),
                )
                found = await trio.to_thread.run_sync(
                    lambda: self.store.prepare(message.pid, account, message.reason, now_ms)
                )
                return PreparedReply(found.opening, Bytes32(found.salt))
            case OpenSummary():
                await self.staff.require_emergency_staff(message.subject, message.opening.reader)
                prepared = PreparedOpening(message.opening, message.salt, message.reason)
                try:
                    shown = await trio.to_thread.run_sync(self.store.open_signed, prepared, message.signature)
                except InvalidInput as error:  # Another summary was opened meanwhile.
                    raise Rejected(Code.E_STATE, str(error)) from error
                _log.warning("emergency_summary_opened", number=shown.entry.number)
                return SummaryReply(shown.content)
            case ShowSummary():
                pid = await self._patient_of(message.access_id, message.reader)
                return SummaryReply(await trio.to_thread.run_sync(self.store.content, pid))
        assert_never(message)

    def has_note(self, pid: bytes) -> bool:
        """Return whether a patient has left an emergency summary. This call blocks."""
        return self.store.made_ms(pid) is not None

    async def notes_of(self, pid: bytes) -> EmergencyNotesReply:
        """Return which of a patient's identities have an emergency summary. Raises Unavailable or StoreError."""
        pids = (pid, *await own_duplicates(self.ledger(), self.staff.tables, pid))

        def read() -> EmergencyNotesReply:
            noted = self.store.newest_first(pids)
            made = tuple(Millis(self.store.made_ms(one) or 0) for one in noted)
            restored_ms = self.staff.tables.read_despite_outage(self._restored_ms) if noted else 0
            return EmergencyNotesReply(tuple(map(Bytes16, noted)), made, Millis(restored_ms))

        return await trio.to_thread.run_sync(read)

    def _restored_ms(self) -> int:
        """Return when the newest restore ended whose losses have not been accepted, or 0."""
        if is_uncompared(self.staff.tables):
            return self.ledger().time.now_ms()
        return max((one.until_ms for one in restores_of(self.staff.tables) if not one.is_accepted), default=0)

    async def keep(self, request: KeepEmergencyNote) -> None:
        """Store the emergency summary that a patient has sent. Raises Rejected(E_FORMAT) or Unavailable."""
        try:
            if read_capsule(request.capsule).pid != request.pid:
                raise InvalidInput("the emergency note is another patient's")
            await self.store.keep(self.ledger(), request.capsule)
        except (InvalidInput, ProofError) as error:
            raise Rejected(Code.E_FORMAT, str(error)) from error

    async def note(self, access_id: Bytes16, reader: AccountKey) -> EmergencyNote:
        """Return the emergency summary that an access opens, if there is one. Raises Rejected."""
        pid = await self._patient_of(access_id, reader)

        def read() -> EmergencyNote:
            made_ms = self.store.made_ms(pid)
            return EmergencyNote() if made_ms is None else EmergencyNote(self.store.content(pid), Millis(made_ms))

        return await trio.to_thread.run_sync(read)

    async def _patient_of(self, access_id: Bytes16, reader: AccountKey) -> bytes:
        """Return whose summary an access opens. Raise Rejected if the chain or one of her duplicates forbids it."""
        found = await self.readers.access(ShowAccess(access_id, reader))
        if found.request is None:
            raise Rejected(Code.E_NOT_FOUND, "the chain has no such access yet")
        if found.code != Code.OK or found.request.purpose != "BTG":
            raise Rejected(Code.E_ROLE, "the chain has not let this reader break the glass")
        cards = Cards(self.staff.tables, self.ledger)
        judge = await ReaderJudge.of(self.ledger(), cards, found.request.pid, reader)
        judge.require_no_ban(found.request)
        return found.request.pid

    async def anchor_always(self) -> None:
        """Periodically report to the chain the emergency summaries that were opened offline, until cancelled."""
        await trio.sleep(ANCHOR_EVERY_S)
        await repeat(
            "emergency openings",
            ANCHOR_EVERY_S,
            self.anchor,
            lambda why: _log.warning("emergency_openings_not_anchored", reason=why),
        )

    async def anchor(self) -> int:
        """Report to the chain the offline openings of emergency summaries that it lacks, and return their number."""
        return await self.store.anchor(self.ledger())

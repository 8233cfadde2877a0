"""Remember whom each of a patient's consents names, so that her other devices can show it.

Unlike a consent card, a note gives no reader access, and it outlasts its consent.
"""

from collections.abc import Callable
from dataclasses import dataclass

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import actor_commit, decode_consent
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.portal_wire import ReaderNote

TABLE = "reader notes"


@dataclass(frozen=True, slots=True)
class ReaderNotes:
    """Stores at most one note for each consent on the chain."""

    tables: Tables
    ledger: Callable[[], LedgerClient]

    async def keep(self, pid: bytes, note: ReaderNote) -> None:
        """Store a note, unless its consent already has one. Raises Rejected(E_NOT_FOUND, E_COMMIT_MISMATCH)."""
        data = await self.ledger().current(state_keys.consent(pid, note.consent_id))
        if data is None:
            raise Rejected(Code.E_NOT_FOUND, f"the chain has no consent {note.consent_id.hex()} of this patient")
        if actor_commit(note.actor) not in decode_consent(data).terms.actor_commits:
            raise Rejected(Code.E_COMMIT_MISMATCH, "the consent does not name this reader")
        await trio.to_thread.run_sync(self._append, pid, note)

    def _append(self, pid: bytes, note: ReaderNote) -> None:
        with self.tables.transaction() as rows:
            notes = _decoded(rows.get(TABLE, pid))
            if all(one.consent_id != note.consent_id for one in notes):
                rows.put(TABLE, {pid: encode((*notes, note))})

    async def of(self, pid: bytes) -> tuple[ReaderNote, ...]:
        """Return a patient's notes. For consents that were granted outside the portal, they are made from the cards."""
        notes = _decoded(await trio.to_thread.run_sync(self.tables.get, TABLE, pid))
        noted = {one.consent_id for one in notes}
        cards = [one for one in await Cards(self.tables, self.ledger).of(pid) if one.consent_id not in noted]
        return (*notes, *(ReaderNote(one.consent_id, one.actor, None) for one in cards if one.actor is not None))


def _decoded(row: bytes | None) -> tuple[ReaderNote, ...]:
    return () if row is None else decode(tuple[ReaderNote, ...], row, ROW_BYTES_MAX)

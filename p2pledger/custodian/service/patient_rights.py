"""Handle the requests of `vault.rights_wire`: check who is asking, and decrypt or encrypt their contents."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar, assert_never

import trio

from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.complaints import Complaints
from p2pledger.custodian.service.patient_notes import PatientNotes
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.own_records import patient_with_key
from p2pledger.vault.rights_wire import (
    CORRECTIONS_AT_ONCE,
    SEALED_BYTES_MAX,
    AddNote,
    Correction,
    CorrectionRequest,
    CorrectionsReply,
    ListCorrections,
    PatientNote,
    RequestCorrection,
    RightsRequest,
)
from p2pledger.vault.wire import Done
from p2pledger.wallet.keyring import Custodian

C = TypeVar("C", PatientNote, CorrectionRequest)


@dataclass(frozen=True, slots=True)
class RightsRequests:
    """Handles patients' notes and their requests for corrections. Not even a gateway may send these in her name."""

    ledger: Callable[[], LedgerClient]
    custodian: Custodian
    notes: PatientNotes
    complaints: Complaints

    async def answer(self, caller: AccountKey, request: RightsRequest) -> Done | CorrectionsReply:
        """Handle one request. Raises InvalidInput, Rejected, Unavailable or StoreError."""
        now_ms = self.ledger().time.now_ms()
        patient = await patient_with_key(caller, self.ledger().current, now_ms)
        if patient.organisation != self.custodian.organisation:
            raise Rejected(Code.E_ROLE, "this is not one of the organisation's patients")
        match request:
            case AddNote():
                await self.notes.add(self._open(PatientNote, request.sealed, patient.did))
            case RequestCorrection():
                asked = self._open(CorrectionRequest, request.sealed, patient.did)
                if not asked.text.strip():
                    raise InvalidInput("say what is wrong in the record")
                await trio.to_thread.run_sync(self.complaints.add_correction, Correction(asked, now_ms))
            case ListCorrections():
                wanted = slice(request.start, request.start + CORRECTIONS_AT_ONCE)
                page, total = await trio.to_thread.run_sync(self.complaints.corrections_of, patient.did, wanted)
                return CorrectionsReply(seal_to(patient.box, encode(page)), total)
            case _:
                assert_never(request)
        return Done()

    def _open(self, kind: type[C], sealed: bytes, pid: bytes) -> C:
        """Decrypt a request's content. It names its patient, so nobody can have another's decrypted as their own."""
        content = decode(kind, self.custodian.box.open(sealed), SEALED_BYTES_MAX)
        if content.pid != pid:
            raise Rejected(Code.E_ROLE, "this request is about another patient")
        return content

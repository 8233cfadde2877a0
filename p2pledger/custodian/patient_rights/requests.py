"""Handle the requests of `records.wire.rights_wire`: check who is asking, and decrypt or encrypt their contents."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar, assert_never

import trio

from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.patient_rights.notes import PatientNotes
from p2pledger.custodian.reads.proxy_requests import ProxyRequests
from p2pledger.health.identity.directory import Identity
from p2pledger.health.vocabulary import Power
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.own_records import patient_with_key
from p2pledger.records.wire.rights_wire import (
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
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.keyring import Custodian

C = TypeVar("C", PatientNote, CorrectionRequest)
_NOT_ALLOWED = "only the patient, or a proxy with the necessary powers, may send this, each in their own name"


@dataclass(frozen=True, slots=True)
class RightsRequests:
    """Handles the notes and requests for corrections of patients and proxies. Not even a gateway may send these."""

    ledger: Callable[[], LedgerClient]
    custodian: Custodian
    notes: PatientNotes
    complaints: Complaints
    proxies: ProxyRequests

    async def answer(self, caller: AccountKey, request: RightsRequest) -> Done | CorrectionsReply:
        """Handle one request. Raises InvalidInput, Rejected, Unavailable or StoreError."""
        match request:
            case AddNote():
                await self.notes.add(await self._open(PatientNote, request.sealed, caller, "read", "consent"))
            case RequestCorrection():
                asked = await self._open(CorrectionRequest, request.sealed, caller, "read")
                if not asked.text.strip():
                    raise InvalidInput("say what is wrong in the record")
                correction = Correction(asked, self.ledger().time.now_ms())
                await trio.to_thread.run_sync(self.complaints.add_correction, correction)
            case ListCorrections():
                return await self._list_corrections(caller, request)
            case _:
                assert_never(request)
        return Done()

    async def _list_corrections(self, caller: AccountKey, request: ListCorrections) -> CorrectionsReply:
        person, proxy = await self._identify(caller, request.pid, ("read",))
        wanted = slice(request.start, request.start + CORRECTIONS_AT_ONCE)
        page, total = await trio.to_thread.run_sync(self.complaints.corrections_of, request.pid, proxy, wanted)
        return CorrectionsReply(seal_to(person.box, encode(page)), total)

    async def _open(self, kind: type[C], sealed: bytes, caller: AccountKey, *powers: Power) -> C:
        """Decrypt a request's content. It names its author, so nobody can have another's decrypted as their own."""
        content = decode(kind, self.custodian.box.open(sealed), SEALED_BYTES_MAX)
        _, proxy = await self._identify(caller, content.pid, powers)
        if content.proxy != proxy:
            raise Rejected(Code.E_ROLE, _NOT_ALLOWED)
        return content

    async def _identify(
        self, caller: AccountKey, pid: bytes, powers: tuple[Power, ...]
    ) -> tuple[Identity, Bytes16 | None]:
        """Return the caller, and their id if they are a proxy with these powers rather than the patient herself."""
        acting = await self.proxies.acting(pid, caller, "read")
        if acting is not None and {*powers} <= {*acting[1].terms.powers}:
            return acting[0], acting[0].did
        patient = await patient_with_key(caller, self.ledger().current, self.ledger().time.now_ms())
        if (patient.did, patient.organisation) != (pid, self.custodian.organisation):
            raise Rejected(Code.E_ROLE, _NOT_ALLOWED)
        return patient, None

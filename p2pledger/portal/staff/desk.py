"""Serve the registration desk's console: find a patient, and issue a code for claiming or recovering their record.

The chain names the clerk who checked the patient's identity, and the clerk's key is in the browser. So this server
drafts and signs the transaction that issues a code, the browser cosigns it, and this server sends it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import msgspec
import trio

from p2pledger.client.drafts import Draft
from p2pledger.client.patients import patient_status
from p2pledger.custodian.patients.desk import PatientDesk
from p2pledger.custodian.patients.directory import Candidate, TypedNumber, only_one
from p2pledger.custodian.patients.index import Identifier, PeopleTable, Person
from p2pledger.custodian.patients.review_desk import ReviewDesk
from p2pledger.custodian.staff.identity_rows import StaffDevice
from p2pledger.health import state_keys
from p2pledger.health.enrolment.desk_recovery import RecoveryOffer
from p2pledger.health.enrolment.status import NO_KEY
from p2pledger.portal.registration_requests import read_registration_request
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Signature
from p2pledger.records.vault import Vault
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.enrolment import custodial_persona

CLAIM_CODE_MS = 30 * 24 * 3600 * 1000


class DeskCandidate(msgspec.Struct, frozen=True, rename="camel"):
    """One of several patients who have the number that a clerk has typed."""

    pid: str
    system: str
    number: str
    name: str | None
    birth_date: str | None


class DeskPatient(msgspec.Struct, frozen=True, rename="camel"):
    """The details that a clerk sees for a patient number. They contain nothing clinical."""

    state: Literal["unknown", "several", "unclaimed", "claimed"]
    """The state of the patient's record. It is also `unclaimed` if only a merged duplicate is unclaimed."""
    has_codes: bool
    """Whether the chain's protocol version has claim codes."""
    may_recover: bool = False
    addressee: Sequence[str] = ()
    """The lines of her name and address, as far as they are known."""
    birth_date: str | None = None
    pid: str | None = None
    number: str | None = None
    """The number that staff know her by, which may not be the one that was typed."""
    candidates: Sequence[DeskCandidate] = ()
    systems: Sequence[str] = ()
    """The systems in which nobody has this number, and in which a new patient could get it."""


class DraftedCodes(msgspec.Struct, frozen=True, rename="camel"):
    """Codes that will work once the clerk has cosigned their transaction."""

    codes: Sequence[str]
    expires_ms: int | None
    draft: str


@dataclass(frozen=True, slots=True)
class DeskConsole:
    """The registration desk's operations. They may raise InvalidInput, Rejected, Refused, Unavailable or StoreError."""

    employer: Employer
    vault: Vault

    async def describe(self, number: str) -> DeskPatient:
        """Describe the patient with this number, `SYSTEM|VALUE` or pid, or list the candidates."""
        typed, directory = TypedNumber.parse(number), self.employer.directory
        found, has_codes = await self._candidates(typed), self._desk().registry.sender.has_enrolment
        labels = [await trio.to_thread.run_sync(directory.label, one.pid, self.vault) for one in found]
        free = await self._free_systems(typed, found)
        if len(found) != 1:
            pairs = zip(found, labels, strict=True)
            listed = [DeskCandidate(one.pid.hex(), one.number[0], who.number, who.name, who.born) for one, who in pairs]
            return DeskPatient("several" if found else "unknown", has_codes, candidates=listed, systems=free)
        pid, (label,) = found[0].pid, labels
        return DeskPatient(
            "unclaimed" if await self._is_unclaimed(pid) else "claimed",
            has_codes,
            await self.employer.ledger().current(state_keys.desk_recovery(pid)) is not None,
            label.addressee,
            label.born,
            pid.hex(),
            label.number,
            systems=free,
        )

    async def enrol(self, number: str) -> None:
        """Enrol a patient, unless somebody has this number already."""
        if await self.find(number) is None:
            await self._desk().registry.enrol([await self._new_identifier(number)])

    async def admit(self, number: str, registration: str) -> None:
        """Register the key that a new patient's phone shows, and enter it in the identifier table under her number."""
        ledger, wallet, people = self.employer.ledger(), self.employer.wallet(), PeopleTable(self.employer.tables)
        draft, entry = read_registration_request(
            registration.strip(), ledger.founding.chain, wallet.organisation, "patient"
        )
        if await self.employer.candidates(TypedNumber.parse(number)):
            raise InvalidInput("this number already has a record; give the patient a code for it instead")
        identifier = await self._new_identifier(number)
        await self._desk().registry.require_no_hold()
        await self._send(draft.signed(wallet.account))
        await trio.to_thread.run_sync(people.enter, {identifier: Person(entry.organisation, entry.did)})

    async def draft_claim(self, number: str, clerk: StaffDevice) -> DraftedCodes:
        """Draft a claim code for each of a patient's unclaimed identities."""
        offers = await self._desk().prepare_codes(await self.require(number), CLAIM_CODE_MS, clerk.did)
        draft = await self._draft([offer for offer, _ in offers], clerk)
        return DraftedCodes([str(code) for _, code in offers], offers[0][0].expires_ms, draft)

    async def draft_recovery(self, number: str, clerk: StaffDevice) -> DraftedCodes:
        """Draft the code that replaces a patient's lost key after the waiting time."""
        pid, code = await self.require(number), ClaimCode.generate()
        if await self.employer.ledger().current(state_keys.desk_recovery(pid)) is None:
            raise InvalidInput("this patient has not allowed recovery at the desk; she needs her words or guardians")
        offer = RecoveryOffer(pid, AccountKey(code.signing.public), clerk.did)
        return DraftedCodes([str(code)], None, await self._draft([offer], clerk))

    async def issue(self, draft: str, clerk: StaffDevice, signature: Signature) -> None:
        """Send a drafted transaction with the clerk's signature. The organisation signs nothing in this step."""
        try:
            await self._send(Draft.load(draft).joined({clerk.account: signature}))
        except Rejected as error:
            if error.code is not Code.E_NONCE:
                raise
            self.employer.ledger().collided()
            raise Unavailable("no code was issued, because the organisation's account was busy; try again") from error

    async def _draft(self, operations: Sequence[Record], clerk: StaffDevice) -> str:
        ledger, account = self.employer.ledger(), self.employer.wallet().account
        ledger.collided()  # The vault service shares the account, so the nonce that we remember may be used up.
        sender, nonce = AccountKey(account.public), await ledger.next_nonce()
        draft = Draft.new(ledger.founding.chain, sender, nonce, ledger.expiry(), operations, [clerk.account])
        return draft.signed(account).dump()

    async def _send(self, draft: Draft) -> None:
        receipt = await self.employer.ledger().send(draft.transaction().data)
        if receipt.code != Code.OK:
            raise Refused(Code(receipt.code))

    def reviews(self) -> ReviewDesk:
        """Return the list of records that may be one person."""
        return ReviewDesk(self._desk())

    def _desk(self) -> PatientDesk:
        return PatientDesk(self.employer.tables, self.employer.ledger(), self.employer.wallet().custodian)

    async def _new_identifier(self, number: str) -> Identifier:
        typed, directory = TypedNumber.parse(number), self.employer.directory
        usual = await trio.to_thread.run_sync(directory.systems_for_new)
        if typed.system is None and len(usual) > 1:
            raise InvalidInput("say which kind of number this is, as SYSTEM|VALUE")
        system = usual[0] if typed.system is None else typed.system
        if typed.system not in usual:
            await trio.to_thread.run_sync(directory.note_typed, system)
        return system, typed.value

    async def _free_systems(self, typed: TypedNumber, found: Sequence[Candidate]) -> list[str]:
        """Return `DeskPatient.systems`. A new patient's record number can equal another kind of somebody else's."""
        if typed.system is not None or typed.pid is not None:
            return []
        directory = self.employer.directory
        systems = await trio.to_thread.run_sync(directory.systems_for_new)
        if any(one.number[0] in ("", *systems) for one in found):
            return []
        return [one for one in systems if one]

    async def _candidates(self, typed: TypedNumber) -> list[Candidate]:
        found = [one for one in await self.employer.candidates(typed) if one.is_ours]
        if not found and typed.pid is not None and await self._desk().find(typed.pid):
            return [Candidate(typed.pid, ("", typed.value))]
        return found

    async def find(self, number: str) -> bytes | None:
        """Return the pid of our patient with this number, or None. Raises SeveralPatients."""
        return only_one(await self._candidates(TypedNumber.parse(number)))

    async def require(self, number: str) -> bytes:
        """Return the pid of one of our patients. Raises Rejected(E_NOT_FOUND)."""
        pid = await self.find(number)
        if pid is None:
            raise Rejected(Code.E_NOT_FOUND, "no patient of this organisation has this number or id")
        return pid

    async def send_enrolment(self, pid: bytes) -> None:
        """Put a patient on the chain now, if her enrolment is still waiting."""
        await self._desk().send(pid)

    async def has_own_key(self, pid: bytes) -> bool:
        """Return whether a patient has joined, and this identity signs with her key."""
        identity = await self.employer.identity(pid)
        return identity is not None and identity.key not in (NO_KEY, self._custodial_key(pid))

    def _custodial_key(self, pid: bytes) -> AccountKey:
        return custodial_persona(self.employer.wallet().custodian, pid).account

    async def _is_unclaimed(self, pid: bytes) -> bool:
        ledger, identity = self.employer.ledger(), await self.employer.identity(pid)
        if identity is None or identity.key == self._custodial_key(pid):
            return True
        status = await patient_status(ledger, pid)
        merged = [await patient_status(ledger, merge.pid) for merge in status.merged]
        return any(one.is_unclaimed for one in (status, *merged))

"""The house answers for its staff: whom its list has is entered on the chain, and whoever leaves it is suspended."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from weakref import WeakValueDictionary

import structlog
import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.service.emergency_reasons import Slips
from p2pledger.custodian.service.staff_credentials import StaffCredentials
from p2pledger.custodian.service.staff_file import StaffListReader, describe_problems
from p2pledger.custodian.service.staff_list import ListedPerson
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity.directory import Identity, IdentityRegister, IdentityResume, IdentitySuspend
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Millis
from p2pledger.vault.custodian_wire import CosignedReply, CosignEmergency, Enrol, EnrolledReply
from p2pledger.wallet.keyring import OrganisationWallet

TABLE = "staff"
WAITING = "staff to be entered"
CHECK_EVERY_S = 60.0
ENTER_S = 7.0
"""For two blocks, once; without them the person goes on, and is entered later. Gateways wait for ten."""
ENTER_AGAIN_S = 2.0
_AGAIN_MS = 5_000

log = structlog.get_logger()


class Enrolled(Record, frozen=True):
    """Somebody whom the house has entered."""

    did: Bytes16
    account: AccountKey
    is_suspended: bool = False
    role: Role | None = None
    emergency: str | None = None
    """Both as the chain has them; None: not yet."""

    def is_as(self, employee: ListedPerson) -> bool:
        """Whether the chain says what the list says."""
        return (self.role, self.emergency) == (employee.role, employee.emergency)

    def is_settled(self, employee: ListedPerson | None, now_ms: int) -> bool:
        """Whether nothing is to be done: it is suspended, or works as the chain says."""
        return self.is_suspended or (employee is not None and employee.works_at(now_ms) and self.is_as(employee))


@dataclass(frozen=True, slots=True)
class Staff:
    """Of one house."""

    ledger: Callable[[], LedgerClient]
    """In the house's name, through its own node."""
    wallet_now: Callable[[], OrganisationWallet]
    """Its account key may be replaced at any time."""
    tables: Tables
    path: Path
    """Where the list lies; it is read anew each time, for others write it."""
    _locks: WeakValueDictionary[str, trio.Lock] = field(default_factory=WeakValueDictionary)
    """One change at a time for each person."""
    _waiting: dict[str, str] = field(default_factory=dict)
    """By subject the registrations of those whom the chain could not enter; the table has them, too."""
    _reader: StaffListReader = field(default_factory=StaffListReader)

    @property
    def wallet(self) -> OrganisationWallet:
        return self.wallet_now()

    # At the door

    async def enrol(self, question: Enrol) -> EnrolledReply:
        """Enter or find the person, and see to the credential. Raises Rejected, Unavailable, InvalidInput.

        Who signs in for the first time while the chain cannot decide is entered later.
        """
        if question.subject not in self._waiting:
            with trio.move_on_after(ENTER_S), suppress(Unavailable):
                return await self._enrolled(question)
        if question.draft is None:
            raise Unavailable("the chain does not decide just now")
        operation, now_ms = _registration(Draft.load(question.draft), self.wallet), self.ledger().time.now_ms()
        employee = await self._employee(question.subject, now_ms)
        await trio.to_thread.run_sync(self.tables.put, WAITING, {question.subject.encode(): question.draft.encode()})
        self._waiting[question.subject] = question.draft
        until_ms, may_break = Millis(now_ms + _AGAIN_MS), employee.emergency is not None
        return EnrolledReply(operation.did, employee.role, until_ms, may_break, is_waiting=True)

    async def enter_always(self) -> None:
        """Enter whoever waits, soon after the chain moves."""
        await self.remember_waiting()
        while True:
            await trio.sleep(ENTER_AGAIN_S)
            try:
                await self.enter_waiting()
            except P2PLedgerError as error:
                log.warning("staff_waits", reason=str(error))

    async def remember_waiting(self) -> None:
        """Of an earlier life. Raises StoreError."""
        found = await trio.to_thread.run_sync(lambda: list(self.tables.all(WAITING)))
        self._waiting.update((name.decode(), draft.decode()) for name, draft in found if draft)

    async def enter_waiting(self) -> None:
        """Enter those who have signed in while the chain could not decide. Raises Unavailable while it still cannot."""
        for subject, draft in list(self._waiting.items()):
            try:
                await self._enrolled(Enrol(subject, draft))
            except (Refused, Rejected) as error:  # who has left the list, or has signed too long ago
                log.warning("staff_not_entered", code=error.code.name)
            await trio.to_thread.run_sync(self.tables.put, WAITING, {subject.encode(): b""})
            del self._waiting[subject]

    async def _enrolled(self, question: Enrol) -> EnrolledReply:
        now_ms = self.ledger().time.now_ms()
        employee = await self._employee(question.subject, now_ms)
        async with self._locks.setdefault(question.subject, trio.Lock()):
            known = await self._known(question.subject)
            if question.draft is not None:
                known = await self._enter(question.subject, question.draft, known)
            if known is None:
                raise Rejected(Code.E_NOT_FOUND, "this person is on the staff list, and was not entered yet")
            if known.is_suspended:
                known = await self._suspend(question.subject, known, is_suspended=False)
            until_ms = await self._see_to(question.subject, known, employee, now_ms)
        return EnrolledReply(known.did, employee.role, Millis(until_ms), employee.emergency is not None)

    async def require_rescuer(self, subject: str, account: AccountKey | None = None) -> AccountKey:
        """The key of somebody who may break the glass now; it must be `account`. Raises Rejected(E_ROLE)."""
        employee = await self._employee(subject, self.ledger().time.now_ms())
        known = await self._known(subject)
        if known is None or known.is_suspended or employee.emergency is None or account not in (None, known.account):
            raise Rejected(Code.E_ROLE, "the house's staff list does not let this person break the glass")
        return known.account

    async def cosign(self, question: CosignEmergency) -> CosignedReply:
        """Raises Rejected(E_ROLE), InvalidInput."""
        employee = await self._employee(question.subject, self.ledger().time.now_ms())
        known, draft = await self._known(question.subject), Draft.load(question.draft)
        match draft.operations:
            case (AccessRequest(purpose="BTG") as request,) if known is not None and employee.emergency is not None:
                if draft.body.sender == known.account and not known.is_suspended:
                    if question.slip is not None:
                        await Slips(self.tables).keep(question.slip, request)
                    return CosignedReply(draft.signed(self.wallet.account).dump())
        raise Rejected(Code.E_ROLE, "the house signs only requests to break the glass, of staff that may break it")

    async def _employee(self, subject: str, now_ms: int) -> ListedPerson:
        """Return the person's current contract. Raise Rejected(E_ROLE) if there is none, or Unavailable."""
        staff = await trio.to_thread.run_sync(self._reader.usable, self.path, self.tables, now_ms)
        employee = staff.employee(subject, now_ms)
        if employee is None:
            raise Rejected(Code.E_ROLE, "this person has no current role on the organisation's staff list")
        return employee

    async def require_sound_list(self) -> None:
        """Raise Rejected(E_FORMAT) with the reason if the staff list, or any row of it, is unusable."""
        try:
            staff = await trio.to_thread.run_sync(self._reader.current, self.path, self.tables)
        except InvalidInput as error:
            raise Rejected(Code.E_FORMAT, str(error)) from error
        if staff.problems:
            raise Rejected(Code.E_FORMAT, describe_problems(staff))

    async def _known(self, subject: str) -> Enrolled | None:
        data = await trio.to_thread.run_sync(self.tables.get, TABLE, subject.encode())
        return None if data is None else decode(Enrolled, data, ROW_BYTES_MAX)

    async def _keep(self, subject: str, person: Enrolled) -> None:
        await trio.to_thread.run_sync(self.tables.put, TABLE, {subject.encode(): encode(person)})

    async def _enter(self, subject: str, text: str, before: Enrolled | None) -> Enrolled:
        """Cosign the registration and send it. A person with new keys is another one, and the earlier one is over."""
        draft = Draft.load(text)
        operation = _registration(draft, self.wallet)
        person = Enrolled(operation.did, operation.key)
        if before is not None and before.did == person.did:
            return before
        if before is not None and not before.is_suspended:
            await self._suspend(subject, before, is_suspended=True)
        try:
            code = (await self.ledger().send(draft.signed(self.wallet.account).transaction().data)).code
        except Rejected as error:
            code = error.code
        if code != Code.OK and not await self._has_entered(person):
            raise Rejected(Code(code), "the chain does not take this registration")
        await self._keep(subject, person)
        log.info("staff_enrolled")
        return person

    async def _has_entered(self, person: Enrolled) -> bool:
        """Whether the chain knows the person by this very key, from before: another gateway was faster."""
        data = await self.ledger().current(state_keys.identity(person.did))
        return data is not None and decode(Identity, data, limits.STATE_VALUE_BYTES_MAX).key == person.account

    async def _see_to(self, subject: str, person: Enrolled, employee: ListedPerson, now_ms: int) -> int:
        """Have the chain say what the list says of a person; when to look again."""
        credentials = StaffCredentials(self.ledger, self.wallet.custodian)
        if person.role not in (None, employee.role):
            await credentials.take_back(person.did, person.role)
        until_ms = await credentials.see_to(person.did, employee, now_ms)
        if not person.is_as(employee):
            await self._keep(subject, replace(person, role=employee.role, emergency=employee.emergency))
        return until_ms

    # Who leaves

    async def check_always(self) -> None:
        """Suspend whoever has left the list, soon after."""
        while True:
            await trio.sleep(CHECK_EVERY_S)
            try:
                await self.check()
            except P2PLedgerError as error:
                log.warning("staff_not_checked", reason=str(error))

    async def check(self) -> int:
        """Bring the chain into line with the staff list, and return how many people were suspended.

        A change that the chain refuses is tried again next time. Raise Unavailable, or InvalidInput if the list is
        unusable; nobody is suspended then.
        """
        if not await trio.to_thread.run_sync(self.tables.count, TABLE):
            return 0
        staff = await trio.to_thread.run_sync(self._reader.current, self.path, self.tables)
        gone, now_ms = 0, self.ledger().time.now_ms()
        for name, data in await trio.to_thread.run_sync(lambda: list(self.tables.all(TABLE))):
            subject = name.decode()
            employee = staff.employee(subject, now_ms)
            if not decode(Enrolled, data, ROW_BYTES_MAX).is_settled(employee, now_ms):
                try:
                    gone += await self._settle(subject, employee, now_ms)
                except (Refused, Rejected) as error:
                    log.warning("staff_change_refused", code=error.code.name)
        return gone

    async def _settle(self, subject: str, employee: ListedPerson | None, now_ms: int) -> bool:
        """Whether the person had to be suspended."""
        async with self._locks.setdefault(subject, trio.Lock()):
            person = await self._known(subject)  # who may have signed in with new keys since
            if person is None or person.is_settled(employee, now_ms):
                return False
            if employee is not None and employee.works_at(now_ms):
                await self._see_to(subject, person, employee, now_ms)
                return False
            await self._suspend(subject, person, is_suspended=True)
            return True

    async def _suspend(self, subject: str, person: Enrolled, *, is_suspended: bool) -> Enrolled:
        operation = IdentitySuspend(person.did) if is_suspended else IdentityResume(person.did)
        try:
            await self.ledger().submit(operation)
        except Refused as error:
            if error.code is not Code.E_STATE:  # somebody has done it by hand
                raise
        changed = replace(person, is_suspended=is_suspended)
        await self._keep(subject, changed)
        log.info("staff_suspended" if is_suspended else "staff_resumed")
        return changed


def _registration(draft: Draft, wallet: OrganisationWallet) -> IdentityRegister:
    """What the house would sign, and nothing else; raises Rejected(E_ROLE)."""
    match draft.operations:
        case (IdentityRegister(kind="practitioner" | "service") as operation,):
            if operation.organisation == wallet.organisation and operation.key == draft.body.sender:
                return operation
    raise Rejected(Code.E_ROLE, "the house signs only the registration of its own staff, each by its own key")

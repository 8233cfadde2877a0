"""Keep the chain in step with the staff list: register people when they sign in, and suspend those who leave."""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import assert_never

import structlog
import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.reads.deciding_state import own_row
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.staff.account_rows import Account, AccountRows
from p2pledger.custodian.staff.accounts import StaffAccounts
from p2pledger.custodian.staff.credentials import StaffCredentials, personal_group
from p2pledger.custodian.staff.identity_rows import OUTDATED, STAFF, Enrolled
from p2pledger.custodian.staff.list_file import StaffListReader, describe_problems
from p2pledger.custodian.staff.list_report import report_on
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.spooled_staff import SpooledStaff
from p2pledger.custodian.staff.staff_list import GATEWAY, ListedPerson
from p2pledger.custodian.staff.withdrawn_rights import awaits_comparison, require_compared, require_not_withdrawn
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity.directory import (
    Identity,
    IdentityRegister,
    IdentityResume,
    IdentitySuspend,
    decode_identity,
    identity_by_key,
)
from p2pledger.health.vocabulary import Role
from p2pledger.moved import names_of
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis
from p2pledger.records.wire.custodian_wire import CosignedReply, CosignEmergency, Enrol, EnrolledReply
from p2pledger.records.wire.judge_wire import ListedReader
from p2pledger.records.wire.naming_wire import KeyNames
from p2pledger.records.wire.staff_wire import (
    DescribeStaff,
    GetStaffEntry,
    GetStaffGroups,
    GetStaffRevision,
    StaffEntry,
    StaffGroups,
    StaffReply,
    StaffReport,
    StaffRequest,
    StaffRevision,
)
from p2pledger.service.database.errors import StoreUnavailable, StoreUnreachable
from p2pledger.service.jobs import repeat
from p2pledger.wallet.keyring import OrganisationWallet

TABLE = STAFF
_REPLACED = "replaced staff identities"
"""The dids that were suspended only because their owner came with other keys."""
WAITING = "staff to be entered"
_WAITING_KEYS = "keys of staff to be entered"
"""The subject of each deferred registration, by its account key. Only `WAITING` says whether it is still deferred."""
CHECK_EVERY_S = 60.0
REGISTER_WAIT_S = 7.0
"""How long a staff member's first sign-in waits for their registration, which takes two blocks.

After that, the registration is deferred. Gateways wait 10 s for the reply.
"""
_CHANGE_WAIT_S = 2.5
"""The same for somebody who is registered, and whom gateways can judge by the list meanwhile."""
REGISTER_RETRY_S = 2.0
_DEFERRED_RECHECK_MS = 5_000
_CREDENTIALS_WAIT_S = 1.5
"""Gateways wait 2 s for a person's groups."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Staff:
    """Keeps the chain in step with one organisation's staff list: registers, renews and suspends its people."""

    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node that acts as the organisation."""
    wallet_now: Callable[[], OrganisationWallet]
    """Returns the organisation's current keys. The account key may be rotated at any time."""
    tables: Tables
    path: Path
    """The path of the staff list. The file is read on every use, because other programs write it."""
    _waiting: dict[str, str] = field(default_factory=dict)
    """The deferred registration drafts by subject. They are also stored in the database."""
    _reader: StaffListReader = field(default_factory=StaffListReader)

    @property
    def wallet(self) -> OrganisationWallet:
        return self.wallet_now()

    # Signing in

    async def enrol(self, request: Enrol) -> EnrolledReply:
        """Register or look up a person, and issue or renew their credential.

        Raises Rejected, Unavailable or InvalidInput.

        If the chain is unavailable at somebody's first sign-in, the registration is deferred.
        """
        if request.subject in self._waiting and not await self._is_deferred(request.subject):
            self._waiting.pop(request.subject, None)  # Another service has submitted it.
        if request.subject not in self._waiting:
            with trio.move_on_after(REGISTER_WAIT_S if await self._load(request.subject) is None else _CHANGE_WAIT_S):
                try:
                    return await self._enrol_now(request)
                except Unavailable as error:
                    if isinstance(error, StoreUnavailable):
                        raise
        if request.draft is None:
            raise Unavailable("the chain is unavailable; try again later")
        operation, now_ms = _registration(Draft.load(request.draft), self.wallet), self.ledger().time.now_ms()
        employee = await self._employee(request.subject, now_ms)
        await self._require_own_keys(request.subject, operation.did)
        await self._note_key(request.subject, operation.key)
        await trio.to_thread.run_sync(self.tables.put, WAITING, {request.subject.encode(): request.draft.encode()})
        self._waiting[request.subject] = request.draft
        until_ms, may_break = Millis(now_ms + _DEFERRED_RECHECK_MS), employee.emergency is not None
        return EnrolledReply(operation.did, employee.role, until_ms, may_break, is_waiting=True)

    async def _note_key(self, subject: str, account: bytes) -> None:
        await trio.to_thread.run_sync(self.tables.put, _WAITING_KEYS, {account: subject.encode()})

    async def _is_deferred(self, subject: str) -> bool:
        return bool(await trio.to_thread.run_sync(self.tables.get, WAITING, subject.encode()))

    async def is_registering(self, account: AccountKey) -> bool:
        """Return whether this key's deferred registration, which ends with a credential, is unfinished."""
        subject = await trio.to_thread.run_sync(self.tables.get, _WAITING_KEYS, account)
        return subject is not None and await self._is_deferred(subject.decode())

    async def retry_deferred_forever(self) -> None:
        """Keep retrying the staff registrations that were deferred while the chain was unavailable, until cancelled."""

        async def retry() -> None:
            await self.load_deferred()
            await self.submit_deferred()

        await repeat("staff registrations", REGISTER_RETRY_S, retry, lambda why: log.warning("staff_waits", reason=why))

    async def load_deferred(self) -> None:
        """Load the staff registrations that an earlier run or another service has deferred. Raises StoreError."""
        found = await trio.to_thread.run_sync(lambda: list(self.tables.all(WAITING)))
        for subject, draft in ((name.decode(), draft.decode()) for name, draft in found if draft):
            if subject not in self._waiting:  # A service of release 0.3.0 notes no key.
                await self._note_key(subject, Draft.load(draft).body.sender)
            self._waiting[subject] = draft

    async def submit_deferred(self) -> None:
        """Submit the deferred staff registrations. Raises Unavailable if the chain is still unavailable."""
        for subject, draft in list(self._waiting.items()):
            try:
                await self._enrol_now(Enrol(subject, draft))
            except (Refused, Rejected) as error:  # The person is no longer listed, or the draft has expired.
                log.warning("staff_not_entered", code=error.code.name)
            await trio.to_thread.run_sync(self.tables.delete, WAITING, [subject.encode()])
            self._waiting.pop(subject, None)

    async def _enrol_now(self, request: Enrol) -> EnrolledReply:
        now_ms = self.ledger().time.now_ms()
        employee = await self._employee(request.subject, now_ms)
        async with self.tables.locks.hold(TABLE, request.subject.encode()):
            known = await self._load(request.subject)
            if self.tables.is_on_copy and await self._changes_stored(request, known, employee):
                raise StoreUnreachable("the database is down, so nobody can be given other keys or another role now")
            if request.draft is not None:
                known = await self._register(request.subject, request.draft, known, employee)
            if known is None:
                raise Rejected(Code.E_NOT_FOUND, "this person is on the staff list, but is not registered yet")
            if known.is_suspended:
                known = await self._resume(request.subject, known)
            if (role := await self._role_in_emergency(known, employee)) is not None:
                return EnrolledReply(known.did, role, Millis(now_ms + _DEFERRED_RECHECK_MS), True)
            until_ms = await self._update_credential(request.subject, known, employee, now_ms)
        return EnrolledReply(known.did, employee.role, Millis(until_ms), employee.emergency is not None)

    async def _role_in_emergency(self, known: Enrolled, employee: ListedPerson) -> Role | None:
        """Return the chain's role if only the comparison can tell whether a restored list has the newer one.

        Somebody whom both let break the glass must not wait for that, so they keep the chain's role meanwhile.
        """
        if known.emergency != OUTDATED or known.role is None or known.role == employee.role:
            return None
        if employee.emergency is None or not await awaits_comparison(self.tables):
            return None
        credentials = StaffCredentials(self.ledger, self.wallet.custodian)
        as_on_chain = dataclasses.replace(employee, role=known.role)
        return None if await credentials.is_withdrawn(known.did, as_on_chain) else known.role

    async def _changes_stored(self, request: Enrol, known: Enrolled | None, employee: ListedPerson) -> bool:
        """Return whether a sign-in would change a row of the database. A first registration can wait in the spool."""
        if known is None:
            return False
        if known.is_behind(employee) and await self._stored(request.subject) is not None:
            return True
        return request.draft is not None and _registration(Draft.load(request.draft), self.wallet).did != known.did

    async def require_emergency_staff(self, subject: str, account: AccountKey | None = None) -> AccountKey:
        """Return the key of a person who may break the glass now, matching `account` if given.

        Raises Rejected(E_ROLE).
        """
        employee = await self._employee(subject, self.ledger().time.now_ms())
        known = await self._load(subject)
        if known is None or known.is_suspended or employee.emergency is None or account not in (None, known.account):
            raise Rejected(Code.E_ROLE, "the staff list does not let this person break the glass")
        return known.account

    async def cosign(self, message: CosignEmergency) -> CosignedReply:
        """Cosign a break-the-glass request from authorised staff. Raises Rejected(E_ROLE) or InvalidInput."""
        employee = await self._employee(message.subject, self.ledger().time.now_ms())
        draft = Draft.load(message.draft)
        known = await self._load(message.subject) or await self._on_chain(employee, draft.body.sender)
        match draft.operations:
            case (AccessRequest(purpose="BTG") as request,) if known is not None and employee.emergency is not None:
                if draft.body.sender == known.account and not known.is_suspended:
                    if message.slip is not None:
                        await EmergencyReasons(self.tables).keep(message.slip, request)
                    return CosignedReply(draft.signed(self.wallet.account).dump())
        raise Rejected(Code.E_ROLE, "the organisation only cosigns break-the-glass requests of authorised staff")

    async def _employee(self, subject: str, now_ms: int) -> ListedPerson:
        """Return the person's current contract. Raise Rejected(E_ROLE) if there is none, or Unavailable."""
        employee = await trio.to_thread.run_sync(self._reader.employee, self.path, self.tables, subject, now_ms)
        if employee is None:
            raise Rejected(Code.E_ROLE, "this person has no current role on the organisation's staff list")
        return employee

    async def accounts(self) -> StaffAccounts:
        """Return the accounts under the list that is in force. Raises Unavailable."""
        now_ms = self.ledger().time.now_ms()
        listed = await trio.to_thread.run_sync(self._reader.usable, self.path, self.tables, now_ms)
        return StaffAccounts(self.tables, listed, now_ms)

    async def require_usable_list(self) -> None:
        """Raise Rejected(E_FORMAT) with the reason if the staff list, or any row of it, is unusable."""
        try:
            staff = await trio.to_thread.run_sync(self._reader.current, self.path, self.tables)
        except InvalidInput as error:
            raise Rejected(Code.E_FORMAT, str(error)) from error
        if staff.problems:
            raise Rejected(Code.E_FORMAT, describe_problems(staff))

    async def answer(self, request: StaffRequest) -> StaffReply:
        """Answer a gateway's question about the staff list. It needs no quorum."""
        match request:
            case DescribeStaff():
                return await self.report()
            case GetStaffRevision():
                return await self.revision()
            case GetStaffGroups():
                return await self._groups(request.subject)
            case GetStaffEntry():
                return await self._entry(request.subject)
            case _:
                assert_never(request)

    async def listed(self, subject: str) -> ListedReader:
        """Return what the list gives a person, and how the chain is behind it. Raises Rejected(E_ROLE)."""
        employee, known = await self._employee(subject, self.ledger().time.now_ms()), await self._load(subject)
        groups = StaffCredentials(self.ledger, self.wallet.custodian).groups(employee)
        until_ms = Millis(employee.until_ms) if employee.until_ms else None
        if known is None:
            return ListedReader(employee.role, groups, until_ms, is_pending=True)
        earlier = None if known.role == employee.role else known.role
        is_pending = known.is_behind(employee)
        return ListedReader(employee.role, groups, until_ms, is_pending, earlier, known.is_suspended, known.did)

    async def _entry(self, subject: str) -> StaffEntry:
        employee, known = await self._employee(subject, self.ledger().time.now_ms()), await self._load(subject)
        groups = StaffCredentials(self.ledger, self.wallet.custodian).groups(employee)
        emergency = next((Bytes16(one.handle) for one in groups if one.is_break_glass), None)
        return StaffEntry(employee.role, emergency, known is None or known.is_behind(employee))

    async def _groups(self, subject: str) -> StaffGroups:
        """Return the groups that the list gives a person, and those of their other credentials.

        Raises Unavailable if those cannot be looked up, because a patient may have excluded any of them.
        """
        employee, known = await self._employee(subject, self.ledger().time.now_ms()), await self._load(subject)
        groups = [*StaffCredentials(self.ledger, self.wallet.custodian).groups(employee)]
        is_suspended = False
        if known is not None:
            try:
                with trio.fail_after(_CREDENTIALS_WAIT_S):
                    identity = await self._identity(known)
                    held = await ReaderDirectory(self.ledger).credentials(known.did)
            except trio.TooSlowError:
                raise Unavailable("no node said in time which credentials this person has") from None
            groups += (group for one in held if one.role not in (known.role, employee.role) for group in one.groups)
            # If it was we who suspended the person, their return to the list will resume them.
            is_suspended = identity is not None and identity.is_suspended and not known.is_suspended
        return StaffGroups(tuple(Bytes16(one.handle) for one in groups), is_suspended)

    async def report(self) -> StaffReport:
        """Return the values in the staff list, and what they grant now."""
        examine = partial(self._reader.examine, self.path, self.tables)
        return await trio.to_thread.run_sync(report_on, examine, self.ledger().time.now_ms())

    async def revision(self) -> StaffRevision:
        """Return a value that changes whenever the staff list does."""
        return StaffRevision(Bytes32(await trio.to_thread.run_sync(self._reader.revision, self.path, self.tables)))

    def subject_of(self, account: AccountKey) -> str | None:
        """Return the subject of the registered person who has this key, if any. Reads the whole table."""
        rows = self.tables.all(TABLE)
        return next(
            (name.decode() for name, row in rows if decode(Enrolled, row, ROW_BYTES_MAX).account == account), None
        )

    async def _on_chain(self, employee: ListedPerson, account: AccountKey) -> Enrolled | None:
        """Return this key's registration if its credential names this person.

        The database lacks one that a rollback has lost, or that another machine has made during an outage.
        """
        readers = ReaderDirectory(self.ledger)
        identity = identity_by_key(account, await readers.rows_about(account))
        if identity is None or identity.is_suspended or identity.organisation != self.wallet.organisation:
            return None
        personal = {personal_group(self.wallet.custodian, name) for name in employee.original_names}
        held = await readers.credentials(identity.did)
        roles = [one.role for one in held if any(group.handle in personal for group in one.groups)]
        if not roles:
            return None
        role = employee.role if employee.role in roles else roles[0]
        return Enrolled(identity.did, account, role=role, emergency=OUTDATED)

    async def _load(self, subject: str) -> Enrolled | None:
        return await self._stored(subject) or await trio.to_thread.run_sync(SpooledStaff(self.tables).get, subject)

    async def _stored(self, subject: str) -> Enrolled | None:
        data = await trio.to_thread.run_sync(self.tables.get, TABLE, subject.encode())
        return None if data is None else decode(Enrolled, data, ROW_BYTES_MAX)

    async def _save(self, subject: str, person: Enrolled) -> None:
        def save() -> None:
            if self.tables.is_on_copy:
                SpooledStaff(self.tables).add(subject, person)
                return
            with self.tables.transaction() as rows:
                AccountRows(rows).save_enrolment(subject, person)

        await trio.to_thread.run_sync(save)

    def _account(self, subject: str) -> Account:
        with self.tables.reading() as rows:
            return AccountRows(rows).get(subject)

    async def key_names(self, issuer: str, subject: str) -> KeyNames:
        """Return the names from which an account's keys are derived, even if it is no longer listed."""
        now_ms = self.ledger().time.now_ms()
        with suppress(Rejected):
            return KeyNames(issuer, (await self._employee(subject, now_ms)).original_names[0])
        is_in_doubt = True
        with suppress(Unavailable):  # Only a doubt keeps out somebody whom the list has.
            staff = await trio.to_thread.run_sync(self._reader.usable, self.path, self.tables, now_ms)
            is_in_doubt = staff.employee(subject, now_ms) is not None
        return KeyNames(issuer, (await trio.to_thread.run_sync(self._account, subject)).names(subject)[0], is_in_doubt)

    async def _require_own_keys(self, subject: str, did: bytes) -> None:
        """Refuse the keys of an account's earlier holder, which gateways of release 0.4.0 derive from its name."""
        if did in (await trio.to_thread.run_sync(self._account, subject)).earlier_dids:
            raise Rejected(Code.E_ROLE, "these are the keys of this account's earlier holder; upgrade the gateway")

    async def _register(self, subject: str, text: str, before: Enrolled | None, employee: ListedPerson) -> Enrolled:
        """Cosign and submit a registration. New keys make a new identity, and the previous one is suspended."""
        draft = Draft.load(text)
        operation = _registration(draft, self.wallet)
        person = Enrolled(operation.did, operation.key)
        if before is not None and before.did == person.did:
            return before
        await self._require_own_keys(subject, person.did)
        if before is not None and await self._is_active(before):
            await trio.to_thread.run_sync(self.tables.put, _REPLACED, {before.did: encode(before)})
            await self._suspend(subject, before)
        try:
            code = (await self.ledger().send(draft.signed(self.wallet.account).transaction().data)).code
        except Rejected as error:
            code = error.code
        if code != Code.OK:
            if not await self._is_registered(person):
                raise Rejected(Code(code), "the chain refused this registration")
            person = await self._on_chain(employee, person.account) or person  # An earlier role must be revoked.
        if (replaced := await trio.to_thread.run_sync(self.tables.get, _REPLACED, person.did)) is not None:
            person = replace(decode(Enrolled, replaced, ROW_BYTES_MAX), is_suspended=True)
        await self._save(subject, person)
        if replaced is not None:  # A later suspension of this identity may be one by hand.
            await trio.to_thread.run_sync(self.tables.delete, _REPLACED, [person.did])
        log.info("staff_enrolled")
        return person

    async def _is_registered(self, person: Enrolled) -> bool:
        """Return whether this person is already registered with this key, for example through another gateway."""
        identity = await self._identity(person)
        return identity is not None and identity.key == person.account

    async def _is_active(self, person: Enrolled) -> bool:
        identity = await self._identity(person)
        return identity is not None and not identity.is_suspended

    async def _identity(self, person: Enrolled) -> Identity | None:
        return decode_identity(await own_row(self.ledger(), state_keys.identity(person.did)))

    async def _update_credential(self, subject: str, person: Enrolled, employee: ListedPerson, now_ms: int) -> int:
        """Update a person's credential to match the staff list, and return when to check again."""
        credentials = StaffCredentials(self.ledger, self.wallet.custodian)
        is_from_chain = person.emergency == OUTDATED  # A restore may have lost the person, as in `_on_chain`.
        if person.matches_list(employee) or is_from_chain:
            await require_not_withdrawn(self.tables, credentials, person.did, employee)
        if person.role not in (None, employee.role):
            if is_from_chain:
                await require_compared(self.tables)
            await credentials.revoke(person.did, person.role)
        until_ms = await credentials.issue_or_renew(person.did, employee, now_ms)
        if not person.matches_list(employee):
            await self._save(subject, replace(person, role=employee.role, emergency=employee.emergency))
        return until_ms

    # Following changes to the list

    async def check_always(self) -> None:
        """Periodically bring the chain into line with the staff list (see `check`), until cancelled."""
        with suppress(P2PLedgerError):  # After an upgrade, note who has each account before the list can change.
            staff = await trio.to_thread.run_sync(self._reader.current, self.path, self.tables)
            await trio.to_thread.run_sync(StaffAccounts(self.tables, staff, self.ledger().time.now_ms()).settle)
        await trio.sleep(CHECK_EVERY_S)
        await repeat(
            "staff checks", CHECK_EVERY_S, self.check, lambda why: log.warning("staff_not_checked", reason=why)
        )

    async def suspend_deactivated_always(self) -> None:
        """Suspend people within seconds of their deactivation over SCIM, even while the file is unusable."""
        while True:
            await self._reader.wait_for_push(self.tables, CHECK_EVERY_S)
            try:
                for subject in await trio.to_thread.run_sync(self._to_suspend):
                    await self._settle_or_log(subject, None, self.ledger().time.now_ms())
            except P2PLedgerError as error:
                log.warning("staff_not_checked", reason=str(error))

    def _to_suspend(self) -> list[str]:
        deactivated = self._reader.pushed(self.tables).deactivated - {GATEWAY}
        rows = ((name.decode(), row) for name, row in (self.tables.all(TABLE) if deactivated else ()))
        gone = ((name, row) for name, row in rows if folded_subject(name) in deactivated)
        return [name for name, row in gone if not decode(Enrolled, row, ROW_BYTES_MAX).is_suspended]

    async def check(self) -> int:
        """Bring the chain into line with the staff list, and return how many people were suspended.

        A change that the chain refuses is retried on the next run. Raises Unavailable, or InvalidInput if the list is
        unusable, in which case nobody is suspended.
        """
        await trio.to_thread.run_sync(self._reader.try_saving, self.tables)
        if not await trio.to_thread.run_sync(self.tables.count, TABLE):
            return 0
        staff = await trio.to_thread.run_sync(self._reader.current, self.path, self.tables)
        gone, now_ms = 0, self.ledger().time.now_ms()
        contracts = await trio.to_thread.run_sync(StaffAccounts(self.tables, staff, now_ms).settle)
        for name, data in await trio.to_thread.run_sync(lambda: list(self.tables.all(TABLE))):
            subject = name.decode()
            employee, person = contracts.get(subject), decode(Enrolled, data, ROW_BYTES_MAX)
            if subject in contracts and await self._needs_change(person, employee, now_ms):
                gone += await self._settle_or_log(subject, employee, now_ms)
        return gone

    async def _needs_change(self, person: Enrolled, employee: ListedPerson | None, now_ms: int) -> bool:
        """Return whether to update or suspend a person. A suspension by hand must not become ours, which we lift."""
        if employee is not None and employee.works_at(now_ms):
            return not person.is_settled(employee, now_ms)
        return await self._is_active(person)

    async def _settle_or_log(self, subject: str, employee: ListedPerson | None, now_ms: int) -> bool:
        try:
            return await self._settle(subject, employee, now_ms)
        except (Refused, Rejected) as error:
            log.warning("staff_change_refused", code=error.code.name)
            return False

    async def _settle(self, subject: str, employee: ListedPerson | None, now_ms: int) -> bool:
        """Update or suspend one person, and return whether they were suspended."""
        async with self.tables.locks.hold(TABLE, subject.encode()):
            person = await self._load(subject)  # They may have signed in with new keys meanwhile.
            if person is None or not await self._needs_change(person, employee, now_ms):
                return False
            if employee is not None and employee.works_at(now_ms):
                await self._update_credential(subject, person, employee, now_ms)
                return False
            await self._suspend(subject, person)
            return True

    async def _suspend(self, subject: str, person: Enrolled) -> None:
        # Save first: a suspension that is executed after a timeout would otherwise look like one by hand.
        await self._save(subject, replace(person, is_suspended=True))
        if not await self._submit(IdentitySuspend(person.did)):
            await self._save(subject, person)
        log.info("staff_suspended")

    async def _resume(self, subject: str, person: Enrolled) -> Enrolled:
        await self._submit(IdentityResume(person.did))
        await self._save(subject, resumed := replace(person, is_suspended=False))
        log.info("staff_resumed")
        return resumed

    async def _submit(self, operation: IdentitySuspend | IdentityResume) -> bool:
        """Submit an operation, and return False if somebody has already done the same."""
        try:
            await self.ledger().submit(operation)
        except Refused as error:
            if error.code is not Code.E_STATE:
                raise
            return False
        return True


def _registration(draft: Draft, wallet: OrganisationWallet) -> IdentityRegister:
    """Return a draft's operation if it only registers our own staff member's key. Raises Rejected(E_ROLE)."""
    match draft.operations:
        case (IdentityRegister(kind="practitioner" | "service") as operation,):
            if operation.organisation == wallet.organisation and operation.key == draft.body.sender:
                return operation
    raise Rejected(Code.E_ROLE, "the organisation only cosigns registrations of its own staff, by their own keys")


__getattr__ = names_of(__name__)

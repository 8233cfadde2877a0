"""Manage staff devices. A device requests access, an operator approves it, and an operator or the staff list ends it.

Each device is a separate identity on the chain, because giving an existing identity another key needs a second
organisation as a witness. Devices have their own table, because a person's key at the gateways is yet another identity.
A personal group in each credential ties them together (`health.identity.personal_groups`).

An emergency cannot wait for an operator, so a fresh second factor admits a new device for one shift.
"""

import dataclasses
import time
from contextlib import AbstractAsyncContextManager, suppress

import structlog
import trio
from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.staff.credentials import StaffCredentials
from p2pledger.custodian.staff.identity_rows import DEVICES, SHIFT_MS, StaffDevice
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.registration import CHECK_EVERY_S
from p2pledger.custodian.staff.staff_list import ListedPerson
from p2pledger.custodian.staff.withdrawn_rights import found_suspended, require_not_withdrawn
from p2pledger.health import state_keys
from p2pledger.health.consent.evaluator import CLINICAL_ROLES
from p2pledger.health.identity.stolen_keys import KeyRevoke
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.portal.registration_requests import read_registration_request
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, P2PLedgerError, Refused, Rejected, Unavailable
from p2pledger.records.judge.node_feeds import REPLY_S

TABLE = DEVICES
APPROVED_MAX = 8
"""The most approved devices that one person may have at a time."""

log = structlog.get_logger()


def kind_of(role: Role) -> IdentityKind:
    """Return the kind of identity under which the chain registers somebody with this role."""
    return "auditor" if role == "auditor" else "practitioner"


def all_devices(tables: Tables) -> list[StaffDevice]:
    """Return all devices, including ended ones, newest first. This call blocks, and raises StoreError."""
    found = [one for _, row in tables.all(TABLE) for one in decode(tuple[StaffDevice, ...], row, ROW_BYTES_MAX)]
    return sorted(found, key=lambda one: -one.asked_ms)


class StaffDevices:
    """Manages one organisation's devices. Its methods raise Rejected, Refused, Unavailable and StoreError."""

    def __init__(self, employer: Employer) -> None:
        self._employer = employer
        self.changed = trio.Event()
        """Set, and replaced by a new event, when this server has approved or ended a device."""

    async def all(self) -> list[StaffDevice]:
        """Return all devices, including ended ones, newest first."""
        return await trio.to_thread.run_sync(all_devices, self._employer.tables)

    async def of(self, subject: str) -> tuple[StaffDevice, ...]:
        """Return one person's devices."""
        row = await trio.to_thread.run_sync(self._employer.tables.get, TABLE, subject.encode())
        return () if row is None else decode(tuple[StaffDevice, ...], row, ROW_BYTES_MAX)

    async def require_approved(self, subject: str, account: bytes, role: Role) -> StaffDevice:
        """Return the person's device with this key. Raise Rejected(E_ROLE) unless it is approved for this role."""
        for one in await self.of(subject):
            if (one.account, one.role) == (account, role) and one.works_at(self._employer.ledger().time.now_ms()):
                # An emergency summary must open even with neither a copy of the state nor a node.
                with trio.move_on_after(REPLY_S * 2), suppress(Unavailable):
                    if await self._employer.is_suspended(one.did):
                        raise Rejected(Code.E_SUSPENDED, "this device is suspended")
                return one
        raise Rejected(Code.E_ROLE, "this device is not approved")

    async def request_approval(self, person: SignedIn, role: Role, registration: str) -> None:
        """Queue a device for approval, replacing any device of this person that is still waiting."""
        ledger, organisation = self._employer.ledger(), self._employer.wallet().organisation
        _, entry = read_registration_request(registration, ledger.founding.chain, organisation, kind_of(role))
        async with self._changing(person.subject):
            decided = [one for one in await self.of(person.subject) if one.state != "waiting"]
            # Registrations are public once they are sent: nobody may claim another's.
            is_known = await ledger.current(state_keys.key_owner(entry.key)) is not None
            if is_known or any(one.account == entry.key for one in decided):
                raise Rejected(Code.E_DUP, "this key was used before; the device needs a new one")
            if await self._employer.identity(entry.did) is not None:  # The logs would name the wrong person.
                raise Rejected(Code.E_DUP, "this id is somebody else's; the device needs a new key")
            new = StaffDevice(
                person.subject, person.name, role, entry.did, entry.key, ledger.time.now_ms(), registration
            )
            await self._save(person.subject, (*decided, new))

    async def approve(self, subject: str, account: bytes, operator: str) -> None:
        """Register the device, with the role that the staff list gives its owner."""
        if operator == subject:
            raise Rejected(Code.E_ROLE, "another operator must approve your own device")
        async with self._changing(subject):
            own, employee = await self.of(subject), await self._employer.employee(subject)
            device = next((one for one in own if one.account == account and one.state in ("waiting", "shift")), None)
            if device is None:
                raise Rejected(Code.E_STATE, "this device is no longer waiting for approval")
            if employee is None or employee.role != device.role:
                raise Rejected(Code.E_ROLE, f"the staff list no longer has this person as {device.role}")
            if sum(one.state == "approved" for one in own) >= APPROVED_MAX:
                raise Rejected(Code.E_TOO_LARGE, f"this person already has {APPROVED_MAX} devices; end one first")
            if device.state == "waiting":
                await self._register(device)
            device = replace(device, state="approved", decided_by=operator, registration="")
            await self._change(device)
            await self._update_credential(device, employee)
        log.info("device_approved")

    async def admit_for_shift(self, person: SignedIn, account: bytes) -> None:
        """Register the waiting device of somebody who may break the glass and has just used a second factor."""
        employee = await self._employer.employee(person.subject)
        if employee is None or employee.emergency is None or employee.role not in CLINICAL_ROLES:
            raise Rejected(Code.E_ROLE, "only clinicians who may break the glass can admit their own device")
        if not person.has_fresh_factor(time.time()):
            raise Rejected(Code.E_COSIGNERS, "sign in again with your second factor first")
        await self._require_not_suspended(person.subject)
        async with self._changing(person.subject):
            own = await self.of(person.subject)
            device = next((one for one in own if one.account == account and one.state == "waiting"), None)
            if device is None or device.role != employee.role:
                raise Rejected(Code.E_STATE, "this device is no longer waiting for approval")
            await self._register(device)
            device = replace(device, state="shift", asked_ms=self._employer.ledger().time.now_ms(), registration="")
            await self._change(device)
            await self._update_credential(device, employee)
        log.warning("device_admitted_for_shift")
        # The limit must not stop an emergency, so the oldest of these devices make room.
        for oldest in [one for one in own if one.state == "shift"][: 1 - APPROVED_MAX]:
            await self.end(person.subject, oldest.account, "")

    async def _require_not_suspended(self, subject: str) -> None:
        """Refuse somebody who may be listed only because of a restore, until they are resumed."""
        found = await trio.to_thread.run_sync(found_suspended, self._employer.tables)
        dids = found.get(folded_subject(subject), ())
        if dids and all([await self._employer.is_suspended(did) for did in dids]):
            raise Rejected(Code.E_SUSPENDED, "you are suspended; ask an operator to resume you or approve this device")

    async def end(self, subject: str, account: bytes, operator: str) -> None:
        """Revoke a device's key from the next block on, or reject a device that is still waiting for approval."""
        async with self._changing(subject):
            device = next((one for one in await self.of(subject) if one.account == account), None)
            if device is None:
                raise Rejected(Code.E_NOT_FOUND, "this person has no such device")
            if device.state in ("approved", "shift"):
                try:
                    await self._employer.ledger().submit(KeyRevoke(device.did, device.account))
                except Refused as error:
                    if error.code is not Code.E_STATE:  # Somebody has already revoked it manually.
                        raise
            await self._change(replace(device, state="ended", decided_by=operator, registration=""))
        log.info("device_ended")

    async def check_always(self) -> None:
        """Run `check` periodically, so that devices follow changes to the staff list, until cancelled.

        Only one staff server does this at a time, and another takes over when it stops.
        """
        await self._employer.tables.locks.run_single("device checks", self._check_periodically)

    async def _check_periodically(self) -> None:
        while True:
            try:
                await self.check()
            except P2PLedgerError as error:
                log.warning("devices_not_checked", reason=str(error))
            await self._employer.wait_for_push(CHECK_EVERY_S)

    async def check(self) -> None:
        """End the devices whose shift is over or whose owner has left the role, and renew the others' credentials."""
        contracts, now_ms = await self._employer.contracts(), self._employer.ledger().time.now_ms()
        for device in await self.all():
            if device.state not in ("approved", "shift") or device.subject not in contracts:
                continue
            employee = contracts[device.subject]
            try:
                if employee is not None and employee.role == device.role and device.works_at(now_ms):
                    await self._update_credential(device, employee)
                else:
                    await self.end(device.subject, device.account, "")
            except (Refused, Rejected) as error:
                log.warning("device_change_refused", code=error.code.name)

    def _changing(self, subject: str) -> AbstractAsyncContextManager[None]:
        """Lock a person's devices on all staff servers. They are one row, and a change to it waits for the chain."""
        return self._employer.tables.locks.hold(TABLE, subject.encode())

    async def _register(self, device: StaffDevice) -> None:
        ledger, wallet = self._employer.ledger(), self._employer.wallet()
        draft, _ = read_registration_request(
            device.registration, ledger.founding.chain, wallet.organisation, kind_of(device.role)
        )
        with suppress(Rejected):  # An earlier attempt may already have registered it.
            if (await ledger.send(draft.signed(wallet.account).transaction().data)).code == Code.OK:
                return
        known = await self._employer.identity(device.did)
        if known is None or known.key != device.account:
            raise Rejected(Code.E_STATE, "the ledger rejected this request; ask the person to open the page again")

    async def _update_credential(self, device: StaffDevice, employee: ListedPerson) -> None:
        credentials = StaffCredentials(self._employer.ledger, self._employer.wallet().custodian)
        await require_not_withdrawn(self._employer.tables, credentials, device.did, employee)
        if device.state == "shift":  # The chain ends the shift even if this server is down by then.
            ends_ms = device.asked_ms + SHIFT_MS
            employee = dataclasses.replace(employee, until_ms=min(ends_ms, employee.until_ms or ends_ms))
        await credentials.issue_or_renew(device.did, employee, self._employer.ledger().time.now_ms())

    async def _change(self, device: StaffDevice) -> None:
        own = await self.of(device.subject)
        await self._save(device.subject, tuple(device if one.account == device.account else one for one in own))
        self.changed.set()
        self.changed = trio.Event()

    async def _save(self, subject: str, devices: tuple[StaffDevice, ...]) -> None:
        await trio.to_thread.run_sync(self._employer.tables.put, TABLE, {subject.encode(): encode(devices)})

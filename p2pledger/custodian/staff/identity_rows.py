"""The rows that list each account's identities on the chain: one at the gateways, and one for each device."""

from typing import Literal

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.custodian.staff.staff_list import GATEWAY, ListedPerson
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.ids import AccountKey, Bytes16

STAFF, DEVICES = "staff", "devices"
"""Both tables are by subject, as the person's tokens spell it."""
SHIFT_MS = 12 * 3600 * 1000
OUTDATED = "\0"
"""An emergency group that no staff list has."""


class Enrolled(Record, frozen=True):
    """A member of staff whom the organisation has registered."""

    did: Bytes16
    account: AccountKey
    is_suspended: bool = False
    role: Role | None = None
    emergency: str | None = None
    """The person's break-the-glass group as recorded on the chain.

    Like `role`, it is None before a credential is issued. It is `OUTDATED` if the credential must be issued again.
    """

    def matches_list(self, employee: ListedPerson) -> bool:
        """Return whether the role and emergency group on the chain match the staff list."""
        return (self.role, self.emergency) == (employee.role, employee.emergency)

    def is_behind(self, employee: ListedPerson) -> bool:
        """Return whether the chain must change before this listed person can work as the list says."""
        return self.is_suspended or not self.matches_list(employee)

    def is_settled(self, employee: ListedPerson | None, now_ms: int) -> bool:
        """Return whether no update is needed: the person is suspended, or is employed and matches the list."""
        return self.is_suspended or (employee is not None and employee.works_at(now_ms) and self.matches_list(employee))


class StaffDevice(Record, frozen=True):
    """One browser of one member of staff, with its own key and identity on the chain."""

    subject: str
    name: str
    role: Role
    did: Bytes16
    account: AccountKey
    asked_ms: int
    registration: str
    """The device's registration request, which the organisation cosigns when it approves the device."""
    state: Literal["waiting", "approved", "ended", "shift"] = "waiting"
    """`shift` means that the device was admitted without an operator, for `SHIFT_MS` from `asked_ms`."""
    decided_by: str = ""
    """The operator who last approved or ended the device. Empty if nobody has, or if the staff list ended it."""

    def works_at(self, now_ms: int) -> bool:
        """Return whether the device is approved, or within its shift."""
        return self.state == "approved" or (self.state == "shift" and now_ms < self.asked_ms + SHIFT_MS)


def enrolment_of(rows: Rows, subject: str) -> Enrolled | None:
    """Return an account's identity at the gateways."""
    data = rows.get(STAFF, subject.encode())
    return None if data is None else decode(Enrolled, data, ROW_BYTES_MAX)


def devices_of(rows: Rows, subject: str) -> tuple[StaffDevice, ...]:
    """Return an account's devices, including ended ones."""
    data = rows.get(DEVICES, subject.encode())
    return () if data is None else decode(tuple[StaffDevice, ...], data, ROW_BYTES_MAX)


def registered_subjects(rows: Rows) -> list[str]:
    """Return the accounts that have signed in anywhere."""
    return sorted({name.decode() for table in (STAFF, DEVICES) for name, _ in rows.all(table)} - {GATEWAY})


def has_anybody_signed_in(rows: Rows) -> bool:
    """Return whether any member of staff has an identity that a patient could have named."""
    return rows.has_any(DEVICES) or any(name.decode() != GATEWAY for name, _ in rows.all(STAFF))

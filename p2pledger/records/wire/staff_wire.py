"""The messages with which a gateway asks about its organisation's staff list. Services of 0.3.0 refuse them."""

from typing import TypeAlias

from p2pledger.health.vocabulary import Role
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Bytes32


class DescribeStaff(Record, frozen=True, tag=230):
    """Ask what the staff list grants now. Reply: StaffReport."""


class GetStaffRevision(Record, frozen=True, tag=231):
    """Ask whether earlier replies about staff may be out of date. Reply: StaffRevision."""


class GetStaffGroups(Record, frozen=True, tag=232):
    """Ask which groups the staff list gives a person, whether or not the chain has them yet. Reply: StaffGroups."""

    subject: str


class GetStaffEntry(Record, frozen=True, tag=233):
    """Ask what the staff list says about a person. Reply: StaffEntry.

    Unlike `Enrol`, it never waits for the chain. Services of 0.4.0 refuse it too.
    """

    subject: str


class StaffValue(Record, frozen=True):
    """One value in a column of the staff list, or a whole column if `value` is None."""

    column: str
    value: str | None
    people: int
    allowed: int
    """How many of these people may sign in now, or break the glass if the value is about that."""
    meaning: str


class StaffReport(Record, frozen=True, tag=230):
    """The values in the staff list."""

    problem: str
    """What was not understood, or why the list is unusable. Empty if all is well."""
    values: tuple[StaffValue, ...]


class StaffRevision(Record, frozen=True, tag=231):
    """A value that changes whenever the staff list does."""

    revision: Bytes32


class StaffGroups(Record, frozen=True, tag=232):
    """The groups that the staff list gives a person, and those of their other credentials."""

    groups: tuple[Bytes16, ...]
    is_suspended: bool = False
    """Whether somebody has suspended the person on the chain, although they are on the staff list."""


class StaffEntry(Record, frozen=True, tag=233):
    """What the staff list says about a person."""

    role: Role
    emergency_group: Bytes16 | None
    is_pending: bool
    """Whether the person has yet to be registered, resumed, or given this role and group on the chain."""


StaffRequest: TypeAlias = DescribeStaff | GetStaffRevision | GetStaffGroups | GetStaffEntry
StaffReply: TypeAlias = StaffReport | StaffRevision | StaffGroups | StaffEntry

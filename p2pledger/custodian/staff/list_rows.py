"""What one row of a staff list, or one SCIM user, says about a person. The readers of both formats produce this."""

import re
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import astuple

from p2pledger.health.vocabulary import Role
from p2pledger.primitives.codec import Record

_CASELESS = re.compile(r".+[@\\].+|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_NO_ID = re.compile(r"[-0\s]*|null|none|nan|n/a|\\n|#.*|\d([.,]\d+)?e\+\d+", re.IGNORECASE)


class Meaning(StrEnum):
    """What a value does, in the words of `gateway check`."""

    ADMITS = "may sign in"
    DENIES = "no access"
    UNKNOWN_STATUS = "NOT UNDERSTOOD: no access"
    ROLE = "gives a role"
    NO_ROLE = "gives no role"
    BREAKS_GLASS = "may break the glass"
    NO_BREAKING = "may not break the glass"
    UNKNOWN_GROUP = "NOT UNDERSTOOD: may not break the glass"
    LIMITS = "limits the period of access"
    IGNORED = "ignored"
    SUSPICIOUS = "IGNORED, but looks as if it ends access"


class Reading(NamedTuple):
    """A value and its meaning. The value is None for a column whose values are not listed, such as dates and names."""

    column: str
    value: str | None
    meaning: Meaning


class BadRow(Exception):
    """One row cannot be understood. The message is logged, so it never quotes a cell, which could be a name."""


class PersonIds(Record, frozen=True):
    """What tells the holder of an account from other people. Each is empty if the staff list does not have it."""

    subject: str = ""
    """The account name, as the list spells it."""
    name: str = ""
    permanent: str = ""
    scim: str = ""
    """The id that our SCIM server has given to the user."""
    external: str = ""

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The ids that follow a person to another account name."""
        return tuple(f"{kind} {one}".encode() for kind, one in (("list", self.permanent), ("scim", self.scim)) if one)

    def updated(self, newer: "PersonIds") -> "PersonIds":
        """Return the newer values, and the present ones where there are none."""
        return PersonIds(*(new or old for new, old in zip(astuple(newer), astuple(self), strict=True)))


@dataclass(slots=True)
class StaffRow:
    """One employment contract. It grants nothing unless it is active and has a role."""

    where: str
    subject: str = ""
    name: str = ""
    is_active: bool = False
    role: Role | None = None
    emergency: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    readings: list[Reading] = field(default_factory=list)
    fault: str = ""
    """Why the row cannot be read at all."""
    ids: PersonIds = field(default_factory=PersonIds)


def is_no_id(cell: str) -> bool:
    """Return whether a cell is empty, or is what a database or a spreadsheet writes in place of an id."""
    return _NO_ID.fullmatch(cell) is not None


def folded_subject(subject: str) -> str:
    """Ignore case in e-mail addresses, Windows account names and GUIDs. Other subjects can differ by case alone."""
    is_caseless = subject.isascii() and len(subject) <= 512 and _CASELESS.fullmatch(subject)
    return subject.lower() if is_caseless else subject

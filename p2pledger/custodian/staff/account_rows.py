"""Store which person has each account name, and move people from one name to another.

A person's keys and personal group are derived from the name that they had first, so consents, blocks and logs follow
them through a rename. A name that is used again derives new ones. `accounts.py` decides when to do which.
"""

import re
import secrets
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.custodian.staff.identity_rows import (
    DEVICES,
    OUTDATED,
    STAFF,
    Enrolled,
    StaffDevice,
    devices_of,
    enrolment_of,
    registered_subjects,
)
from p2pledger.custodian.staff.list_rows import PersonIds, folded_subject
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput

ACCOUNTS, OWNERS, REVISION = "staff accounts", "staff accounts by id", "staff accounts revision"
_JOINED_MAX = 15
"""A credential has at most 16 groups, and one may be for emergencies."""
_FORMER = re.compile(r".* \(former \d+\)")


class Account(Record, frozen=True):
    """An account name and its present holder. A name without a row has had only one."""

    original_names: tuple[str, ...] = ()
    """The names from which the holder's personal groups are derived; the first also gives the keys. Empty: this one."""
    ids: PersonIds = PersonIds()
    """What the staff list last said about the holder."""
    is_vacant: bool = False
    """Whether the last holder has another name now, and may still have tokens with this one."""
    earlier_holders: int = 0
    earlier_dids: tuple[bytes, ...] = ()
    """The identities of the earlier holders at the gateways."""

    def names(self, subject: str) -> tuple[str, ...]:
        """Return `original_names`, given the account's own name."""
        return self.original_names or (subject,)


@dataclass(frozen=True, slots=True)
class _Holder:
    """A person who is between two account names."""

    original_names: tuple[str, ...]
    ids: PersonIds
    enrolments: Sequence[Enrolled]
    devices: Sequence[StaffDevice]


def is_former(subject: str) -> bool:
    """Return whether this is a name under which a person is kept after losing their account."""
    return _FORMER.fullmatch(subject) is not None


@dataclass(frozen=True, slots=True)
class AccountRows:
    """The accounts, inside one database transaction."""

    rows: Rows
    _fetched: dict[bytes, bytes | None] = field(default_factory=dict)

    def read_ahead(self, subjects: Sequence[str]) -> None:
        """Fetch many accounts at once. One by one, each would be a round trip to a server."""
        names = [folded_subject(one).encode() for one in subjects]
        self._fetched.update(dict.fromkeys(names) | self.rows.get_many(ACCOUNTS, names))

    def get(self, subject: str) -> Account:
        """Return what is known about an account name."""
        name = folded_subject(subject).encode()
        data = self._fetched[name] if name in self._fetched else self.rows.get(ACCOUNTS, name)
        return Account() if data is None else decode(Account, data, ROW_BYTES_MAX)

    def owner(self, ids: PersonIds) -> str | None:
        """Return the account of the person who has one of these ids."""
        found = self.rows.get_many(OWNERS, ids.keys)
        return next((one.decode() for key, one in found.items() if key in self.get(one.decode()).ids.keys), None)

    def is_taken(self, subject: str) -> bool:
        """Return whether somebody has signed in under this name, and still has it."""
        return enrolment_of(self.rows, subject) is not None or bool(devices_of(self.rows, subject))

    def has_left(self, subject: str) -> bool:
        """Return whether the holder has had identities, and all of them have been suspended or ended."""
        enrolled, devices = enrolment_of(self.rows, subject), devices_of(self.rows, subject)
        ended = [one.state == "ended" for one in devices] + ([enrolled.is_suspended] if enrolled else [])
        return bool(ended) and all(ended)

    def confirm(self, subject: str, ids: PersonIds) -> None:
        """Note that these ids describe the account's holder."""
        account = self.get(subject)
        self._put(subject, replace(account, ids=account.ids.updated(ids), is_vacant=False))

    def save_enrolment(self, subject: str, person: Enrolled) -> None:
        """Store an identity at the gateways, with its owner if they were renamed while it waited for the chain."""
        names = [subject.encode()]
        if person.did in self.get(subject).earlier_dids:
            stored = self.rows.all(STAFF)
            names = [name for name, row in stored if decode(Enrolled, row, ROW_BYTES_MAX).did == person.did]
        self.rows.put(STAFF, dict.fromkeys(names, encode(person)))

    def add_late_enrolment(self, subject: str, person: Enrolled) -> None:
        """Store an identity from an outage. If the account has another by now, this one is kept to be suspended."""
        known = enrolment_of(self.rows, subject)
        if person.did not in self.get(subject).earlier_dids and (known is None or known.did != person.did):
            name = subject if known is None else self._former_name(subject)
            self.rows.put(STAFF, {name.encode(): encode(person)})

    def move(self, moves: Mapping[str, str | None]) -> None:
        """Give people new account names, all at once. Raises InvalidInput.

        Accounts that get the same name become one person. Somebody whose new name is None, or whose name goes to
        another, is kept as `NAME (former N)`. No staff list has that, so their identities are suspended.
        """
        spellings, arriving = defaultdict[str, list[str]](list), defaultdict[str, list[_Holder]](list)
        for subject in registered_subjects(self.rows):
            spellings[folded_subject(subject)].append(subject)
        targets = {folded_subject(new): new for new in moves.values() if new is not None}
        leaving = dict.fromkeys(targets.keys() & spellings.keys()) | {folded_subject(a): b for a, b in moves.items()}
        for old, new in leaving.items():
            holder = self._vacate(old, spellings[old], is_vacant=new is not None)
            arriving[self._former_name(old) if new is None else targets[folded_subject(new)]].append(holder)
        for new, holders in arriving.items():
            self._occupy(new, holders)
        self.rows.put(REVISION, {b"": secrets.token_bytes(16)})

    def _vacate(self, subject: str, spellings: Sequence[str], *, is_vacant: bool) -> _Holder:
        account = self.get(subject)
        enrolled = {one: found for one in spellings if (found := enrolment_of(self.rows, one))}
        devices = [device for one in spellings for device in devices_of(self.rows, one)]
        for table in (STAFF, DEVICES):
            self.rows.delete(table, map(str.encode, spellings))
        count, dids = account.earlier_holders + 1, (*account.earlier_dids, *(one.did for one in enrolled.values()))
        self._put(subject, Account((f"{subject}\0{count}",), PersonIds(), is_vacant, count, dids))
        return _Holder(account.names(next(iter(enrolled), subject)), account.ids, [*enrolled.values()], devices)

    def _occupy(self, subject: str, holders: Sequence[_Holder]) -> None:
        holders = sorted(holders, key=lambda one: not one.enrolments)
        names = tuple(name for one in holders for name in one.original_names)
        if len(names) > _JOINED_MAX:
            raise InvalidInput(f"at most {_JOINED_MAX} accounts can become one person")
        account, enrolments = self.get(subject), [found for one in holders for found in one.enrolments]
        others = tuple(did for did in account.earlier_dids if all(did != one.did for one in enrolments))
        self._put(subject, Account(names, holders[0].ids, False, account.earlier_holders, others))
        for place, one in enumerate(enrolments):  # An account has one identity at the gateways.
            name = self._former_name(subject) if place else subject
            self.rows.put(STAFF, {name.encode(): encode(replace(one, emergency=OUTDATED))})
        if devices := tuple(replace(device, subject=subject) for one in holders for device in one.devices):
            self.rows.put(DEVICES, {subject.encode(): encode(devices)})

    def _former_name(self, subject: str) -> str:
        number = 1
        while self.is_taken(name := f"{subject} (former {number})") or self.get(name) != Account():
            number += 1
        return name

    def _put(self, subject: str, account: Account) -> None:
        name = folded_subject(subject).encode()
        self._fetched.pop(name, None)
        self.rows.put(ACCOUNTS, {name: encode(account)})
        self.rows.put(OWNERS, dict.fromkeys(account.ids.keys, name))

"""Keep a restored staff list from giving back a role, or the right to break the glass, that the chain has withdrawn.

The chain normally follows the list, but after a restore the chain is the newer of the two. So an entry that it has
overtaken is corrected for as long as the list has that entry, or until the operator accepts the losses of the restore.
"""

import secrets
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import trio
from msgspec import structs

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.custodian.staff.account_rows import REVISION, AccountRows
from p2pledger.custodian.staff.credentials import BACKDATE_MS, StaffCredentials, may_break_glass, personal_group
from p2pledger.custodian.staff.identity_rows import (
    DEVICES,
    OUTDATED,
    STAFF,
    devices_of,
    enrolment_of,
    registered_subjects,
)
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.staff_list import ListedPerson, StaffList
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import Identity
from p2pledger.health.identity.personal_groups import personal_among
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.service.database.restores import BackupMark
from p2pledger.wallet.keyring import Custodian

_TABLE = "withdrawn staff rights"
_SUSPENDED = "staff suspended after a restore"
"""The dids of each person who could otherwise admit a new device. They count only while they stay suspended."""


class WithdrawnRights(Record, frozen=True):
    """What the chain has changed about one person since the backup."""

    listed_role: Role
    """The role in the restored list."""
    role: Role
    """The role that counts instead. It is the same if only the glass was withdrawn."""
    may_break_glass: bool

    def applied_to(self, listed: ListedPerson) -> ListedPerson:
        """Return a contract without what was withdrawn. One with another role is newer than the restored list."""
        if listed.role != self.listed_role:
            return listed
        return replace(listed, role=self.role, emergency=listed.emergency if self.may_break_glass else None)


def corrected(rows: Rows, contracts: Mapping[str, ListedPerson | None]) -> dict[str, ListedPerson | None]:
    """Return these accounts' contracts without the rights that the chain has withdrawn."""
    names = {subject: folded_subject(subject).encode() for subject in contracts}
    stored, found = rows.get_many(_TABLE, names.values()), dict(contracts)
    for subject, contract in contracts.items():
        if contract is not None and (data := stored.get(names[subject])) is not None:
            found[subject] = decode(WithdrawnRights, data, ROW_BYTES_MAX).applied_to(contract)
    return found


def overruled_subjects(rows: Rows, staff: StaffList, now_ms: int) -> list[str]:
    """Return the accounts to which the list still gives a right that the chain has withdrawn."""
    listed = {name.decode(): staff.employee(name.decode(), now_ms) for name, _ in rows.all(_TABLE)}
    return sorted(subject for subject, contract in corrected(rows, listed).items() if contract != listed[subject])


def has_withdrawn_rights(rows: Rows) -> bool:
    """Return whether the chain overrules any entry that a restored list may have."""
    return rows.has_any(_TABLE) or rows.has_any(_SUSPENDED)


def found_suspended(tables: Tables) -> dict[str, tuple[bytes, ...]]:
    """Return the dids of the people whom a restored list lets break the glass, although they were suspended."""
    return {name.decode(): decode(tuple[bytes, ...], data, ROW_BYTES_MAX) for name, data in tables.all(_SUSPENDED)}


def trust_list(rows: Rows) -> None:
    """Let the staff list decide about everybody again."""
    rows.delete(_SUSPENDED, [name for name, _ in rows.all(_SUSPENDED)])
    if names := [name for name, _ in rows.all(_TABLE)]:
        rows.delete(_TABLE, names)
        rows.put(REVISION, {b"": secrets.token_bytes(16)})


async def require_not_withdrawn(
    tables: Tables, credentials: StaffCredentials, did: bytes, listed: ListedPerson
) -> None:
    """Raise Rejected(E_ROLE) rather than give a right back before a restored database is compared with the chain."""
    if await credentials.is_withdrawn(did, listed):
        await require_compared(tables)


async def require_compared(tables: Tables) -> None:
    """Raise Rejected(E_ROLE) if the database is from a backup, and has yet to be compared with the chain."""
    if await awaits_comparison(tables):
        raise Rejected(Code.E_ROLE, "the chain has withdrawn a right that the restored staff list gives this person")


async def awaits_comparison(tables: Tables) -> bool:
    """Return whether the database is from a backup, and has yet to be compared with the chain."""

    def is_marked() -> bool:
        with tables.reading() as rows:
            return rows.backup_mark() is not None

    return await trio.to_thread.run_sync(is_marked)


@dataclass(frozen=True, slots=True)
class StaffOnChain:
    """An organisation's staff identities by did, and all their credentials."""

    identities: Mapping[bytes, Identity]
    credentials: Sequence[Credential]
    custodian: Custodian

    def note_withdrawn(
        self, rows: Rows, staff: StaffList, since: BackupMark, now_ms: int, *, is_fallback: bool
    ) -> None:
        """Store what the chain has withdrawn since a backup from those to whom the restored list still gives it.

        Somebody whom the database has lost may have had another role from their first sign-in on. That role overrules
        only a fallback, because a usable file may as well be newer than the chain.
        """
        found = dict[bytes, bytes]()
        for subject, held in self._by_account(rows, staff):
            keeps_role = is_fallback and _is_lost(rows, subject)
            self._correct_enrolment(rows, subject, held)
            self._correct_devices(rows, subject)
            if (listed := staff.employee(subject, now_ms)) is None:
                continue
            role, may_break = listed.role, True
            if (newest := self._newest(held)) is not None and newest.valid_from_ms + BACKDATE_MS >= since.time_ms:
                has_lost_role = any(one.role == listed.role and self._end(one) > since.height for one in held)
                role, may_break = newest.role if has_lost_role or keeps_role else role, may_break_glass(newest)
            if listed.emergency is not None and (dids := self._suspended(rows, subject, held)):
                rows.put(_SUSPENDED, {folded_subject(subject).encode(): encode(dids)})
            rights = WithdrawnRights(listed.role, role, may_break)
            if rights.applied_to(listed) != listed:
                found[folded_subject(subject).encode()] = encode(rights)
        if found:
            rows.put(_TABLE, found)
            rows.put(REVISION, {b"": secrets.token_bytes(16)})

    def _by_account(self, rows: Rows, staff: StaffList) -> Iterator[tuple[str, list[Credential]]]:
        """Yield each account's credentials, including those of identities and accounts that the database has lost."""
        by_holder = defaultdict[bytes, list[Credential]](list)
        for one in self.credentials:
            for holder in (one.subject, *_personal_groups([one])):
                by_holder[holder].append(one)
        for subject in (registered := registered_subjects(rows)):
            dids = [one.did for one in devices_of(rows, subject)]
            dids += [enrolled.did] if (enrolled := enrolment_of(rows, subject)) else []
            own = [held for did in dids for held in by_holder[did]]
            yield subject, [*own, *(held for group in _personal_groups(own) for held in by_holder[group])]
        others, accounts = sorted(staff.contracts.keys() - {*map(folded_subject, registered)}), AccountRows(rows)
        accounts.read_ahead(others)
        for subject in others:
            groups = (personal_group(self.custodian, name) for name in accounts.get(subject).names(subject))
            if own := [held for group in groups for held in by_holder[group]]:
                yield subject, own

    def _suspended(self, rows: Rows, subject: str, held: Sequence[Credential]) -> tuple[bytes, ...]:
        """Return the dids that a person still has, if all are suspended and the database knows nothing of that."""
        person, dids = enrolment_of(rows, subject), sorted({one.subject for one in held if not self._end(one)})
        is_known = person is not None and person.is_suspended
        return tuple(dids) if not is_known and all(self.identities[did].is_suspended for did in dids) else ()

    def _correct_devices(self, rows: Rows, subject: str) -> None:
        """End the devices whose keys the chain has revoked. The consoles go by the database for much of their work."""
        stored = devices_of(rows, subject)
        revoked = {one.did for one in stored if one.did in self.identities and self.identities[one.did].revoked}
        current = tuple(structs.replace(one, state="ended") if one.did in revoked else one for one in stored)
        if current != stored:
            rows.put(DEVICES, {subject.encode(): encode(current)})

    def _correct_enrolment(self, rows: Rows, subject: str, held: Sequence[Credential]) -> None:
        """Store the role that the chain has now, because that is the one to revoke at the next change."""
        if (person := enrolment_of(rows, subject)) is not None:
            newest = self._newest(one for one in held if one.subject == person.did)
            if newest is not None and newest.role != person.role:
                current = structs.replace(person, role=newest.role, emergency=OUTDATED)
                rows.put(STAFF, {subject.encode(): encode(current)})

    def _newest(self, held: Iterable[Credential]) -> Credential | None:
        return max((one for one in held if not self._end(one)), key=lambda one: one.valid_from_ms, default=None)

    def _end(self, held: Credential) -> int:
        """Return the height at which a credential or its device's key was revoked, or 0."""
        return held.revoked or self.identities[held.subject].revoked or 0


def _is_lost(rows: Rows, subject: str) -> bool:
    """Return whether the database knows nothing of an account's identities, except what it has taken from the chain."""
    person = enrolment_of(rows, subject)
    return (person is None or person.emergency == OUTDATED) and not devices_of(rows, subject)


def _personal_groups(held: Iterable[Credential]) -> set[bytes]:
    return {found for one in held for found in personal_among((x.handle for x in one.groups), one.organisation)}

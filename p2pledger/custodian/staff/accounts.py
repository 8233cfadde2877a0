"""Decide from the staff list whether an account still belongs to the same person, was renamed, or has a new holder.

Taking a newcomer for the earlier holder gives them that person's consents. Taking the earlier holder for a newcomer
frees them from patients' blocks. So where the list leaves a doubt, the account has no access until an operator decides.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from threading import Event

from p2pledger.custodian.access_log.spool import is_written_soon
from p2pledger.custodian.patients.details import Demographics
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.custodian.staff.account_marks import AccountMarks
from p2pledger.custodian.staff.account_rows import Account, AccountRows
from p2pledger.custodian.staff.identity_rows import registered_subjects
from p2pledger.custodian.staff.list_rows import PersonIds, folded_subject
from p2pledger.custodian.staff.staff_list import GATEWAY, ListedPerson, StaffList
from p2pledger.custodian.staff.withdrawn_rights import corrected
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import InvalidInput, StoreError

_late_writes: dict[Location, Event] = {}
"""By database, the end of a write that a request has stopped waiting for. Until then, no request begins another."""


class Holder(Enum):
    """Who has an account now. The values are what `naming accounts` shows."""

    SAME = "known"
    RENAMED = "renamed"
    NEW = "has a new holder"
    UNCLEAR = "IN DOUBT: the id or the name differs from that of the last holder"
    VACANT = "IN DOUBT: still listed after a rename"
    SECOND = "IN DOUBT: another account has the same id"
    UNDONE = "IN DOUBT: a restore has undone its rename or retirement"

    @property
    def is_in_doubt(self) -> bool:
        return self in (Holder.UNCLEAR, Holder.VACANT, Holder.SECOND, Holder.UNDONE)


@dataclass(frozen=True, slots=True)
class StaffAccounts:
    """The accounts under one version of the staff list. All calls block, and raise StoreError."""

    tables: Tables
    staff: StaffList
    now_ms: int

    def employee(self, subject: str) -> ListedPerson | None:
        """Return the contract of somebody who signs in, or None if there is none or it is in doubt who they are."""
        if not self.staff.employee(subject, self.now_ms) or (account := self._account(subject)) is None:
            return None
        with self.tables.reading() as rows:
            contract = self._contracts(rows, [subject])[subject]
        return contract and self._with_holder(contract, subject, account)

    def look_up(self, subject: str) -> ListedPerson | None:
        """Return a contract like `employee`, but change nothing. None also while the account is changing hands."""
        with self.tables.reading() as rows:
            contract = self._contracts(rows, [subject])[subject]
            is_certain = self._holders(accounts := AccountRows(rows), [subject])[subject] is Holder.SAME
            return self._with_holder(contract, subject, accounts.get(subject)) if contract and is_certain else None

    def _contracts(self, rows: Rows, subjects: Iterable[str]) -> dict[str, ListedPerson | None]:
        return corrected(rows, {one: self.staff.employee(one, self.now_ms) for one in subjects})

    @property
    def _marks(self) -> AccountMarks:
        return AccountMarks(self.tables.keys)

    def _with_holder(self, contract: ListedPerson, subject: str, account: Account) -> ListedPerson:
        mark = partial(self._marks.commitment, self._marks.of(subject, account)) if account.original_names else None
        return replace(contract, original_names=account.names(subject), mark=mark)

    def _account(self, subject: str) -> Account | None:
        ids = self.staff.ids_of(subject)
        with self.tables.reading() as rows:
            holder = self._holders(accounts := AccountRows(rows), [subject])[subject]
            account = accounts.get(subject)
        if holder is not Holder.SAME:
            return None if holder.is_in_doubt else self._follow(subject)
        if account.ids.updated(ids) != account.ids:
            self._try_describing(subject, account)
        return account

    def _try_describing(self, subject: str, account: Account) -> None:
        """Store what the list now says about the same holder. `settle` catches up, so this never waits long."""
        location, has_ended = self.tables.location, Event()
        if location in _late_writes and not _late_writes[location].is_set():
            return

        def describe() -> None:
            try:
                with self.tables.transaction() as rows:
                    accounts = AccountRows(rows)
                    # A write that has waited must not undo what a newer list has changed.
                    if accounts.get(subject) == account and self._holder(accounts, subject) is Holder.SAME:
                        accounts.confirm(subject, self.staff.ids_of(subject))
            finally:
                has_ended.set()

        with suppress(StoreError):
            if not is_written_soon(describe):
                _late_writes[location] = has_ended

    def _follow(self, subject: str) -> Account | None:
        with self.tables.transaction() as rows:
            accounts, ids = AccountRows(rows), self.staff.ids_of(subject)
            if (holder := self._holder(accounts, subject)).is_in_doubt:
                return None
            if holder is Holder.RENAMED:
                accounts.move({accounts.owner(ids) or subject: subject})
            elif holder is Holder.NEW and not accounts.get(subject).is_vacant:
                accounts.move({subject: None})
            accounts.confirm(subject, ids)
            return None if self._marks.undone(accounts, [subject]) else accounts.get(subject)

    def settle(self) -> dict[str, ListedPerson | None]:
        """Follow the list's renames, and return the contract of each registered account whose holder is certain.

        A new holder takes over only by signing in, so that a wrong export that is soon corrected changes nothing.
        """
        with self.tables.reading() as rows:
            has_news = any(self._news(AccountRows(rows)))
        if has_news:
            with self.tables.transaction() as rows:
                renames, described = self._news(accounts := AccountRows(rows))
                if renames:
                    accounts.move(renames)
                for subject in (*described, *renames.values()):
                    accounts.confirm(subject, self.staff.ids_of(subject))
        with self.tables.reading() as rows:
            accounts, subjects = AccountRows(rows), (GATEWAY, *registered_subjects(rows))
            certain = (one for one, holder in self._holders(accounts, subjects).items() if holder is Holder.SAME)
            return {
                one: contract and self._with_holder(contract, one, accounts.get(one))
                for one, contract in self._contracts(rows, certain).items()
            }

    def _news(self, accounts: AccountRows) -> tuple[dict[str, str], list[str]]:
        """Return the renames of registered accounts, and the accounts about whose holders the list says more now."""
        listed = {key: one.subject for one in self.staff.ids.values() if self._works(one.subject) for key in one.keys}
        renames, described, subjects = {}, [], registered_subjects(accounts.rows)
        accounts.read_ahead(subjects)
        for subject in subjects:
            known = accounts.get(subject).ids
            name = next((listed[key] for key in known.keys if key in listed), subject)
            if folded_subject(name) != folded_subject(subject) and self._holder(accounts, name) is Holder.RENAMED:
                renames[subject] = name
            elif self._works(subject) and known.updated(self.staff.ids_of(subject)) != known:
                described += [subject] * (self._holder(accounts, subject) is Holder.SAME)
        return renames, described

    def holders(self) -> dict[str, Holder]:
        """Return who has each account that has signed in, or that is in doubt."""
        with self.tables.reading() as rows:
            accounts, subjects = AccountRows(rows), registered_subjects(rows)
            others = sorted(self.staff.contracts.keys() - {*map(folded_subject, subjects)})
            doubts = {one: found for one, found in self._holders(accounts, others).items() if found.is_in_doubt}
            return self._holders(accounts, subjects) | doubts

    def confirm(self, subjects: Sequence[str] | None) -> int:
        """Note that some unclear accounts, or all, have the same holders as before. Raises InvalidInput too."""
        with self.tables.transaction() as rows:
            accounts, named = AccountRows(rows), self.staff.contracts if subjects is None else subjects
            holders = self._holders(accounts, [*named])
            unclear = [one for one in named if holders[one] in (Holder.UNCLEAR, Holder.NEW, Holder.UNDONE)]
            unclear = [one for one in unclear if not accounts.get(one).is_vacant]
            if subjects is not None and len(unclear) < len(subjects):
                raise InvalidInput("only a changed id or name can be confirmed; see 'p2pledger naming accounts'")
            chosen = [one for one in unclear if subjects or holders[one] is Holder.UNCLEAR]
            for subject in chosen:
                accounts.confirm(subject, self.staff.ids_of(subject))
            self._marks.forget(rows, [one for one in chosen if holders[one] is Holder.UNDONE])
        return len(chosen)

    def _works(self, subject: str) -> bool:
        return subject != GATEWAY and self.staff.employee(subject, self.now_ms) is not None

    def _holders(self, accounts: AccountRows, subjects: Sequence[str]) -> dict[str, Holder]:
        """Return who has each account by the list, unless the chain knows of a change that the database has lost."""
        accounts.read_ahead(subjects)
        holders = {one: self._holder(accounts, one) for one in subjects}
        unchanged = (one for one, holder in holders.items() if holder is Holder.SAME and self._works(one))
        return holders | dict.fromkeys(self._marks.undone(accounts, unchanged), Holder.UNDONE)

    def _holder(self, accounts: AccountRows, subject: str) -> Holder:
        if not self._works(subject):
            return Holder.SAME
        account, ids = accounts.get(subject), self.staff.ids_of(subject)
        owner = None if {*ids.keys} <= {*account.ids.keys} else accounts.owner(ids)
        if owner is not None and owner != folded_subject(subject):
            is_still_listed = self._works(owner) and not {*ids.keys}.isdisjoint(self.staff.ids_of(owner).keys)
            has_own_past = not account.ids.keys and accounts.is_taken(subject)
            return Holder.SECOND if is_still_listed or has_own_past else Holder.RENAMED
        if account.is_vacant:
            return Holder.NEW if ids.keys else Holder.VACANT
        if (found := self._by_ids(account.ids, ids)) is not None:
            return found
        return (
            Holder.UNCLEAR if _is_named_alike(account.ids, ids) is False and accounts.has_left(subject) else Holder.SAME
        )

    def _by_ids(self, old: PersonIds, new: PersonIds) -> Holder | None:
        """Compare the ids of an account's last holder with the listed ones. Return None if there are none to compare.

        Ids also change when a system renumbers everybody, or an account is created again for the same person.
        """
        is_alike = _is_named_alike(old, new)
        if old.permanent and new.permanent:
            if old.permanent == new.permanent:
                return Holder.SAME
            return Holder.NEW if is_alike is False else Holder.UNCLEAR
        if not new.scim or old.scim not in self.staff.scim_users:
            return None
        has_external = bool(old.external and new.external)
        if old.scim == new.scim:
            return (
                Holder.UNCLEAR if has_external and old.external != new.external and is_alike is False else Holder.SAME
            )
        if has_external and old.external == new.external:
            return Holder.UNCLEAR if is_alike is False else Holder.SAME
        return Holder.NEW if is_alike is False or (has_external and not is_alike) else Holder.UNCLEAR


def _is_named_alike(old: PersonIds, new: PersonIds) -> bool | None:
    """Return whether one display name has all the words of the other, or None if either is unknown."""
    first, second = Demographics(old.name).words, Demographics(new.name).words
    return (first <= second or second <= first) if first and second else None

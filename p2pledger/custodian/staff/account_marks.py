"""Keep evidence of renamed and reused accounts on the chain, so that no restore of the database undoes them unnoticed.

Otherwise a renamed doctor would come back as a new person, whom nobody has blocked. The credentials of such an account
carry a mark in `licence_commit`, which is random for other staff. Only the employer can read or recognise a mark.
"""

import secrets
from collections.abc import Iterable
from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.custodian.staff.account_rows import ACCOUNTS, REVISION, Account, AccountRows
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.health.identity.credentials import Credential
from p2pledger.primitives.codec import decode, encode
from p2pledger.service.database.keys import StoreKeys

UNDONE = "undone staff accounts"
"""The marks that the chain has and a restored database lacks, by their first part."""
_NAME_BYTES, _COUNT_BYTES, _HOLDER_BYTES = 12, 4, 8
"""The parts of a mark: a hash of the account name, the number of its earlier holders, and a hash of its holder."""
_PADDING = bytes(8)


@dataclass(frozen=True, slots=True)
class AccountMarks:
    """Makes and compares the marks of one organisation's accounts."""

    keys: StoreKeys

    def of(self, subject: str, account: Account) -> bytes:
        """Return the mark that says who has an account name."""
        holder = self.keys.hashed("account holder", encode(tuple(map(folded_subject, account.names(subject)))))
        return self._name(subject) + account.earlier_holders.to_bytes(_COUNT_BYTES) + holder[:_HOLDER_BYTES]

    def commitment(self, mark: bytes, did: bytes) -> bytes:
        """Mask a mark for one identity's credential, so that it does not link the holders of a name."""
        return self._masked(did, mark + _PADDING)

    def note_undone(self, rows: Rows, credentials: Iterable[Credential]) -> None:
        """Store the newest mark of each name, unless the restored database agrees with it."""
        opened = sorted(self._masked(one.subject, one.licence_commit) for one in credentials)
        newest = {one[:_NAME_BYTES]: one.removesuffix(_PADDING) for one in opened if one.endswith(_PADDING)}
        known = {self.of(name.decode(), decode(Account, data, ROW_BYTES_MAX)) for name, data in rows.all(ACCOUNTS)}
        if unknown := {name: mark for name, mark in newest.items() if mark not in known}:
            rows.put(UNDONE, unknown)
            rows.put(REVISION, {b"": secrets.token_bytes(16)})

    def undone(self, accounts: AccountRows, subjects: Iterable[str]) -> set[str]:
        """Return those accounts that have a later holder on the chain than in the database."""
        if not accounts.rows.has_any(UNDONE):
            return set()
        names = {subject: self._name(subject) for subject in subjects}
        marks = accounts.rows.get_many(UNDONE, names.values())
        marked = ((subject, marks[name]) for subject, name in names.items() if name in marks)
        return {subject for subject, mark in marked if _is_later(mark, self.of(subject, accounts.get(subject)))}

    def forget(self, rows: Rows, subjects: Iterable[str]) -> None:
        """Take the database's word for these accounts."""
        rows.delete(UNDONE, map(self._name, subjects))

    def _name(self, subject: str) -> bytes:
        return self.keys.hashed("account name", folded_subject(subject).encode())[:_NAME_BYTES]

    def _masked(self, did: bytes, data: bytes) -> bytes:
        mask = b"".join(self.keys.hashed("account mark", encode((did, half))) for half in range(2))
        return bytes(a ^ b for a, b in zip(data, mask, strict=True))


def _is_later(mark: bytes, stored: bytes) -> bool:
    """Return whether a mark names another holder than the stored one, and not one of the earlier holders."""
    return mark[-_HOLDER_BYTES:] != stored[-_HOLDER_BYTES:] and mark[:-_HOLDER_BYTES] >= stored[:-_HOLDER_BYTES]

"""Keep the encrypted wallet copies with which patients sign in after their browser has lost its data.

A patient has one copy for each of her passkeys. The custodian cannot decrypt them (`records/wire/wallet_wire.py`).
"""

from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes32

COPIES, OWNERS = "wallet copies", "wallet copy owners"
COPIES_PER_PATIENT_MAX = 8
"""A further copy replaces the one that was written longest ago. A device that is still in use stores its copy again."""


class _OwnCopies(Record, frozen=True):
    """The names of one patient's copies, in the order in which they were written, and the key that wrote them."""

    key: AccountKey
    names: tuple[Bytes32, ...]


@dataclass(frozen=True, slots=True)
class WalletCopies:
    """The wallet copies of one custodian's patients. All calls block, and may raise StoreError."""

    tables: Tables

    def fetch(self, name: bytes) -> bytes | None:
        """Return the copy of this name, or None."""
        return self.tables.get(COPIES, name)

    def keep(self, patient: Identity, name: Bytes32, sealed: bytes) -> None:
        """Store a copy, and delete those from before her key was replaced. Raises Rejected(E_NOT_OWNER)."""
        with self.tables.transaction() as rows:
            row = rows.get(OWNERS, patient.did)
            before = _OwnCopies(patient.key, ()) if row is None else decode(_OwnCopies, row, ROW_BYTES_MAX)
            if name not in before.names and rows.get(COPIES, name) is not None:
                raise Rejected(Code.E_NOT_OWNER, "another patient has a wallet copy of this name")
            others = [one for one in before.names if one != name] if before.key == patient.key else []
            names = (*others, name)[-COPIES_PER_PATIENT_MAX:]
            rows.delete(COPIES, [one for one in before.names if one not in names])
            rows.put(COPIES, {name: sealed})
            rows.put(OWNERS, {patient.did: encode(_OwnCopies(patient.key, names))})

"""Store the signed names of this organisation's staff and of its partners' staff, for the access logs."""

from collections.abc import Iterable
from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.ids import ChainId
from p2pledger.records.wire.privacy_wire import StaffName

_TABLE = "staff names"
StaffId = tuple[bytes, bytes]
"""The employer's id and the person's. With both in the key, no organisation can rename another's staff."""


def name_statement(chain: ChainId, person: StaffId, name: str) -> bytes:
    """Return the bytes that the employer signs."""
    return signed_bytes(Domain.STAFF_NAME, chain, encode((*person, name)))


@dataclass(frozen=True, slots=True)
class StaffNames:
    """The table of names. All calls block, and may raise StoreError."""

    tables: Tables

    def keep(self, names: Iterable[StaffName]) -> None:
        """Add or replace names, without checking their signatures."""
        if rows := {one.organisation + one.did: encode(one) for one in names}:
            self.tables.put(_TABLE, rows)

    def of(self, people: Iterable[StaffId]) -> dict[StaffId, StaffName]:
        """Return the names of those people who have one."""
        return _by_id(self.tables.get_many(_TABLE, {organisation + did for organisation, did in people}).values())

    def all(self) -> dict[StaffId, StaffName]:
        """Return every name."""
        return _by_id(row for _, row in self.tables.all(_TABLE))


def _by_id(rows: Iterable[bytes]) -> dict[StaffId, StaffName]:
    return {(one.organisation, one.did): one for one in (decode(StaffName, row, ROW_BYTES_MAX) for row in rows)}

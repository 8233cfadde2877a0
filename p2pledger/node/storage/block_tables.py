"""Read and thin the three tables in which a ledger store keeps its blocks. `ledger.py` describes their rows."""

from typing import TYPE_CHECKING, NamedTuple

from p2pledger.consensus.journal import CommittedRecord
from p2pledger.node.storage.environment import decoded, sealed_record, unseal
from p2pledger.node.storage.header_packs import kept_certificates, pack_headers, unpack_headers
from p2pledger.node.storage.rules import certified
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import Height

if TYPE_CHECKING:
    from lmdb import Transaction, _Database

    from p2pledger.consensus.messages import Certificate

OLD_HEADERS, OLD_CERTIFIED = "old headers", "old certificates"


class BlockTables(NamedTuple):
    """The tables of whole rows, of packed headers, and of the thinned blocks that kept their certificates."""

    blocks: "_Database"
    packs: "_Database"
    kept: "_Database"

    def read(self, txn: "Transaction[bytes]", height: int) -> CommittedRecord | None:
        """Return the block at a height, wherever it is stored. Raises UnusableStore if it is damaged."""
        key = height_key(height)
        value = txn.get(key, db=self.blocks) or txn.get(key, db=self.kept)
        if value is not None:
            return committed_record(Height(height), value)
        with txn.cursor(db=self.packs) as cursor:
            if not cursor.set_range(key):
                return None
            headers = unpack_headers(cursor.value(), int.from_bytes(cursor.key(), "big"))
        place = height - headers[0].height
        return CommittedRecord(headers[place], None) if place >= 0 else None

    def kept_from(self, txn: "Transaction[bytes]", height: int) -> CommittedRecord | None:
        """Return the first thinned block at or above `height` that has a certificate, without unpacking anything."""
        with txn.cursor(db=self.kept) as cursor:
            found = cursor.set_range(height_key(height))
            return committed_record(Height(int.from_bytes(cursor.key(), "big")), cursor.value()) if found else None

    def thinned(self, txn: "Transaction[bytes]") -> Height:
        """Return the last packed height, or 0."""
        with txn.cursor(db=self.packs) as cursor:
            return Height(int.from_bytes(cursor.key(), "big") if cursor.last() else 0)

    def certify(self, txn: "Transaction[bytes]", certificate: "Certificate") -> None:
        """Add a certificate to its block, unless that already has one."""
        height = certificate.height
        table = self.kept if height <= self.thinned(txn) else self.blocks
        txn.put(height_key(height), sealed_record(certified(self._demand(txn, height), certificate)), db=table)

    def thin(self, txn: "Transaction[bytes]", heights: range) -> None:
        """Replace the rows of these heights with one pack, and with the certificates that must stay."""
        records = [self._demand(txn, height) for height in heights]
        txn.put(height_key(heights[-1]), pack_headers([record.header for record in records]), db=self.packs)
        for record in kept_certificates(records):
            txn.put(height_key(record.header.height), sealed_record(record), db=self.kept)
        for height in heights:
            txn.delete(height_key(height), db=self.blocks)

    def _demand(self, txn: "Transaction[bytes]", height: int) -> CommittedRecord:
        record = self.read(txn, height)
        if record is None:
            raise UnusableStore(f"the ledger store is damaged: block {height} is missing")
        return record


def height_key(height: int) -> bytes:
    """Return the key of a height in the `blocks` table."""
    return height.to_bytes(8, "big")


def committed_record(height: Height, value: bytes) -> CommittedRecord:
    """Decode a row of the `blocks` table. Raises UnusableStore if it is damaged."""
    what = f"block {height}"
    record = decoded(CommittedRecord, unseal(value, what), what)
    if record.header.height != height:
        raise UnusableStore(f"{what} is damaged: it says that it is block {record.header.height}")
    return record

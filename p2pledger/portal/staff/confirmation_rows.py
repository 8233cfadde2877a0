"""Store confirmations, and find them by id, by reader and by colleague. `confirmations.py` has the rules."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal, TypeAlias

from p2pledger.health.consent.purposes import Purpose
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import AccountKey, Signature
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import Rows

_TABLE = "confirmations"
_LIST_MS = 3_600_000
"""How long a person's list is kept after the last addition, which is much longer than any confirmation lasts."""
Party: TypeAlias = Literal["reader", "colleague"]


class WantedAccess(Record, frozen=True):
    """The access for which a reader asks a colleague's confirmation."""

    reader: str
    """The reader's subject."""
    reader_name: str
    account: AccountKey
    """The key of the reader's device."""
    pid: bytes
    purpose: Purpose


class SignatureRequest(Record, frozen=True):
    """Something of the reader's that the colleague's browser is asked to sign."""

    id: bytes
    body: bytes
    """The body of a transaction, or a request to another member's gateway."""
    operations: bytes | None
    """The transaction's operations. None for a request to a gateway."""
    signed_bytes: bytes
    signer: AccountKey
    signature: Signature | None = None


class Confirmation(Record, frozen=True):
    """One request to a colleague, and their answer."""

    id: str
    wanted: WantedAccess
    colleague: str
    """The colleague's subject."""
    ends_ms: int
    state: Literal["waiting", "confirmed", "declined"] = "waiting"
    signer: AccountKey | None = None
    """The key of the device on which the colleague has confirmed."""
    second_factor_s: int = 0
    requests: tuple[SignatureRequest, ...] = ()


@dataclass(frozen=True, slots=True)
class ConfirmationRows:
    """The confirmations that have not ended at `now_ms`."""

    rows: Rows
    now_ms: int

    def get(self, identifier: str) -> Confirmation | None:
        """Return the confirmation with this id, or None."""
        return next(iter(self._current([identifier])), None)

    def of(self, party: Party, subject: str) -> list[Confirmation]:
        """Return the confirmations in which a person is the reader, or the colleague, oldest first."""
        data = self.rows.get(f"{_TABLE} by {party}", subject.encode())
        return [] if data is None else self._current(decode(tuple[str, ...], data, ROW_BYTES_MAX))

    def add(self, confirmation: Confirmation) -> None:
        """Store a confirmation that is new or lasts longer now, and list it for both people."""
        parties: dict[Party, str] = {"reader": confirmation.wanted.reader, "colleague": confirmation.colleague}
        for party, subject in parties.items():
            ids = [*dict.fromkeys(one.id for one in (*self.of(party, subject), confirmation))]
            self.rows.put(f"{_TABLE} by {party}", {subject.encode(): encode(ids)}, self.now_ms + _LIST_MS)
        self.update(confirmation)

    def update(self, confirmation: Confirmation) -> None:
        """Store a changed confirmation whose end is the same."""
        self.rows.put(_TABLE, {confirmation.id.encode(): encode(confirmation)}, confirmation.ends_ms)

    def remove(self, confirmations: Iterable[Confirmation]) -> None:
        """End confirmations."""
        self.rows.delete(_TABLE, [one.id.encode() for one in confirmations])

    def _current(self, ids: Iterable[str]) -> list[Confirmation]:
        rows = self.rows.get_many(_TABLE, [one.encode(errors="replace") for one in ids])
        found = (decode(Confirmation, data, ROW_BYTES_MAX) for data in rows.values())
        return [one for one in found if self.now_ms < one.ends_ms]

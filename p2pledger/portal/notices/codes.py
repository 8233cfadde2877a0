"""Keep the addresses that await confirmation with their codes, and limit codes and guesses over all processes."""

import secrets
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.portal.notices.addresses import ADDRESSES, AddressBook, AddressRow, add_address
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import Rows

CODE_S, GUESSES_MAX = 3600, 5
CODES_PER_DAY = 3
"""The limit per patient and per address, so that nobody can use the hospital to flood somebody's mailbox."""
_UNCONFIRMED, _ALLOWANCES = "unconfirmed addresses", "codes sent"


class Unconfirmed(Record, frozen=True):
    """An address to which a code was sent."""

    address: str
    language: str
    code: str
    ends_ms: int
    guesses: int = 0


class _Allowance(Record, frozen=True):
    ends_ms: int
    used: int = 0


@dataclass(frozen=True, slots=True)
class ConfirmationCodes:
    """The way into an address book, and out of it. All calls but `new` block, and raise StoreError."""

    book: AddressBook

    def take_allowance(self, pid: bytes, address: str) -> bool:
        """Count a code for a patient and then for an address. Return False as soon as one has had too many."""
        with self.book.store.transaction() as rows:
            return all(self._count(rows, name, 1) for name in self._allowance_names(pid, address))

    def refund_allowance(self, pid: bytes, address: str) -> None:
        """Stop counting a code that was never sent."""
        with self.book.store.transaction() as rows:
            for name in self._allowance_names(pid, address):
                self._count(rows, name, -1)

    def new(self, address: str, language: str, code: str) -> Unconfirmed:
        """Return an entry whose time starts now."""
        return Unconfirmed(address, language, code, self.book.store.now_ms() + CODE_S * 1000)

    def keep(self, pid: bytes, unconfirmed: Unconfirmed) -> None:
        """Make a code valid, in place of the patient's earlier one."""
        self.book.store.put(_UNCONFIRMED, {pid: encode(unconfirmed)}, unconfirmed.ends_ms)

    def withdraw(self, pid: bytes, unconfirmed: Unconfirmed) -> bool:
        """Make a code invalid, and return whether it was valid. Any other code of the patient stays."""
        with self.book.store.transaction() as rows:
            found = self._awaited(rows, pid)
            is_same = found is not None and replace(found, guesses=0) == unconfirmed
            rows.delete(_UNCONFIRMED, [pid] if is_same else [])
            return is_same

    def awaited(self, pid: bytes) -> Unconfirmed | None:
        """Return the address that a patient has yet to confirm, or None."""
        with self.book.store.reading() as rows:
            return self._awaited(rows, pid)

    def confirm(self, pid: bytes, code: str, line: int) -> bool:
        """Turn notices on for accesses after this log line if the code is right, and otherwise count a guess."""
        with self.book.store.transaction() as rows:
            if (found := self._awaited(rows, pid)) is None:
                return False
            rows.delete(_UNCONFIRMED, [pid])
            if is_right := secrets.compare_digest(code.encode(), found.code.encode()):
                add_address(rows, pid, AddressRow(found.address, found.language, line))
            elif found.guesses + 1 < GUESSES_MAX:
                rows.put(_UNCONFIRMED, {pid: encode(replace(found, guesses=found.guesses + 1))}, found.ends_ms)
            return is_right

    def end_notices(self, pid: bytes) -> bool:
        """Delete a patient's addresses, confirmed or not, and return whether notices were on."""
        with self.book.store.transaction() as rows:
            had_one = rows.get(ADDRESSES, pid) is not None
            rows.delete(ADDRESSES, [pid])
            rows.delete(_UNCONFIRMED, [pid])
            return had_one

    def purge(self) -> None:
        """Delete the addresses that were not confirmed in time, and the counts of past days."""
        with self.book.store.transaction() as rows:
            rows.purge(_UNCONFIRMED)
            rows.purge(_ALLOWANCES)

    def _awaited(self, rows: Rows, pid: bytes) -> Unconfirmed | None:
        data = rows.get(_UNCONFIRMED, pid)
        found = None if data is None else decode(Unconfirmed, data, ROW_BYTES_MAX)
        return found if found is not None and self.book.store.now_ms() < found.ends_ms else None

    def _allowance_names(self, pid: bytes, address: str) -> list[bytes]:
        """Return hashes, because a row can be decrypted to its name, and these rows outlive a deleted address."""
        hashed = self.book.store.keys.hashed
        return [hashed("patient", pid), hashed("mailbox", address.lower().encode())]

    def _count(self, rows: Rows, name: bytes, by: int) -> bool:
        """Change a count unless that takes it out of its range. Its day starts with the first code."""
        data = rows.get(_ALLOWANCES, name)
        old = decode(_Allowance, data, ROW_BYTES_MAX) if data else _Allowance(self.book.store.now_ms() + DAY_MS)
        if is_allowed := 0 <= old.used + by <= CODES_PER_DAY:
            rows.put(_ALLOWANCES, {name: encode(replace(old, used=old.used + by))}, old.ends_ms)
        return is_allowed

"""Check the release of shares of one-time secrets (invariants I-1 and I-3).

A writer deals shares of its own secret to the validators in a table of deposit keys. No validator may release its share
of a record until t of them have confirmed on the chain that their shares are valid; otherwise a reader could collect
shares that decrypt nothing. This module tracks deposit keys, tables and confirmations independently, verifies shares
against the capsule's commitments, and tries to decrypt with them.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from p2pledger.sim.checker import curve
from p2pledger.sim.checker.blocks import Receipt, Transaction
from p2pledger.sim.checker.curve import Label
from p2pledger.sim.checker.encoding import Unreadable, array, listed, pack, unpack
from p2pledger.sim.checker.violations import InvariantBroken

KEY, SAID = 46, 47
"""The tags of the operations that announce a deposit key and confirm shares."""

Place = tuple[int, int]
"""A transaction's position in the chain: (height, index in the block)."""


class DepositChecker:
    """The checker for one-time secrets in one run. It tracks the tables of deposit keys and which shares the validators
    have confirmed.
    """

    def __init__(self, seats: Mapping[bytes, bytes], threshold: int) -> None:
        """Create an empty book. `seats` maps node keys to validator keys."""
        self._seats = dict(seats)
        self._threshold = threshold
        self._announced: list[tuple[Place, bytes]] = []
        """The position and validator of each key announcement."""
        self._tables: dict[int, Place] = {}
        self._said: dict[tuple[bytes, bytes], list[tuple[int, int, tuple[int, ...]]]] = defaultdict(list)
        """The confirmations by batch and validator: (height, table, record indices)."""
        self._spoiled: dict[tuple[bytes, int], frozenset[bytes]] = {}

    def take(self, operation: tuple[Any, ...], transaction: Transaction, receipt: Receipt) -> None:
        """Record a successful operation. Heights may arrive out of order."""
        validator = self._seats.get(transaction.sender)
        match operation:
            case (tag, _) if tag == KEY and validator is not None:
                self._announced.append(((receipt.height, receipt.index), validator))
            case (tag, batch_id, table, words) if tag == SAID and validator is not None:
                indices = tuple(32 * at + bit for at, word in enumerate(words) for bit in range(32) if word >> bit & 1)
                self._said[batch_id, validator].append((receipt.height, table, indices))
            case _:
                pass

    def table_made(self, number: int, receipt: Receipt) -> None:
        """Record that the chain has created a table of the validators' deposit keys."""
        self._tables[number] = (receipt.height, receipt.index)

    def knows_spoiled(self, ref: tuple[bytes, int], victims: frozenset[bytes]) -> None:
        """Record that a writer has dealt invalid shares of a record to these validators."""
        self._spoiled[ref] = victims

    def members(self, table: int) -> list[bytes]:
        """Return the validators in a table of deposit keys, in the order of their shares."""
        made = self._tables.get(table)
        if made is None:
            return []
        return sorted({validator for place, validator in self._announced if place <= made})

    def judge(self, who: str, ref: tuple[bytes, int], table: int, height: int) -> None:
        """Check that t validators had confirmed their shares of a record before any share of it was released.

        Raises InvariantBroken (I-1).
        """
        good = [
            validator
            for validator in self.members(table)
            if any(
                at <= height and number == table and ref[1] in indices
                for at, number, indices in self._said[ref[0], validator]
            )
        ]
        if len(good) < self._threshold:
            raise InvariantBroken(
                f"I-1: {who}, but only {len(good)} validators had confirmed their shares; {self._threshold} must"
            )

    def concluded(self, liars: frozenset[bytes]) -> None:
        """Check that no honest validator confirmed an invalid share. Raises InvariantBroken (I-1)."""
        for (batch_id, index), victims in self._spoiled.items():
            for validator in victims - liars:
                if any(index in indices for _, _, indices in self._said[batch_id, validator]):
                    raise InvariantBroken(f"I-1: validator {validator.hex()[:8]} confirmed an invalid share")

    def index_of(self, validator: bytes, table: int) -> int:
        """Return the index of a validator's share in a table of deposit keys.

        Raises Unreadable if the validator is not in the table.
        """
        members = self.members(table)
        if validator not in members:
            raise Unreadable(f"the share is from a validator that is not in table {table}")
        return members.index(validator) + 1

    def share_in(self, opened: bytes | None, capsule: bytes, index: int) -> bytes:
        """Decrypt and return a validator's share p(index) of a one-time secret.

        Raises Unreadable unless the share lies on the polynomial p to which the capsule commits.
        """
        _, commitments, _, _ = array(unpack(capsule), 4)
        value, power = bytes(listed(commitments)[0]), 1
        for commitment in listed(commitments)[1:]:
            power *= index
            value = curve.plus(value, curve.times(power, commitment))
        if opened is None or len(opened) != 32 or curve.base_times(int.from_bytes(opened, "little")) != value:
            raise Unreadable(f"not a valid share for holder {index}")
        return opened


def content_of(capsule: bytes, label: Label, shares: Mapping[int, bytes]) -> bytes | None:
    """Decrypt a capsule's content key with these shares. Return None if that fails."""
    table, _, _, wrapped = array(unpack(capsule), 4)
    secret = curve.interpolated(shares).to_bytes(32, "little")
    return curve.unwrapped(secret, label, wrapped, pack((label, table)))

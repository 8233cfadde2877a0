"""Decide when a validator creates and announces deposit keys, and when it acknowledges deposits of one-time secrets.

This module does no I/O. Like `key_keeper`, it is given the current state and returns effects in order. Its driver
(`node/keys/deposits.py`, or the simulator) must:

1. Create a `DepositKeeper` from the stored deposit keys.
2. Call `step` after executing blocks and periodically, and perform the effects in order. A key must be durable before
   it is announced, or writers could encrypt to a key that a crash has destroyed. Transactions may be lost; they are
   resent.
3. Check shares with `holder`, and pass the valid ones to `found_good`.

Pending acknowledgements are lost in a crash. The writer is still waiting for them, and deposits again.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositAck, DepositKey, DepositTable, bits_of, indices_of
from p2pledger.health.threshold.encryption import BoxSecret
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.one_time import OneTimeHolder
from p2pledger.health.threshold_key.key_keeper import RESEND_MS, LogKeeperEvent, Send
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, ValidatorId
from p2pledger.state.view import StateView

TABLES_REMEMBERED_MAX = 16


@dataclass(frozen=True, slots=True, repr=False)
class WriteDepositKey:
    """Effect: store a deposit key durably before performing any later effect."""

    number: int
    """The number of this key among the validator's deposit keys, counted from 1."""
    secret: bytes

    def __repr__(self) -> str:
        return f"WriteDepositKey({self.number})"


DepositEffect: TypeAlias = WriteDepositKey | Send | LogKeeperEvent


@dataclass(slots=True)
class _Backoff:
    """A retry schedule: send at once, then again with exponential backoff."""

    due_ms: int = 0
    wait_ms: int = 0

    def is_due(self, now_ms: int) -> bool:
        """Return whether it is time to send, and if so, schedule the next attempt."""
        if now_ms < self.due_ms:
            return False
        first_ms, most_ms = RESEND_MS
        self.wait_ms = min(2 * self.wait_ms, most_ms) if self.wait_ms else first_ms
        self.due_ms = now_ms + self.wait_ms
        return True


@dataclass(slots=True)
class _Owed:
    """The records of one batch that still have to be acknowledged on the chain."""

    table: int
    indices: set[int]
    backoff: _Backoff = field(default_factory=_Backoff)


class DepositKeeper:
    """One validator's deposit keys and pending acknowledgements."""

    def __init__(self, validator: ValidatorId, secrets: Mapping[int, bytes], random: Random) -> None:
        """Start from the stored deposit keys, `secrets`, indexed by number. `random` generates new keys."""
        self._validator = validator
        self._boxes = {number: BoxSecret(secret) for number, secret in secrets.items()}
        self._random = random
        self._announcing = _Backoff()
        self._owed: dict[Bytes16, _Owed] = {}
        self._holders: dict[int, OneTimeHolder | None] = {}
        self._has_warned = False

    def __repr__(self) -> str:
        return f"DepositKeeper({len(self._boxes)} keys)"

    # Queries

    @property
    def owed(self) -> int:
        """The number of batches with acknowledgements that are not yet on the chain."""
        return len(self._owed)

    @property
    def public_keys(self) -> tuple[bytes, ...]:
        """The public halves of the stored deposit keys, oldest first."""
        return tuple(self._boxes[number].public for number in sorted(self._boxes))

    def holder(self, table: DepositTable) -> OneTimeHolder | None:
        """Return the object that decrypts this validator's key shares for a deposit table.

        Return None if this node has none of the table's deposit keys.
        """
        if table.number not in self._holders:
            while len(self._holders) >= TABLES_REMEMBERED_MAX:
                del self._holders[next(iter(self._holders))]
            self._holders[table.number] = self._holder(table)
        return self._holders[table.number]

    def _holder(self, table: DepositTable) -> OneTimeHolder | None:
        index = table.index_of(self._validator)
        own = table.boxes if index is None else (table.boxes[index - 1],)  # It may be there under a former key.
        box = next((box for box in self._boxes.values() if box.public in own), None)
        try:
            return None if box is None else OneTimeHolder(table.release, box)
        except InvalidInput:
            return None  # The table has too few validators.

    # Events

    def has_room(self, batch_id: Bytes16) -> bool:
        """Return whether the queue of deposit acknowledgements has room for this record batch."""
        return batch_id in self._owed or len(self._owed) < limits.DEPOSITS_OWED_MAX

    def found_good(self, batch_id: Bytes16, table: int, indices: Collection[int]) -> None:
        """Queue an acknowledgement that our key shares for these records are valid. Check `has_room` first."""
        if not indices:
            return
        assert self.has_room(batch_id), f"{limits.DEPOSITS_OWED_MAX} batches are waiting already"
        owed = self._owed.setdefault(batch_id, _Owed(table, set()))
        if owed.table == table and not owed.indices.issuperset(indices):
            owed.indices.update(indices)
            owed.backoff = _Backoff()

    def step(self, state: StateView, now_ms: int) -> list[DepositEffect]:
        """Return the effects to perform now, in order. `state` is the chain's tip; `now_ms` is monotonic time."""
        return [*self._announce(state, now_ms), *self._acknowledge(state, now_ms)]

    def _announce(self, state: StateView, now_ms: int) -> Iterator[DepositEffect]:
        own = deposits.announced_by(self._validator, state)
        newest = max(self._boxes, default=0)
        if own is not None and newest and own.box == self._boxes[newest].public:
            return
        if own is not None and own.count >= limits.DEPOSIT_KEYS_MAX:
            if not self._has_warned:
                self._has_warned = True
                yield LogKeeperEvent("deposit_keys_used_up", {"announced": str(own.count)})
            return
        if own is not None and not self._has_warned and all(own.box != box.public for box in self._boxes.values()):
            self._has_warned = True
            yield LogKeeperEvent("deposit_key_lost", {"announced": str(own.count)})
        if not newest or self._is_taken(self._boxes[newest].public, state):
            newest += 1
            secret = self._random(32)
            self._boxes[newest] = BoxSecret(secret)
            self._announcing = _Backoff()
            yield WriteDepositKey(newest, secret)
        if self._announcing.is_due(now_ms):
            yield Send((DepositKey(self._boxes[newest].public),))

    def _is_taken(self, box: bytes, state: StateView) -> bool:
        """Return whether another validator copied our public key and announced it first.

        If so, nothing has been encrypted to that key for us, and we can simply create a new one.
        """
        return any(one.box == box for who, one in deposits.announced(state).items() if who != self._validator)

    def _acknowledge(self, state: StateView, now_ms: int) -> Iterator[DepositEffect]:
        for batch_id, owed in list(self._owed.items()):
            known = deposits.deposited_by(self._validator, batch_id, state)
            if known is not None:
                owed.indices.difference_update(indices_of(known.records))
            if not owed.indices or (known is not None and known.table != owed.table):
                del self._owed[batch_id]
            elif owed.backoff.is_due(now_ms):
                yield Send((DepositAck(batch_id, owed.table, bits_of(owed.indices)),))

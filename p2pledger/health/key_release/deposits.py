"""One-time secrets on the chain: the validators' deposit keys, and who has seen that its shares of a record are good.

A deposit key is long-lived: it is made once, announced, and opens its owner's box in every capsule that was ever sealed
to it. Each announcement makes a new *deposit table*, all keys that stand at that height, and old tables stay: a capsule
names the one that it was made for. A table is of use once n − f validators stand in it, counted from all seats.
The label of such a capsule has key epoch 0, and its reader takes the table from proven state.

The chain never sees a capsule. A custodian shows it to the validators beside the record's leaf; each opens its own box,
checks its share and acknowledges. A record counts as deposited when t members of its capsule's table have done so
(CALYPSO's OTS): before that a writer may have dealt shares that open nothing, and no validator releases any.
One bad box must not block the other records of its batch, so acknowledgements are bits, in words of 32: no field takes
free bytes.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call, Contracts, Duty, Outcome
from p2pledger.health import state_keys
from p2pledger.health.records import batches as records
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis, ValidatorId
from p2pledger.state.view import StateView
from p2pledger.threshold.dkg import Seats
from p2pledger.threshold.encryption import is_box_key, is_canonical
from p2pledger.threshold.one_time import OneTime

RecordBits: TypeAlias = Annotated[
    tuple[Annotated[int, Meta(ge=0, le=2**32 - 1)], ...],
    Meta(min_length=1, max_length=(limits.FHIR_ENTRIES_MAX + 31) // 32),
]
"""Records of a batch: record i is bit i % 32 of number i // 32. The last one is not zero, so there is one form only."""


class DepositKey(Duty, frozen=True, tag=46):
    """Announce the X25519 key to which writers seal this validator's shares of one-time secrets."""

    box: Bytes32


class DepositAck(Duty, frozen=True, tag=47):
    """A validator has opened its boxes in the capsules of these records, and the shares are on their polynomials."""

    batch_id: Bytes16
    table: U64
    """For whose holders the capsules were made."""
    records: RecordBits


class DepositTableMade(Record, frozen=True, tag=46):
    """A validator has announced a deposit key, and the next table has it."""

    table: U64
    validator: Bytes32
    holders: U64
    """How many stand in it."""
    threshold: U64


class DepositAcknowledged(Record, frozen=True, tag=47):
    """A validator says that its shares of so many more records of a batch are good."""

    batch_id: Bytes16
    validator: Bytes32
    table: U64
    records: U64


def bits_of(indices: Iterable[int]) -> RecordBits:
    """The records of these indices."""
    words: dict[int, int] = {}
    for index in set(indices):
        words[index // 32] = words.get(index // 32, 0) | 1 << index % 32
    return tuple(words.get(place, 0) for place in range(max(words, default=-1) + 1))


def indices_of(bits: RecordBits) -> tuple[int, ...]:
    """The indices of these records, ascending."""
    return tuple(32 * place + bit for place, word in enumerate(bits) for bit in range(32) if word >> bit & 1)


_SMALL_BYTES_MAX = 64


class Announced(Record, frozen=True):
    """A validator's deposit key."""

    box: Bytes32
    count: U64
    """How many it has announced in its life, this one included."""


class DepositTable(Record, frozen=True):
    """The deposit keys as they stood after an announcement."""

    number: U64
    """From 1; what capsules name."""
    holders: Seats
    """Validators, ascending; number i of them has share i + 1."""
    boxes: Seats
    """Their keys, in the same order."""
    threshold: U64
    """t = n − f of all who have a seat, whether or not they stand in the table."""
    height: Height
    time_ms: Millis

    @property
    def is_usable(self) -> bool:
        """Whether enough validators stand in it to open anything."""
        return len(self.holders) >= self.threshold

    def index_of(self, validator: bytes) -> int | None:
        """Which share is this validator's, or None."""
        return self.holders.index(validator) + 1 if validator in self.holders else None

    @property
    def release(self) -> OneTime:
        """What writers, holders and readers compute with. Raises InvalidInput where too few stand in the table."""
        return OneTime(self.boxes, self.threshold, self.number)


class AcknowledgedBatch(Record, frozen=True):
    """What a validator has acknowledged of a batch."""

    table: U64
    records: RecordBits
    height: Height
    """Of its latest word."""

    def has(self, index: int) -> bool:
        """Whether it has acknowledged this record."""
        return index // 32 < len(self.records) and bool(self.records[index // 32] >> index % 32 & 1)


def announce(operation: DepositKey, call: Call, state: StateView) -> Outcome:
    """Take a deposit key, and make the next table.

    Refused: E_ROLE for anybody but a validator's node, E_FORMAT for a key that nothing can be sealed to, E_DUP for one
    that is announced already, whoever's it is, E_QUOTA for a validator that has had its keys.
    """
    validator = _validator(call, state)
    if not is_canonical(operation.box) or not is_box_key(operation.box):
        raise Refused(Code.E_FORMAT)
    present = announced(state)
    if operation.box in (one.box for one in present.values()):
        raise Refused(Code.E_DUP)
    count = present[validator].count + 1 if validator in present else 1
    if count > limits.DEPOSIT_KEYS_MAX:
        raise Refused(Code.E_QUOTA)
    own = Announced(operation.box, count)
    table = next_table({**present, validator: own}, call, state)
    return Outcome(
        {
            state_keys.deposit_key(validator): encode(own),
            state_keys.deposit_table(table.number): encode(table),
            state_keys.NEWEST_TABLE: encode(table.number),
        },
        [encode(DepositTableMade(table.number, validator, len(table.holders), table.threshold))],
    )


def next_table(present: Mapping[ValidatorId, Announced], call: Call, state: StateView) -> DepositTable:
    """The next table: whoever has a seat and a key, in the order of the seats."""
    members = validator_set.members(state)
    holders = tuple(member for member in members if member in present)
    return DepositTable(
        number=newest_number(state) + 1,
        holders=holders,
        boxes=tuple(present[holder].box for holder in holders),
        threshold=threshold_key_contracts.threshold_of(len(members)),
        height=call.height,
        time_ms=call.time_ms,
    )


def acknowledge(operation: DepositAck, call: Call, state: StateView) -> Outcome:
    """Take a validator's word that its shares of these records are good; added to what it has said of the batch.

    Refused: E_ROLE for anybody but a member of the table, E_NOT_FOUND for a batch or table that is not there, E_FORMAT
    for records that the batch does not have or bits in another form than theirs, E_STATE where it has spoken of
    another table before, E_DUP where it has said all of this before.
    """
    validator = _validator(call, state)
    batch = records.batch_of(operation.batch_id, state)
    table = table_of(operation.table, state)
    if batch is None or table is None:
        raise Refused(Code.E_NOT_FOUND)
    if table.index_of(validator) is None:
        raise Refused(Code.E_ROLE)
    indices = indices_of(operation.records)
    if bits_of(indices) != operation.records or not indices or indices[-1] >= batch.terms.n:
        raise Refused(Code.E_FORMAT)
    before = deposited_by(validator, operation.batch_id, state)
    if before is not None and before.table != operation.table:
        raise Refused(Code.E_STATE)
    known = set() if before is None else set(indices_of(before.records))
    added = set(indices) - known
    if not added:
        raise Refused(Code.E_DUP)
    kept = AcknowledgedBatch(operation.table, bits_of(known | added), call.height)
    event = DepositAcknowledged(operation.batch_id, validator, operation.table, len(added))
    return Outcome({state_keys.deposited(operation.batch_id, validator): encode(kept)}, [encode(event)])


def _validator(call: Call, state: StateView) -> ValidatorId:
    validator = validator_set.validator_of(call.author, state)
    if validator is None:
        raise Refused(Code.E_ROLE)
    return validator


# What the state knows


def announced(state: StateView) -> dict[ValidatorId, Announced]:
    """The present deposit key of each validator that has one."""
    prefix = state_keys.DEPOSIT_KEY
    return {
        ValidatorId(key[len(prefix) :]): decode(Announced, data, _SMALL_BYTES_MAX) for key, data in state.scan(prefix)
    }


def announced_by(validator: bytes, state: StateView) -> Announced | None:
    """A validator's present deposit key."""
    data = state.get(state_keys.deposit_key(validator))
    return None if data is None else decode(Announced, data, _SMALL_BYTES_MAX)


def newest_number(state: StateView) -> int:
    """Of the newest table; 0: nobody has announced a key."""
    return decode_number(state.get(state_keys.NEWEST_TABLE))


def decode_number(data: bytes | None) -> int:
    """The state value under `keys.NEWEST_TABLE`."""
    return 0 if data is None else decode(int, data, 9)


def table_of(number: int, state: StateView) -> DepositTable | None:
    """A table by its number."""
    data = state.get(state_keys.deposit_table(number))
    return None if data is None else decode_table(data)


def decode_table(data: bytes) -> DepositTable:
    """The state value under `keys.deposit_table`."""
    return decode(DepositTable, data, limits.STATE_VALUE_BYTES_MAX)


def newest_table(state: StateView) -> DepositTable | None:
    """What writers of one-time secrets seal to, once it is usable; None: nobody has announced a key."""
    return table_of(newest_number(state), state)


def deposited_by(validator: bytes, batch_id: bytes, state: StateView) -> AcknowledgedBatch | None:
    """What a validator has acknowledged of a batch."""
    data = state.get(state_keys.deposited(batch_id, validator))
    return None if data is None else decode_deposited(data)


def decode_deposited(data: bytes) -> AcknowledgedBatch:
    """The state value under `keys.deposited`."""
    return decode(AcknowledgedBatch, data, limits.STATE_VALUE_BYTES_MAX)


def is_deposited(table: DepositTable, batch_id: bytes, index: int, state: StateView) -> bool:
    """Whether t members of this table have seen that their shares of this record are good."""
    said = (deposited_by(holder, batch_id, state) for holder in table.holders)
    good = sum(one is not None and one.table == table.number and one.has(index) for one in said)
    return good >= table.threshold


CONTRACTS: Contracts = {
    DepositKey: announce,
    DepositAck: acknowledge,
}

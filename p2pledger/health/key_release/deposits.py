"""The contracts for one-time secrets: validators announce deposit keys, and acknowledge that their shares are valid.

A deposit key is long-lived. A validator creates and announces it once, and uses it to decrypt its share in every
capsule made for that key. Each announcement creates a new *deposit table*, which lists all deposit keys at that height.
Old tables are kept, because each capsule names the table that it was made for. A table is usable once it lists n − f
validators, where n is the size of the whole validator set. The label of a one-time capsule has key epoch 0, and a
reader takes the table from proven state.

The chain never sees a capsule. The custodian sends it to the validators with the record's leaf, and each validator
decrypts and checks its own share and acknowledges it. A record is *deposited* once t members of its table have done so
(one-time secrets in CALYPSO). Until then no validator releases a share, because the writer may have dealt useless ones.

One bad share must not block the rest of its batch, so an acknowledgement has one bit per record. The bits are packed
into 32-bit integers, because no operation may carry arbitrary bytes.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call, Contracts, Duty, Outcome
from p2pledger.health import state_keys
from p2pledger.health.records import batches as records
from p2pledger.health.threshold.dkg import KeyList
from p2pledger.health.threshold.encryption import is_box_key, is_canonical
from p2pledger.health.threshold.one_time import OneTime
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis, ValidatorId
from p2pledger.state.view import StateView

RecordBits: TypeAlias = Annotated[
    tuple[Annotated[int, Meta(ge=0, le=2**32 - 1)], ...],
    Meta(min_length=1, max_length=(limits.FHIR_ENTRIES_MAX + 31) // 32),
]
"""A set of records of a batch: record i is bit i % 32 of integer i // 32.

The last integer must not be zero, so each set has exactly one encoding.
"""


class DepositKey(Duty, frozen=True, tag=46):
    """Announce the X25519 key to which writers encrypt this validator's shares of one-time secrets.

    Sent by a validator's node. It creates the next deposit table.

    Refused with E_ROLE (the sender is not a validator's node), E_FORMAT (not a usable X25519 key), E_DUP (some
    validator already uses this key) or E_QUOTA (this validator has announced the maximum number of keys).
    """

    box: Bytes32


class DepositAck(Duty, frozen=True, tag=47):
    """Acknowledge that this validator has decrypted its shares of these records and found them valid.

    Sent by a validator's node. It adds to the validator's earlier acknowledgements for the batch.

    Refused with:
    - E_ROLE: the sender is not the node of a validator in the table.
    - E_NOT_FOUND: there is no such batch or table.
    - E_FORMAT: a record is not in the batch, or the bits are not in canonical form.
    - E_STATE: the validator has acknowledged records of this batch for another table.
    - E_DUP: the validator has already acknowledged all of these records.
    """

    batch_id: Bytes16
    table: U64
    """The number of the deposit table that the capsules were made for."""
    records: RecordBits


class DepositTableMade(Record, frozen=True, tag=46):
    """A validator announced a deposit key, which created a new deposit table."""

    table: U64
    validator: Bytes32
    holders: U64
    """The number of validators in the table."""
    threshold: U64


class DepositAcknowledged(Record, frozen=True, tag=47):
    """A validator confirmed that it holds valid key shares for some records of a batch."""

    batch_id: Bytes16
    validator: Bytes32
    table: U64
    records: U64
    """The number of newly acknowledged records."""


def bits_of(indices: Iterable[int]) -> RecordBits:
    """Pack record indices into a bit set."""
    words: dict[int, int] = {}
    for index in set(indices):
        words[index // 32] = words.get(index // 32, 0) | 1 << index % 32
    return tuple(words.get(place, 0) for place in range(max(words, default=-1) + 1))


def indices_of(bits: RecordBits) -> tuple[int, ...]:
    """Return the record indices in a bit set, in ascending order."""
    return tuple(32 * place + bit for place, word in enumerate(bits) for bit in range(32) if word >> bit & 1)


_SMALL_BYTES_MAX = 64


class AnnouncedDepositKey(Record, frozen=True):
    """The state value of a validator's current deposit key."""

    box: Bytes32
    count: U64
    """How many deposit keys the validator has ever announced, including this one."""


class DepositTable(Record, frozen=True):
    """A snapshot of all validators' deposit keys, taken after an announcement."""

    number: U64
    """The deposit table's number, counted from 1. Capsules refer to the table by this number."""
    holders: KeyList
    """The validators, in ascending order. The one at position i holds share i + 1."""
    boxes: KeyList
    """The validators' deposit keys, in the order of `holders`."""
    threshold: U64
    """The number of shares needed to decrypt: n − f, where n also counts validators that are not in the table."""
    height: Height
    time_ms: Millis

    @property
    def is_usable(self) -> bool:
        """Whether the table has enough validators to decrypt a capsule."""
        return len(self.holders) >= self.threshold

    def index_of(self, validator: bytes) -> int | None:
        """Return the index of this validator's share, or None if it is not in the table."""
        return self.holders.index(validator) + 1 if validator in self.holders else None

    @property
    def release(self) -> OneTime:
        """The key release scheme for this table. Raises InvalidInput if the table has too few validators."""
        return OneTime(self.boxes, self.threshold, self.number)


class AcknowledgedBatch(Record, frozen=True):
    """The state value that lists the records of one batch for which one validator has confirmed its key shares."""

    table: U64
    records: RecordBits
    height: Height
    """The height of the validator's latest acknowledgement for this batch."""

    def has(self, index: int) -> bool:
        """Return whether the validator has acknowledged this record."""
        return index // 32 < len(self.records) and bool(self.records[index // 32] >> index % 32 & 1)


def announce(operation: DepositKey, call: Call, state: StateView) -> Outcome:
    """Execute `DepositKey`; see that class for the refusal codes."""
    validator = _validator(call, state)
    if not is_canonical(operation.box) or not is_box_key(operation.box):
        raise Refused(Code.E_FORMAT)
    present = announced(state)
    if operation.box in (one.box for one in present.values()):
        raise Refused(Code.E_DUP)
    count = present[validator].count + 1 if validator in present else 1
    if count > limits.DEPOSIT_KEYS_MAX:
        raise Refused(Code.E_QUOTA)
    own = AnnouncedDepositKey(operation.box, count)
    table = next_table({**present, validator: own}, call, state)
    return Outcome(
        {
            state_keys.deposit_key(validator): encode(own),
            state_keys.deposit_table(table.number): encode(table),
            state_keys.NEWEST_TABLE: encode(table.number),
        },
        [encode(DepositTableMade(table.number, validator, len(table.holders), table.threshold))],
    )


def next_table(present: Mapping[ValidatorId, AnnouncedDepositKey], call: Call, state: StateView) -> DepositTable:
    """Build the next deposit table from the current validators that have a key, in validator set order."""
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
    """Execute `DepositAck`; see that class for the refusal codes."""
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


# Queries


def announced(state: StateView) -> dict[ValidatorId, AnnouncedDepositKey]:
    """Return the current deposit key of every validator that has one."""
    prefix = state_keys.DEPOSIT_KEY
    return {
        ValidatorId(key[len(prefix) :]): decode(AnnouncedDepositKey, data, _SMALL_BYTES_MAX)
        for key, data in state.scan(prefix)
    }


def announced_by(validator: bytes, state: StateView) -> AnnouncedDepositKey | None:
    """Return a validator's current deposit key, or None."""
    data = state.get(state_keys.deposit_key(validator))
    return None if data is None else decode(AnnouncedDepositKey, data, _SMALL_BYTES_MAX)


def newest_number(state: StateView) -> int:
    """Return the number of the newest deposit table, or 0 if no key has been announced."""
    return decode_number(state.get(state_keys.NEWEST_TABLE))


def decode_number(data: bytes | None) -> int:
    """Decode the state value under `state_keys.NEWEST_TABLE`."""
    return 0 if data is None else decode(int, data, 9)


def table_of(number: int, state: StateView) -> DepositTable | None:
    """Return the deposit table with this number, or None."""
    data = state.get(state_keys.deposit_table(number))
    return None if data is None else decode_table(data)


def decode_table(data: bytes) -> DepositTable:
    """Decode the state value under `state_keys.deposit_table`."""
    return decode(DepositTable, data, limits.STATE_VALUE_BYTES_MAX)


def newest_table(state: StateView) -> DepositTable | None:
    """Return the newest deposit table, which writers use once it is usable, or None if there is none yet."""
    return table_of(newest_number(state), state)


def deposited_by(validator: bytes, batch_id: bytes, state: StateView) -> AcknowledgedBatch | None:
    """Return the records of a batch for which a validator has confirmed its key shares, or None."""
    data = state.get(state_keys.deposited(batch_id, validator))
    return None if data is None else decode_deposited(data)


def decode_deposited(data: bytes) -> AcknowledgedBatch:
    """Decode the state value under `state_keys.deposited`."""
    return decode(AcknowledgedBatch, data, limits.STATE_VALUE_BYTES_MAX)


def is_deposited(table: DepositTable, batch_id: bytes, index: int, state: StateView) -> bool:
    """Return whether enough validators in the deposit table have confirmed their key shares to decrypt this record."""
    said = (deposited_by(holder, batch_id, state) for holder in table.holders)
    good = sum(one is not None and one.table == table.number and one.has(index) for one in said)
    return good >= table.threshold


CONTRACTS: Contracts = {
    DepositKey: announce,
    DepositAck: acknowledge,
}

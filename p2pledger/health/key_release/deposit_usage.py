"""Count the records that depend on each deposit table, to show what a change of validators would make unreadable.

A deposit key leaves with its validator and cannot be reshared. Once fewer than t of a table's holders are validators,
readers can no longer decrypt the records that were encrypted to it, so their custodians must re-encrypt them
beforehand. A record is counted from when it can be released to readers until it is erased or superseded.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import record_versions
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositAck
from p2pledger.health.records import batches as records
from p2pledger.health.records import erasure, versions
from p2pledger.health.records.erasure import EraseDecision
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Height, TransactionId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

TABLES_MAX = limits.VALIDATORS_MAX * limits.DEPOSIT_KEYS_MAX
"""The most deposit tables that one validator set can create. Validators that join later add more."""


class TableUse(Record, frozen=True, tag=1):
    """The state value that counts one custodian's records by deposit table."""

    records: tuple[tuple[U64, Annotated[int, Meta(ge=1)]], ...] = ()
    """Pairs of table number and record count, sorted by table. Tables without records are omitted."""


# Contracts that change the counts


def acknowledge(operation: DepositAck, call: Call, state: StateView) -> Outcome:
    """Execute `DepositAck` as in protocol version 1, and update the number of records per deposit table."""
    return _counted(deposits.acknowledge(operation, call, state), [operation.batch_id], state)


def supersede(operation: RecordSupersede, call: Call, state: StateView) -> Outcome:
    """Execute `RecordSupersede` with `versions.supersede`, and update the number of records per deposit table."""
    outcome = versions.supersede(operation, call, state)
    return _counted(outcome, (revision.batch_id for revision in operation.revisions), state)


def decide(operation: EraseDecision, call: Call, state: StateView) -> Outcome:
    """Execute `EraseDecision` with `record_versions.decide`, and update the number of records per deposit table.

    Other versions of an erased record are still counted until an erasure decision names them too.
    """
    outcome = record_versions.decide(operation, call, state)
    return _counted(outcome, (part.batch_id for part in operation.parts), state)


def _counted(outcome: Outcome, batches: Iterable[Bytes16], state: StateView) -> Outcome:
    """Extend an outcome with the changes that it causes to the counts for these batches."""
    after = Overlay(state)
    after.apply(outcome.writes)
    changes: dict[Bytes16, Counter[int]] = defaultdict(Counter)
    for batch_id in sorted(set(batches)):
        change = _records_by_table(batch_id, after)
        change.subtract(_records_by_table(batch_id, state))
        if any(change.values()):
            changes[_custodian_of(batch_id, state)].update(change)
    written = {state_keys.table_use(one): _value(use_of(one, state) + change) for one, change in changes.items()}
    return Outcome({**outcome.writes, **written}, outcome.events)


# Counting


def _records_by_table(batch_id: Bytes16, state: StateView) -> Counter[int]:
    """Count a batch's records by the deposit table that they depend on. Sets of records are integer bit masks."""
    said: dict[int, list[int]] = defaultdict(list)
    for _, data in state.scan(state_keys.deposits(batch_id)):
        acknowledged = deposits.decode_deposited(data)
        said[acknowledged.table].append(sum(word << 32 * place for place, word in enumerate(acknowledged.records)))
    gone = _erased_or_superseded(batch_id, state) if said else 0
    needed = Counter[int]()
    for number, sets in said.items():
        table = deposits.table_of(number, state)
        assert table is not None, f"deposit table {number} was acknowledged"
        needed[number] = (_in_at_least(table.threshold, sets) & ~gone).bit_count()
    return needed


def _erased_or_superseded(batch_id: Bytes16, state: StateView) -> int:
    """Return the bit mask of the records that are erased or superseded."""
    erased = erasure.erased_of(batch_id, state)
    gone = -1 if erased.is_whole else int.from_bytes(erased.bits, "little")
    for key, data in state.scan(state_keys.versions(batch_id)):
        if versions.decode_version(data).later is not None:
            gone |= 1 << int.from_bytes(key[-8:], "big")
    return gone


def _in_at_least(count: int, sets: Sequence[int]) -> int:
    """Return the bits that are set in at least `count` of the masks."""
    found = [-1, *[0] * count]
    for one in sets:
        for more in range(count, 0, -1):
            found[more] |= found[more - 1] & one
    return found[count]


def opening_writes(state: StateView) -> Writes:
    """Return the writes that count the records per deposit table on an upgrade from protocol version 1.

    Protocol version 1 did not keep these counts.
    """
    used: dict[Bytes16, Counter[int]] = defaultdict(Counter)
    for batch_id in sorted({Bytes16(key[1:17]) for key, _ in state.scan(state_keys.DEPOSITED)}):
        used[_custodian_of(batch_id, state)].update(_records_by_table(batch_id, state))
    return {state_keys.table_use(custodian): _value(needed) for custodian, needed in used.items()}


def _custodian_of(batch_id: Bytes16, state: StateView) -> Bytes16:
    batch = records.batch_of(batch_id, state)
    assert batch is not None, "an acknowledgement refers to a missing batch"
    return batch.terms.custodian


def table_of_epoch(charter: EpochConfig, state: StateView) -> Writes:
    """Return the writes for a new deposit table without the validators that have left, if any have.

    This stops writers from encrypting shares to former validators.
    """
    newest, present = deposits.newest_table(state), deposits.announced(state)
    if newest is None or all(one in charter.validators for one in newest.holders):
        return {}
    last = charter.boundary
    call = Call(last.chain, Height(last.height + 1), last.time_ms, TransactionId(bytes(32)), AccountKey(bytes(32)), ())
    table = deposits.next_table(present, call, state)
    return {state_keys.deposit_table(table.number): encode(table), state_keys.NEWEST_TABLE: encode(table.number)}


def table_for_validators(charter: EpochConfig, state: StateView) -> Writes:
    """Return the writes for a new deposit table if the validators have changed in any way (protocol version 3).

    An admission raises n - f, so new one-time secrets must be split among the newcomers too.
    """
    newest, last = deposits.newest_table(state), charter.boundary
    call = Call(last.chain, Height(last.height + 1), last.time_ms, TransactionId(bytes(32)), AccountKey(bytes(32)), ())
    table = deposits.next_table(deposits.announced(state), call, state)
    if newest is None or not table.holders or (table.holders, table.threshold) == (newest.holders, newest.threshold):
        return {}
    return {state_keys.deposit_table(table.number): encode(table), state_keys.NEWEST_TABLE: encode(table.number)}


# Queries


def use_of(custodian: bytes, state: StateView) -> Counter[int]:
    """Return the number of a custodian's records that depend on each deposit table."""
    return Counter(decode_use(state.get(state_keys.table_use(custodian))))


def uses(state: StateView) -> dict[Bytes16, Mapping[int, int]]:
    """Return, for each custodian, the number of its records that depend on each deposit table."""
    return {Bytes16(key[1:]): decode_use(data) for key, data in state.scan(state_keys.TABLE_USE)}


def decode_use(data: bytes | None) -> Mapping[int, int]:
    """Decode the state value under `state_keys.table_use`."""
    return {} if data is None else dict(decode(TableUse, data, limits.STATE_VALUE_BYTES_MAX).records)


def _value(used: Counter[int]) -> bytes | None:
    needed = tuple(sorted((table, records) for table, records in used.items() if records))
    return encode(TableUse(needed)) if needed else None


CONTRACTS: Contracts = {
    DepositAck: acknowledge,
    RecordSupersede: supersede,
    EraseDecision: decide,
}

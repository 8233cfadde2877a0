"""How many records need each deposit table, so that the members know what a change of seats would shut.

A deposit key leaves with its validator, and nobody can deal it anew. Once fewer than t holders of a table have seats,
the records that were sealed to it open for nobody; their custodians seal them anew before that. So a record counts from
when readers can be given it until it is erased or has a newer version.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.epoch_config import Charter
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
"""In sight of each other; who joins later adds some."""


class TableUse(Record, frozen=True, tag=1):
    """The state value of a custodian."""

    records: tuple[tuple[U64, Annotated[int, Meta(ge=1)]], ...] = ()
    """(table, records), by table; those that nobody needs are left out."""


# Contracts that change it


def acknowledge(operation: DepositAck, call: Call, state: StateView) -> Outcome:
    """As under rules 1, and counted."""
    return _counted(deposits.acknowledge(operation, call, state), [operation.batch_id], state)


def supersede(operation: RecordSupersede, call: Call, state: StateView) -> Outcome:
    """As `versions.supersede`, and counted."""
    outcome = versions.supersede(operation, call, state)
    return _counted(outcome, (revision.batch_id for revision in operation.revisions), state)


def decide(operation: EraseDecision, call: Call, state: StateView) -> Outcome:
    """As `whole_records.decide`, and counted. Other versions of a record count until decisions name them, too."""
    outcome = record_versions.decide(operation, call, state)
    return _counted(outcome, (part.batch_id for part in operation.parts), state)


def _counted(outcome: Outcome, batches: Iterable[Bytes16], state: StateView) -> Outcome:
    """With the difference that it makes to records of these batches."""
    after = Overlay(state)
    after.apply(outcome.writes)
    changes: dict[Bytes16, Counter[int]] = defaultdict(Counter)
    for batch_id in sorted(set(batches)):
        change = _needs(batch_id, after)
        change.subtract(_needs(batch_id, state))
        if any(change.values()):
            changes[_custodian_of(batch_id, state)].update(change)
    written = {state_keys.table_use(one): _value(use_of(one, state) + change) for one, change in changes.items()}
    return Outcome({**outcome.writes, **written}, outcome.events)


# Counting


def _needs(batch_id: Bytes16, state: StateView) -> Counter[int]:
    """How many records of a batch open by each table and by nothing else. Sets of records are numbers, bit by bit."""
    said: dict[int, list[int]] = defaultdict(list)
    for _, data in state.scan(state_keys.deposits(batch_id)):
        acknowledged = deposits.decode_deposited(data)
        said[acknowledged.table].append(sum(word << 32 * place for place, word in enumerate(acknowledged.records)))
    gone = _gone(batch_id, state) if said else 0
    needed = Counter[int]()
    for number, sets in said.items():
        table = deposits.table_of(number, state)
        assert table is not None, f"deposit table {number} was acknowledged"
        needed[number] = (_in_so_many(table.threshold, sets) & ~gone).bit_count()
    return needed


def _gone(batch_id: Bytes16, state: StateView) -> int:
    """Records that are erased or have a newer version."""
    erased = erasure.erased_of(batch_id, state)
    gone = -1 if erased.is_whole else int.from_bytes(erased.bits, "little")
    for key, data in state.scan(state_keys.versions(batch_id)):
        if versions.decode_version(data).later is not None:
            gone |= 1 << int.from_bytes(key[-8:], "big")
    return gone


def _in_so_many(count: int, sets: Sequence[int]) -> int:
    """What is in at least `count` of the sets."""
    found = [-1, *[0] * count]
    for one in sets:
        for more in range(count, 0, -1):
            found[more] |= found[more - 1] & one
    return found[count]


def opening_writes(state: StateView) -> Writes:
    """The count for a chain that had none."""
    used: dict[Bytes16, Counter[int]] = defaultdict(Counter)
    for batch_id in sorted({Bytes16(key[1:17]) for key, _ in state.scan(state_keys.DEPOSITED)}):
        used[_custodian_of(batch_id, state)].update(_needs(batch_id, state))
    return {state_keys.table_use(custodian): _value(needed) for custodian, needed in used.items()}


def _custodian_of(batch_id: Bytes16, state: StateView) -> Bytes16:
    batch = records.batch_of(batch_id, state)
    assert batch is not None, "whoever acknowledges records knows their batch"
    return batch.terms.custodian


def table_of_epoch(charter: Charter, state: StateView) -> Writes:
    """The next deposit table, so that nobody seals to keys whose owners have left; nothing where nobody has left."""
    newest, present = deposits.newest_table(state), deposits.announced(state)
    if newest is None or all(one in charter.validators for one in newest.holders):
        return {}
    last = charter.boundary
    call = Call(last.chain, Height(last.height + 1), last.time_ms, TransactionId(bytes(32)), AccountKey(bytes(32)), ())
    table = deposits.next_table(present, call, state)
    return {state_keys.deposit_table(table.number): encode(table), state_keys.NEWEST_TABLE: encode(table.number)}


# What the state knows


def use_of(custodian: bytes, state: StateView) -> Counter[int]:
    """A custodian's records by the number of the table that they need."""
    return Counter(decode_use(state.get(state_keys.table_use(custodian))))


def uses(state: StateView) -> dict[Bytes16, Mapping[int, int]]:
    """The same of all custodians that have any."""
    return {Bytes16(key[1:]): decode_use(data) for key, data in state.scan(state_keys.TABLE_USE)}


def decode_use(data: bytes | None) -> Mapping[int, int]:
    """The state value under `keys.table_use`."""
    return {} if data is None else dict(decode(TableUse, data, limits.STATE_VALUE_BYTES_MAX).records)


def _value(used: Counter[int]) -> bytes | None:
    needed = tuple(sorted((table, records) for table, records in used.items() if records))
    return encode(TableUse(needed)) if needed else None


CONTRACTS: Contracts = {
    DepositAck: acknowledge,
    RecordSupersede: supersede,
    EraseDecision: decide,
}

"""Work out what a proposed change of the validator set would make undecryptable, before anybody votes on it."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from p2pledger.execution import validator_set
from p2pledger.health.key_release import deposit_usage, deposits
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives.ids import Bytes16, ValidatorId
from p2pledger.state.view import StateView


@dataclass(frozen=True, slots=True)
class LostShares:
    """The threshold keys and records that the current validators can decrypt, but a new validator set could not."""

    joint_keys: tuple[int, ...]
    """Epochs of the threshold keys affected. Resharing them among the current validators first avoids the loss."""
    records: Mapping[Bytes16, int]
    """The number of affected records with one-time secrets, by custodian. The custodian must re-encrypt them."""


def lost(
    before: Collection[bytes],
    after: Collection[bytes],
    active: Iterable[ActiveKey],
    tables: Iterable[DepositTable],
    uses: Mapping[Bytes16, Mapping[int, int]],
) -> LostShares:
    """Return the keys and records that would become undecryptable if the validator set `before` became `after`.

    `active` is all threshold keys, and `uses` counts each custodian's records by the deposit table that they depend on.
    """

    def loses(holders: tuple[bytes, ...], threshold: int) -> bool:
        return len(set(holders) & set(after)) < threshold <= len(set(holders) & set(before))

    shut = {table.number for table in tables if loses(table.holders, table.threshold)}
    records = {custodian: sum(used[table] for table in shut & used.keys()) for custodian, used in uses.items()}
    return LostShares(
        tuple(one.key.key_epoch for one in active if loses(one.holders, one.key.threshold)),
        {custodian: count for custodian, count in records.items() if count},
    )


def lost_in(state: StateView, after: Collection[ValidatorId]) -> LostShares:
    """Return the keys and records that would become undecryptable if this state's validator set became `after`."""
    uses = deposit_usage.uses(state)
    tables = []
    for number in sorted({number for used in uses.values() for number in used}):
        table = deposits.table_of(number, state)
        assert table is not None, f"deposit table {number} is used"
        tables.append(table)
    return lost(validator_set.members(state), after, threshold_key_contracts.active_keys(state), tables, uses)

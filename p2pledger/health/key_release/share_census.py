"""Count who really holds the shares of each shared secret, from the chain's state and from what the nodes say.

The chain knows only who received a share. `doctor` and the guards on a change of validators need to know who still has
one, whatever the protocol version. The nodes' statements are not proven: a node that lies about its share could equally
refuse to release it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Annotated, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.chain.validators import Validator
from p2pledger.health.key_release import deposit_usage, deposits
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.threshold.dkg import CeremonyId, KeyList, Phase
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import share_reports
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes32, NodeId
from p2pledger.state.view import StateView

SECRETS_MAX = 1_024
"""The most key shares, and the most deposit keys, that a node lists."""
ABANDONED_MS = 2 * 3_600_000
"""Nodes that still need a ceremony try it again within an hour."""
NodeIds: TypeAlias = Annotated[tuple[NodeId, ...], Meta(max_length=limits.VALIDATORS_MAX)]


class Holdings(Record, frozen=True):
    """The secrets that one node has stored."""

    sharings: Annotated[tuple[tuple[U64, U64], ...], Meta(max_length=SECRETS_MAX)]
    """The key epoch and share epoch of each key share."""
    boxes: Annotated[tuple[Bytes32, ...], Meta(max_length=SECRETS_MAX)]
    """The public halves of its deposit keys."""


class ShareCount(Record, frozen=True):
    """Which of the current validators' nodes hold a share of one threshold key, or a key of one deposit table."""

    key_epoch: U64
    """The threshold key's epoch, or 0 for a deposit table."""
    number: U64
    """The key's share epoch, or the table's number."""
    threshold: U64
    receivers: KeyList
    """The consensus keys that received the shares."""
    holding: NodeIds
    lacking: NodeIds
    presumed: NodeIds
    """Running nodes that received a share, but cannot be asked: they have an older release, or no direct link."""
    away: NodeIds
    """Nodes that received a share, and do not answer."""
    is_resharing: bool = False
    failures: U64 = 0
    """How many attempts at the next resharing have failed, if the last one was recent."""

    @property
    def is_table(self) -> bool:
        return self.key_epoch == ONE_TIME_EPOCH

    @property
    def available(self) -> int:
        """The number of shares that a reader can get now."""
        return len(self.holding) + len(self.presumed)

    @property
    def is_lost(self) -> bool:
        """Whether too few shares are left, even if every node that is away comes back."""
        return self.available + len(self.away) < self.threshold

    def corrected(self, node: NodeId, own: Iterable["ShareCount"]) -> "ShareCount":
        """Return this count with a presumed node moved to the group in which that node's `own` counts put it."""
        same = next((one for one in own if (one.key_epoch, one.number) == (self.key_epoch, self.number)), None)
        if same is None or node not in self.presumed:
            return self
        rest = replace(self, presumed=tuple(one for one in self.presumed if one != node))
        if node in same.holding:
            return replace(rest, holding=(*self.holding, node))
        return replace(rest, lacking=(*self.lacking, node))

    def staying(self, after: Iterable[Validator], rules: int) -> int:
        """Count the available shares that could still be used once the validator set is `after`.

        Before protocol version 4, the chain accepts a deal only from the consensus key that received the share.
        """
        follows_node = self.is_table or rules >= share_reports.FROM_VERSION
        nodes = {*self.holding, *self.presumed}
        return sum(seat.node in nodes and (follows_node or seat.id in self.receivers) for seat in after)


def endangered(counts: Iterable[ShareCount], after: Collection[Validator], rules: int) -> list[ShareCount]:
    """Return the secrets that are not lost yet, but of which the validator set `after` would have too few shares."""
    return [one for one in counts if not one.is_lost and one.staying(after, rules) < one.threshold]


def count_shares(
    validators: Collection[Validator], said: Mapping[NodeId, Holdings | None], state: StateView, time_ms: int
) -> Iterator[ShareCount]:
    """Count the shares of every threshold key, and of every deposit table that records depend on.

    `said` has an entry for each node that runs. The entry is None if the node cannot be asked.
    """
    for active in threshold_key_contracts.active_keys(state):
        key = active.key
        holding = {
            node
            for node, held in said.items()
            if held and any(epoch == key.key_epoch and sharing >= key.share_epoch for epoch, sharing in held.sharings)
        }
        head = (key.key_epoch, key.share_epoch, key.threshold, active.holders)
        progress = ceremony_progress(CeremonyId(key.key_epoch, key.share_epoch + 1, 0), state, time_ms)
        yield ShareCount(*head, *_sorted_out(validators, said, holding, _key_receivers(active, state)), *progress)
    for number in sorted({number for used in deposit_usage.uses(state).values() for number in used}):
        table = deposits.table_of(number, state)
        assert table is not None, f"deposit table {number} is used"
        holding = {node for node, held in said.items() if held and not set(held.boxes).isdisjoint(table.boxes)}
        head = (ONE_TIME_EPOCH, number, table.threshold, table.holders)
        yield ShareCount(*head, *_sorted_out(validators, said, holding, _table_receivers(table, state)))


def ceremony_progress(identifier: CeremonyId, state: StateView, time_ms: int) -> tuple[bool, int]:
    """Return whether a ceremony is in progress, and how many attempts have failed unless it was abandoned long ago."""
    ceremony = threshold_key_contracts.ceremony_of(identifier, state)
    if ceremony is None or ceremony.since_ms + ABANDONED_MS < time_ms:
        return False, 0
    has_failed = ceremony.at(time_ms).phase == Phase.FAILED
    return not has_failed, ceremony.id.attempt + has_failed


def _sorted_out(
    validators: Collection[Validator],
    said: Mapping[NodeId, Holdings | None],
    holding: Collection[NodeId],
    received: Collection[bytes],
) -> tuple[NodeIds, NodeIds, NodeIds, NodeIds]:
    """Sort the validators' nodes into those holding, lacking, presumed and away."""
    groups: tuple[list[NodeId], ...] = ([], [], [], [])
    for seat in validators:
        if seat.node in holding:
            groups[0].append(seat.node)
        elif said.get(seat.node) is not None or seat.id not in received:
            groups[1].append(seat.node)
        else:
            groups[2 if seat.node in said else 3].append(seat.node)
    return tuple(groups[0]), tuple(groups[1]), tuple(groups[2]), tuple(groups[3])


def _key_receivers(active: ActiveKey, state: StateView) -> set[bytes]:
    """Return the validators that took part in the sharing, under their present consensus key where that is known."""
    made = threshold_key_contracts.ceremony_of(CeremonyId(active.key.key_epoch, active.key.share_epoch, 0), state)
    joined = set(active.holders) if made is None else {made.receivers[index - 1] for index in made.joined}
    return {validator for validator, holder in share_reports.dealers_of(active, state).items() if holder in joined}


def _table_receivers(table: DepositTable, state: StateView) -> set[bytes]:
    """Return the table's holders, except those that have announced another deposit key, as a node does after a loss."""
    announced = deposits.announced(state)
    return {validator for validator, key in announced.items() if key.box in table.boxes}

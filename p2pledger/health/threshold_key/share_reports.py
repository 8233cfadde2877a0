"""Let validators' nodes report on the chain which key share they hold (protocol version 4, G6 and G7).

A ceremony names the validators that received shares, but not those that still have them: a restored machine has lost
its share, and a node with a new consensus key has kept it. Reports are therefore made by node key. `holder_rules.py`
has the rules that use them.
"""

from collections.abc import Collection
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.validators import Validator
from p2pledger.execution import epoch_configs, validator_set
from p2pledger.execution.contract import Call, Duty, Outcome
from p2pledger.health import state_keys
from p2pledger.health.threshold.dkg import Index
from p2pledger.health.threshold.long_term import LongTerm, ThresholdKey
from p2pledger.health.threshold.proofs import EqualLogs
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused
from p2pledger.primitives.ids import U64, AccountKey, ChainId, Millis, NodeId, ValidatorId
from p2pledger.state.view import StateView

FROM_VERSION = 4


class HeldShare(Record, frozen=True):
    """The index of a key share, with a proof that the sender knows that share."""

    index: Index
    proof: EqualLogs


class ShareReport(Duty, frozen=True, tag=48):
    """Report which share of a threshold key this node holds, or that it holds none. It replaces the node's last report.

    Refused with:
    - E_ROLE: the sender is not a current validator's node, or the share belongs to another current validator.
    - E_KEY_EPOCH: this is not the newest sharing of an active key.
    - E_DEAL: there is no such share, or the proof is invalid.
    """

    key_epoch: U64
    share_epoch: U64
    share: HeldShare | None


class ReportedShare(Record, frozen=True):
    """One node's last report about a sharing."""

    node: NodeId
    index: Index | None
    """The share that the node has proven, or None if it has reported that it holds none."""
    time_ms: Millis


class ReportedShares(Record, frozen=True, tag=1):
    """The state value with the reports about one threshold key."""

    share_epoch: U64
    reports: Annotated[tuple[ReportedShare, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    """Sorted by node."""


def proof_context(chain: ChainId, node: bytes, key: ThresholdKey) -> bytes:
    """Return the context that binds a proof of possession to one node and one sharing, so that nobody can copy it."""
    return tagged_hash(Domain.SHARE_POSSESSION, encode((chain, node, key.digest)))


def report(operation: ShareReport, call: Call, state: StateView) -> Outcome:
    """Execute `ShareReport`; see that class for the refusal codes."""
    node, validators = NodeId(call.author), epoch_configs.present(call.height, state).validators
    sender = next((seat for seat in validators if seat.node == node), None)
    if sender is None:
        raise Refused(Code.E_ROLE)
    active = threshold_key_contracts.active_key(operation.key_epoch, state)
    if active is None or active.key.share_epoch != operation.share_epoch:
        raise Refused(Code.E_KEY_EPOCH)
    share = operation.share
    if share is not None:
        _check_share(share, active, sender, call.chain, state)
    own = ReportedShare(node, None if share is None else share.index, call.time_ms)
    reports = reports_of(active, validators, state) | {node: own}
    value = ReportedShares(operation.share_epoch, tuple(reports[one] for one in sorted(reports)))
    return Outcome({state_keys.share_reports(operation.key_epoch): encode(value)})


def _check_share(share: HeldShare, active: ActiveKey, sender: Validator, chain: ChainId, state: StateView) -> None:
    try:
        LongTerm(active.key).check_possession(share.index, share.proof, proof_context(chain, sender.node, active.key))
    except (InvalidInput, ProofError) as error:
        raise Refused(Code.E_DEAL) from error
    holder = ValidatorId(active.holders[share.index - 1])
    if holder != sender.id and validator_set.seat_of(holder, state) is not None:
        raise Refused(Code.E_ROLE)


# Queries


def reports_of(active: ActiveKey, validators: Collection[Validator], state: StateView) -> dict[NodeId, ReportedShare]:
    """Return what these validators' nodes have last reported about a key's newest sharing."""
    nodes = {seat.node for seat in validators}
    return {one.node: one for one in _reports(active, state) if one.node in nodes}


def _reports(active: ActiveKey, state: StateView) -> tuple[ReportedShare, ...]:
    data = state.get(state_keys.share_reports(active.key.key_epoch))
    found = None if data is None else decode(ReportedShares, data, limits.STATE_VALUE_BYTES_MAX)
    return found.reports if found is not None and found.share_epoch == active.key.share_epoch else ()


def dealers_of(active: ActiveKey, state: StateView) -> dict[ValidatorId, ValidatorId]:
    """Map each current validator that may deal a share of this key to the holder whose share that is (G7).

    A validator deals its own share, or the one that its node has proven since it changed its consensus key.
    """
    members = validator_set.members(state)
    dealers = {one: one for one in members if one in active.holders}
    for one in _reports(active, state):
        validator = validator_set.validator_of(AccountKey(one.node), state)
        if one.index is not None and validator is not None and validator in members:
            dealers.setdefault(validator, ValidatorId(active.holders[one.index - 1]))
    return dealers

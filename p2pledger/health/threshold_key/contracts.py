"""The contracts that run distributed key generation (DKG) on the chain, and queries on the resulting threshold keys.

The protocol itself is in `threshold/dkg.py`. This module decides who may start which ceremony, and stores the results.
"Lts" in the names of the operations stands for long-term secret, as in CALYPSO. All are sent by validators' nodes.

A new key takes the next key epoch, a resharing takes its key's next share epoch, and a failed attempt is followed by
one with the next attempt number. Ceremonies for different keys are independent, so a validator that starts one alone
blocks nothing. Whether a validator joins another's ceremony is its operator's policy.

Deals stay in the state until the next sharing of the same key is active, so that a validator that was offline can still
compute its share.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.chain.validators import faults
from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call, Contracts, Duty, Outcome
from p2pledger.health import state_keys
from p2pledger.health.threshold import dkg
from p2pledger.health.threshold.dkg import Ceremony, CeremonyId, Deal, Index, Indices, KeyList, Phase
from p2pledger.health.threshold.group import Summation, point_sum, total
from p2pledger.health.threshold.long_term import ThresholdKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, decode_cached, encode
from p2pledger.primitives.errors import Code, ProofError, Refused
from p2pledger.primitives.ids import U64, Bytes32, Height, Millis, ValidatorId
from p2pledger.state.view import StateView


class LtsInit(Duty, frozen=True, tag=40):
    """Start or join a DKG ceremony, and announce the fresh X25519 key to which dealers encrypt our sub-shares.

    Refused with:
    - E_ROLE: the sender is not the node of a validator that receives a share.
    - E_KEY_EPOCH: this is neither the next key nor the next sharing of an active key.
    - E_STATE: this is neither the current nor the next attempt, or the join phase is over.
    - E_DUP: the validator has already joined, or another has announced this key.
    - E_FORMAT: the key is not a usable X25519 key.
    """

    ceremony: CeremonyId
    box: Bytes32


class LtsDeal(Duty, frozen=True, tag=41):
    """Commit to a polynomial, and give each receiver its encrypted sub-share.

    Refused with E_ROLE (the sender is not a dealer), E_NOT_FOUND (no such ceremony), E_STATE (wrong attempt or phase),
    E_DUP (it has already dealt) or E_DEAL (the deal is invalid).
    """

    ceremony: CeremonyId
    deal: Deal


class LtsComplaint(Duty, frozen=True, tag=42):
    """Report the dealers whose sub-share for us does not match their commitments. An empty list means none.

    Refused with E_ROLE (the sender has not joined), E_NOT_FOUND (no such ceremony), E_STATE (wrong attempt or phase),
    E_DUP (it has already reported) or E_FORMAT (the list is not ascending, or names somebody who has not dealt).
    """

    ceremony: CeremonyId
    cheats: Indices
    """The indices of the dealers, in ascending order."""


class LtsJustify(Duty, frozen=True, tag=43):
    """Answer a complaint by publishing the sub-share that was dealt to the complaining receiver.

    Refused with E_ROLE (the sender is not a dealer), E_NOT_FOUND (no such ceremony or complaint), E_STATE (wrong
    attempt or phase), E_DUP (already answered) or E_DEAL (the sub-share does not match the commitments).
    """

    ceremony: CeremonyId
    receiver: Index
    share: Bytes32


class LtsActivate(Duty, frozen=True, tag=44):
    """Confirm that we have stored our share of the key durably. The t-th confirmation activates the key.

    Refused with E_ROLE (the sender has not joined), E_NOT_FOUND (no such ceremony), E_STATE (wrong attempt or phase),
    E_DUP (it has already confirmed) or E_DEAL (the digest is not that of the ceremony's key).
    """

    ceremony: CeremonyId
    key: Bytes32
    """The `ThresholdKey.digest` of the resulting key."""


class CeremonyMoved(Record, frozen=True, tag=40):
    """A DKG ceremony started or entered a new phase."""

    key_epoch: U64
    share_epoch: U64
    attempt: U64
    phase: Annotated[int, Meta(ge=1, le=7)]
    """A `threshold.dkg.Phase`."""


class JointKeyActivated(Record, frozen=True, tag=44):
    """A new threshold key is ready for use, or an existing one has new shares."""

    key_epoch: U64
    share_epoch: U64
    public: Bytes32


class ActiveKey(Record, frozen=True):
    """A threshold key that capsules can be encrypted to, with the validators that hold its shares."""

    key: ThresholdKey
    holders: KeyList
    """The validators. The one at position i holds share i + 1."""
    height: Height
    """The height of the block that activated this set of key shares."""
    time_ms: Millis

    def index_of(self, validator: bytes) -> int | None:
        """Return the index of this validator's share, or None if it has none."""
        return self.holders.index(validator) + 1 if validator in self.holders else None


def init(operation: LtsInit, call: Call, state: StateView) -> Outcome:
    """Execute `LtsInit`; see that class for the refusal codes."""
    validator = _validator(call, state)
    identifier = operation.ceremony
    before = ceremony_of(identifier, state)
    if before is None or before.at(call.time_ms).phase == Phase.FAILED:
        attempt = 0 if before is None else before.id.attempt + 1
        if identifier.attempt != attempt:
            raise Refused(Code.E_STATE)
        begun = dkg.join(_begin(identifier, call, state), validator, operation.box)
        return _stored_outcome(None, begun, call, _deal_deletions(identifier, state))
    current = _running(identifier, call, state)
    return _stored_outcome(before, dkg.join(current, validator, operation.box), call)


def _begin(identifier: CeremonyId, call: Call, state: StateView) -> Ceremony:
    receivers = validator_set.members(state)
    threshold = threshold_of(len(receivers))
    if identifier.share_epoch == 0:
        if identifier.key_epoch != newest_epoch(state) + 1:
            raise Refused(Code.E_KEY_EPOCH)
        return dkg.begin(call.chain, identifier, receivers, threshold, call.time_ms)
    active = active_key(identifier.key_epoch, state)
    if active is None or identifier.share_epoch != active.key.share_epoch + 1:
        raise Refused(Code.E_KEY_EPOCH)
    return dkg.begin(call.chain, identifier, receivers, threshold, call.time_ms, (active.key, active.holders))


def deal(operation: LtsDeal, call: Call, state: StateView) -> Outcome:
    """Execute `LtsDeal`; see that class for the refusal codes."""
    return deal_as(_validator(call, state), operation, call, state)


def deal_as(validator: ValidatorId, operation: LtsDeal, call: Call, state: StateView) -> Outcome:
    """Execute `LtsDeal` for a dealer for whom the sender may act."""
    before = _running(operation.ceremony, call, state)
    after = dkg.deal(before, validator, operation.deal)
    where = state_keys.deal(operation.ceremony, before.dealer(validator))
    return _stored_outcome(before, after, call, {where: encode(operation.deal)})


def complain(operation: LtsComplaint, call: Call, state: StateView) -> Outcome:
    """Execute `LtsComplaint`; see that class for the refusal codes."""
    validator = _validator(call, state)
    before = _running(operation.ceremony, call, state)
    return _stored_outcome(before, dkg.report(before, validator, operation.cheats), call)


def justify(operation: LtsJustify, call: Call, state: StateView) -> Outcome:
    """Execute `LtsJustify`; see that class for the refusal codes."""
    return justify_as(_validator(call, state), operation, call, state)


def justify_as(validator: ValidatorId, operation: LtsJustify, call: Call, state: StateView) -> Outcome:
    """Execute `LtsJustify` for a dealer for whom the sender may act."""
    before = _running(operation.ceremony, call, state)
    dealer = before.dealer(validator)
    if dealer not in before.dealt:
        raise Refused(Code.E_NOT_FOUND)
    own = _deal_of(operation.ceremony, dealer, state)
    after = dkg.justify(before, validator, operation.receiver, operation.share, own)
    where = state_keys.shown_share(operation.ceremony, dealer, operation.receiver)
    return _stored_outcome(before, after, call, {where: operation.share})


def activate(operation: LtsActivate, call: Call, state: StateView) -> Outcome:
    """Execute `LtsActivate` as in protocol versions 1 to 3, which refuse it if the first few deals cancel out."""
    return _activate(total, operation, call, state)


def activate_unless_all_cancel(operation: LtsActivate, call: Call, state: StateView) -> Outcome:
    """Execute `LtsActivate` as in protocol version 4; see that class for the refusal codes."""
    return _activate(point_sum, operation, call, state)


def _activate(summation: Summation, operation: LtsActivate, call: Call, state: StateView) -> Outcome:
    validator = _validator(call, state)
    before = _running(operation.ceremony, call, state)
    if before.phase != Phase.CONFIRM:
        raise Refused(Code.E_STATE)
    key = outcome_of(before, state, summation)
    after = dkg.confirm(before, validator, operation.key, key)
    writes: dict[bytes, bytes | None] = {state_keys.outcome(operation.ceremony): encode(key)}
    if after.phase != Phase.ACTIVE:
        return _stored_outcome(before, after, call, writes)
    active = ActiveKey(key, after.receivers, call.height, call.time_ms)
    writes[state_keys.joint_key(key.key_epoch)] = encode(active)
    if key.share_epoch == 0:
        writes[state_keys.NEWEST_KEY] = encode(key.key_epoch)
    else:
        writes |= _deal_deletions(CeremonyId(key.key_epoch, key.share_epoch - 1, 0), state)
    kept = _stored_outcome(before, after, call, writes)
    event = JointKeyActivated(key.key_epoch, key.share_epoch, key.public)
    return Outcome(kept.writes, [*kept.events, encode(event)])


def _validator(call: Call, state: StateView) -> ValidatorId:
    validator = validator_set.validator_of(call.author, state)
    if validator is None:
        raise Refused(Code.E_ROLE)
    return validator


def _running(identifier: CeremonyId, call: Call, state: StateView) -> Ceremony:
    """Return the ceremony as of this block. Raises Refused with E_NOT_FOUND, or E_STATE for another attempt."""
    ceremony = ceremony_of(identifier, state)
    if ceremony is None:
        raise Refused(Code.E_NOT_FOUND)
    if ceremony.id != identifier:
        raise Refused(Code.E_STATE)
    return ceremony.at(call.time_ms)


def _stored_outcome(
    before: Ceremony | None, after: Ceremony, call: Call, writes: dict[bytes, bytes | None] | None = None
) -> Outcome:
    """Return the outcome that stores the updated ceremony, with an event if its phase has changed."""
    closed = after.at(call.time_ms)
    identifier = closed.id
    events = []
    if before is None or before.phase != closed.phase:
        moved = CeremonyMoved(identifier.key_epoch, identifier.share_epoch, identifier.attempt, int(closed.phase))
        events.append(encode(moved))
    return Outcome({**(writes or {}), state_keys.ceremony(identifier): encode(closed)}, events)


def _deal_deletions(identifier: CeremonyId, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that delete a sharing's deals, revealed sub-shares and result."""
    prefixes = (state_keys.deals(identifier), state_keys.shown_shares(identifier), state_keys.outcome(identifier))
    return {key: None for prefix in prefixes for key, _ in state.scan(prefix)}


# Queries


def threshold_of(n: int) -> int:
    """Return the number of key shares needed to decrypt, t = n − f. Consensus needs the same number of validators."""
    return n - faults(n)


def ceremony_of(identifier: CeremonyId, state: StateView) -> Ceremony | None:
    """Return the latest attempt at a DKG or resharing, as last written, or None.

    Call `Ceremony.at` on the result to apply the timeouts that have passed since.
    """
    data = state.get(state_keys.ceremony(identifier))
    return None if data is None else decode_ceremony(data)


def decode_ceremony(data: bytes) -> Ceremony:
    """Decode the state value under `state_keys.ceremony`."""
    return decode(Ceremony, data, limits.CEREMONY_BYTES_MAX)


def deals_of(ceremony: Ceremony, state: StateView) -> dict[int, Deal]:
    """Return a ceremony's deals, by dealer."""
    return {dealer: _deal_of(ceremony.id, dealer, state) for dealer in ceremony.dealt}


def _deal_of(identifier: CeremonyId, dealer: int, state: StateView) -> Deal:
    data = state.get(state_keys.deal(identifier, dealer))
    assert data is not None, f"dealer {dealer} has dealt, and its deal is gone"
    return decode(Deal, data, limits.STATE_VALUE_BYTES_MAX)


def shown_in(ceremony: Ceremony, state: StateView) -> dict[tuple[int, int], bytes]:
    """Return the sub-shares that were revealed in answer to complaints, by (dealer, receiver)."""
    shown = {pair: state.get(state_keys.shown_share(ceremony.id, *pair)) for pair in ceremony.justified}
    return {pair: share for pair, share in shown.items() if share is not None}


def outcome_of(ceremony: Ceremony, state: StateView, summation: Summation = point_sum) -> ThresholdKey:
    """Return the key that a ceremony has produced. Raises Refused(E_DEAL) if the deals give no valid key."""
    data = state.get(state_keys.outcome(ceremony.id))
    if data is not None:
        return decode(ThresholdKey, data, limits.STATE_VALUE_BYTES_MAX)
    try:
        return dkg.outcome(ceremony, deals_of(ceremony, state), summation)
    except ProofError as error:
        raise Refused(Code.E_DEAL) from error


def active_key(key_epoch: int, state: StateView) -> ActiveKey | None:
    """Return the threshold key of this key epoch with its current share holders, or None."""
    data = state.get(state_keys.joint_key(key_epoch))
    return None if data is None else decode_active_key(data)


def decode_active_key(data: bytes) -> ActiveKey:
    """Decode the state value under `state_keys.joint_key`."""
    active: ActiveKey = decode_cached(ActiveKey, data, limits.STATE_VALUE_BYTES_MAX)
    return active


def newest_epoch(state: StateView) -> int:
    """Return the epoch of the newest active key, or 0 if there is none yet."""
    return decode_epoch(state.get(state_keys.NEWEST_KEY))


def decode_epoch(data: bytes | None) -> int:
    """Decode the state value under `state_keys.NEWEST_KEY`."""
    return 0 if data is None else decode(int, data, 9)


def newest_key(state: StateView) -> ActiveKey | None:
    """Return the threshold key that writers should encrypt to, or None if there is none yet."""
    return active_key(newest_epoch(state), state)


def active_keys(state: StateView) -> list[ActiveKey]:
    """Return all active threshold keys, each with its current share holders."""
    found = (active_key(epoch, state) for epoch in range(1, newest_epoch(state) + 1))
    return [active for active in found if active is not None]


def next_key(state: StateView, time_ms: int) -> CeremonyId:
    """Return the id of the DKG ceremony that will create the next threshold key, whether or not it has started."""
    return _next(newest_epoch(state) + 1, 0, state, time_ms)


def next_sharing(active: ActiveKey, state: StateView, time_ms: int) -> CeremonyId:
    """Return the id of the ceremony that will next reshare this threshold key, whether or not it has started."""
    return _next(active.key.key_epoch, active.key.share_epoch + 1, state, time_ms)


def running(state: StateView, time_ms: int) -> Ceremony | None:
    """Return the ceremony in progress for a new key or for resharing the newest key, or None."""
    active = newest_key(state)
    identifiers = [next_key(state, time_ms)] + ([] if active is None else [next_sharing(active, state, time_ms)])
    newest = (ceremony_of(identifier, state) for identifier in identifiers)
    found = (ceremony.at(time_ms) for ceremony in newest if ceremony is not None)
    return next((ceremony for ceremony in found if ceremony.id in identifiers), None)


def _next(key_epoch: int, share_epoch: int, state: StateView, time_ms: int) -> CeremonyId:
    identifier = CeremonyId(key_epoch, share_epoch, 0)
    last = ceremony_of(identifier, state)
    if last is None:
        return identifier
    has_failed = last.at(time_ms).phase == Phase.FAILED
    return CeremonyId(key_epoch, share_epoch, last.id.attempt + has_failed)


CONTRACTS: Contracts = {
    LtsInit: init,
    LtsDeal: deal,
    LtsComplaint: complain,
    LtsJustify: justify,
    LtsActivate: activate,
}

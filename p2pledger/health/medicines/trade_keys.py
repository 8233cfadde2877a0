"""Anonymous keys with which a member trades medicines without revealing which member it is.

Who buys from whom is confidential, so a member trades with keys that it generates itself. It opens an account for such
a key with a ring signature (`threshold.ring`), which proves only that *one of* up to sixteen members signed. A member
can open a limited number of keys in each period. A majority of the members can stop a key that was misused.

The keys do not hide when a key acts or with what quantities. The node that receives a transaction also sees the network
address that it came from.
"""

from functools import lru_cache
from typing import Annotated

from msgspec import Meta

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.ring import KEYS_MAX, RingSignature, check_ring, ring_sign
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, ChainId
from p2pledger.state.view import StateView

PERIOD_MS = 30 * 24 * 3600 * 1000
KEYS_PER_PERIOD = 256
"""The most anonymous trade keys that one member can open in a period of thirty days.

That is enough for one key per trading partner, or for one key a day at each of eight sites.
"""
DISPENSERS = frozenset({"pharmacy", "hospital"})


class TradeKeyTerms(Record, frozen=True):
    """The statement about a new anonymous trade key that its owner signs with a ring signature."""

    members: Annotated[tuple[Bytes16, ...], Meta(min_length=2, max_length=KEYS_MAX)]
    """The ids of the ring's members in ascending order. One of them owns the key."""
    may_dispense: bool
    """Whether the key may dispense, in which case all members of the ring must be pharmacies or hospitals."""
    period: U64
    """The current or previous period. Periods last thirty days and are counted from 1970."""
    number: Annotated[int, Meta(ge=0, lt=KEYS_PER_PERIOD)]
    """The trade key's index among the keys that its owner opens in this period."""


class TradeKeyOpen(Record, frozen=True, tag=70):
    """The operation that opens an account for the sender's key, authorised by a ring signature."""

    terms: TradeKeyTerms
    proof: RingSignature


class TradeKeyStop(Record, frozen=True, tag=71):
    """The operation by which a majority of the members stops a key that was misused."""

    key: AccountKey


class TradeKeyOpened(Record, frozen=True, tag=70):
    """The event that an account was opened for an anonymous medicine trade key."""

    key: AccountKey
    may_dispense: bool


class TradeKeyStopped(Record, frozen=True, tag=71):
    """The event that the members have stopped a key. Its goods can still be recalled, and stay with it until a member
    takes them over (`holders.TradeKeyTakeOver`).
    """

    key: AccountKey


class TradeKey(Record, frozen=True):
    """The state value of an anonymous key with which some member trades medicines."""

    may_dispense: bool
    is_stopped: bool = False


def trade_key_of(account: bytes, state: StateView) -> TradeKey | None:
    """Return the trade key of an account, or None if the account is not a trade key."""
    data = state.get(state_keys.trade_key(account))
    return None if data is None else decode(TradeKey, data, 8)


def may_trade(account: AccountKey, state: StateView) -> bool:
    """Return whether an account is an active member's own key, or a trade key that has not been stopped."""
    own = trade_key_of(account, state)
    if own is not None:
        return not own.is_stopped
    organisation = directory.organisation_by_key(account, state)
    return organisation is not None and organisation.is_active


def may_dispense(account: AccountKey, state: StateView) -> bool:
    """Return whether an account belongs to a member that is a pharmacy or hospital."""
    own = trade_key_of(account, state)
    if own is not None:
        return own.may_dispense and not own.is_stopped
    organisation = directory.organisation_by_key(account, state)
    return organisation is not None and organisation.is_active and organisation.kind in DISPENSERS


# Contracts


def sign_terms(
    member: SigningKey,
    accounts: tuple[AccountKey, ...],
    terms: TradeKeyTerms,
    chain: ChainId,
    key: AccountKey,
    random: Random,
) -> TradeKeyOpen:
    """Return the ring-signed operation that opens an account for the anonymous trade key `key`.

    `accounts` are the account keys of the organisations in `terms.members`. Raises InvalidInput.
    """
    return TradeKeyOpen(terms, ring_sign(member, accounts, *_signed(terms, chain, key), random))


def _signed(terms: TradeKeyTerms, chain: ChainId, key: AccountKey) -> tuple[bytes, bytes]:
    """Return the ring signature's context, in which each member can sign only once, and its message."""
    return encode((chain, terms.period, terms.number)), encode((key, terms))


@lru_cache(256)
def _holds(proof: RingSignature, accounts: tuple[AccountKey, ...], context: bytes, message: bytes) -> bool:
    """Verify a ring signature. The result is cached, because a node verifies on admission and again on execution."""
    try:
        check_ring(proof, accounts, context, message)
    except InvalidInput, ProofError:
        return False
    return True


def open_key(operation: TradeKeyOpen, call: Call, state: StateView) -> Outcome:
    """Open an account for a trade key.

    Refused: E_DUP if the key is known, or its owner has already used the number in this period; E_EXPIRED or E_NOT_YET
    for another period; E_FORMAT if the members are not in ascending order; E_ROLE if one of them is unknown, is
    suspended, or may not dispense; E_POP if none of them has signed.
    """
    directory.require_fresh_key(call.author, state)
    terms, period = operation.terms, call.time_ms // PERIOD_MS
    if not period - 1 <= terms.period <= period:
        raise Refused(Code.E_NOT_YET if terms.period > period else Code.E_EXPIRED)
    if tuple(sorted(set(terms.members))) != terms.members:
        raise Refused(Code.E_FORMAT)
    accounts = tuple(_account(member, terms.may_dispense, state) for member in terms.members)
    tag = state_keys.trade_tag(operation.proof.tag)
    if state.get(tag) is not None:
        raise Refused(Code.E_DUP)
    if not _holds(operation.proof, accounts, *_signed(terms, call.chain, call.author)):
        raise Refused(Code.E_POP)
    return Outcome(
        {state_keys.trade_key(call.author): encode(TradeKey(terms.may_dispense)), tag: b""},
        [encode(TradeKeyOpened(call.author, terms.may_dispense))],
    )


def _account(member: bytes, must_dispense: bool, state: StateView) -> AccountKey:
    organisation = directory.organisation_of(member, state)
    if organisation is None or not organisation.is_active:
        raise Refused(Code.E_ROLE)
    if must_dispense and organisation.kind not in DISPENSERS:
        raise Refused(Code.E_ROLE)
    return organisation.account


def stop_key(operation: TradeKeyStop, call: Call, state: StateView) -> Outcome:
    """Stop a trade key. Refused: E_ROLE without a majority; E_NOT_FOUND; E_STATE if it is already stopped."""
    directory.require_majority(call, state)
    own = trade_key_of(operation.key, state)
    if own is None:
        raise Refused(Code.E_NOT_FOUND)
    if own.is_stopped:
        raise Refused(Code.E_STATE)
    stopped = TradeKey(own.may_dispense, is_stopped=True)
    return Outcome({state_keys.trade_key(operation.key): encode(stopped)}, [encode(TradeKeyStopped(operation.key))])


CONTRACTS: Contracts = {
    TradeKeyOpen: open_key,
    TradeKeyStop: stop_key,
}

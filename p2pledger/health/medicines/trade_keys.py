"""Keys under which a member trades, and others do not learn which member it is (F-63).

Who buys from whom is a secret of both. So a member acts on medicines with keys of its own making. It opens an account
for one with the signature of *one of* up to sixteen members (`threshold.ring`), and so many a period; a key that was
misused is stopped by most members, and the next one is opened by its owner among fewer of them.

What it does not hide: when a key acts, with how much, and to a node through whose port it comes, from which address.
"""

from functools import lru_cache
from typing import Annotated

from msgspec import Meta

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, ChainId
from p2pledger.state.view import StateView
from p2pledger.threshold.group import Random
from p2pledger.threshold.ring import KEYS_MAX, RingSignature, check_ring, ring_sign

PERIOD_MS = 30 * 24 * 3600 * 1000
KEYS_PER_PERIOD = 256
"""Of one member: one for each partner, or one a day for eight sites."""
DISPENSERS = frozenset({"pharmacy", "hospital"})


class TradeKeyTerms(Record, frozen=True):
    """What one of some members says of its new key."""

    members: Annotated[tuple[Bytes16, ...], Meta(min_length=2, max_length=KEYS_MAX)]
    """Ascending; one of them it is."""
    may_dispense: bool
    """Then all of them are pharmacies and hospitals."""
    period: U64
    """Thirty days each, counted from 1970: this one or the one before."""
    number: Annotated[int, Meta(ge=0, lt=KEYS_PER_PERIOD)]
    """Which of a member's keys it is in this period."""


class TradeKeyOpen(Record, frozen=True, tag=70):
    """Open an account for the sender's key: by one of some members."""

    terms: TradeKeyTerms
    proof: RingSignature


class TradeKeyStop(Record, frozen=True, tag=71):
    """End a key that was misused: by most members."""

    key: AccountKey


class TradeKeyOpened(Record, frozen=True, tag=70):
    """A key for trading has an account."""

    key: AccountKey
    may_dispense: bool


class TradeKeyStopped(Record, frozen=True, tag=71):
    """The members have stopped a key; what it holds stays where it is until somebody recalls it."""

    key: AccountKey


class TradeKey(Record, frozen=True):
    """What the chain knows of its owner."""

    may_dispense: bool
    is_stopped: bool = False


def trade_key_of(account: bytes, state: StateView) -> TradeKey | None:
    """None for every other account."""
    data = state.get(state_keys.trade_key(account))
    return None if data is None else decode(TradeKey, data, 8)


def may_trade(account: AccountKey, state: StateView) -> bool:
    """Whether this is an active member's own key, or one for trading that was not stopped."""
    own = trade_key_of(account, state)
    if own is not None:
        return not own.is_stopped
    organisation = directory.organisation_by_key(account, state)
    return organisation is not None and organisation.is_active


def may_dispense(account: AccountKey, state: StateView) -> bool:
    """Whether it belongs to a pharmacy or a hospital that is a member."""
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
    """The operation that `key` sends; `accounts` are those of `terms.members`. Raises InvalidInput."""
    return TradeKeyOpen(terms, ring_sign(member, accounts, *_signed(terms, chain, key), random))


def _signed(terms: TradeKeyTerms, chain: ChainId, key: AccountKey) -> tuple[bytes, bytes]:
    """The context, in which a member signs once, and the message."""
    return encode((chain, terms.period, terms.number)), encode((key, terms))


@lru_cache(256)
def _holds(proof: RingSignature, accounts: tuple[AccountKey, ...], context: bytes, message: bytes) -> bool:
    """Remembered: a node asks before it takes a transaction, and again when it executes it."""
    try:
        check_ring(proof, accounts, context, message)
    except (InvalidInput, ProofError):
        return False
    return True


def open_key(operation: TradeKeyOpen, call: Call, state: StateView) -> Outcome:
    """Let a key trade.

    Refused: E_DUP for a key that is known, or a number that its member has used in this period; E_EXPIRED, E_NOT_YET
    (another period); E_FORMAT (order); E_ROLE where one of the members is none, is suspended, or may not dispense;
    E_POP where none of them has signed.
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
    """End a key. Refused: E_ROLE without a majority, E_NOT_FOUND, E_STATE where it is stopped."""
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

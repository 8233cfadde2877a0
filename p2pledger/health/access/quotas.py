"""Limit refusals per key and window of block time, so that one key cannot fill blocks and access logs.

A refusal is a denied access or a failed transaction. A key that has used up its quota is turned away, before anything
is written, until the next window. The quota is per person, so nobody else is affected, and authorised readers can still
break the glass. Organisations have no quota, because they are publicly accountable for what they send.
"""

from p2pledger.execution.contract import Call, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import Record, decode_cached, encode
from p2pledger.primitives.ids import U64, AccountKey
from p2pledger.state.view import StateView, Writes


class Refusals(Record, frozen=True):
    """The number of denied accesses and failed transactions counted against a key in one window of block time."""

    window: U64
    count: U64


def refusals_of(author: AccountKey, time_ms: int, state: StateView) -> Refusals:
    """Return a key's count of denied accesses and failed transactions in the window that contains this block time."""
    return _refusals_in(parameters.of(state).refusals_window(time_ms), author, state)


def _refusals_in(window: int, author: AccountKey, state: StateView) -> Refusals:
    data = state.get(state_keys.refusals(author))
    stored = None if data is None else decode_cached(Refusals, data, 32)
    return stored if stored is not None and stored.window == window else Refusals(window, 0)


def is_used_up(author: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether this key has reached its limit of refusals for the current window of block time.

    The result is False for a key that was never refused, because the limit is at least 1.
    """
    if state.get(state_keys.refusals(author)) is None:
        return False
    chain = parameters.of(state)
    return _refusals_in(chain.refusals_window(time_ms), author, state).count >= chain.refusals_max


def counted(author: AccountKey, time_ms: int, state: StateView) -> Writes:
    """Return the writes that count one more refusal against a person's key."""
    if directory.identity_by_key(author, state) is None:
        return {}
    before = refusals_of(author, time_ms, state)
    return {state_keys.refusals(author): encode(Refusals(before.window, before.count + 1))}


def rotate_key_with_count(operation: directory.KeyRotate, call: Call, state: StateView) -> Outcome:
    """Execute `KeyRotate` in protocol version 4, where the new key takes over the old key's count of refusals."""
    outcome, count = directory.rotate_key(operation, call, state), state.get(state_keys.refusals(call.author))
    if count is None:
        return outcome
    return Outcome({**outcome.writes, state_keys.refusals(operation.key): count}, outcome.events)

"""Prepare requests for key shares: group records into requests, and find out which validators hold the shares.

Capsules for a threshold key and for a one-time secret differ only in who holds the shares. `holders_of` looks that up
in proven state, and the remaining steps are the same for both (see `threshold/key_release.py`).
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

from p2pledger.client.fresh import Stale, fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.threshold_keys import deposit_table
from p2pledger.health import state_keys
from p2pledger.health.key_release.policy import RecordOpening
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.threshold.key_release import KeyRelease
from p2pledger.health.threshold.long_term import LongTerm
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH, read_capsule
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.ids import Height
from p2pledger.records.manifest import SealedRecord

Proven: TypeAlias = Callable[[bytes], Awaitable[tuple[Height, bytes | None]]]
"""A function that returns (checkpoint height, value) for a state key."""
PORTION_BYTES_MAX = limits.CLIENT_FRAME_BYTES_MAX // 2
"""The most bytes of record proofs and capsules in one request for key shares.

The rest of the network frame is needed for the list of all records that the access covers.
"""


def opening_of(sealed: SealedRecord) -> RecordOpening:
    """Return the parts of a record that validators need to see: its proof and its capsule."""
    return RecordOpening(sealed.ref.batch_id, sealed.proof, sealed.key_epoch, sealed.capsule)


def secret_of(opening: RecordOpening) -> tuple[int, int]:
    """Identify the shared secret that protects a record's key, as (key epoch, deposit table number).

    The table number is 0 for a threshold key. Records with equal results can go into one request for key shares. Raises
    Rejected(E_CAPSULE) if the capsule of a one-time secret is malformed.
    """
    if opening.key_epoch != ONE_TIME_EPOCH:
        return opening.key_epoch, 0
    try:
        return ONE_TIME_EPOCH, read_capsule(opening.capsule).table
    except InvalidInput as error:
        ref = RecordRef(opening.batch_id, opening.proof.leaf.index)
        raise Rejected(Code.E_CAPSULE, f"record {ref}: invalid one-time capsule, {error}") from error


def portions(openings: Sequence[RecordOpening]) -> Iterator[tuple[int, ...]]:
    """Split the requested records into groups that each fit in one request for key shares, and return their indices.

    All records of a group are protected by the same threshold key or deposit table. Raises Rejected(E_CAPSULE) like
    `secret_of`.
    """
    by_secret: dict[tuple[int, int], list[int]] = {}
    for place, opening in enumerate(openings):
        by_secret.setdefault(secret_of(opening), []).append(place)
    for _, alike in sorted(by_secret.items()):
        portion: list[int] = []
        room = PORTION_BYTES_MAX
        for place in alike:
            size = len(encode(openings[place]))
            if portion and (size > room or len(portion) == limits.RELEASE_RECORDS_MAX):
                yield tuple(portion)
                portion, room = [], PORTION_BYTES_MAX
            portion.append(place)
            room -= size
        yield tuple(portion)


@dataclass(frozen=True, slots=True)
class Holders:
    """The validators that hold the shares of one threshold key, or of the one-time secrets for one deposit table."""

    release: KeyRelease
    validators: Sequence[bytes]
    """The validators in share order: the validator at index i holds share i + 1."""
    sharing: tuple[int, int]
    """(key epoch, share epoch) for a threshold key, or (0, table number) for one-time secrets."""

    def index_of(self, validator: bytes) -> int | None:
        """Return the number of a validator's share, or None if it has none."""
        return self.validators.index(validator) + 1 if validator in self.validators else None


async def holders_of(ledger: LedgerClient, secret: tuple[int, int]) -> Holders:
    """Return the validators that hold the shares of a secret, as identified by `secret_of`.

    For a threshold key, the result is cached. If a validator replies with shares from a newer resharing, call
    `newest_holders_of`. Raises Unavailable if no checkpoint proves the secret yet, and the errors of
    `LedgerClient.state`.
    """
    return await _holders(ledger, secret, ledger.cached_state)


async def newest_holders_of(ledger: LedgerClient, secret: tuple[int, int]) -> Holders:
    """Return the validators that hold the shares of a secret at the last checkpoint, bypassing the cache.

    Raises like `holders_of`.
    """
    return await _holders(ledger, secret, ledger.state)


async def fresh_holders_of(ledger: LedgerClient, secret: tuple[int, int]) -> Holders:
    """Like `newest_holders_of`, but wait a little for a checkpoint if the key was reshared after the last."""
    try:
        return await _holders(ledger, secret, partial(fresh_state, ledger))
    except Stale:  # One node that hangs can use up the wait, although the checkpoint has come.
        return await newest_holders_of(ledger, secret)


async def _holders(ledger: LedgerClient, secret: tuple[int, int], proven: Proven) -> Holders:
    key_epoch, number = secret
    if key_epoch == ONE_TIME_EPOCH:
        table = await deposit_table(ledger, number)
        return Holders(table.release, table.holders, (ONE_TIME_EPOCH, table.number))
    active = await _active_key(key_epoch, proven)
    key = active.key
    return Holders(LongTerm(key), active.holders, (key.key_epoch, key.share_epoch))


async def _active_key(key_epoch: int, proven: Proven) -> ActiveKey:
    height, data = await proven(state_keys.joint_key(key_epoch))
    if data is None:
        raise Unavailable(
            f"checkpoint {height} has no threshold key of epoch {key_epoch} yet; ask again after the next one"
        )
    return threshold_key_contracts.decode_active_key(data)

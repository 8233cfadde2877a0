"""Decide whether this validator may release its share of a patient's old decryption keys after a key recovery.

As with records, each validator decides alone, from its own final state. The recovery must be final, its key must still
be the patient's key, and the capsule must be the one registered with the guardians. The share is encrypted only to the
new encryption key that the guardians approved. Guardians themselves receive nothing, and no validator releases anything
until the delay has passed without a veto.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.consent import proxies
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.key_release import policy
from p2pledger.health.key_release.policy import ReleaseClock, ReleaseEntry, ReleaseRequest
from p2pledger.health.threshold import key_release
from p2pledger.health.threshold.capsule import CAPSULE_BYTES_MAX, Label
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, ChainId
from p2pledger.state.view import StateView

_NO_BATCH = bytes(16)


class RecoveryOpening(Record, frozen=True):
    """The capsule that protects a patient's old decryption keys."""

    capsule: Annotated[bytes, Meta(max_length=CAPSULE_BYTES_MAX)]
    key_epoch: U64


class RecoverRequest(Record, frozen=True, tag=2):
    """A patient's request for key shares after a recovery, sent to each validator."""

    access_id: Bytes16
    """The id of the key recovery, which takes the place of an access id."""
    openings: Annotated[tuple[RecoveryOpening, ...], Meta(min_length=1, max_length=1)]


ShareRequest: TypeAlias = ReleaseRequest | RecoverRequest
"""Every kind of request for which a validator may release shares."""


def recovery_label(pid: bytes, custodian: bytes, chain: ChainId, key_epoch: int) -> Label:
    """Return the `Label` that binds a recovery capsule to its patient.

    The capsule's writer, the validators and the new wallet all derive it this way.
    """
    return Label("recovery", chain, Bytes16(custodian), Bytes16(pid), _NO_BATCH, 0, key_epoch)


def may_recover(
    state: StateView, chain: ChainId, request: RecoverRequest, now: ReleaseClock
) -> Code | tuple[ReleaseEntry, ...]:
    """Return the single release entry for this request, or a refusal code.

    - E_STALE: this node is behind.
    - E_NOT_FOUND: there is no such recovery or threshold key.
    - E_STATE: the recovery is not final, or its key is no longer the patient's.
    - E_DECEASED: the patient has died.
    - E_FROZEN: the guardians have reported the new key as stolen too.
    - E_CAPSULE: this is not the capsule registered with the guardians, or none was registered.
    """
    if now.is_stale:
        return Code.E_STALE
    recovery = guardian_state.recovery_of(request.access_id, state)
    if recovery is None:
        return Code.E_NOT_FOUND
    patient = directory.identity_of(recovery.pid, state)
    if recovery.progress != "final" or patient is None or patient.key != recovery.key:
        return Code.E_STATE
    if proxies.is_deceased(recovery.pid, state):
        return Code.E_DECEASED
    if guardian_state.is_frozen(recovery.pid, now.block_ms, state):
        return Code.E_FROZEN
    (opening,) = request.openings
    capsule = sha256(opening.capsule)
    if capsule != recovery.terms.capsule or opening.key_epoch != recovery.terms.key_epoch:
        return Code.E_CAPSULE
    if threshold_key_contracts.active_key(opening.key_epoch, state) is None:
        return Code.E_NOT_FOUND
    label = recovery_label(recovery.pid, patient.organisation, chain, opening.key_epoch)
    return (ReleaseEntry(key_release.AccessContext(request.access_id, recovery.box), label, capsule),)


def may_share(
    state: StateView, chain: ChainId, request: ShareRequest, now: ReleaseClock
) -> Code | tuple[ReleaseEntry, ...]:
    """Decide a request for key shares, whether it is for records or for a recovered patient's old keys.

    Return the release entries to store, or the code that refuses the whole request.
    """
    if isinstance(request, RecoverRequest):
        return may_recover(state, chain, request, now)
    return policy.may_release(state, chain, request, now)


def capsules_of(request: ShareRequest) -> tuple[bytes, ...]:
    """Return the capsules for which a request asks for key shares, in order."""
    return tuple(opening.capsule for opening in request.openings)


def requester_of(request: ShareRequest, state: StateView) -> AccountKey | None:
    """Return the only key that may send this request for key shares.

    Return None if this node does not know the access or the recovery yet.
    """
    if isinstance(request, RecoverRequest):
        recovery = guardian_state.recovery_of(request.access_id, state)
        return None if recovery is None else recovery.key
    decided = access_contracts.access_of(request.access_id, state)
    return None if decided is None else decided.author


def subject_of(access_id: bytes, state: StateView) -> Bytes16 | None:
    """Return the patient of the final recovery with this id, or None. Release reports are filed under that patient."""
    recovery = guardian_state.recovery_of(access_id, state)
    return None if recovery is None or recovery.progress != "final" else recovery.pid


__getattr__ = names_of(__name__)

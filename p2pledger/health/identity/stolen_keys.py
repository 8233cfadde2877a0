"""The contracts that revoke a staff member's stolen key at once, and later install a new one.

Between the two steps nobody can act as this person. The employer's signature is not enough for the second step: another
organisation must witness that the person was present. Otherwise a thief with the employer's account key could
impersonate any of its staff and read what patients have shared with them. The new key must sign too, and the chain
keeps both keys with the heights between which they were valid. Nobody can revoke a patient's key in this way.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import KeyOwner, KeyPeriod
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32
from p2pledger.state.view import StateView


class KeyRevoke(Record, frozen=True, tag=8):
    """Revoke a staff member's stolen key, with effect from this block.

    Sent by the employer. Refused with E_ROLE (the sender is not the employer), E_NOT_FOUND or E_STATE (`key` is not the
    identity's current key).
    """

    did: Bytes16
    key: AccountKey
    """The stolen key. Naming it ensures that a revocation which arrives after a rotation spares the new key."""


class IdentityRekey(Record, frozen=True, tag=9):
    """Give a staff member a new key in place of a revoked one.

    Sent by the new key, and cosigned by the employer and by a second organisation as a witness.

    Refused with E_NOT_FOUND, E_ROLE (not sent by the new key, or not cosigned by the employer), E_COSIGNERS (no
    witness), E_STATE (the current key is not revoked), E_SUSPENDED or E_DUP (the new key has been used before).
    """

    did: Bytes16
    key: AccountKey
    box: Bytes32


class KeyRevoked(Record, frozen=True, tag=8):
    """An employer revoked a stolen key. Its owner has no key until given a new one."""

    did: Bytes16
    key: AccountKey


class IdentityRekeyed(Record, frozen=True, tag=9):
    """An identity has a new key in place of a revoked one."""

    did: Bytes16
    old: AccountKey
    new: AccountKey


def revoke_key(operation: KeyRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `KeyRevoke`; see that class for the refusal codes."""
    identity = directory.require_employer(operation.did, call, state)
    if identity.key != operation.key or identity.revoked is not None:
        raise Refused(Code.E_STATE)
    revoked = replace(identity, revoked=call.height)
    period = directory.key_period(identity.did, identity.periods, state)
    assert period is not None, "every key of an identity has its period"
    return Outcome(
        writes={
            state_keys.identity(identity.did): encode(revoked),
            state_keys.key_owner(identity.key): encode(KeyOwner("identity", identity.did, call.height)),
            state_keys.key_period(identity.did, identity.periods): encode(replace(period, retired=call.height)),
        },
        events=[encode(KeyRevoked(identity.did, identity.key))],
    )


def rekey(operation: IdentityRekey, call: Call, state: StateView) -> Outcome:
    """Execute `IdentityRekey`; see that class for the refusal codes."""
    identity = directory.identity_of(operation.did, state)
    if identity is None:
        raise Refused(Code.E_NOT_FOUND)
    if operation.key != call.author or not has_employer(operation, call, state):
        raise Refused(Code.E_ROLE)
    if not _has_witness(identity.organisation, call, state):
        raise Refused(Code.E_COSIGNERS)
    if identity.revoked is None:
        raise Refused(Code.E_STATE)
    if identity.is_suspended:
        raise Refused(Code.E_SUSPENDED)
    if directory.key_owner(operation.key, state) is not None:
        raise Refused(Code.E_DUP)
    number = identity.periods + 1
    renewed = replace(identity, key=operation.key, box=operation.box, revoked=None, periods=number)
    return Outcome(
        writes={
            state_keys.identity(identity.did): encode(renewed),
            state_keys.key_owner(operation.key): encode(KeyOwner("identity", identity.did)),
            state_keys.key_period(identity.did, number): encode(KeyPeriod(operation.key, operation.box, call.height)),
        },
        events=[encode(IdentityRekeyed(identity.did, identity.key, operation.key))],
    )


def has_employer(operation: IdentityRekey, call: Call, state: StateView) -> bool:
    """Return whether the identity's employer has cosigned. A patient has no employer."""
    identity = directory.identity_of(operation.did, state)
    if identity is None or identity.kind == "patient":
        return False
    return directory.has_signed(identity.organisation, call, state)


def _has_witness(employer: bytes, call: Call, state: StateView) -> bool:
    """Return whether another active organisation has cosigned, so that no single key can take over an identity."""
    others = (member for member in directory.organisations(state) if member.id != employer)
    return any(member.is_active and member.account in call.cosigners for member in others)


CONTRACTS: Contracts = {
    KeyRevoke: revoke_key,
    IdentityRekey: rekey,
}

"""The directory of organisations, identities and their keys, with the authorisation checks that other contracts use."""

from collections.abc import Iterator
from typing import Literal

from msgspec.structs import replace

from p2pledger.chain.genesis import OrganisationKind, PublicName, VerifiedGenesis
from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import guardian_state
from p2pledger.health.vocabulary import Count, IdentityKind
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode, state_decoder
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Height
from p2pledger.state.memory import remembered, remembered_if_frequent
from p2pledger.state.view import StateView


class OrganisationRegister(Record, frozen=True, tag=1):
    """Admit an organisation to the consortium.

    Sent by an active organisation. A majority of the active organisations (the sender counts) and the new account must
    sign.

    Refused with E_ROLE (no majority, or the new account has not signed) or E_DUP (the id, name or key is taken).
    """

    organisation: Bytes16
    name: PublicName
    kind: OrganisationKind
    account: AccountKey
    box: Bytes32
    """The organisation's X25519 encryption key."""


class IdentityRegister(Record, frozen=True, tag=2):
    """Register a new identity.

    Sent by the identity's own key and cosigned by its organisation.

    Refused with E_ROLE (not sent by `key`, or not cosigned by the organisation) or E_DUP (the did or key is taken).
    From protocol version 4 on, the id of an organisation, or of one that is proposed, counts as taken too.
    """

    did: Bytes16
    """For a patient, this is the pid. A wallet registers a separate identity and key at each custodian."""
    kind: IdentityKind
    key: AccountKey
    box: Bytes32
    """The X25519 key to which documents for this identity are encrypted."""
    organisation: Bytes16
    """The custodian of a patient, or the employer of any other identity."""
    attestation_commit: Bytes32
    """Commitment to the organisation's record of the identity check."""


class KeyRotate(Record, frozen=True, tag=3):
    """Replace an identity's signing and encryption keys. The old signing key is invalid from this block on.

    Sent by the current key and cosigned by the new one.

    Refused with E_NOT_FOUND (no such identity), E_NOT_OWNER (not sent by its current key), E_SUSPENDED, E_FROZEN
    (guardians have frozen the key), E_COSIGNERS (the new key has not signed) or E_DUP (the new key has been used
    before).
    """

    did: Bytes16
    key: AccountKey
    box: Bytes32


class IdentitySuspend(Record, frozen=True, tag=4):
    """Suspend a staff member, who then cannot send transactions or read records.

    Sent by the employer. Refused with E_ROLE (the sender is not the employer), E_NOT_FOUND or E_STATE (already
    suspended).
    """

    did: Bytes16


class IdentityResume(Record, frozen=True, tag=5):
    """Lift a staff member's suspension.

    Sent by the employer. Refused with E_ROLE (the sender is not the employer), E_NOT_FOUND or E_STATE (not suspended).
    """

    did: Bytes16


class OrganisationRegistered(Record, frozen=True, tag=1):
    """An organisation was admitted."""

    organisation: Bytes16


class IdentityRegistered(Record, frozen=True, tag=2):
    """An identity was registered."""

    did: Bytes16
    kind: IdentityKind
    organisation: Bytes16


class KeyRotated(Record, frozen=True, tag=3):
    """An identity replaced its key. The old key is no longer valid."""

    did: Bytes16
    old: AccountKey
    new: AccountKey


class IdentitySuspended(Record, frozen=True, tag=4):
    """An identity was suspended."""

    did: Bytes16


class IdentityResumed(Record, frozen=True, tag=5):
    """An identity's suspension was lifted."""

    did: Bytes16


class Organisation(Record, frozen=True):
    """A member of the consortium."""

    id: Bytes16
    name: PublicName
    kind: OrganisationKind
    account: AccountKey
    box: Bytes32
    is_active: bool
    periods: Count = 1
    """The number of keys that the organisation has had, including its current one; see `KeyPeriod`."""


class KeyOwner(Record, frozen=True):
    """The owner of a key. A key is never reassigned, even after it is retired."""

    kind: Literal["organisation", "identity"]
    id: Bytes16
    retired: Height | None = None
    """The height from which the key is no longer valid."""


class KeyPeriod(Record, frozen=True):
    """One key in the history of an identity or organisation, with the heights between which it was valid."""

    key: AccountKey
    box: Bytes32
    since: Height
    """The height from which the key is valid; 0 for a founder's first key."""
    retired: Height | None = None
    """The height at which the key was rotated or revoked."""


class Identity(Record, frozen=True):
    """A patient at one custodian, or a staff member, device or service of an organisation."""

    did: Bytes16
    kind: IdentityKind
    key: AccountKey
    box: Bytes32
    organisation: Bytes16
    attestation_commit: Bytes32
    is_suspended: bool
    registered: Height
    periods: Count = 1
    """The number of keys that the identity has had, including its current one; see `KeyPeriod`."""
    revoked: Height | None = None
    """The height at which the identity's key was revoked. The identity has no valid key until it gets a new one."""


def founding_writes(founding: VerifiedGenesis) -> dict[bytes, bytes | None]:
    """Return the writes for the founding organisations and their accounts, numbered from 1 in genesis order."""
    writes: dict[bytes, bytes | None] = {}
    cards = founding.genesis.cards
    for number, card in enumerate(cards, start=1):
        organisation = Organisation(card.organisation, card.name, card.kind, card.account, card.box, True)
        writes |= organisation_writes(organisation, Height(0))
        writes[ledger_keys.account(card.account)] = encode(number)
    writes[ledger_keys.NEXT_ACCOUNT] = encode(len(cards) + 1)
    return writes


def organisation_writes(organisation: Organisation, since: Height) -> dict[bytes, bytes | None]:
    """Return the writes that add an organisation to the directory, with its key valid from `since`."""
    return {
        state_keys.organisation(organisation.id): encode(organisation),
        state_keys.organisation_name(organisation.name): organisation.id,
        state_keys.key_owner(organisation.account): encode(KeyOwner("organisation", organisation.id)),
        state_keys.key_period(organisation.id, 1): encode(KeyPeriod(organisation.account, organisation.box, since)),
    }


# Queries


@remembered
def organisation_of(identifier: bytes, state: StateView) -> Organisation | None:
    """Return the organisation with this id, or None."""
    data = state.get(state_keys.organisation(identifier))
    return None if data is None else decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX)


def organisations(state: StateView) -> Iterator[Organisation]:
    """Yield all organisations, sorted by id."""
    for _, data in state.scan(state_keys.ORGANISATION):
        yield decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX)


_stored_owner, _stored_identity = state_decoder(KeyOwner), state_decoder(Identity)


def key_owner(account: AccountKey, state: StateView) -> KeyOwner | None:
    """Return the current or former owner of a key, or None."""
    data = state.get(state_keys.key_owner(account))
    return None if data is None else _stored_owner(data)


def decode_identity(data: bytes | None) -> Identity | None:
    """Decode the value of an identity's state key, as a node has sent it. Raises InvalidInput."""
    return None if data is None else decode(Identity, data, limits.STATE_VALUE_BYTES_MAX)


def identity_of(did: bytes, state: StateView) -> Identity | None:
    """Return the identity with this did, or None."""
    data = state.get(state_keys.identity(did))
    return None if data is None else _stored_identity(data)


def key_period(identifier: bytes, number: int, state: StateView) -> KeyPeriod | None:
    """Return key `number`, counted from 1, in the history of an identity or organisation, or None."""
    data = state.get(state_keys.key_period(identifier, number))
    return None if data is None else decode(KeyPeriod, data, limits.STATE_VALUE_BYTES_MAX)


@remembered_if_frequent
def identity_by_key(account: AccountKey, state: StateView) -> Identity | None:
    """Return the identity whose current key this is, or None."""
    owner = key_owner(account, state)
    if owner is None or owner.kind != "identity" or owner.retired is not None:
        return None
    return identity_of(owner.id, state)


@remembered_if_frequent
def organisation_by_key(account: AccountKey, state: StateView) -> Organisation | None:
    """Return the organisation whose current account key this is, or None."""
    owner = key_owner(account, state)
    if owner is None or owner.kind != "organisation" or owner.retired is not None:
        return None
    organisation = organisation_of(owner.id, state)
    assert organisation is not None, "a key's organisation was registered with it"
    # An identity with the same id can have overwritten the organisation's key history, so that a change of keys did not
    # mark the old one as retired. Such a key keeps working until protocol version 4, which sets CONSENT_RULE.
    if organisation.account != account and state.get(state_keys.CONSENT_RULE) is not None:
        return None
    return organisation


def may_act(account: AccountKey, state: StateView) -> bool:
    """Return whether this key belongs to an active organisation, or to an identity that is not suspended."""
    organisation = organisation_by_key(account, state)
    if organisation is not None:
        return organisation.is_active
    identity = identity_by_key(account, state)
    return identity is not None and not is_stopped(identity, state)


def is_stopped(identity: Identity, state: StateView) -> bool:
    """Return whether an identity or its employer is suspended. Suspending a custodian does not affect patients."""
    if identity.is_suspended or identity.kind == "patient":
        return identity.is_suspended
    organisation = organisation_of(identity.organisation, state)
    assert organisation is not None, "an identity's organisation was registered before it"
    return not organisation.is_active


# Authorisation checks


def require_owner(pid: bytes, call: Call, state: StateView) -> None:
    """Check that the sender's key is the patient's current key.

    Raises Refused with E_NOT_FOUND, E_NOT_OWNER or E_SUSPENDED.
    """
    patient = identity_of(pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if patient.key != call.author:
        raise Refused(Code.E_NOT_OWNER)
    if patient.is_suspended:
        raise Refused(Code.E_SUSPENDED)


def require_organisation(call: Call, state: StateView) -> Organisation:
    """Return the active organisation that sent the call. Raises Refused(E_ROLE) if there is none."""
    organisation = organisation_by_key(call.author, state)
    if organisation is None or not organisation.is_active:
        raise Refused(Code.E_ROLE)
    return organisation


def require_majority(call: Call, state: StateView) -> None:
    """Check that an active organisation sent the call, and that a majority of the active organisations signed it.

    Raises Refused(E_ROLE).
    """
    require_organisation(call, state)
    signers = {call.author, *call.cosigners}
    active = [member for member in organisations(state) if member.is_active]
    in_favour = [member for member in active if member.account in signers]
    if 2 * len(in_favour) <= len(active):
        raise Refused(Code.E_ROLE)


def require_employer(did: bytes, call: Call, state: StateView) -> Identity:
    """Return the identity, after checking that the calling organisation employs it.

    A custodian is not the employer of its patients. Raises Refused(E_ROLE, E_NOT_FOUND).
    """
    organisation = require_organisation(call, state)
    identity = identity_of(did, state)
    if identity is None:
        raise Refused(Code.E_NOT_FOUND)
    if identity.organisation != organisation.id or identity.kind == "patient":
        raise Refused(Code.E_ROLE)
    return identity


def require_fresh_key(key: AccountKey, state: StateView) -> None:
    """Check that a key has never been used. Raises Refused(E_DUP)."""
    if key_owner(key, state) is not None or ledger_keys.account_number(key, state) is not None:
        raise Refused(Code.E_DUP)


def has_sponsor(operation: IdentityRegister, call: Call, state: StateView) -> bool:
    """Return whether the identity's organisation has cosigned its registration."""
    return has_signed(operation.organisation, call, state)


def has_signed(identifier: bytes, call: Call, state: StateView) -> bool:
    """Return whether this organisation is active and has cosigned the call."""
    organisation = organisation_of(identifier, state)
    return organisation is not None and organisation.is_active and organisation.account in call.cosigners


# Contracts


def register_organisation(operation: OrganisationRegister, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationRegister`; see that class for the refusal codes."""
    require_majority(call, state)
    if operation.account not in {call.author, *call.cosigners}:
        raise Refused(Code.E_ROLE)
    require_fresh_key(operation.account, state)
    taken = (state_keys.organisation(operation.organisation), state_keys.organisation_name(operation.name))
    if any(state.get(key) is not None for key in taken):
        raise Refused(Code.E_DUP)
    admitted = Organisation(
        operation.organisation, operation.name, operation.kind, operation.account, operation.box, True
    )
    return Outcome(
        writes=organisation_writes(admitted, call.height) | ledger_keys.open_account(operation.account, state),
        events=[encode(OrganisationRegistered(admitted.id))],
    )


def register_identity(operation: IdentityRegister, call: Call, state: StateView) -> Outcome:
    """Execute `IdentityRegister`; see that class for the refusal codes."""
    if operation.key != call.author or not has_sponsor(operation, call, state):
        raise Refused(Code.E_ROLE)
    if identity_of(operation.did, state) is not None or key_owner(operation.key, state) is not None:
        raise Refused(Code.E_DUP)
    identity = Identity(
        operation.did,
        operation.kind,
        operation.key,
        operation.box,
        operation.organisation,
        operation.attestation_commit,
        False,
        call.height,
    )
    return Outcome(
        writes=_put_identity(identity)
        | {
            state_keys.key_owner(operation.key): encode(KeyOwner("identity", operation.did)),
            state_keys.key_period(operation.did, 1): encode(KeyPeriod(operation.key, operation.box, call.height)),
        },
        events=[encode(IdentityRegistered(operation.did, operation.kind, operation.organisation))],
    )


def rotate_key(operation: KeyRotate, call: Call, state: StateView) -> Outcome:
    """Execute `KeyRotate`; see that class for the refusal codes."""
    identity = identity_of(operation.did, state)
    if identity is None:
        raise Refused(Code.E_NOT_FOUND)
    if identity.key != call.author or identity.revoked is not None:
        raise Refused(Code.E_NOT_OWNER)
    if is_stopped(identity, state):
        raise Refused(Code.E_SUSPENDED)
    guardian_state.require_not_frozen(identity.did, call.time_ms, state)
    if operation.key not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
    require_fresh_key(operation.key, state)
    return Outcome(
        writes=replaced_keys(identity, operation.key, operation.box, call, state),
        events=[encode(KeyRotated(identity.did, identity.key, operation.key))],
    )


def replaced_keys(
    identity: Identity, key: AccountKey, box: Bytes32, call: Call, state: StateView
) -> dict[bytes, bytes | None]:
    """Return the writes that give an identity new keys and retire its old key at this block."""
    period = key_period(identity.did, identity.periods, state)
    assert period is not None, "every key of an identity has its period"
    number = identity.periods + 1
    rotated = replace(identity, key=key, box=box, periods=number)
    has_account = ledger_keys.account_number(key, state) is not None
    return (
        _put_identity(rotated)
        | {
            state_keys.key_owner(identity.key): encode(KeyOwner("identity", identity.did, call.height)),
            state_keys.key_owner(key): encode(KeyOwner("identity", identity.did)),
            state_keys.key_period(identity.did, identity.periods): encode(replace(period, retired=call.height)),
            state_keys.key_period(identity.did, number): encode(KeyPeriod(key, box, call.height)),
        }
        | ({} if has_account else ledger_keys.open_account(key, state))
    )


def suspend(operation: IdentitySuspend, call: Call, state: StateView) -> Outcome:
    """Execute `IdentitySuspend`; see that class for the refusal codes."""
    identity = require_employer(operation.did, call, state)
    if identity.is_suspended:
        raise Refused(Code.E_STATE)
    return Outcome(_put_identity(replace(identity, is_suspended=True)), [encode(IdentitySuspended(identity.did))])


def resume(operation: IdentityResume, call: Call, state: StateView) -> Outcome:
    """Execute `IdentityResume`; see that class for the refusal codes."""
    identity = require_employer(operation.did, call, state)
    if not identity.is_suspended:
        raise Refused(Code.E_STATE)
    return Outcome(_put_identity(replace(identity, is_suspended=False)), [encode(IdentityResumed(identity.did))])


def _put_identity(identity: Identity) -> dict[bytes, bytes | None]:
    return {state_keys.identity(identity.did): encode(identity)}


CONTRACTS: Contracts = {
    OrganisationRegister: register_organisation,
    IdentityRegister: register_identity,
    KeyRotate: rotate_key,
    IdentitySuspend: suspend,
    IdentityResume: resume,
}

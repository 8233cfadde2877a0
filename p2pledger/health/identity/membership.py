"""The contracts that suspend an organisation, resume it, and replace its keys, for example after a theft.

A majority is counted over all the other organisations, including suspended ones, and needs at least two of them. So no
single key can suspend anybody, suspending one member does not make it easier to suspend the next, and the members who
suspended an organisation are always enough to resume it.

Votes on adding or removing validators are counted in `execution/governance.py`.
"""

from msgspec.structs import replace

from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import KeyOwner, KeyPeriod, Organisation
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32
from p2pledger.state.view import StateView


class OrganisationSuspend(Record, frozen=True, tag=12):
    """Suspend an organisation and all of its staff.

    Must be signed by a majority of the other organisations, and by at least two. Refused with E_ROLE (no such
    majority), E_NOT_FOUND or E_STATE (already suspended).
    """

    organisation: Bytes16


class OrganisationResume(Record, frozen=True, tag=13):
    """Lift an organisation's suspension.

    Must be signed by a majority of the other organisations, and by at least two. Refused with E_ROLE (no such
    majority), E_NOT_FOUND or E_STATE (not suspended).
    """

    organisation: Bytes16


class OrganisationKeyRotate(Record, frozen=True, tag=14):
    """Replace the sending organisation's account key and encryption key.

    Sent by the old account and cosigned by the new one. Refused with E_ROLE (the sender is not an active organisation),
    E_COSIGNERS (the new account has not signed) or E_DUP (the new key has been used before).
    """

    account: AccountKey
    box: Bytes32


class OrganisationRekey(Record, frozen=True, tag=15):
    """Give a suspended organisation new keys, without needing its old ones.

    Must be signed by a majority of the other organisations (at least two) and by the new account. Refused with E_ROLE
    (no such majority), E_NOT_FOUND, E_STATE (not suspended), E_COSIGNERS (the new account has not signed) or E_DUP (the
    new key has been used before).
    """

    organisation: Bytes16
    account: AccountKey
    box: Bytes32


class OrganisationSuspended(Record, frozen=True, tag=12):
    """An organisation and its staff were suspended."""

    organisation: Bytes16


class OrganisationResumed(Record, frozen=True, tag=13):
    """An organisation's suspension was lifted."""

    organisation: Bytes16


class OrganisationKeyChanged(Record, frozen=True, tag=14):
    """An organisation has a new account key. The old key is no longer valid."""

    organisation: Bytes16
    old: AccountKey
    new: AccountKey


OTHERS_MIN = 2
"""The fewest other organisations that must sign to suspend, resume or rekey an organisation.

One stolen key must not be enough, even in a consortium of two.
"""


def suspend(operation: OrganisationSuspend, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationSuspend`; see that class for the refusal codes."""
    organisation = _decided_by_others(operation.organisation, call, state)
    if not organisation.is_active:
        raise Refused(Code.E_STATE)
    stopped = replace(organisation, is_active=False)
    return Outcome(_put(stopped), [encode(OrganisationSuspended(organisation.id))])


def resume(operation: OrganisationResume, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationResume`; see that class for the refusal codes."""
    organisation = _decided_by_others(operation.organisation, call, state)
    if organisation.is_active:
        raise Refused(Code.E_STATE)
    active = replace(organisation, is_active=True)
    return Outcome(_put(active), [encode(OrganisationResumed(organisation.id))])


def rotate_key(operation: OrganisationKeyRotate, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationKeyRotate`; see that class for the refusal codes."""
    organisation = directory.require_organisation(call, state)
    return _with_keys(organisation, operation.account, operation.box, call, state)


def rekey(operation: OrganisationRekey, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationRekey`; see that class for the refusal codes."""
    organisation = _decided_by_others(operation.organisation, call, state)
    if organisation.is_active:  # It must be suspended first, so that everybody notices.
        raise Refused(Code.E_STATE)
    return _with_keys(organisation, operation.account, operation.box, call, state)


def _decided_by_others(identifier: bytes, call: Call, state: StateView) -> Organisation:
    """Return the organisation, after checking that more than half of the others have signed.

    Suspended organisations count towards the total, but their signatures do not count.
    """
    directory.require_organisation(call, state)
    organisation = directory.organisation_of(identifier, state)
    if organisation is None:
        raise Refused(Code.E_NOT_FOUND)
    signers = {call.author, *call.cosigners}
    others = [member for member in directory.organisations(state) if member.id != identifier]
    in_favour = [member for member in others if member.is_active and member.account in signers]
    if len(in_favour) < OTHERS_MIN or 2 * len(in_favour) <= len(others):
        raise Refused(Code.E_ROLE)
    return organisation


def _with_keys(organisation: Organisation, account: AccountKey, box: Bytes32, call: Call, state: StateView) -> Outcome:
    if account not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
    directory.require_fresh_key(account, state)
    old = directory.key_period(organisation.id, organisation.periods, state)
    assert old is not None, "every key of an organisation has its period"
    renewed = replace(organisation, account=account, box=box, periods=organisation.periods + 1)
    return Outcome(
        writes=_put(renewed)
        | {
            state_keys.key_owner(old.key): encode(KeyOwner("organisation", organisation.id, call.height)),
            state_keys.key_owner(account): encode(KeyOwner("organisation", organisation.id)),
            state_keys.key_period(organisation.id, organisation.periods): encode(replace(old, retired=call.height)),
            state_keys.key_period(organisation.id, renewed.periods): encode(KeyPeriod(account, box, call.height)),
        }
        | ledger_keys.open_account(account, state),
        events=[encode(OrganisationKeyChanged(organisation.id, old.key, account))],
    )


def _put(organisation: Organisation) -> dict[bytes, bytes | None]:
    return {state_keys.organisation(organisation.id): encode(organisation)}


CONTRACTS: Contracts = {
    OrganisationSuspend: suspend,
    OrganisationResume: resume,
    OrganisationKeyRotate: rotate_key,
    OrganisationRekey: rekey,
}

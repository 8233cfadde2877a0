"""Credentials: the roles and groups that an organisation assigns to its staff."""

from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.health.vocabulary import Handle, Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16, Bytes32, Height, Millis
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


class Group(Record, frozen=True):
    """Membership in a group that consents can name."""

    handle: Handle
    is_break_glass: bool
    """Whether its members may break the glass."""


class CredentialIssue(Record, frozen=True, tag=6):
    """Give a staff member a role for a period, optionally with group memberships.

    Sent by the person's employer.

    Refused with E_ROLE (the sender is not the employer), E_NOT_FOUND (no such identity), E_CREDENTIAL (the period is
    empty) or E_DUP (the person already has a credential for this role that has not ended).
    """

    subject: Bytes16
    """The did of the staff member."""
    role: Role
    licence_commit: Bytes32
    """Commitment to the person's professional licence."""
    valid_from_ms: Millis
    valid_to_ms: Millis
    """End of the validity period, exclusive, in block time."""
    groups: Annotated[tuple[Group, ...], Meta(max_length=16)] = ()


class CredentialRevoke(Record, frozen=True, tag=7):
    """Revoke a staff member's role, with effect from this block.

    Sent by the person's employer. Refused with E_ROLE (the sender is not the employer), E_NOT_FOUND (no such identity
    or credential) or E_STATE (already revoked).
    """

    subject: Bytes16
    role: Role


class CredentialIssued(Record, frozen=True, tag=6):
    """A staff member was given a role."""

    subject: Bytes16
    organisation: Bytes16
    role: Role


class CredentialRevoked(Record, frozen=True, tag=7):
    """A staff member's role was revoked."""

    subject: Bytes16
    organisation: Bytes16
    role: Role


class Credential(Record, frozen=True):
    """The state value of a credential: one role of one staff member."""

    subject: Bytes16
    organisation: Bytes16
    role: Role
    licence_commit: Bytes32
    valid_from_ms: Millis
    valid_to_ms: Millis
    groups: tuple[Group, ...]
    revoked: Height | None = None

    def is_valid(self, time_ms: int) -> bool:
        """Return whether the credential is unrevoked and this block time is in its period (end exclusive)."""
        return self.revoked is None and self.valid_from_ms <= time_ms < self.valid_to_ms


@remembered
def credentials_of(did: bytes, state: StateView) -> tuple[Credential, ...]:
    """Return all credentials of an identity, including ended ones."""
    scan = state.scan(state_keys.credentials(did))
    return tuple(decode(Credential, data, limits.STATE_VALUE_BYTES_MAX) for _, data in scan)


def issue(operation: CredentialIssue, call: Call, state: StateView) -> Outcome:
    """Execute `CredentialIssue`; see that class for the refusal codes."""
    subject = directory.require_employer(operation.subject, call, state)
    if operation.valid_to_ms <= operation.valid_from_ms:
        raise Refused(Code.E_CREDENTIAL)
    before = _credential(operation.subject, operation.role, state)
    if before is not None and before.revoked is None and call.time_ms < before.valid_to_ms:
        raise Refused(Code.E_DUP)
    credential = Credential(
        operation.subject,
        subject.organisation,
        operation.role,
        operation.licence_commit,
        operation.valid_from_ms,
        operation.valid_to_ms,
        operation.groups,
    )
    return Outcome(
        writes={state_keys.credential(operation.subject, operation.role): encode(credential)},
        events=[encode(CredentialIssued(operation.subject, subject.organisation, operation.role))],
    )


def revoke(operation: CredentialRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `CredentialRevoke`; see that class for the refusal codes."""
    subject = directory.require_employer(operation.subject, call, state)
    credential = _credential(operation.subject, operation.role, state)
    if credential is None:
        raise Refused(Code.E_NOT_FOUND)
    if credential.revoked is not None:
        raise Refused(Code.E_STATE)
    ended = replace(credential, revoked=call.height)
    return Outcome(
        writes={state_keys.credential(operation.subject, operation.role): encode(ended)},
        events=[encode(CredentialRevoked(operation.subject, subject.organisation, operation.role))],
    )


def _credential(did: bytes, role: Role, state: StateView) -> Credential | None:
    data = state.get(state_keys.credential(did, role))
    return None if data is None else decode(Credential, data, limits.STATE_VALUE_BYTES_MAX)


CONTRACTS: Contracts = {CredentialIssue: issue, CredentialRevoke: revoke}

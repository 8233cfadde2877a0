"""What an organisation's people may act as, and in which groups (F-21)."""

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
    """An organisation says what one of its people may act as."""

    subject: Bytes16
    role: Role
    licence_commit: Bytes32
    valid_from_ms: Millis
    valid_to_ms: Millis
    """The first instant at which it is no longer valid."""
    groups: Annotated[tuple[Group, ...], Meta(max_length=16)] = ()


class CredentialRevoke(Record, frozen=True, tag=7):
    """An organisation takes a role back, from this block on."""

    subject: Bytes16
    role: Role


class CredentialIssued(Record, frozen=True, tag=6):
    """An identity has a role."""

    subject: Bytes16
    organisation: Bytes16
    role: Role


class CredentialRevoked(Record, frozen=True, tag=7):
    """An identity has a role no longer."""

    subject: Bytes16
    organisation: Bytes16
    role: Role


class Credential(Record, frozen=True):
    """What somebody may act as."""

    subject: Bytes16
    organisation: Bytes16
    role: Role
    licence_commit: Bytes32
    valid_from_ms: Millis
    valid_to_ms: Millis
    groups: tuple[Group, ...]
    revoked: Height | None = None

    def is_valid(self, time_ms: int) -> bool:
        """Whether it holds at this block time; the last instant is out, as with consents."""
        return self.revoked is None and self.valid_from_ms <= time_ms < self.valid_to_ms


@remembered
def credentials_of(did: bytes, state: StateView) -> tuple[Credential, ...]:
    """All credentials of an identity, ended ones too."""
    scan = state.scan(state_keys.credentials(did))
    return tuple(decode(Credential, data, limits.STATE_VALUE_BYTES_MAX) for _, data in scan)


def issue(operation: CredentialIssue, call: Call, state: StateView) -> Outcome:
    """Say what one of one's people may act as (F-21). Refused: E_ROLE, E_NOT_FOUND, E_CREDENTIAL, E_DUP."""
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
    """Take a role back from this block on. Refused: E_ROLE, E_NOT_FOUND, E_STATE."""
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

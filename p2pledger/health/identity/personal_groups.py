"""Personal groups, which tie together all identities of one staff member.

Each browser of a person, and their key at the gateways, is a separate identity. The employer puts the same personal
group into the credentials of all of them, so that a consent or a block can name the person instead of a device.

A personal group's handle starts with a hash of the employer's id. From protocol version 3 on, no other organisation can
issue a credential with such a handle.
"""

from collections.abc import Iterable

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.state.view import StateView

_PREFIX_BYTES = 8


def personal_handle(employer: bytes, pseudonym: bytes) -> Handle:
    """Return the handle of a personal group. The employer derives `pseudonym` from the person's account name."""
    return (_prefix(employer) + pseudonym)[:16]


def personal_among(handles: Iterable[Handle], employer: bytes) -> tuple[Handle, ...]:
    """Return those group handles that are personal groups of this employer, sorted and without repeats."""
    prefix = _prefix(employer)
    return tuple(sorted({handle for handle in handles if handle.startswith(prefix)}))


def _prefix(employer: bytes) -> bytes:
    return tagged_hash(Domain.PERSONAL_GROUP, employer)[:_PREFIX_BYTES]


def issue(operation: CredentialIssue, call: Call, state: StateView) -> Outcome:
    """Execute `CredentialIssue`, unless it contains a personal group of another organisation (E_ROLE)."""
    employer = directory.require_organisation(call, state).id
    handles = [group.handle for group in operation.groups]
    others = (member.id for member in directory.organisations(state) if member.id != employer)
    if handles and any(personal_among(handles, other) for other in others):
        raise Refused(Code.E_ROLE)
    return credentials.issue(operation, call, state)


CONTRACTS: Contracts = {CredentialIssue: issue}

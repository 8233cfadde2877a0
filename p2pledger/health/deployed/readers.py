"""Whom an organisation lets read the rows and events of deployed contracts, so that no application needs its own key.

A member can read everything, and may pass that on to its own staff and services, but never to patients or to another
member's staff. Nodes apply the grants when they answer clients; no contract depends on them.
"""

from typing import Literal, TypeAlias

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health.deployed import calls, catalogue, keys
from p2pledger.health.deployed.catalogue import Name
from p2pledger.health.identity import directory
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode_cached, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.view import StateView

GRANTS_MAX = 1_024
"""The most grants of one organisation, which must fit in a state value. One grant can cover a whole role."""
ADVICE = (
    "this key may not read this contract. An organisation lets its services and staff read with "
    "'p2pledger contract readers grant'; anybody else can read only the rows whose key begins with their own id"
)

StaffKind = Literal["practitioner", "researcher", "auditor", "device", "service"]


class OneReader(Record, frozen=True, tag=1):
    """One of the organisation's identities."""

    did: Bytes16


class ReaderGroup(Record, frozen=True, tag=2):
    """The organisation's identities of a kind, those with a valid credential for a role, or those with both."""

    kind: StaffKind | None
    role: Role | None


Readers: TypeAlias = OneReader | ReaderGroup


class ContractReadersSet(Record, frozen=True, tag=115):
    """Let some of the sender's own staff or services read a contract's rows and events, or withdraw such a grant.

    Sent by an active organisation. Grants add up, and a withdrawal names one of them exactly.

    Refused with:
    - E_ROLE: the sender is not an active organisation, or the identity is a patient or another organisation's.
    - E_FORMAT: the group names neither a kind nor a role.
    - E_NOT_FOUND: there is no such identity or contract, or no such grant to withdraw.
    - E_DUP: the grant exists already.
    - E_QUOTA: the organisation has too many grants.
    """

    readers: Readers
    contract: Name | None
    """None stands for all contracts, including future ones, but not for policies and templates."""
    may_read: bool


class ContractReadersChanged(Record, frozen=True, tag=115):
    """An organisation has made or withdrawn a grant to read contracts."""

    organisation: Bytes16
    readers: Readers
    contract: Name | None
    may_read: bool


class ReaderGrant(Record, frozen=True):
    """Who may read which contract. None stands for all but policies and templates, whose rows are about patients."""

    readers: Readers
    contract: Name | None


DEFAULT_GRANT = ReaderGrant(ReaderGroup("service", "claims"), None)
"""The grant that an organisation has until it withdraws it, and the only one before protocol version 4.

It needs no operation, so it is narrow: the organisation must have registered a service and given it the role `claims`.
"""
_GRANTS: Shape[tuple[ReaderGrant, ...]] = Shape(tuple[ReaderGrant, ...])


def decode_grants(data: bytes | None) -> tuple[ReaderGrant, ...]:
    """Decode the state value at `keys.readers`."""
    return (DEFAULT_GRANT,) if data is None else decode_cached(_GRANTS, data, limits.STATE_VALUE_BYTES_MAX)


def set_readers(operation: ContractReadersSet, call: Call, state: StateView) -> Outcome:
    """Execute `ContractReadersSet`; see that class for the refusal codes."""
    organisation = directory.require_organisation(call, state)
    key, grant = keys.readers(organisation.id), ReaderGrant(operation.readers, operation.contract)
    grants = list(decode_grants(state.get(key)))
    if operation.may_read:
        _check_new(grant, grants, organisation.id, state)
        grants.append(grant)
    elif grant in grants:
        grants.remove(grant)
    else:
        raise Refused(Code.E_NOT_FOUND)
    event = ContractReadersChanged(organisation.id, operation.readers, operation.contract, operation.may_read)
    return Outcome({key: encode(grants)}, [encode(event)])


def _check_new(grant: ReaderGrant, grants: list[ReaderGrant], organisation: bytes, state: StateView) -> None:
    if isinstance(grant.readers, OneReader):
        identity = directory.identity_of(grant.readers.did, state)
        if identity is None:
            raise Refused(Code.E_NOT_FOUND)
        if identity.kind == "patient" or identity.organisation != organisation:
            raise Refused(Code.E_ROLE)
    elif grant.readers == ReaderGroup(None, None):
        raise Refused(Code.E_FORMAT)
    if grant.contract is not None and catalogue.deployment_of(grant.contract, state) is None:
        raise Refused(Code.E_NOT_FOUND)
    if grant in grants:
        raise Refused(Code.E_DUP)
    if len(grants) >= GRANTS_MAX:
        raise Refused(Code.E_QUOTA)


def may_read(account: AccountKey, contract: str | None, time_ms: int, state: StateView) -> bool:
    """Tell whether a grant lets this key read a contract or, for None, all contracts. Suspension stops a reader."""
    person = directory.identity_by_key(account, state)
    if person is None or person.kind == "patient" or directory.is_stopped(person, state):
        return False
    roles = calls.roles_of(person.did, time_ms, state)
    grants = decode_grants(state.get(keys.readers(person.organisation)))
    granted = {one.contract for one in grants if _includes(one.readers, person, roles)}
    if contract in granted:
        return True
    deployment = None if contract is None else catalogue.deployment_of(contract, state)
    return None in granted and deployment is not None and deployment.use == "contract"


def may_read_key(account: AccountKey, key: bytes, time_ms: int, state: StateView) -> bool:
    """Tell whether a state key belongs to a contract that a grant lets this account read."""
    contract = keys.contract_of(key)
    return contract is not None and may_read(account, contract, time_ms, state)


def _includes(readers: Readers, person: directory.Identity, roles: tuple[str, ...]) -> bool:
    if isinstance(readers, OneReader):
        return readers.did == person.did
    return readers.kind in (None, person.kind) and readers.role in (None, *roles)


CONTRACTS: Contracts = {ContractReadersSet: set_readers}

"""Say who a reader is by the chain's own rule, with the changes that the hospital has queued laid over the state."""

from typing import NamedTuple, cast

from msgspec import structs

from p2pledger.health import state_keys
from p2pledger.health.access.contracts import reader_of
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import Identity, KeyOwner
from p2pledger.primitives.codec import Value, encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Height, Millis
from p2pledger.records.wire.judge_wire import ListedReader
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

_BLANK = bytes(32)


class QueuedReader(Value, frozen=True):
    """An entry in the staff list that the chain may not have yet."""

    organisation: bytes
    did: bytes
    account: AccountKey
    listed: ListedReader

    def writes(self, time_ms: int, state: StateView) -> Writes:
        """Return what the hospital's transactions have yet to change. They never lift a suspension by hand."""
        did, listed, writes = self.did, self.listed, dict[bytes, bytes | None]()
        identity = directory.identity_of(did, state)
        if identity is None:
            new = Identity(did, "practitioner", self.account, _BLANK, self.organisation, _BLANK, False, Height(0))
            writes[state_keys.identity(did)] = encode(new)
            writes[state_keys.key_owner(self.account)] = encode(KeyOwner("identity", did))
        elif identity.is_suspended and listed.is_returning and listed.did == did:
            writes[state_keys.identity(did)] = encode(structs.replace(identity, is_suspended=False))
        held = {one.role: one.groups for one in credentials.credentials_of(did, state) if one.is_valid(time_ms)}
        if listed.earlier_role is not None and listed.earlier_role in held:
            writes[state_keys.credential(did, listed.earlier_role)] = None
        if held.get(listed.role) != listed.groups:
            period = Millis(0), listed.until_ms or Millis(FOREVER_MS)
            issued = Credential(did, self.organisation, listed.role, _BLANK, *period, listed.groups)
            writes[state_keys.credential(did, listed.role)] = encode(issued)
        return writes


class Applicant(Value, frozen=True):
    """Who signs an access request."""

    account: AccountKey
    reader: Reader | None
    """None unless this is a member of staff."""
    colleague: AccountKey | None = None
    queued: QueuedReader | None = None
    identity: Identity | None = None
    """A proxy's identity. A member's copy lacks it if the proxy is another member's patient."""


def with_identity(identity: Identity | None, state: StateView) -> StateView:
    """Return the state with the rows of an identity that it lacks."""
    if identity is None or directory.identity_of(identity.did, state) is not None:
        return state
    changed, owner = Overlay(state), KeyOwner("identity", identity.did)
    changed.apply(
        {state_keys.identity(identity.did): encode(identity), state_keys.key_owner(identity.key): encode(owner)}
    )
    return changed


def with_queued(queued: QueuedReader | None, time_ms: int, state: StateView) -> StateView:
    """Return the state as it will be. That is `state` itself if nothing waits for the chain."""
    if queued is None or not (writes := queued.writes(time_ms, state)):
        return state
    changed = Overlay(state)
    changed.apply(writes)
    return changed


class _Employer(NamedTuple):
    """All that `reader_of` reads of a request."""

    organisation: bytes


def reader_with_key(account: AccountKey, time_ms: int, state: StateView) -> Reader | Code:
    """Return the member of staff who has this key, or the code with which the chain denies all their requests."""
    identity = directory.identity_by_key(account, state)
    if identity is None:
        return Code.E_UNKNOWN_ACTOR
    return reader_of(cast(AccessRequest, _Employer(identity.organisation)), account, time_ms, state)

"""Follow a replaced key to its owner's current key, wherever the state names a key but means a member or a person."""

from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.memory import remembered_if_frequent
from p2pledger.state.view import StateView


@remembered_if_frequent
def current_key(key: AccountKey, state: StateView) -> AccountKey:
    """Return the newest key of the organisation or identity that has had this key. Any other key stands for itself."""
    owner = directory.key_owner(key, state)
    if owner is None:
        return key
    if owner.kind == "organisation":
        return account_of(owner.id, state)
    identity = directory.identity_of(owner.id, state)
    assert identity is not None, "a key's identity was registered with it"
    return identity.key


def account_of(identifier: bytes, state: StateView) -> AccountKey:
    """Return the current account key of an organisation that exists."""
    organisation = directory.organisation_of(identifier, state)
    assert organisation is not None, "organisations are never deleted"
    return organisation.account


def are_recognised(state: StateView) -> bool:
    """Tell a query whether the chain has protocol version 4, whose contracts let a key act for those it replaced."""
    return state.get(state_keys.CONSENT_RULE) is not None

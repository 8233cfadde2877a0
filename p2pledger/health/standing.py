"""Decide whether a sender may use an operation at all, before its contract runs (protocol version 4).

Admission turns away suspended members, their staff and retired keys, but a member's own node can skip admission. So
execution checks the same here, and no contract has to remember to. An operation that is not listed below needs an
active organisation, or an identity that is not suspended and does not work for a suspended organisation.
"""

from collections.abc import Callable, Mapping

from p2pledger.execution.contract import Duty
from p2pledger.health import state_keys
from p2pledger.health.access import leases
from p2pledger.health.consent import proxies
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, ConsentRevoke
from p2pledger.health.consent.restrictions import DefaultRestore, PermissionGrant, Restrict
from p2pledger.health.enrolment.claims import PatientClaim
from p2pledger.health.enrolment.desk_recovery import PatientReclaim
from p2pledger.health.identity import directory
from p2pledger.health.identity.guardian_state import Freeze, RecoveryFinalize, RecoveryStart, Unfreeze
from p2pledger.health.identity.stolen_keys import IdentityRekey
from p2pledger.health.medicines import contracts as medicines
from p2pledger.health.medicines import trade_keys
from p2pledger.health.policies.conditions import ConsentGrantIf
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.health.records.integrity import IntegrityAlert
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView


def require_standing(operation: Record, author: AccountKey, state: StateView) -> None:
    """Check that this key may send this kind of operation.

    Raises Refused with E_ROLE if it may only trade or may not trade, and with E_SUSPENDED if it may do neither.
    """
    if isinstance(operation, Duty) or _SENDERS.get(type(operation), directory.may_act)(author, state):
        return
    is_active = directory.may_act(author, state) or trade_keys.may_trade(author, state)
    raise Refused(Code.E_ROLE if is_active else Code.E_SUSPENDED)


def is_proxy(author: AccountKey, state: StateView) -> bool:
    """Return whether a key's owner has been appointed as a proxy, a role that the employer's suspension leaves alone.

    The contracts check the appointment's period and powers.
    """
    identity = directory.identity_by_key(author, state)
    if identity is None or identity.is_suspended:
        return False
    prefix = state_keys.proxy_for(identity.did, b"")
    for key, _ in state.scan(prefix):
        proxy = proxies.proxy_of(key.removeprefix(prefix), identity.did, state)
        assert proxy is not None, "the index lists only stored appointments"
        if proxy.ended is None:
            return True
    return False


def closes_own_lease(operation: Record, author: AccountKey, state: StateView) -> bool:
    """Return whether this closes an open lease of the sender, who is not suspended even if the employer is.

    This is for admission. Without its close, the patient's log would never fix which records a lease has shown.
    """
    identity = directory.identity_by_key(author, state)
    if not isinstance(operation, leases.LeaseClose) or identity is None or identity.is_suspended:
        return False
    lease = leases.lease_of(operation.access_id, state)
    return lease is not None and leases.is_held_by(leases.with_current_key(lease, state), author)


def _is_active_or_proxy(author: AccountKey, state: StateView) -> bool:
    return directory.may_act(author, state) or is_proxy(author, state)


def _is_any_key(author: AccountKey, state: StateView) -> bool:
    return True


def _is_person_or_active(author: AccountKey, state: StateView) -> bool:
    return directory.identity_by_key(author, state) is not None or directory.may_act(author, state)


def _is_current_key(author: AccountKey, state: StateView) -> bool:
    return (directory.identity_by_key(author, state) or directory.organisation_by_key(author, state)) is not None


_BACKED_BY_OTHERS = (
    *(directory.IdentityRegister, IdentityRekey, PatientClaim, PatientReclaim, trade_keys.TradeKeyOpen),
    *(RecoveryStart, RecoveryFinalize, Freeze, Unfreeze),
)
"""Their authority comes from a sponsor, a code, a ring or guardians. Even a key without an account may send them."""
_PERSONAL = (
    *(ConsentGrant, ConsentGrantIf, PermissionGrant, Restrict, ReaderBlock, ConsentRevoke, DefaultRestore),
    *(EraseRequest, proxies.ProxyRevoke, AccessRequest),
)
"""A proxy sends these in a personal capacity, so their contracts judge the person. A denied access is also logged."""
_SENDERS: Mapping[type[Record], Callable[[AccountKey, StateView], bool]] = {
    **dict.fromkeys(_BACKED_BY_OTHERS, _is_any_key),
    **dict.fromkeys(_PERSONAL, _is_person_or_active),
    **dict.fromkeys(medicines.CONTRACTS, trade_keys.may_trade),
    IntegrityAlert: _is_active_or_proxy,  # Whoever can still read can report an altered record.
    leases.LeaseClose: _is_current_key,  # It reports what has been shown already.
}

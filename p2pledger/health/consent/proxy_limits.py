"""Whether a proxy's powers leave out sensitive records. Such a proxy is called *limited*.

A proxy is limited by a decision of whoever appointed them, or, for a parent, by the consortium's age of confidential
care. `proxy_consents` has what follows for consents, and `proxy_contracts` the contracts. Nobody is limited before
protocol version 4.
"""

from collections.abc import Iterator
from typing import Literal

from p2pledger.health import state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.consent.proxies import Proxy
from p2pledger.health.consent.proxy_rules import rules_of
from p2pledger.health.enrolment.status import decode_status
from p2pledger.health.identity import directory
from p2pledger.primitives.codec import Record, Shape, decode
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.view import StateView, Values

Sensitive = Literal["default", "withheld", "included"]
"""Whether a proxy's powers cover sensitive records. By default they do, except for the parent of an adolescent."""
_SENSITIVE: Shape[Sensitive] = Shape(Sensitive)


class ProxyLimit(Record, frozen=True, tag=28):
    """Say whether a proxy's powers cover sensitive records. This holds until the proxy is appointed anew.

    Sent in the way that the proxy was registered: by the patient, or by the custodian and a second organisation. It
    can follow `ProxyGrant` in one transaction. For a former proxy, it still affects the consents that they signed.

    Refused with:
    - E_NOT_FOUND: there is no such proxy.
    - E_STATE: the proxy is the patient herself, who has claimed this duplicate.
    - E_NOT_OWNER, E_SUSPENDED: the patient must send it, and is not the sender or is suspended.
    - E_FROZEN: the patient must send it, and her key is frozen.
    - E_ROLE, E_COSIGNERS: two organisations must sign it, and have not.
    """

    pid: Bytes16
    proxy: Bytes16
    sensitive: Sensitive


class ProxyLimited(Record, frozen=True, tag=28):
    """It was decided whether a proxy's powers cover sensitive records."""

    pid: Bytes16
    proxy: Bytes16
    sensitive: Sensitive


def setting_of(pid: bytes, did: bytes, state: Values) -> Sensitive:
    """Return what the last `ProxyLimit` said about a proxy."""
    data = state.get(state_keys.proxy_limit(pid, did))
    return "default" if data is None else decode(_SENSITIVE, data, 16)


def is_herself(pid: bytes, did: bytes, state: Values) -> bool:
    """Return whether a proxy is the patient, who acts for a duplicate identity that she has claimed."""
    return decode_status(state.get(state_keys.patient_status(pid))).owner == did


def identities_of(pid: bytes, state: Values) -> list[bytes]:
    """Return a patient's id, and those that are merged with it."""
    return [pid, *(one.pid for one in decode_status(state.get(state_keys.patient_status(pid))).merged)]


def proxies_of_all(pid: bytes, state: StateView) -> list[Proxy]:
    """Return the proxies of a patient and of her merged identities, including ended ones."""
    return [proxy for one in identities_of(pid, state) for proxy in proxies.proxies_of(one, state)]


def limited_from_ms(proxy: Proxy, state: Values) -> int | None:
    """Return the block time from which a proxy is limited, or None if that never happens.

    Like a restriction, withholding under one of the patient's merged identities holds for all of them.
    """
    pid, did = proxy.terms.pid, proxy.terms.proxy
    if is_herself(pid, did, state):
        return None
    if any(setting_of(one, did, state) == "withheld" for one in identities_of(pid, state)):
        return 0
    age = rules_of(state).age
    if age is None or proxy.terms.kind != "parent" or setting_of(pid, did, state) == "included":
        return None
    return max(0, proxy.terms.valid_to_ms - age.before_majority_ms)


def is_limited(proxy: Proxy, time_ms: int, state: Values) -> bool:
    """Return whether a proxy's powers leave out sensitive records at this block time."""
    from_ms = limited_from_ms(proxy, state)
    return from_ms is not None and from_ms <= time_ms


def is_limited_key(pid: bytes, account: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether a key belongs to a limited proxy of this patient."""
    identity = directory.identity_by_key(account, state)
    proxy = None if identity is None else proxies.proxy_of(pid, identity.did, state)
    return proxy is not None and is_limited(proxy, time_ms, state)


def starts_ms(pid: bytes, state: StateView) -> Iterator[int]:
    """Yield the times at which a patient's proxies become limited, which no block announces."""
    return filter(None, (limited_from_ms(one, state) for one in proxies_of_all(pid, state)))

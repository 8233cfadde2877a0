"""Which proxies may have signed a consent, and which consents stay narrowed whatever becomes of those proxies.

A paper form, and a consent from before protocol version 4, says that a proxy signed it but not which one. Every proxy
whom the chain cannot rule out counts as its signer. `proxy_consents` has what follows if a signer is limited.
"""

from collections.abc import Collection, Sequence

from p2pledger.health import state_keys
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxies
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.proxies import Proxy
from p2pledger.health.consent.proxy_limits import identities_of, is_limited, proxies_of_all
from p2pledger.health.enrolment.status import status_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16
from p2pledger.state.view import StateView, Writes

SIGNED_MAX = 3_584
"""The most consents that a proxy may have signed and still be appointed anew. Their ids must fit into a state value."""


def signers_of(consent: Consent, state: StateView) -> list[Proxy]:
    """Return the proxy who signed a consent. On paper and before protocol version 4, return all who may have."""
    terms = consent.terms
    if terms.capacity == "patient":
        return []
    return [one for one in proxies_of_all(terms.pid, state) if _may_have_signed(one, consent, state)]


def has_limited_signer(consent: Consent, time_ms: int, state: StateView) -> bool:
    """Return whether a proxy who is limited at this block time may have signed a consent."""
    return any(is_limited(one, time_ms, state) for one in signers_of(consent, state))


def _may_have_signed(proxy: Proxy, consent: Consent, state: StateView) -> bool:
    """Return whether a person may have signed a proxy's consent, under this appointment or one that it has replaced."""
    terms, held = consent.terms, proxy.terms
    is_paper = terms.consent_id in status_of(terms.pid, state).paper
    if held.pid != terms.pid and not is_paper:
        return False
    known = state.get(state_keys.consent_signer(terms.pid, terms.consent_id))
    if known is not None:
        return held.proxy == known
    is_later = proxy.granted >= consent.granted
    if is_later:
        earlier = state.get(state_keys.signed_before(held.pid, held.proxy))
        if earlier is None or terms.consent_id in _ids(earlier):  # Before version 4, appointments left no trace.
            return True
    # The chain checks neither that a form's signer is registered, nor when it was signed or how long it lasts.
    is_in_period = is_paper or (not is_later and terms.valid_to_ms <= held.valid_to_ms)
    return is_in_period and "consent" in held.powers and (held.kind == "guardian") == (terms.capacity == "guardian")


def narrowed_ids(pid: bytes, state: StateView) -> Collection[bytes]:
    """Return the ids of a patient's consents that stay narrowed even if no signer is limited any more."""
    data = state.get(state_keys.narrowed(pid))
    return () if data is None else _ids(data)


def narrowing_writes(pid: bytes, ids: Sequence[bytes], state: StateView) -> Writes:
    """Return the writes that narrow these consents of a patient for good."""
    return {state_keys.narrowed(pid): encode(sorted({*narrowed_ids(pid, state), *ids}))} if ids else {}


def appointment_writes(pid: bytes, did: bytes, time_ms: int, state: StateView) -> Writes:
    """Return the writes that keep what a person may have signed, before a new appointment replaces theirs.

    The new appointment forgets their limit, so what that has narrowed is narrowed for good, under merged identities
    too. A first appointment gets an empty list, which tells it from one that was made before protocol version 4.
    """
    earlier, signed, writes = proxies.proxy_of(pid, did, state), list[bytes](), dict[bytes, bytes | None]()
    if earlier is not None:
        theirs = (one for one in proxies_of_all(pid, state) if one.terms.proxy == did)
        limited = [one for one in theirs if is_limited(one, time_ms, state)]
        for identity in identities_of(pid, state):
            signed += _signed_by([earlier], identity, state)
            if earlier in limited:
                writes |= narrowing_writes(identity, _signed_by(limited, identity, state), state)
    if len(signed) > SIGNED_MAX:
        raise Refused(Code.E_QUOTA)
    return {**writes, state_keys.signed_before(pid, did): encode(signed)}


def _signed_by(appointments: Sequence[Proxy], pid: bytes, state: StateView) -> list[bytes]:
    """Return the ids of one identity's consents that may have been signed under any of these appointments."""
    by_proxies = (one for one in consent_contracts.load_all(pid, state) if one.terms.capacity != "patient")
    return [one.terms.consent_id for one in by_proxies if any(_may_have_signed(by, one, state) for by in appointments)]


def _ids(data: bytes) -> tuple[Bytes16, ...]:
    return decode(tuple[Bytes16, ...], data, limits.STATE_VALUE_BYTES_MAX)

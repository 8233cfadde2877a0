"""What a limited proxy's consents permit, and which consents such a proxy can see.

Nobody can pass on what they may not read, so a consent opens no sensitive records while its signer is limited, whenever
it was signed, and never if it was signed under a limit. Breaking the glass opens them too, so such a consent adds
nobody to a list of those who may break it. The patient's own consents would reveal her care, so a limited proxy sees
only those of limited proxies. `signers` says who has signed a consent.

These rules are a view of the state. The chain decides by that view and nodes answer from it, so gateways and custodian
services of every release apply the rules without knowing of them.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.proxy_limits import is_limited, is_limited_key, proxies_of_all
from p2pledger.health.consent.restrictions import only_denies
from p2pledger.health.consent.signers import has_limited_signer, narrowed_ids, signers_of
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.policies.conditions import conditions_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes


def in_effect(pid: bytes, time_ms: int, state: StateView) -> StateView:
    """Return the state in which a patient's consents from limited proxies permit no sensitive records."""
    for_good = narrowed_ids(pid, state)
    if not for_good and not any(is_limited(one, time_ms, state) for one in proxies_of_all(pid, state)):
        return state
    limited, has_other_list = list[Consent](), False
    for one in consent_contracts.load_all(pid, state):
        if one.terms.consent_id in for_good or has_limited_signer(one, time_ms, state):
            limited.append(one)
        elif one.terms.btg == "named" and one.is_in_force(time_ms):
            has_other_list = True
    narrowed = map(without_labels, map(_without_emergency_readers, limited) if has_other_list else limited)
    return _with({state_keys.consent(pid, one.terms.consent_id): encode(one) for one in narrowed}, state)


def without_labels(consent: Consent) -> Consent:
    """Return a limited proxy's consent as it takes effect."""
    return consent if only_denies(consent) else replace(consent, terms=replace(consent.terms, labels=()))


def _without_emergency_readers(consent: Consent) -> Consent:
    """Drop a consent's list of those who may break the glass, because the lists of all consents add up."""
    if consent.terms.btg != "named":
        return consent
    return replace(consent, terms=replace(consent.terms, btg="policy", btg_commits=()))


def as_seen_by(account: AccountKey, pids: Iterable[bytes], time_ms: int, state: StateView) -> StateView:
    """Return the state from which a node answers this key's questions about these identities' consents."""
    for pid in pids:
        if is_limited_key(pid, account, time_ms, state):
            held = consent_contracts.load_all(pid, state)
            hidden = [one.terms.consent_id for one in held if is_confidential(one, time_ms, state)]
            keys = (key(pid, one) for one in hidden for key in (state_keys.consent, state_keys.consent_detail))
            state = _with(dict.fromkeys(keys), state)
            state = _with(_without_traces(pid, hidden, state), state)
        state = in_effect(pid, time_ms, state)  # Last, or the narrowing would betray a hidden consent.
    return state


def leaves_her_room(pid: bytes, writes: Writes, time_ms: int, state: StateView) -> bool:
    """Return whether limited proxies have at most half of a patient's room for consents after these writes.

    Ended consents count towards that room for good, so a proxy could otherwise keep her from ever consenting again,
    and count her consents by what is left.
    """
    state = _with(writes, state)
    theirs = [one for one in consent_contracts.load_all(pid, state) if not is_confidential(one, time_ms, state)]
    details = (state.get(state_keys.consent_detail(pid, one.terms.consent_id)) or b"" for one in theirs)
    size = sum(map(len, (*map(encode, theirs), *details)))
    return 2 * len(theirs) <= limits.CONSENTS_PER_PATIENT_MAX and 2 * size <= limits.CONSENT_BYTES_PER_PATIENT_MAX


def _without_traces(pid: bytes, hidden: Collection[bytes], state: StateView) -> Writes:
    """Return a patient's status and conditions without what would show that these consents exist."""
    kept = [one for one in conditions_of(pid, state).items() if one[0] not in hidden]
    writes = {state_keys.conditions(pid): encode(kept) if kept else None}
    if state.get(state_keys.patient_status(pid)) is not None:  # Every paper form is hidden, and is in her history.
        writes[state_keys.patient_status(pid)] = encode(replace(status_of(pid, state), paper=(), history=0))
    return writes


def is_confidential(consent: Consent, time_ms: int, state: StateView) -> bool:
    """Return whether a limited proxy may neither see nor undo a consent, because somebody else may have given it."""
    signers = signers_of(consent, state)
    is_paper = consent.terms.consent_id in status_of(consent.terms.pid, state).paper
    return is_paper or not signers or not all(is_limited(one, time_ms, state) for one in signers)


def _with(writes: Writes, state: StateView) -> StateView:
    view = Overlay(state)
    view.apply(writes)
    return view

"""The contracts of protocol version 4 that limit a proxy, and those that a limit or a freeze affects."""

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import blocks, granting, proxies, proxy_rules
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentGrant, ConsentRevoke
from p2pledger.health.consent.denials import could_widen
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_consents import is_confidential, leaves_her_room
from p2pledger.health.consent.proxy_limits import ProxyLimit, ProxyLimited, is_herself, is_limited_key
from p2pledger.health.consent.restrictions import DefaultRestore, PermissionGrant, Restrict
from p2pledger.health.consent.signers import appointment_writes, has_limited_signer, narrowing_writes
from p2pledger.health.enrolment import claims, decisions, paper
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.policies.conditions import ConsentGrantIf
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView


def limit(operation: ProxyLimit, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyLimit`; see that class for the refusal codes."""
    pid, did, sensitive = operation.pid, operation.proxy, operation.sensitive
    proxy = proxies.proxy_of(pid, did, state)
    if proxy is None:
        raise Refused(Code.E_NOT_FOUND)
    if is_herself(pid, did, state):
        raise Refused(Code.E_STATE)
    proxies.require_appointer(proxy, call, state)
    if proxy.is_by_patient:  # Even withholding can widen: it can put another proxy's emergency readers back in effect.
        guardian_state.require_not_frozen(pid, call.time_ms, state)
    writes = {state_keys.proxy_limit(pid, did): None if sensitive == "default" else encode(sensitive)}
    return Outcome(writes, [encode(ProxyLimited(pid, did, sensitive))])


def appoint(operation: ProxyGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyGrant`. Forget the limit of the person's earlier appointment, but not what they may have signed."""
    outcome, key = proxies.grant(operation, call, state), state_keys.proxy_limit(operation.pid, operation.proxy)
    writes = {**outcome.writes, **appointment_writes(operation.pid, operation.proxy, call.time_ms, state)}
    return Outcome(writes if state.get(key) is None else {**writes, key: None}, outcome.events)


def grant(operation: ConsentGrant | ConsentGrantIf | PermissionGrant, call: Call, state: StateView) -> Outcome:
    """Store a consent. A limited proxy cannot name sensitive labels in what it permits (E_CAPACITY)."""
    outcome = granting.CONTRACTS[type(operation)](operation, call, state)
    terms = operation if isinstance(operation, ConsentGrant) else operation.terms
    if permits_labels(terms) and is_limited_key(terms.pid, call.author, call.time_ms, state):
        raise Refused(Code.E_CAPACITY)
    for restriction in operation.sets_aside if isinstance(operation, PermissionGrant) else ():
        _require_say(terms.pid, restriction, call, state)
    return _with_signer(outcome, terms, call, state)


def permits_labels(terms: ConsentGrant) -> bool:
    """Return whether a consent names sensitive labels in what it permits."""
    if terms.base == "permit":
        return bool(terms.labels)
    return any(one.labels or terms.labels for one in terms.exceptions)


def restrict(operation: Restrict, call: Call, state: StateView) -> Outcome:
    """Execute `Restrict`, and note which proxy signed it."""
    return _with_signer(granting.restrict(operation, call, state), operation, call, state)


def block(operation: ReaderBlock, call: Call, state: StateView) -> Outcome:
    """Execute `ReaderBlock`, and note which proxy signed it."""
    return _with_signer(blocks.block(operation, call, state), operation, call, state)


def _with_signer(
    outcome: Outcome, terms: ConsentGrant | Restrict | ReaderBlock, call: Call, state: StateView
) -> Outcome:
    """Note which proxy signed a consent. Refuse a frozen one, and a limited one who would use up her room (E_QUOTA)."""
    if terms.capacity == "patient":
        return outcome
    _require_not_frozen(call, state)
    signer = directory.identity_by_key(call.author, state)
    assert signer is not None, "the plain contract has found this proxy"
    writes = {**outcome.writes, state_keys.consent_signer(terms.pid, terms.consent_id): signer.did}
    is_limited = is_limited_key(terms.pid, call.author, call.time_ms, state)
    if is_limited and not leaves_her_room(terms.pid, writes, call.time_ms, state):
        raise Refused(Code.E_QUOTA)
    return _narrowed_if_limited(Outcome(writes, outcome.events), terms, call, state)


def record_form(operation: PaperConsent, call: Call, state: StateView) -> Outcome:
    """Execute `PaperConsent`. A form that a limited proxy may have signed never opens sensitive records."""
    outcome = granting.CONTRACTS[PaperConsent](operation, call, state)
    return _narrowed_if_limited(outcome, operation.terms, call, state)


def _narrowed_if_limited(
    outcome: Outcome, terms: ConsentGrant | Restrict | ReaderBlock, call: Call, state: StateView
) -> Outcome:
    """Narrow a new consent for good if its signer is limited, so that it does not grow when the limit ends."""
    after = Overlay(state)
    after.apply(outcome.writes)
    consent = consent_contracts.load(terms.pid, terms.consent_id, after)
    assert consent is not None, "the plain contract has stored it"
    if not has_limited_signer(consent, call.time_ms, after):
        return outcome
    return Outcome({**outcome.writes, **narrowing_writes(terms.pid, [terms.consent_id], state)}, outcome.events)


def revoke(operation: ConsentRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentRevoke`, unless a limited proxy sends it for a confidential consent (E_CAPACITY).

    While the sender or the patient is frozen, a revocation that could open records is refused (E_FROZEN). That binds
    all her proxies, because a thief may have appointed one.
    """
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    if pid is None:
        raise Refused(Code.E_NOT_FOUND)
    _require_say(pid, operation.consent_id, call, state)  # First, or E_STATE would reveal that she has revoked it.
    outcome, now_ms = paper.revoke(operation, call, state), call.time_ms
    is_frozen = guardian_state.is_frozen(pid, now_ms, state) or proxies.is_frozen_key(call.author, now_ms, state)
    if is_frozen and could_widen(operation, decisions.consents_of(pid, state)):
        raise Refused(Code.E_FROZEN)
    return outcome


def restore_default(operation: DefaultRestore, call: Call, state: StateView) -> Outcome:
    """Execute `DefaultRestore`, and refuse like `revoke`."""
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    if pid is not None:
        _require_say(pid, operation.consent_id, call, state)
    outcome = granting.restore_default(operation, call, state)
    _require_not_frozen(call, state)
    return outcome


def _require_not_frozen(call: Call, state: StateView) -> None:
    """Refuse a proxy whose own key is frozen as stolen (E_FROZEN)."""
    if proxies.is_frozen_key(call.author, call.time_ms, state):
        raise Refused(Code.E_FROZEN)


def _require_say(pid: bytes, consent_id: bytes, call: Call, state: StateView) -> None:
    """Refuse a limited proxy of `pid` who would undo a confidential consent, or one of a merged identity."""
    if is_limited_key(pid, call.author, call.time_ms, state):
        consent = consent_contracts.load(pid, consent_id, state)
        if consent is None or is_confidential(consent, call.time_ms, state):
            raise Refused(Code.E_CAPACITY)


def request_erasure(operation: EraseRequest, call: Call, state: StateView) -> Outcome:
    """Execute `EraseRequest`. The chain cannot see whether it is about sensitive records, so no limited proxy may."""
    outcome = claims.request_erasure(operation, call, state)
    _require_not_frozen(call, state)
    if is_limited_key(operation.pid, call.author, call.time_ms, state):
        raise Refused(Code.E_CAPACITY)
    return outcome


CONTRACTS: Contracts = {
    ProxyLimit: limit,
    proxy_rules.ProxyRuleVote: proxy_rules.vote,
    ProxyGrant: appoint,
    ConsentGrant: grant,
    ConsentGrantIf: grant,
    PaperConsent: record_form,
    PermissionGrant: grant,
    Restrict: restrict,
    ReaderBlock: block,
    ConsentRevoke: revoke,
    DefaultRestore: restore_default,
    EraseRequest: request_erasure,
}

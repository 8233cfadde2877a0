"""The contracts of protocol version 4 that store permissions and restrictions. `restrictions` has the operations."""

from typing import get_args

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import blocks, proxies, record_versions
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import ConsentGrant, ConsentTotals, role_handle
from p2pledger.health.consent.denials import replaces_default_for_good
from p2pledger.health.consent.restrictions import (
    RESTRICTION_MARK,
    ChartPart,
    ConsentDetail,
    DefaultKept,
    DefaultRestore,
    DefaultRestored,
    NamedReader,
    PermissionDetail,
    PermissionGrant,
    Restrict,
    RestrictionDetail,
    only_denies,
)
from p2pledger.health.consent.rule import CONDITIONS_MAX
from p2pledger.health.enrolment import claims, decisions, paper
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity import guardian_state
from p2pledger.health.policies import contracts as policy_contracts
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf, conditions_of
from p2pledger.health.records import versions
from p2pledger.health.vocabulary import Handle, Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.state.view import StateView, Writes

OPENING_WRITES: Writes = {state_keys.CONSENT_RULE: b""}
"""What puts the rule of protocol version 4 into effect."""
_ROLES = frozenset(map(role_handle, get_args(Role)))


def restrict(operation: Restrict, call: Call, state: StateView) -> Outcome:
    """Execute `Restrict`; see that class for the refusal codes."""
    listed = ConsentGrant(
        consent_id=operation.consent_id,
        pid=operation.pid,
        capacity=operation.capacity,
        base="deny",
        actor_commits=(RESTRICTION_MARK,),
        purposes=operation.purposes,
        compartments=None,
        months=None,
        valid_from_ms=operation.valid_from_ms,
        valid_to_ms=operation.valid_to_ms,
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=RESTRICTION_MARK,
        evidence_commit=RESTRICTION_MARK,
    )
    stored = _store(listed, operation.condition, call, state)
    if any(map(_matches_nothing, operation.parts)):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if operation.condition is not None:
        _require_room_for_condition(operation, call, state)
    groups = [group for reader in operation.readers for group in _require_reader(reader, state)]
    parts = tuple(replace(part, records=versions.by_first(part.records, state)) for part in operation.parts)
    return _with_detail(stored, listed, RestrictionDetail(replace(operation, parts=parts), tuple(groups)))


def _matches_nothing(part: ChartPart) -> bool:
    is_backwards = part.months is not None and part.months[0] > part.months[1]
    return is_backwards or () in (part.compartments, part.labels, part.classes)


def _require_reader(reader: NamedReader, state: StateView) -> tuple[Handle, ...]:
    if reader.kind == "role" and reader.handle not in _ROLES:
        raise Refused(Code.E_UNKNOWN_ACTOR)
    return blocks.require_reader(reader.kind, reader.handle, state)


def _require_room_for_condition(operation: Restrict, call: Call, state: StateView) -> None:
    """Refuse a condition on some records only, which a gateway could not predict, and one too many."""
    if operation.parts:
        raise Refused(Code.E_FORMAT)
    others = filter(
        None, (consent_contracts.load(operation.pid, one, state) for one in conditions_of(operation.pid, state))
    )
    lasting = [one for one in others if one.revoked is None and call.time_ms < one.terms.valid_to_ms]
    if sum(map(only_denies, lasting)) >= CONDITIONS_MAX:
        raise Refused(Code.E_QUOTA)


def permit(operation: PermissionGrant, call: Call, state: StateView) -> Outcome:
    """Execute `PermissionGrant`; see that class for the refusal codes."""
    terms = operation.terms
    stored = _store(terms, operation.condition, call, state)
    if (terms.base == "permit") == bool(terms.exceptions):
        raise Refused(Code.E_FORMAT)
    identities = {terms.pid, *(merge.pid for merge in status_of(terms.pid, state).merged)}
    if any(state.get(state_keys.consent_pid(one)) not in identities for one in operation.sets_aside):
        raise Refused(Code.E_NOT_FOUND)
    return _with_detail(stored, terms, PermissionDetail(operation.sets_aside))


def _store(terms: ConsentGrant, condition: Condition | None, call: Call, state: StateView) -> Outcome:
    """Check that the sender may consent for the patient, and store the terms."""
    if claims.is_frozen_owner(terms.pid, call.author, call.time_ms, state):
        raise Refused(Code.E_FROZEN)
    until_ms = proxies.require_capacity(terms.pid, terms.capacity, call, state)
    guardian_state.require_not_frozen(terms.pid, call.time_ms, state)
    stored = consent_contracts.store(record_versions.by_first(terms, state), call, state, until_ms)
    return stored if condition is None else policy_contracts.with_condition(stored, terms, condition, state)


def _with_detail(stored: Outcome, terms: ConsentGrant, detail: ConsentDetail) -> Outcome:
    """Add a detail to the writes of a new consent, and count it towards the patient's room for consents."""
    data, count_key = encode(detail), state_keys.consent_count(terms.pid)
    totals = decode(ConsentTotals, stored.writes[count_key] or b"", 32)
    totals = replace(totals, size=totals.size + len(data))
    if len(data) > limits.STATE_VALUE_BYTES_MAX or totals.size > limits.CONSENT_BYTES_PER_PATIENT_MAX:
        raise Refused(Code.E_QUOTA)
    writes = {count_key: encode(totals), state_keys.consent_detail(terms.pid, terms.consent_id): data}
    return Outcome({**stored.writes, **writes}, stored.events)


def restore_default(operation: DefaultRestore, call: Call, state: StateView) -> Outcome:
    """Execute `DefaultRestore`; see that class for the refusal codes."""
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    consent = None if pid is None else consent_contracts.load(pid, operation.consent_id, state)
    if pid is None or consent is None:
        raise Refused(Code.E_NOT_FOUND)
    proxies.require_capacity(pid, operation.capacity, call, state)
    guardian_state.require_not_frozen(pid, call.time_ms, state)
    if claims.is_frozen_owner(pid, call.author, call.time_ms, state):
        raise Refused(Code.E_FROZEN)
    if not replaces_default_for_good(consent, decisions.consents_of(pid, state)):
        raise Refused(Code.E_STATE)
    writes = {state_keys.consent_detail(pid, operation.consent_id): encode(DefaultKept())}
    return Outcome(writes, [encode(DefaultRestored(operation.consent_id, consent.terms.pid))])


# The operations of earlier versions


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrant`. One that denies something to readers with salted names is refused (E_UNENFORCEABLE)."""
    return _checked(_store(operation, None, call, state), operation)


def grant_if(operation: ConsentGrantIf, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrantIf`, and refuse like `grant`."""
    return _checked(_store(operation.terms, operation.condition, call, state), operation.terms)


def record_form(operation: PaperConsent, call: Call, state: StateView) -> Outcome:
    """Execute `PaperConsent`, and refuse like `grant`."""
    return _checked(paper.record(operation, call, state), operation.terms)


def _checked(stored: Outcome, terms: ConsentGrant) -> Outcome:
    """Refuse a denial that its reader could evade by not showing a card, and mark a consent for all readers."""
    if terms.base == "permit":
        is_evadable = any(one.actor_commits for one in terms.exceptions)
    else:
        is_evadable = bool(terms.actor_commits) and not terms.exceptions and terms.doc_commit != blocks.BLOCK_MARK
    if is_evadable:
        raise Refused(Code.E_UNENFORCEABLE)
    return stored if terms.actor_commits else _with_detail(stored, terms, DefaultKept())


CONTRACTS: Contracts = {
    Restrict: restrict,
    PermissionGrant: permit,
    DefaultRestore: restore_default,
    ConsentGrant: grant,
    ConsentGrantIf: grant_if,
    PaperConsent: record_form,
}

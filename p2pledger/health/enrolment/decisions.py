"""Decide an access request by a patient's consents, under the rule of the chain's protocol version (docs/consents.md).

`policies/judge.py` calls `evaluate` before it asks any policy. From version 4 on, `consent/rule.py` decides everything
but breaking the glass. Version 3 adds these rules to those of `consent/evaluator.py`:

- A block, also one under a merged identity, overrides every consent and the default policy, but not breaking the glass.
- A paper consent opens records only to the custodian's own staff, unless the consortium has voted otherwise. For other
  readers it can only narrow what would be allowed without it.
- A paper objection overrides the default policy and all earlier consents, but never breaking the glass.
- An objection under a merged identity holds for this one too, until the patient grants a consent with their own key
  after both the objection and the merge. Permissions never cross from one identity to another.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.health import parameters, state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.consent import (
    blocks,
    denials,
    evaluator,
    proxies,
    proxy_consents,
    proxy_limits,
    record_versions,
    restrictions,
)
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import AccessRequest, Consent, PolicyException
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.rule import ConsentRule, decide_unrestricted
from p2pledger.health.enrolment import claims
from p2pledger.health.enrolment.policy import policy_of
from p2pledger.health.enrolment.status import PatientStatus, require_patient, status_of
from p2pledger.health.identity.directory import Identity
from p2pledger.health.policies.conditions import conditions_of, used_up
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Height
from p2pledger.state.memory import remembered_if_frequent, scan_matching
from p2pledger.state.view import StateView

FEW_CONSENTS = 4
"""Reading this many consents again is cheaper than remembering a patient's rule, with all that it depends on."""


@dataclass(frozen=True, slots=True)
class _Question:
    """A request, with its reader and the circumstances."""

    request: AccessRequest
    reader: Reader
    setting: EvaluationContext

    def about(self, pid: bytes) -> "_Question":
        """Return the same question about a merged identity."""
        return _Question(replace(self.request, pid=pid, basis=None), self.reader, self.setting)

    def decided_by(self, consents: Sequence[Consent]) -> Decision:
        """Return the evaluator's decision if the patient had only these consents."""
        meant = [record_versions.meaning(one, self.request.labels) for one in consents]
        return evaluator.decide(self.request, self.reader, meant, self.setting)

    def is_denied_by(self, consent: Consent) -> bool:
        """Return whether a consent explicitly denies any part of the request."""
        actor = evaluator.presented_actor(self.request.actor_opening, self.reader)
        meant = record_versions.meaning(consent, self.request.labels)
        return evaluator.denies(meant, self.request, actor, self.setting.time_ms)


def decide(request: AccessRequest, reader: Reader, held: PatientConsents, setting: EvaluationContext) -> Decision:
    """Decide a staff member's request. The module docstring has the rules."""
    question = _Question(request, reader, setting)
    if request.purpose == "BTG":
        return _break_glass(question, held)
    if held.enforces_restrictions:
        return ConsentRule.of(held).decide(request, reader, setting)
    for identity in (held, *(other for _, other in held.merged)):
        if block := blocks.blocking(identity.consents, reader, setting.time_ms):
            return _denial(block, identity)
    decision = _decide_alone(question, held, held.candidates)
    if decision.code != Code.OK:
        return decision
    objections = list(_objections(question, held))
    if objections:
        return _decide_over(objections, question, held)
    if decision.basis == "policy":  # The default policy applies only where no identity's consents have replaced it.
        for _, other in held.merged:
            # Nobody asks the conditions of another identity, so they count as failed.
            theirs = _decide_alone(question.about(other.pid), other, used_up(other.candidates, other.conditional))
            if theirs.code != Code.OK:
                return replace(theirs, code=Code.E_OBJECTION)
    return decision


def _decide_alone(question: _Question, held: PatientConsents, consents: Sequence[Consent]) -> Decision:
    """Decide by these consents of one identity, without regard to paper objections and merges."""
    decision = question.decided_by(consents)
    if decision.consent_id not in held.paper:
        return decision
    if decision.code == Code.OK and held.paper_only_for not in (None, question.reader.organisation):
        return question.decided_by([one for one in consents if not held.is_paper(one)])
    return replace(decision, basis="paper")


@dataclass(frozen=True, slots=True)
class _Objection:
    """An objection that covers a request."""

    denial: Decision
    since: Height
    """The height since which it has held for the patient in question."""
    is_merged: bool


def _objections(question: _Question, held: PatientConsents) -> Iterator[_Objection]:
    """Yield the patient's paper objections, and all objections of merged identities, that cover the request."""
    for consent in held.consents:
        if held.is_paper(consent) and question.is_denied_by(consent):
            yield _Objection(_denial(consent, held), consent.granted, is_merged=False)
    for height, other in held.merged:
        for consent in used_up(other.consents, other.conditional):
            if question.is_denied_by(_without_handles(consent, question.request)):
                yield _Objection(_denial(consent, other), max(height, consent.granted), is_merged=True)


def _denial(objection: Consent, held: PatientConsents) -> Decision:
    return Decision(Code.E_OBJECTION, "paper" if held.is_paper(objection) else "consent", objection.terms.consent_id)


def _without_handles(consent: Consent, request: AccessRequest) -> Consent:
    """Widen a merged identity's denials so that they do not depend on its handles.

    Handles differ between identities, so the chain cannot tell whether two of them name the same thing. A denial of
    some labels is taken to deny every sensitive record, and a denial of some records to deny all records of its months.
    """
    terms = consent.terms
    if terms.base == "permit":  # Under a denying base the exceptions permit, and those with handles simply never match.
        widened = (
            PolicyException(one.actor_commits, one.purposes, labels=one.labels and request.labels, months=one.months)
            for one in terms.exceptions
        )
        terms = replace(terms, exceptions=tuple(widened))
    unlimited = replace(terms, compartments=None, classes=None, records=(), authors=(), encounters=())
    return replace(consent, terms=unlimited)


def _decide_over(objections: Sequence[_Objection], question: _Question, held: PatientConsents) -> Decision:
    """Deny a request that objections cover, unless a consent that is newer than all of them permits it."""
    newest = max(objections, key=lambda objection: objection.since)
    eligible = held.signed if any(one.is_merged for one in objections) else held.candidates
    later = _decide_alone(question, held, [one for one in eligible if one.granted > newest.since])
    return later if later.code == Code.OK and later.consent_id is not None else newest.denial


def _break_glass(question: _Question, held: PatientConsents) -> Decision:
    """Decide an emergency request, which only consents signed with a key can forbid."""
    decision, time_ms = question.decided_by(held.signed), question.setting.time_ms
    if decision.code != Code.OK:
        return decision
    for other in held.banning_break_glass(time_ms):
        theirs = question.about(other.pid).decided_by(other.signed)
        if theirs.code != Code.OK:
            return theirs
    return decision


# Deciding from the state


def consents_of(pid: bytes, state: StateView, basis: bytes | None = None) -> PatientConsents:
    """Return what decides about a patient in this state.

    With a `basis`, leave out the consents that `ConsentRule` ignores for a request that names this one.
    """
    own, enforces = status_of(pid, state), restrictions.is_in_effect(state)
    is_limited = (own.paper or own.merged) and not policy_of(state).opens
    only_for = require_patient(pid, state).organisation if is_limited else None

    def load(member: bytes, status: PatientStatus, merged: Sequence[tuple[Height, PatientConsents]]) -> PatientConsents:
        conditional = frozenset(conditions_of(member, state))
        if basis is None:
            consents = consent_contracts.load_all(member, state)
            details = restrictions.details_of(member, state) if consents else {}
        else:
            consents = _denying_consents_and([basis, *conditional], member, state)
            details = restrictions.details_for(member, (one.terms.consent_id for one in consents), state)
        paper = frozenset(status.paper)
        return PatientConsents(member, consents, paper, only_for, merged, conditional, None, details, enforces)

    return load(pid, own, [(one.height, load(one.pid, status_of(one.pid, state), ())) for one in own.merged])


def _denying_consents_and(ids: Iterable[bytes], pid: bytes, state: StateView) -> list[Consent]:
    """Return a patient's consents that are not simple or have one of these ids, sorted by id."""
    rows = dict(scan_matching(state_keys.consents(pid), _can_deny, state))
    rows |= {key: data for one in ids if (data := state.get(key := state_keys.consent(pid, one))) is not None}
    return [consent_contracts.stored_consent(rows[key]) for key in sorted(rows)]


def _can_deny(data: bytes) -> bool:
    return not denials.is_simple(consent_contracts.stored_consent(data).terms)


def _unrestricted_consents(pid: bytes, basis: bytes | None, state: StateView) -> list[Consent] | None:
    """Return all consents of a patient who has only a few simple ones that she or a proxy signed, or else None."""
    count = consent_contracts.consent_totals_of(pid, state).count
    if count > FEW_CONSENTS:
        return None
    status = status_of(pid, state)
    if status.paper or status.merged or conditions_of(pid, state):
        return None
    only = consent_contracts.load(pid, basis, state) if basis is not None and count == 1 else None
    consents = consent_contracts.load_all(pid, state) if only is None else [only]  # A scan costs several reads.
    for consent in consents:
        if not denials.is_simple(consent.terms):
            return None
    return consents


@remembered_if_frequent
def _rule_for(wanted: tuple[bytes, bytes | None], state: StateView) -> ConsentRule:
    """Prepare the rule for the requests that name this patient and basis."""
    pid, basis = wanted
    return ConsentRule.of(consents_of(pid, state, basis))


def evaluate(
    request: AccessRequest,
    author: AccountKey,
    time_ms: int,
    state: StateView,
    cosigners: Sequence[AccountKey] = (),
    patient: Identity | None = None,
) -> Decision:
    """Decide any access request against this state at this block time. Pass the `patient` if she is loaded already.

    The result is right for every protocol version, because no patient has a status before version 3.
    """
    if restrictions.is_in_effect(state):
        personal = access_contracts.for_patient_or_proxy(request, author, time_ms, state, patient)
        if personal is None:
            return _by_consents(request, author, time_ms, state, cosigners)
        return _within_limits(request, author, time_ms, state, cosigners) if personal.basis == "proxy" else personal
    status = status_of(request.pid, state)
    plain = record_versions.evaluate(request, author, time_ms, state, cosigners)
    if plain.basis == "proxy" and claims.is_frozen_owner(request.pid, author, time_ms, state):
        return Decision(Code.E_FROZEN, "none")
    is_plain = not (status.paper or status.merged or blocks.has_blocks(request.pid, state))
    if is_plain or plain.basis in ("owner", "proxy"):
        return plain
    reader = access_contracts.reader_of(request, author, time_ms, state, cosigners)
    if isinstance(reader, Code):
        return plain
    return decide(request, reader, consents_of(request.pid, state), _context_of(request.pid, time_ms, state))


def _within_limits(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey]
) -> Decision:
    """Decide a proxy's request in protocol version 4, where a proxy can be frozen or limited."""
    if proxies.is_frozen_key(author, time_ms, state):
        return Decision(Code.E_FROZEN, "none")
    if request.labels and proxy_limits.is_limited_key(request.pid, author, time_ms, state):
        # A proxy who is also a staff member keeps what the patient's own permissions allow them.
        as_staff = _by_consents(request, author, time_ms, state, cosigners)
        return Decision(Code.E_LABEL, "proxy") if as_staff.code else as_staff
    return Decision(Code.OK, "proxy")


def _by_consents(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey]
) -> Decision:
    """Decide a staff member's request in protocol version 4."""
    reader = access_contracts.reader_of(request, author, time_ms, state, cosigners)
    if isinstance(reader, Code):
        return Decision(reader, "none")
    if request.purpose == "BTG" or request.labels:
        for pid in proxy_limits.identities_of(request.pid, state):
            state = proxy_consents.in_effect(pid, time_ms, state)
    return _for_staff(request, reader, time_ms, state)


def _for_staff(request: AccessRequest, reader: Reader, time_ms: int, state: StateView) -> Decision:
    setting = _context_of(request.pid, time_ms, state)
    if request.purpose != "BTG":
        if (permissions := _unrestricted_consents(request.pid, request.basis, state)) is not None:
            return decide_unrestricted(permissions, request, reader, setting)
        return _rule_for((request.pid, request.basis), state).decide(request, reader, setting)
    return decide(request, reader, consents_of(request.pid, state), setting)


def _context_of(pid: bytes, time_ms: int, state: StateView) -> EvaluationContext:
    return EvaluationContext(parameters.of(state).default_policy, time_ms, proxies.is_deceased(pid, state))

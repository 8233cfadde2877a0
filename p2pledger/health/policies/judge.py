"""Decide an access request. Chain, validators, leases, custodian service and gateway all get their decisions here.

    allowed = the consents allow it AND the deciding consent's condition agrees AND every policy agrees

Policies run only after the consents have said yes, so they cannot widen anything. docs/guides/policies.md has the rules
around this. The results are right for every protocol version, because nothing is deployed before version 3.
"""

from collections.abc import Collection

from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.access.contracts import Access
from p2pledger.health.access.policy_notes import PolicyVerdict
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.catalogue import Outage
from p2pledger.health.enrolment import decisions
from p2pledger.health.policies import hooks
from p2pledger.health.policies.conditions import conditions_of, used_up
from p2pledger.health.policies.hooks import Policy, PolicyResult, Question
from p2pledger.primitives.codec import Value, encode
from p2pledger.primitives.errors import Code
from p2pledger.state.memory import remembered
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

CONDITIONS_MAX = 4
"""After this many conditions have refused one request, only consents without a condition are tried."""
JUDGED = ("consent", "paper", "policy")
"""The bases on which policies are asked. Patients, their proxies and breaking the glass are exempt."""
_BOTH = ("admits", "holds")


class Judgement(Value, frozen=True):
    """A decision, and the policies' part in it."""

    decision: Decision
    verdicts: tuple[PolicyVerdict, ...] = ()
    """Of all policies that agreed, or of the one that refused."""
    writes: Writes | None = None
    """What the chain stores for the policies if it executes the request."""


def decide(question: Question, state: StateView) -> Judgement:
    """Decide a new request, without changing the state."""
    decision = _by_consents(question, state)
    if decision.code or decision.basis not in JUDGED:
        return Judgement(decision)
    conditions, policies = conditions_of(question.request.pid, state), hooks.in_force(None, state)
    if not conditions and not policies:
        return Judgement(decision)
    writes: dict[bytes, bytes | None] = {}
    verdicts: list[PolicyVerdict] = []
    failed: list[bytes] = []
    while decision.consent_id is not None and decision.consent_id in conditions:
        template = hooks.load(conditions[decision.consent_id], state)
        verdict = template.run(_BOTH, question.as_access(decision.consent_id, state), state, writes)
        if verdict.reason is None:
            verdicts.append(verdict)
            break
        failed.append(decision.consent_id)
        other = _by_consents(question, state, failed if len(failed) < CONDITIONS_MAX else conditions)
        if other.code:
            return _denied(question, decision, verdict)
        decision = other
    if policies:
        access = question.as_access(decision.consent_id, state)
        for policy in policies:
            verdict = policy.run(_BOTH, access, state, writes)
            if verdict.reason is not None:
                return _denied(question, decision, verdict)
            verdicts.append(verdict)
        if holding := _holding(None, state):
            writes[state_keys.policy_result(question.request.access_id)] = holding
    return Judgement(decision, tuple(verdicts), writes)


def recheck(decided: Access, time_ms: int, state: StateView) -> Code:
    """Return OK if an allowed access is still allowed. Only `holds` runs, because `admits` has counted it already."""
    question = Question(decided.request, decided.author, time_ms, decided.cosigners)
    decision = _by_consents(question, state)
    if decision.code or decision.basis not in JUDGED:
        return decision.code
    conditions = conditions_of(decided.request.pid, state)
    # Otherwise revoking the deciding consent would hand the access to a condition that has never admitted it.
    unasked = [one for one in conditions if one != decided.consent_id]
    if unasked and _by_consents(question, state, unasked).code:
        return Code.E_POLICY
    if decided.basis not in JUDGED:  # The reader was a proxy then, so no policy has seen the access.
        return Code.E_POLICY if hooks.in_force(None, state) else Code.OK
    policies = _still_holding(decided, state)
    if decided.consent_id is not None and decided.consent_id in conditions:
        policies.append(hooks.load(conditions[decided.consent_id], state))
    for policy in policies:
        if policy.run(("holds",), question.as_access(decided.consent_id, state), state, {}).reason is not None:
            return Code.E_POLICY
    return Code.OK


def outage_rule(state: StateView) -> Outage | None:
    """Return the strictest outage behaviour of the consortium-wide policies, or None if there are none."""
    rules = {one.deployment.outage for one in hooks.in_force(None, state)}
    return "deny" if "deny" in rules else "journal" if rules else None


def needs_quorum(judgement: Judgement, state: StateView) -> bool:
    """Return whether one of the policies in a judgement lets no gateway act on it during an outage."""
    return any(hooks.deployed(one.name, state).outage == "deny" for one in judgement.verdicts)


def _by_consents(question: Question, state: StateView, failed: Collection[bytes] = ()) -> Decision:
    """Decide by the consents alone, counting those in `failed` as used up."""
    if failed:
        pid, state = question.request.pid, Overlay(state)
        consents = used_up(filter(None, (consent_contracts.load(pid, one, state) for one in failed)), failed)
        state.apply({state_keys.consent(pid, one.terms.consent_id): encode(one) for one in consents})
    return decisions.evaluate(question.request, question.author, question.time_ms, state, question.cosigners)


def _denied(question: Question, decision: Decision, verdict: PolicyVerdict) -> Judgement:
    writes = {state_keys.policy_result(question.request.access_id): encode(PolicyResult((), verdict))}
    return Judgement(replace(decision, code=Code.E_POLICY), (verdict,), writes)


@remembered
def _holding(_: None, state: StateView) -> bytes | None:
    """Return the `PolicyResult` of an access that is allowed now, or None if no policy has a `holds` hook."""
    programs = ((one.name, one.deployment.program) for one in hooks.in_force(None, state))
    holding = tuple(one for one in programs if "holds" in catalogue.program_of(one[1], state).hooks)
    return encode(PolicyResult(holding)) if holding else None


def _still_holding(decided: Access, state: StateView) -> list[Policy]:
    """Return the policies that admitted an access and are not retired, each with the program that it had then."""
    programs = dict(hooks.result_of(decided.request.access_id, state).holding)
    admitted = (one for one in hooks.in_force(None, state) if one.name in programs)
    return [Policy(one.name, replace(one.deployment, program=programs[one.name])) for one in admitted]

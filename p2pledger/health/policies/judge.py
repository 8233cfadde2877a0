"""Decide an access request. Chain, validators, leases, custodian service and gateway all get their decisions here.

    allowed = the consents allow it AND the conditions agree AND every policy agrees

The conditions are those of the deciding permission, and of the restrictions that cover the request.

Policies run only after the consents have said yes, so they cannot widen anything. docs/develop/policies.md has
the details. The results are right for every protocol version, because nothing is deployed before version 3.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.access.contracts import Access
from p2pledger.health.access.policy_notes import PolicyVerdict
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxy_limits, proxy_rules
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.consent.restrictions import RestrictionDetail, decode_detail, only_denies
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.catalogue import Outage
from p2pledger.health.enrolment import decisions
from p2pledger.health.identity import directory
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
"""The bases on which all policies are asked. Patients and breaking the glass are exempt, and proxies are judged only by
the policies that the consortium has made binding for them.
"""
_BOTH = ("admits", "holds")
_AS_PROXY = Decision(Code.OK, "proxy")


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
    if decision == _AS_PROXY:
        return _decide_for_proxy(question, state)
    if decision.code or decision.basis not in JUDGED:
        return Judgement(decision)
    conditions, policies = conditions_of(question.request.pid, state), hooks.in_force(None, state)
    if not (conditions or decision.conditions or policies):
        return Judgement(decision)
    failed: list[bytes] = []
    while True:
        writes: dict[bytes, bytes | None] = {}
        verdicts, refusing = _ask_conditions(question, decision, state, writes)
        if refusing is None:
            break
        failed.append(refusing)
        other = _by_consents(question, state, failed if len(failed) < CONDITIONS_MAX else [*failed, *conditions])
        if other.code or (other.conditions and len(failed) >= CONDITIONS_MAX):
            return _denied(question, _blamed(decision, refusing), verdicts[-1])
        decision = other
    writes |= {state_keys.admitted_by(question.request.access_id, one): b"" for one in decision.conditions}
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


def _decide_for_proxy(question: Question, state: StateView) -> Judgement:
    verdicts, writes = list[PolicyVerdict](), dict[bytes, bytes | None]()
    policies = _binding_proxy(hooks.in_force(None, state), question, state)
    for policy in policies:
        verdicts.append(policy.run(_BOTH, question.as_proxy_access(state), state, writes))
        if verdicts[-1].reason is not None:
            return _denied(question, _AS_PROXY, verdicts[-1])
    if holding := _result_for(policies, state):
        writes[state_keys.policy_result(question.request.access_id)] = holding
    return Judgement(_AS_PROXY, tuple(verdicts), writes)


def _binding_proxy(policies: Iterable[Policy], question: Question, state: StateView) -> list[Policy]:
    """Return those policies that judge a proxy. None judges a patient who reads a duplicate that she has claimed."""
    names, proxy = proxy_rules.rules_of(state).binding, directory.identity_by_key(question.author, state)
    is_herself = proxy is not None and proxy_limits.is_herself(question.request.pid, proxy.did, state)
    return [] if is_herself else [one for one in policies if one.name in names]


def _ask_conditions(
    question: Question, decision: Decision, state: StateView, writes: dict[bytes, bytes | None]
) -> tuple[list[PolicyVerdict], bytes | None]:
    """Run the conditions of a decision until one refuses. Return their verdicts, and the consent whose one refused."""
    verdicts, asked = [], set[bytes]()
    for consent_id in filter(None, (decision.consent_id, *decision.conditions)):
        template = _template_of(consent_id, state)
        if template is not None and (shared := _counted_under(consent_id, state)) not in asked:
            asked.add(shared)
            verdicts.append(template.run(_BOTH, question.as_access(shared, state), _with(writes, state), writes))
            if verdicts[-1].reason is not None:
                return verdicts, consent_id
    return verdicts, None


def _counted_under(consent_id: bytes, state: StateView) -> bytes:
    """Return the consent that a condition is told an access is under, and by which it counts hours or accesses.

    A restriction shares that with the permission that it was made with, if both have the same condition. Otherwise
    "for two hours" would give a reader two hours by the default policy, and two more by the permission.
    """
    pid = _owner_of(consent_id, state)
    data, conditions = state.get(state_keys.consent_detail(pid, consent_id)), conditions_of(pid, state)
    detail = None if data is None else decode_detail(data)
    permission = detail.terms.made_with if isinstance(detail, RestrictionDetail) else None
    return permission if permission and conditions.get(permission) == conditions[consent_id] else consent_id


def _with(writes: Writes, state: StateView) -> StateView:
    """Return the state after these writes, since two conditions of one request can have the same template."""
    if not writes:
        return state
    changed = Overlay(state)
    changed.apply(writes)
    return changed


def _template_of(consent_id: bytes, state: StateView) -> Policy | None:
    """Return the condition of a consent, which may belong to a merged identity."""
    condition = conditions_of(_owner_of(consent_id, state), state).get(consent_id)
    return None if condition is None else hooks.load(condition, state)


def _owner_of(consent_id: bytes, state: StateView) -> bytes:
    pid = state.get(state_keys.consent_pid(consent_id))
    assert pid is not None, "a decision refers to a missing consent"
    return pid


def _blamed(decision: Decision, refusing: bytes) -> Decision:
    """Name the restriction in a decision, if it was not the permission's own condition that refused."""
    return decision if refusing == decision.consent_id else Decision(decision.code, "consent", refusing)


def recheck(decided: Access, time_ms: int, state: StateView) -> Code:
    """Return OK if an allowed access is still allowed. Only `holds` runs, because `admits` has counted it already."""
    question = Question(decided.request, decided.author, time_ms, decided.cosigners)
    decision = _by_consents(question, state)
    if decision == _AS_PROXY:
        held = _binding_proxy(_still_holding(decided, state), question, state)
        verdicts = (one.run(("holds",), question.as_proxy_access(state), state, {}) for one in held)
        return Code.OK if all(one.reason is None for one in verdicts) else Code.E_POLICY
    if decision.code or decision.basis not in JUDGED:
        return decision.code
    conditions = conditions_of(decided.request.pid, state)
    # Otherwise revoking the deciding consent would hand the access to a condition that has never admitted it.
    unasked = [one for one in conditions if one != decided.consent_id and _can_permit(one, state)]
    if unasked and (decision := _by_consents(question, state, unasked)).code:
        return Code.E_POLICY
    failed = [*unasked]
    while refusing := [one for one in decision.conditions if not _still_agrees(one, question, state)]:
        failed += refusing  # Another permission may set these restrictions aside.
        if (decision := _by_consents(question, state, failed)).code:
            return Code.E_POLICY
    if decided.basis not in JUDGED:  # The reader was a proxy then, so not every policy has seen the access.
        return Code.E_POLICY if hooks.in_force(None, state) else Code.OK
    policies = _still_holding(decided, state)
    if decided.consent_id is not None and decided.consent_id in conditions:
        policies.append(hooks.load(conditions[decided.consent_id], state))
    for policy in policies:
        if policy.run(("holds",), question.as_access(decided.consent_id, state), state, {}).reason is not None:
            return Code.E_POLICY
    return Code.OK


def _still_agrees(restriction: bytes, question: Question, state: StateView) -> bool:
    """Return whether a restriction's condition has admitted an access, and holds. It never saw an earlier access."""
    template = _template_of(restriction, state)
    if template is None or state.get(state_keys.admitted_by(question.request.access_id, restriction)) is None:
        return False
    access = question.as_access(_counted_under(restriction, state), state)
    return template.run(("holds",), access, state, {}).reason is None


def _can_permit(consent_id: bytes, state: StateView) -> bool:
    consent = consent_contracts.load(_owner_of(consent_id, state), consent_id, state)
    return consent is not None and not only_denies(consent)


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
        state = Overlay(state)
        held = filter(None, (consent_contracts.load(_owner_of(one, state), one, state) for one in failed))
        state.apply(
            {state_keys.consent(one.terms.pid, one.terms.consent_id): encode(one) for one in used_up(held, failed)}
        )
    return decisions.evaluate(
        question.request, question.author, question.time_ms, state, question.cosigners, question.patient
    )


def _denied(question: Question, decision: Decision, verdict: PolicyVerdict) -> Judgement:
    writes = {state_keys.policy_result(question.request.access_id): encode(PolicyResult((), verdict))}
    return Judgement(replace(decision, code=Code.E_POLICY), (verdict,), writes)


@remembered
def _holding(_: None, state: StateView) -> bytes | None:
    """Return the `PolicyResult` of an access that is allowed now, or None if no policy has a `holds` hook."""
    return _result_for(hooks.in_force(None, state), state)


def _result_for(policies: Iterable[Policy], state: StateView) -> bytes | None:
    programs = ((one.name, one.deployment.program) for one in policies)
    holding = tuple(one for one in programs if "holds" in catalogue.program_of(one[1], state).hooks)
    return encode(PolicyResult(holding)) if holding else None


def _still_holding(decided: Access, state: StateView) -> list[Policy]:
    """Return the policies that admitted an access and are not retired, each with the program that it had then."""
    programs = dict(hooks.result_of(decided.request.access_id, state).holding)
    admitted = (one for one in hooks.in_force(None, state) if one.name in programs)
    return [Policy(one.name, replace(one.deployment, program=programs[one.name])) for one in admitted]

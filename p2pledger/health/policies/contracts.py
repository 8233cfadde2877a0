"""The contracts of protocol version 3 for access requests and for consents with a condition."""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.access import leases, policy_notes
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant
from p2pledger.health.deployed import catalogue
from p2pledger.health.enrolment import claims
from p2pledger.health.policies import judge
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf, conditions_of
from p2pledger.health.policies.hooks import Question
from p2pledger.health.records import versions
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.state.view import StateView


def request_access(operation: AccessRequest, call: Call, state: StateView) -> Outcome:
    """Execute `AccessRequest`. Labels that imitate the policies' note in the log are refused with E_FORMAT."""
    patient = access_contracts.require_decidable(operation, call, state)
    if policy_notes.ends_in_note(operation.labels):
        raise Refused(Code.E_FORMAT)
    request = (
        replace(operation, records=versions.by_first(operation.records, state)) if operation.records else operation
    )
    judged = judge.decide(Question(request, call.author, call.time_ms, call.cosigners, patient), state)
    logged = leases.as_logged(request) if judged.decision.code == Code.OK else request
    if judged.verdicts:
        logged = replace(logged, labels=policy_notes.with_note(request.labels, judged.verdicts))
    outcome = access_contracts.decision_outcome(request, judged.decision, call, state, logged)
    return Outcome({**outcome.writes, **judged.writes}, outcome.events) if judged.writes else outcome


def grant_if(operation: ConsentGrantIf, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrantIf`; see that class for the refusal codes."""
    return with_condition(claims.grant(operation.terms, call, state), operation.terms, operation.condition, state)


def with_condition(granted: Outcome, terms: ConsentGrant, condition: Condition, state: StateView) -> Outcome:
    """Check a condition's template, and add the condition to the writes of its new consent."""
    template = catalogue.deployment_of(condition.template, state)
    if template is None or template.use != "template":
        raise Refused(Code.E_NOT_FOUND)
    if template.status != "active":
        raise Refused(Code.E_STATE)
    if len(condition.settings) != len(template.settings):
        raise Refused(Code.E_FORMAT)
    conditions = [*conditions_of(terms.pid, state).items(), (terms.consent_id, condition)]
    return Outcome({**granted.writes, state_keys.conditions(terms.pid): encode(conditions)}, granted.events)


CONTRACTS: Contracts = {
    AccessRequest: request_access,
    ConsentGrantIf: grant_if,
}

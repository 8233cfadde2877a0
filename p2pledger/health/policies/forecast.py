"""Predict the decisions of `judge` at a gateway, which has a patient's consents but not the chain's state.

The consents are evaluated by the chain's own code. What policies refuse is an input, from `judge` at a node.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from p2pledger.health.consent import evaluator
from p2pledger.health.consent.contracts import AccessRequest, Consent
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader
from p2pledger.health.enrolment import decisions
from p2pledger.health.enrolment.decisions import PatientConsents
from p2pledger.health.policies.conditions import used_up
from p2pledger.health.policies.judge import JUDGED
from p2pledger.primitives.errors import Code

Case = tuple[bytes | None, bool]
"""How policies tell one reader's requests apart: by the deciding consent, and by whether any record is sensitive."""


def decide(
    request: AccessRequest,
    reader: Reader,
    held: PatientConsents | Sequence[Consent],
    setting: EvaluationContext,
    refused: Collection[Case],
) -> Decision:
    """Predict the decision on a staff member's request. A bare list of consents is enough if they are `is_plain`."""
    if not isinstance(held, PatientConsents):
        assert not refused, "consents under policies are not plain"
        return evaluator.decide(request, reader, held, setting)
    decision = decisions.decide(request, reader, held, setting)
    failed = {consent for consent, is_sensitive in refused if is_sensitive == bool(request.labels)}
    if decision.code or decision.basis not in JUDGED or decision.consent_id not in failed:
        return decision
    remaining = replace(held, consents=used_up(held.consents, [*filter(None, failed)]))
    other = decisions.decide(request, reader, remaining, setting)
    if other.code or other.consent_id in failed:
        return Decision(Code.E_POLICY, decision.basis, decision.consent_id)
    return other


def may_permit_part(consent: Consent, request: AccessRequest, reader: Reader, time_ms: int) -> bool:
    """Return whether a consent covers this reader and purpose, whatever it says about the records."""
    actor = evaluator.presented_actor(request.actor_opening, reader)
    return evaluator.judge(consent, request, actor, time_ms) in (Code.OK, Code.E_SCOPE, Code.E_LABEL)

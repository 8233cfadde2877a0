"""Decide at a gateway or custodian service, which has a patient's consents and cards but not the chain's state.

A request passes only if the chain would allow it, and no restriction that the custodian knows of denies it. The two
differ before protocol version 4, and where only a consent card tells whom a restriction names. What policies refuse is
an input, from `judge` at a node.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from p2pledger.health.consent import evaluator
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.enrolment import decisions
from p2pledger.health.policies.conditions import used_up
from p2pledger.health.policies.judge import JUDGED
from p2pledger.primitives.errors import Code

Case = tuple[bytes | None, bool]
"""How policies tell one reader's requests apart: by the deciding consent, and by whether any record is sensitive."""


@dataclass(frozen=True, slots=True)
class Forecast:
    """The decisions about one patient."""

    rule: ConsentRule
    """With the names from her consent cards."""
    _is_plain: bool = field(repr=False)

    @staticmethod
    def of(held: PatientConsents, openings: Sequence[ActorOpening]) -> "Forecast":
        """Prepare the decisions, given the names in the consent cards that the custodian has."""
        return Forecast(ConsentRule.of(held, openings), held.is_plain)

    def decide(
        self, request: AccessRequest, reader: Reader, setting: EvaluationContext, refused: Collection[Case] = ()
    ) -> Decision:
        """Decide a staff member's request. A denial does not mean that the chain would deny it too."""
        decision = self._decide(request, reader, setting)
        failed = {consent for consent, is_sensitive in refused if is_sensitive == bool(request.labels)}
        if decision.code or decision.basis not in JUDGED or decision.consent_id not in failed:
            return decision
        held = self.rule.held
        remaining = replace(held, consents=used_up(held.consents, [*filter(None, failed)]))
        other = Forecast.of(remaining, self.rule.openings)._decide(request, reader, setting)
        if other.code or other.consent_id in failed:
            return Decision(Code.E_POLICY, decision.basis, decision.consent_id)
        return other

    def on_chain(self, request: AccessRequest, reader: Reader, setting: EvaluationContext) -> Decision:
        """Predict the chain's own decision by the consents."""
        held = self.rule.held
        if held.enforces_restrictions and request.purpose != "BTG":
            return ConsentRule(held, self.rule.denials).decide(request, reader, setting)
        if self._is_plain and not request.labels:
            return evaluator.decide(request, reader, held.consents, setting)
        return decisions.decide(request, reader, held, setting)

    def _decide(self, request: AccessRequest, reader: Reader, setting: EvaluationContext) -> Decision:
        decision = self.on_chain(request, reader, setting)
        if decision.code or decision.basis not in JUDGED:
            return decision
        denial = self.rule.objection(request, reader, setting.time_ms, decision.consent_id)
        return decision if denial is None else denial.decision

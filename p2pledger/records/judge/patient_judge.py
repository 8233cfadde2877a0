"""Decide the requests about one patient: as the chain would, and then by what only her hospital knows or enforces.

The second step can only deny. It applies:

- restrictions that name a reader by a salted name, which only a consent card reveals;
- all restrictions before protocol version 4, where the chain lets a reader pick the consent that is evaluated;
- those of identities whose merge is under review, or has yet to reach the chain;
- restrictions of treatment, to a reader who claims emergency treatment without her permission for that.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import trio
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import parameters
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening
from p2pledger.health.consent.denials import Denial, denials_of
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader, serves
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.proxies import READING
from p2pledger.health.consent.proxy_limits import is_herself, setting_of
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.identity.directory import key_owner
from p2pledger.primitives.errors import Code
from p2pledger.records.judge.chain_judge import AskedChain, AskPolicies, Case, CopiedChain, decide_by_rule, rule_before
from p2pledger.records.judge.readers import Applicant, with_identity


@dataclass(frozen=True, slots=True)
class PatientJudge:
    """The decisions about one patient at one time."""

    chain: CopiedChain | AskedChain
    rule: ConsentRule
    """With all that the hospital knows."""
    setting: EvaluationContext
    has_policies: bool
    """Whether policies and conditions have a say."""
    leased: frozenset[Case] = frozenset()
    """The cases of the reader's confirmed leases. The policies have admitted those, and must not count them twice."""

    @staticmethod
    def on_copy(
        chain: CopiedChain, held: PatientConsents, names: Sequence[ActorOpening], time_ms: int
    ) -> "PatientJudge":
        """Judge by the copy. `names` are those on the consent cards of all her identities."""
        setting = EvaluationContext(parameters.of(chain.state).default_policy, time_ms, held.is_deceased)
        return PatientJudge(chain, hospital_rule(held, names), setting, held.has_policies)

    @staticmethod
    def on_reply(
        ask: AskPolicies, held: PatientConsents, names: Sequence[ActorOpening], ledger: LedgerClient
    ) -> "PatientJudge":
        """Judge by the consents that a node has just sent."""
        policy = ledger.epochs.charters.newest.parameters.default_policy
        known = replace(held, merged=[one for one in held.merged if one[0] != AFTER_EVERY_BLOCK])
        chain = AskedChain(ConsentRule.of(known), ask, trio.current_time())
        setting = EvaluationContext(policy, ledger.time.now_ms(), held.is_deceased)
        return PatientJudge(chain, hospital_rule(held, names), setting, held.has_policies)

    @property
    def unconfirmed(self) -> list[PatientConsents]:
        """The identities whose restrictions hold, although the chain has not merged them with this one."""
        return [other for height, other in self.rule.held.merged if height == AFTER_EVERY_BLOCK]

    def at(self, time_ms: int) -> "PatientJudge":
        """Return the same judge at a later time."""
        setting = structs.replace(self.setting, time_ms=time_ms)
        return PatientJudge(self.chain, self.rule, setting, self.has_policies, self.leased)

    def before(self, cases: Sequence[Case]) -> "PatientJudge":
        """Return the judge without what allowed accesses in these cases have used up, of consents or of policies."""
        uses = tuple(consent_id for consent_id, _ in cases if consent_id is not None)
        chain, rule = self.chain.before(uses), rule_before(uses, self.rule)
        return replace(self, chain=chain, rule=rule, leased=self.leased.union(cases))

    def decide(self, request: AccessRequest, who: Applicant) -> Decision:
        """Decide a request. A denial does not mean that the chain would deny it too."""
        return self.restrict(self.on_chain(request, who), request, who)

    def by_consents(self, request: AccessRequest, who: Applicant) -> Decision:
        """Decide as if every policy and condition agreed."""
        return self.restrict(self.chain.by_consents(request, who, self.setting), request, who)

    def on_chain(self, request: AccessRequest, who: Applicant) -> Decision:
        """Return the chain's own decision."""
        decision = self.chain.decide(request, who, self.setting)
        if decision.code is Code.E_POLICY and self.leased:
            for one in (self.chain.by_consents(request, who, self.setting), decision):
                if (one.consent_id, bool(request.labels)) in self.leased:
                    return structs.replace(one, code=Code.OK)
        return decision

    def restrict(self, decision: Decision, request: AccessRequest, who: Applicant) -> Decision:
        """Apply the second step to a decision of the chain."""
        rule, reader = self.rule, who.reader
        if request.labels and request.purpose in READING and not decision.code and self.limits_proxy(who):
            return Decision(Code.E_LABEL, "proxy")
        if decision.code or decision.basis in ("owner", "proxy") or reader is None:
            return decision
        if rule.held.merged and (denied := self._by_unconfirmed(request, reader)) is not None:
            return denied
        if request.purpose == "BTG" or not rule.denials:
            return decision
        denial = rule.objection(request, reader, self.setting.time_ms, decision.consent_id)
        return decision if denial is None else denial.decision

    def limits_proxy(self, who: Applicant) -> bool:
        """Return whether a duplicate that the chain has not merged withholds sensitive records from this proxy."""
        if not (duplicates := [one.pid for one in self.unconfirmed]):
            return False
        state = self.chain.state if isinstance(self.chain, CopiedChain) else self.chain.proxy_rows
        owner = key_owner(who.account, with_identity(who.identity, state))
        if owner is None or is_herself(self.rule.held.pid, owner.id, state):
            return False
        return any(setting_of(one, owner.id, state) == "withheld" for one in duplicates)

    def _by_unconfirmed(self, request: AccessRequest, reader: Reader) -> Decision | None:
        """Return the denial that the chain would give if it had merged all her identities, if they are its cause."""
        if not (others := self.unconfirmed):
            return None
        decision = decide_by_rule(request, reader, self.rule, self.setting)
        if request.purpose == "BTG" or decision.code is Code.E_OBJECTION:
            return decision if decision.code else None
        unasked = (one for one in decision.conditions if any(one in other.conditional for other in others))
        return next((Decision(Code.E_OBJECTION, "consent", one) for one in unasked), None)


def hospital_rule(held: PatientConsents, names: Sequence[ActorOpening]) -> ConsentRule:
    """Return a patient's rule as her hospital applies it."""
    denials = denials_of(held)
    return ConsentRule(held, [*denials, *filter(None, map(_for_emergency_treatment, denials))], names)


def _for_emergency_treatment(denial: Denial) -> Denial | None:
    """Extend a denial of treatment to emergency treatment, which anybody can claim without a reason or a review.

    A permission must name that purpose to cover it, so only the default policy needs to be stopped.
    """
    is_for_treatment = all(serves(some, "TREAT") for some in denial.purposes)
    if not is_for_treatment or all(serves(some, "ETREAT") for some in denial.purposes):
        return None
    return replace(denial, purposes=(("ETREAT",),), is_default_only=True, is_conditional=False)

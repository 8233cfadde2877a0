"""Run the chain's judge for a service. No other module of a service may (`make imports`).

`CopiedChain` runs it on the service's copy of the state. Without a usable copy, as beside a node of release 0.4.0,
`AskedChain` runs its rule for consents on what a node has just said, and leaves the policies to that node.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

import trio
from msgspec import structs

from p2pledger.health import state_keys
from p2pledger.health.consent import proxies, proxy_consents, proxy_limits
from p2pledger.health.consent.contracts import AccessRequest, Consent, load
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.enrolment import decisions
from p2pledger.health.identity import directory
from p2pledger.health.policies import judge
from p2pledger.health.policies.conditions import used_up
from p2pledger.health.policies.hooks import Question
from p2pledger.health.wire.dry_run_api import PolicyCheck
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.copy_file import CopiedState
from p2pledger.records.judge.readers import Applicant, with_identity, with_queued
from p2pledger.records.judge.state_copy import StateCopy
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView

JUDGED = judge.JUDGED
CURRENT_S = 1.0
"""How long after a node has executed a restriction a service may still be unaware of it."""
Case: TypeAlias = tuple[bytes | None, bool]
"""How policies tell one reader's requests apart: by the deciding consent, and by whether any record is sensitive."""
AskPolicies: TypeAlias = Callable[
    [AccountKey, Sequence[AccessRequest], tuple[AccountKey, ...]], Awaitable[Sequence[PolicyCheck]]
]


@dataclass(frozen=True, slots=True)
class CopiedChain:
    """The chain's decisions, by one view of the copy. Reading it raises StoreError."""

    copy: StateCopy
    state: CopiedState
    uncounted: tuple[bytes, ...] = ()
    """The id of a consent for each of its uses that is not to count."""

    def before(self, uses: tuple[bytes, ...]) -> "CopiedChain":
        """Return the chain without these uses of consents."""
        return replace(self, uncounted=uses)

    def decide(self, request: AccessRequest, who: Applicant, setting: EvaluationContext) -> Decision:
        """Decide a request, signed or not."""
        return self._judge(request, who, setting.time_ms).decision

    def by_consents(self, request: AccessRequest, who: Applicant, setting: EvaluationContext) -> Decision:
        """Decide as if every policy and condition agreed."""
        state = self._state_for(request, who, setting.time_ms)
        return decisions.evaluate(request, who.account, setting.time_ms, state, self._cosigners(request, who))

    async def check(self, requests: Sequence[AccessRequest], who: Applicant, time_ms: int) -> Sequence[PolicyCheck]:
        """Decide requests, and say whether a policy forbids acting on that without a quorum."""
        judged = (self._judge(one, who, time_ms) for one in requests)
        return [PolicyCheck(one.decision.code, judge.needs_quorum(one, self.state)) for one in judged]

    async def is_current(self) -> bool:
        """Return whether the copy is still usable, and has no change to what was read."""
        await self.copy.catch_up(CURRENT_S)
        return self.copy.age_ms is not None and self.state.is_current

    def consents(self, pid: bytes, unconfirmed: Sequence[bytes], time_ms: int) -> PatientConsents:
        """Return a patient's consents; see `consents_in`."""
        return consents_in(self.state, pid, unconfirmed, time_ms)

    def _judge(self, request: AccessRequest, who: Applicant, time_ms: int) -> judge.Judgement:
        question = Question(request, who.account, time_ms, self._cosigners(request, who))
        return judge.decide(question, self._state_for(request, who, time_ms))

    def _state_for(self, request: AccessRequest, who: Applicant, time_ms: int) -> StateView:
        state = with_identity(who.identity, with_queued(who.queued, time_ms, self.state))
        if not self.uncounted:
            return state
        earlier = Overlay(state)
        for consent_id in set(self.uncounted):
            if (consent := load(request.pid, consent_id, state)) is not None and consent.uses:
                earlier.apply({state_keys.consent(request.pid, consent_id): encode(_before(self.uncounted, consent))})
        return earlier

    def _cosigners(self, request: AccessRequest, who: Applicant) -> tuple[AccountKey, ...]:
        """Return who will sign too. When the glass is broken, that is the reader's organisation."""
        if request.purpose == "BTG" and (employer := directory.organisation_of(request.organisation, self.state)):
            return (employer.account,)
        return () if who.colleague is None else (who.colleague,)


@dataclass(frozen=True, slots=True)
class AskedChain:
    """The chain's decisions for staff, by a reply that is never kept for an outage."""

    rule: ConsentRule
    """For the identities that the chain has merged."""
    ask: AskPolicies
    asked_s: float
    refused: frozenset[Case] = frozenset()
    """What the node has said so far that policies refuse."""
    proxy_rows: StateView = NOTHING
    """What `PatientJudge.limits_proxy` reads."""

    def before(self, uses: tuple[bytes, ...]) -> "AskedChain":
        """Return the chain without these uses of consents."""
        return replace(self, rule=rule_before(uses, self.rule))

    def decide(self, request: AccessRequest, who: Applicant, setting: EvaluationContext) -> Decision:
        """Decide a request. Policies count as agreeing unless they are known to refuse."""
        decision = self.by_consents(request, who, setting)
        failed = {consent for consent, is_sensitive in self.refused if is_sensitive == bool(request.labels)}
        if who.reader is None or decision.code or decision.basis not in JUDGED or decision.consent_id not in failed:
            return decision
        remaining = replace(self.rule.held, consents=used_up(self.rule.held.consents, [*filter(None, failed)]))
        other = decisions.decide(request, who.reader, remaining, setting)
        return structs.replace(decision, code=Code.E_POLICY) if other.code or other.consent_id in failed else other

    def by_consents(self, request: AccessRequest, who: Applicant, setting: EvaluationContext) -> Decision:
        """Decide as if every policy and condition agreed."""
        if who.reader is None:
            return Decision(Code.E_UNKNOWN_ACTOR, "none")
        return decide_by_rule(request, who.reader, self.rule, setting)

    async def check(self, requests: Sequence[AccessRequest], who: Applicant, time_ms: int) -> Sequence[PolicyCheck]:
        """Have the node decide requests. Raise Unavailable."""
        if who.queued is not None:
            raise Unavailable("no node can judge a reader whose role the chain does not have yet")
        return await self.ask(who.account, requests, () if who.colleague is None else (who.colleague,))

    async def is_current(self) -> bool:
        """Return whether the reply is recent enough to be relied on."""
        return trio.current_time() - self.asked_s < CURRENT_S


def decide_by_rule(request: AccessRequest, reader: Reader, rule: ConsentRule, setting: EvaluationContext) -> Decision:
    """Decide a staff member's request by these consents, as the chain does before it asks any policy."""
    if request.purpose == "BTG":
        reader = structs.replace(reader, has_second_factor=True)
    elif rule.held.enforces_restrictions:
        return rule.decide(request, reader, setting)
    return decisions.decide(request, reader, rule.held, setting)


def rule_before(uses: Sequence[bytes], rule: ConsentRule) -> ConsentRule:
    """Return a patient's rule without these uses of her consents."""
    return replace(rule, held=replace(rule.held, consents=[_before(uses, one) for one in rule.held.consents]))


def _before(uses: Sequence[bytes], consent: Consent) -> Consent:
    return structs.replace(consent, uses=max(consent.uses - uses.count(consent.terms.consent_id), 0))


def consents_in(state: StateView, pid: bytes, unconfirmed: Sequence[bytes], time_ms: int) -> PatientConsents:
    """Return a patient's consents as they take effect, with those of identities that the chain has not merged."""
    known = proxy_limits.identities_of(pid, state)
    further = [one for one in dict.fromkeys(unconfirmed) if one not in known]
    for one in (*known, *further):
        state = proxy_consents.in_effect(one, time_ms, state)
    held = decisions.consents_of(pid, state)
    others = ((AFTER_EVERY_BLOCK, replace(decisions.consents_of(one, state), merged=())) for one in further)
    outage_rule, is_deceased = judge.outage_rule(state), proxies.is_deceased(pid, state)
    return replace(held, merged=[*held.merged, *others], outage_rule=outage_rule, is_deceased=is_deceased)

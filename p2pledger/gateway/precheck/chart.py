"""Predict which records the chain will let a reader see, and build the access requests for them.

The contract's own `decide` evaluates the requests that `records.request_search` tries. Records that are allowed
together go into one request, so usually only one is sent. The prediction grants nothing: only the chain's decision
does.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from msgspec import structs

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.client.access_marks import gateway_access_id
from p2pledger.gateway.errors import GROUPS_UNKNOWN
from p2pledger.gateway.precheck.policies import ChartPolicies
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening, Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.evaluator import Decision, EvaluationContext
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK, with_exclusions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.reach import ReachQuery
from p2pledger.health.policies.conditions import used_up
from p2pledger.health.policies.forecast import Case, Forecast
from p2pledger.health_wire.dry_run_api import PolicyCheck
from p2pledger.http.errors import RequestError
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import ChainId
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import ask_for
from p2pledger.records.request_search import (
    RecordGroup,
    RequestSearch,
    RequestTerms,
    RequestVariant,
    unsigned_request,
    variants,
)
from p2pledger.records.staff_access import without_basis
from p2pledger.records.tickets import Ticket
from p2pledger.wallet.consents import ConsentCard


@dataclass(frozen=True, slots=True)
class Request:
    """A signed access request, and what the gateway expects the chain to decide."""

    operation: AccessRequest
    places: frozenset[int]
    """The positions in the index of the records that it covers."""
    should_allow: bool
    """Whether the chain should allow it."""
    statement: AccessStatement | None = None
    """For emergency access, the statement that discloses the reason behind the request's commitment."""
    is_early: bool = False
    """Whether the chain would refuse it, because the patient's enrolment has to be sent first."""
    governed_by: "Chart | None" = None
    """The patient's chart if policies apply. They must then agree before anything is shown without the chain."""
    needs_chain: bool = False
    """Whether the reader is suspended or the consents are stale, so that only the chain can allow the request."""


class NamedByConsents(Value, frozen=True):
    """The handles of the records, authors and encounters that a patient's consents name, to permit or to exclude."""

    records: frozenset[bytes]
    authors: frozenset[bytes]
    encounters: frozenset[bytes]

    @staticmethod
    def of(consents: Sequence[Consent]) -> "NamedByConsents":
        """Collect the handles in those of these consents that are not revoked."""
        terms = [one.terms for one in consents if one.revoked is None]
        scopes: list[ConsentGrant | PolicyException] = [*terms, *(part for one in terms for part in one.exceptions)]
        return NamedByConsents(
            frozenset(handle for one in scopes for handle in one.records),
            frozenset(handle for one in scopes for handle in one.authors),
            frozenset(handle for one in scopes for handle in one.encounters),
        )


class Trial(Value, frozen=True):
    """An unsigned request for some records."""

    operation: AccessRequest
    places: frozenset[int]
    variant: RequestVariant


@dataclass(frozen=True, slots=True)
class Chart:
    """The state that decides access to one patient's records: consents, cards, merges and policies."""

    chain: ChainId
    forecast: Forecast
    cards: Sequence[ConsentCard]
    """The consent cards that the organisation has received. Without its card, a reader cannot prove that a consent
    names them.
    """
    setting: EvaluationContext
    scopes: Sequence[Consent]
    """The consents in the form that tells which handles records need: see `older_form.with_exclusions`."""
    is_waiting: bool = False
    """Whether the chain has yet to confirm the patient's enrolment."""
    policies: ChartPolicies | None = None
    """None if no policy or condition applies. What policies refuse is known only after `with_policies`."""
    is_stale: bool = False
    """Whether the consents come from a cache, so that only the chain can allow a request."""

    @staticmethod
    def of(
        chain: ChainId,
        held: PatientConsents,
        cards: Sequence[ConsentCard],
        setting: EvaluationContext,
        merged_names: Sequence[ActorOpening] = (),
    ) -> "Chart":
        """Prepare the decisions about a patient who is on the chain, and to whom no policy applies."""
        forecast = Forecast.of(held, [*(card.actor for card in cards if card.actor is not None), *merged_names])
        return Chart(chain, forecast, cards, setting, with_exclusions(held))

    @property
    def held(self) -> PatientConsents:
        return self.forecast.rule.held

    @property
    def consents(self) -> Sequence[Consent]:
        return self.held.consents

    def without_permissions(self, ids: Collection[bytes]) -> "Chart":
        """Return a copy of this chart in which these consents permit nothing. What they deny stays denied."""
        held = replace(self.held, consents=used_up(self.consents, ids))
        return replace(self, forecast=Forecast.of(held, self.forecast.rule.openings))

    async def with_policies(self, requester: Requester, index: ChartIndex) -> "Chart":
        """Return a copy of this chart that knows which of these records the policies refuse. Raises NO_LEDGER."""
        chart = self
        while (known := chart.policies) is not None and requester.purpose != "BTG":
            # How many of the records the answer will have is not known yet, so limits on that are left to the chain.
            probes = [structs.replace(one.operation, n_records=1) for one in chart.trials(requester, index)]
            probes = [one for one in probes if chart.case_of(requester, one) not in known.leased]
            checks = zip(probes, await chart.check(requester, probes), strict=True)
            refused = {chart.case_of(requester, one) for one, check in checks if check.code != Code.OK}
            if not refused:
                break
            chart = replace(chart, policies=replace(known, refused=known.refused | refused))  # Try other consents.
        return chart

    async def is_closed_by_policies(self, requester: Requester, ordinary: ChartIndex) -> bool:
        """Return whether policies refuse the reader under every consent, whatever records the patient has."""
        if self.policies is None or self.policies.leased or requester.purpose == "BTG":
            return False
        probes = [one.operation for one in self.trials(requester, ordinary)]
        for card in (None, *self.cards):  # A narrow consent does not cover the ordinary record.
            request = _unsigned(requester, ordinary, RequestVariant(card))
            meant = (one.terms for one in self.consents if card is None or card.consent_id == one.terms.consent_id)
            probes += (probe for terms in meant if self._allows(requester, probe := _within(terms, request)))
        return bool(probes) and all(one.code for one in await self.check(requester, probes))

    async def check(self, requester: Requester, requests: Sequence[AccessRequest]) -> Sequence[PolicyCheck]:
        """Have the organisation's node evaluate these requests, if policies apply to them. Raises NO_LEDGER."""
        if self.policies is None or requester.purpose == "BTG" or not requests:
            return [PolicyCheck(Code.OK, needs_quorum=False)] * len(requests)
        reader = None if requester.is_waiting or self.is_waiting else requester.guest_key or requester.keys.account
        cases = [(one, self.case_of(requester, one)) for one in requests]
        return await self.policies.check(reader, cases, () if requester.colleague is None else (requester.colleague,))

    def case_of(self, requester: Requester, request: AccessRequest) -> Case:
        """Return the properties of a request that policies can tell apart: its consent, and whether it has labels."""
        return self.decide(requester, request).consent_id, bool(request.labels)

    def is_open_to(self, requester: Requester, ordinary: ChartIndex) -> bool:
        """Return whether the reader could be allowed anything. This depends on no record of the patient.

        `ordinary` is the index of an imaginary record without labels, such as any chart might have.
        """
        if requester.purpose == "BTG":
            return bool(self.trials(requester, ordinary))
        query = ReachQuery(self.forecast.rule, requester.reader, requester.purpose, self.setting)
        return query.normal().extent != "none" or query.sensitive().extent != "none"

    def opens_all_sensitive(self, requester: Requester) -> bool:
        """Return whether the reader is certain to be allowed every sensitive record. This depends on no record."""
        query = ReachQuery(self.forecast.rule, requester.reader, requester.purpose, self.setting)
        return self.policies is None and query.sensitive().extent == "all"

    def opens_everything(self, requester: Requester) -> bool:
        """Return whether the reader is certain to be allowed every record. This depends on no record."""
        query = ReachQuery(self.forecast.rule, requester.reader, requester.purpose, self.setting)
        return self.opens_all_sensitive(requester) and query.normal().extent == "all"

    def plan(self, requester: Requester, index: ChartIndex) -> list[Request]:
        """Return signed requests for all allowed records.

        If there are none, return one request, so that its denial is logged. Raises GROUPS_UNKNOWN.
        """
        if self.needs_groups(requester, index):
            raise RequestError(GROUPS_UNKNOWN)
        allowed = [self._sign(requester, index, one) for one in self.trials(requester, index)]
        return allowed or [self._denial(requester, index)]

    def needs_groups(self, requester: Requester, index: ChartIndex) -> bool:
        """Return whether a reader's groups are unknown, and only membership of one could allow these records."""
        if not requester.has_unknown_groups or self.trials(requester, index):
            return False
        groups = tuple(card.actor.handle for card in self.cards if card.actor and card.actor.kind == "group")
        return bool(self.trials(replace(requester, reader=structs.replace(requester.reader, groups=groups)), index))

    def predict(self, requester: Requester, index: ChartIndex) -> frozenset[int]:
        """Return the positions of the records that the chain should allow."""
        return frozenset[int]().union(*(one.places for one in self.trials(requester, index)))

    def trials(self, requester: Requester, index: ChartIndex) -> list[Trial]:
        """Return as few unsigned requests as possible for all the records that the chain should allow."""
        allowed = dict[tuple[int, ...], Trial]()

        def is_allowed(group: RecordGroup) -> bool:
            try:
                operation = _unsigned(requester, index.at(group.places), group.variant)
            except InvalidInput:
                return False
            if is_ok := self._allows(requester, operation):
                allowed[group.places] = Trial(operation, frozenset(group.places), group.variant)
            return is_ok

        named = NamedByConsents.of(self.scopes).records
        groups = RequestSearch(index, requester.purpose, variants(self.cards, by_name=bool(named)), named).run(
            is_allowed
        )
        return [allowed[group.places] for group in groups]

    def _denial(self, requester: Requester, index: ChartIndex) -> Request:
        """Return a request that the chain will deny, if possible for the true reason."""
        if self.policies is not None and (by_consents := replace(self, policies=None).trials(requester, index)):
            return self._sign(requester, index, by_consents[0])  # The log then names the policy.
        # The chain knows neither the restrictions that follow a review, nor a merge that has yet to be sent.
        known = [(height, other) for height, other in self.held.merged if height != AFTER_EVERY_BLOCK]
        chain = self.forecast if known == [*self.held.merged] else Forecast.of(replace(self.held, merged=known), ())
        tried = list(self._refusable(requester, index))
        decided = [(one, chain.on_chain(one.operation, requester.reader, self.setting)) for one in tried]
        ours = {self.decide(requester, one.operation).consent_id for one in tried}
        trial, decision = min(decided, key=lambda pair: _obscurity(pair[1], ours))
        request = self._sign(requester, index, trial)
        return (
            request if decision.code else replace(request, operation=without_basis(request.operation), statement=None)
        )

    def _refusable(self, requester: Requester, index: ChartIndex) -> Iterator[Trial]:
        """Yield the requests for these records that could be sent to get a denial into the log. They show nothing.

        Before protocol version 4, the chain denies a request for a restriction only if it names that consent.
        """
        plain = self._telling(requester, index, None)
        yield plain
        yield from (self._telling(requester, index, card) for card in self.cards)
        if not self.held.enforces_restrictions and requester.purpose != "BTG":
            for denial in self.forecast.rule.against(plain.operation, requester.reader, self.setting.time_ms):
                yield structs.replace(plain, operation=structs.replace(plain.operation, basis=denial.id))

    def _telling(self, requester: Requester, index: ChartIndex, card: ConsentCard | None) -> Trial:
        """Return the request that declares the least, and yet is refused because of the right restriction.

        One that names no visit could be about any excluded visit.
        """
        plain = RequestVariant(card)
        trials = [Trial(_unsigned(requester, index, plain), frozenset(), plain)]
        if len({one.id for one in self.forecast.rule.denials if not one.is_total}) > 1:
            for variant in (RequestVariant(card, declared=True), RequestVariant(card, declared=True, by_name=True)):
                with suppress(InvalidInput):  # It would declare too much.
                    trials.append(Trial(_unsigned(requester, index, variant), frozenset(), variant))
        decisions = [self.decide(requester, one.operation) for one in trials]
        return trials[decisions.index(decisions[-1]) if decisions[-1].code else 0]

    def _sign(self, requester: Requester, index: ChartIndex, trial: Trial) -> Request:
        operation, ticket = ask_for(
            requester.keys,
            self.chain,
            index.at(sorted(trial.places)) if trial.places else index,
            requester.purpose,
            requester.not_after_ms,
            card=trial.variant.card,
            reason=requester.reason,
            declared=trial.variant.declared,
            by_name=trial.variant.by_name,
            access_id=gateway_access_id(),
        )
        operation = structs.replace(operation, basis=trial.operation.basis)
        statement = statement_of(ticket, requester.reason, with_records=False)  # The records' refs are temporary.
        governed_by = None if self.policies is None else self
        should_allow = bool(trial.places) and self._allows(requester, operation)
        needs_chain = should_allow and (requester.is_suspended or self.is_stale)
        return Request(operation, trial.places, should_allow, statement, self.is_waiting, governed_by, needs_chain)

    def _allows(self, requester: Requester, operation: AccessRequest) -> bool:
        return self.decide(requester, operation).code is Code.OK

    def decide(self, requester: Requester, operation: AccessRequest) -> Decision:
        """Return the decision that the chain should make on a request, signed or not."""
        refused = () if self.policies is None else self.policies.refused
        return self.forecast.decide(operation, requester.reader, self.setting, refused)

    @property
    def all_scopes(self) -> list[Consent]:
        """Like `scopes`, with those of the merged identities."""
        return [*self.scopes, *(one for _, other in self.held.merged for one in with_exclusions(other))]


def _obscurity(decision: Decision, causes: Collection[bytes | None]) -> tuple[bool, ...]:
    """Rank the chain's decisions by how little they would tell the patient about why a request was refused."""
    is_objection = decision.code is Code.E_OBJECTION
    is_about_reader = decision.consent_id is not None and decision.code is not Code.E_ACTOR
    return decision.code is Code.OK, not is_objection, not is_about_reader, decision.consent_id not in causes


def _unsigned(requester: Requester, index: ChartIndex, variant: RequestVariant) -> AccessRequest:
    terms = RequestTerms(requester.keys.organisation, requester.purpose, requester.not_after_ms)
    return unsigned_request(terms, index, variant)


def _within(terms: ConsentGrant, request: AccessRequest) -> AccessRequest:
    """Return a copy of the request that asks for exactly what a consent covers."""
    return structs.replace(
        request,
        basis=terms.consent_id,
        compartments=terms.compartments or request.compartments,
        classes=terms.classes or request.classes,
        months=terms.months or request.months,
        records=terms.records,
        authors=terms.authors,
        encounters=terms.encounters,
    )


def statement_of(ticket: Ticket, reason: bytes | None, *, with_records: bool = True) -> AccessStatement | None:
    """Return the statement that discloses an access's reason and records, or None if it has no reason."""
    records = ticket.scope if with_records else ()
    return None if reason is None else AccessStatement(ticket.access_id, ticket.salt, records, reason.decode())

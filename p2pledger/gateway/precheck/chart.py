"""Predict which records the chain will let a reader see, and build the access requests for them.

The judge (`p2pledger/records/judge`) decides the requests that `records.request_search` tries. Records that are allowed
together go into one request, so usually only one is sent.
"""

from collections.abc import Awaitable, Callable, Collection, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from msgspec import structs

from p2pledger.client.access_marks import gateway_access_id
from p2pledger.gateway.errors import NO_LEDGER
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.denials import is_whole
from p2pledger.health.consent.evaluator import Decision, EvaluationContext
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.reach import ReachQuery
from p2pledger.health.vocabulary import Months
from p2pledger.health.wire.dry_run_api import PolicyCheck
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.judge.chain_judge import AskedChain, Case
from p2pledger.records.judge.merged_charts import is_closed_by_merge, without_closing
from p2pledger.records.judge.patient_judge import PatientJudge
from p2pledger.records.judge.readers import Applicant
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
from p2pledger.records.wholes import Whole, with_wholes
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import ConsentCard

_Decide: TypeAlias = Callable[[AccessRequest, Applicant], Decision]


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
    chart: "Chart | None" = None
    """The chart that judges it once more, before anything is shown without the chain."""
    cause: Hashable = None
    """Why it should be denied. Refusals with the same cause are logged once."""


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
    judge: PatientJudge
    cards: Sequence[ConsentCard]
    """The consent cards that the organisation has received. Without its card, a reader cannot prove that a consent
    names them.
    """
    scopes: Sequence[Consent]
    """The consents in the form that tells which handles records need: see `older_form.with_exclusions`."""
    now_ms: Callable[[], int]
    load: Callable[[], Awaitable["Chart"]]
    """Returns the same patient's chart as it is now."""
    is_waiting: bool = False
    """Whether the chain has yet to confirm the patient's enrolment."""
    has_cached_names: bool = False
    """Whether the custodian service was down, so that the ids of her merged charts may be out of date."""
    ever_merged: Sequence[bytes] = ()
    """The identities that are or once were merged with this one."""
    _extents: dict[Hashable, tuple[str, str]] = field(default_factory=dict, compare=False, repr=False)

    @property
    def held(self) -> PatientConsents:
        return self.judge.rule.held

    @property
    def consents(self) -> Sequence[Consent]:
        return self.held.consents

    @property
    def setting(self) -> EvaluationContext:
        return self.judge.setting

    @property
    def separated(self) -> list[bytes]:
        """The identities that were once merged with this one."""
        current = {one.pid for one in self.held.identities}
        return [one for one in self.ever_merged if one not in current]

    def hidden_from(self, requester: Requester) -> Whole:
        """Return the visits and records that the patient hides from a reader."""
        return Whole.denied_by(self.judge.rule.denials_for(requester.reader, requester.purpose, self.setting.time_ms))

    def hidden_periods(self, requester: Requester) -> list[Months]:
        """Return periods such that the reader is denied every record that began in one, whatever else is true of it.

        A merged identity's periods are left out, because an answer has to warn of what those withhold.
        """
        rule, reader = self.judge.rule, requester.reader
        if requester.purpose == "BTG" or requester.is_proxy:
            return []
        denials = rule.denials_for(reader, requester.purpose, self.setting.time_ms)
        denials = [x for x in denials if not (x.is_merged or x.is_conditional or x.is_default_only or x.unless)]
        for permission in rule.permissions(reader) if denials else ():
            denials = rule.binding(denials, permission.terms.consent_id)
        unlabelled = (one.part for one in denials if one.labels is None and is_whole(one.within))
        parts = (one for one in unlabelled if one.compartments is None and one.classes is None)
        return [one.months for one in parts if one.months and not (one.records or one.authors or one.encounters)]

    def at_present(self) -> "Chart":
        """Return the same state, judged at the present time."""
        return replace(self, judge=self.judge.at(self.now_ms()))

    async def latest(self) -> "Chart":
        """Return this chart with all that our node had executed a second ago. Raises Unavailable."""
        if await self.judge.chain.is_current():
            return self.at_present()
        return (await self.load()).with_leased(self.judge.leased)

    def with_leased(self, cases: frozenset[Case]) -> "Chart":
        """Return this chart for a reader whose leases the policies have admitted in these cases."""
        return replace(self, judge=replace(self.judge, leased=cases))

    def before(self, cases: Sequence[Case]) -> "Chart":
        """Return this chart for a reader who has just been allowed accesses in these cases, which count only once."""

        async def load() -> Chart:
            return (await self.load()).before(cases)

        return replace(self, judge=self.judge.before(cases), load=load) if cases else self

    async def with_policies(self, requester: Requester, index: ChartIndex) -> "Chart":
        """Have a node say which of these records the policies refuse, if there is no copy. Raises NO_LEDGER."""
        chart = self
        while isinstance(asked := chart.judge.chain, AskedChain) and self._has_policies(requester):
            probes = [_for_one_record(one.operation) for one in chart.trials(requester, index)]
            probes = [one for one in probes if chart.case_of(requester, one) not in chart.judge.leased]
            checks = zip(probes, await chart.check(requester, probes), strict=True)
            refused = {chart.case_of(requester, one) for one, check in checks if check.code != Code.OK}
            if refused <= asked.refused:
                break
            informed = replace(asked, refused=asked.refused | refused)  # Other consents are tried next.
            chart = replace(chart, judge=replace(chart.judge, chain=informed))
        return chart

    async def is_closed_by_policies(self, requester: Requester, ordinary: ChartIndex) -> bool:
        """Return whether policies refuse the reader under every consent, whatever records the patient has."""
        if not self._has_policies(requester) or self.judge.leased:
            return False
        probes, who = (
            [one.operation for one in self._search(requester, ordinary, self.judge.by_consents)],
            requester.applicant,
        )
        for card in (None, *self.cards):  # A narrow consent does not cover the ordinary record.
            request = _unsigned(requester, ordinary, RequestVariant(card))
            meant = (one.terms for one in self.consents if card is None or card.consent_id == one.terms.consent_id)
            probes += (probe for one in meant if not self.judge.by_consents(probe := _within(one, request), who).code)
        return bool(probes) and all(one.code for one in await self.check(requester, probes))

    async def check(self, requester: Requester, requests: Sequence[AccessRequest]) -> Sequence[PolicyCheck]:
        """Run the policies on exactly these requests, which the consents allow. Raises NO_LEDGER."""
        if not requests or not self._has_policies(requester):
            return [PolicyCheck(Code.OK, needs_quorum=False)] * len(requests)
        try:
            return await self.judge.chain.check(requests, requester.applicant, self.setting.time_ms)
        except (Unavailable, PeerFault) as error:
            raise RequestError(NO_LEDGER) from error

    def _has_policies(self, requester: Requester) -> bool:
        return self.judge.has_policies and requester.purpose != "BTG"

    def case_of(self, requester: Requester, request: AccessRequest) -> Case:
        """Return the properties of a request that policies can tell apart: its consent, and whether it has labels."""
        return self.decide(requester, request).consent_id, bool(request.labels)

    def is_open_to(self, requester: Requester, ordinary: ChartIndex) -> bool:
        """Return whether the reader could be allowed anything. This depends on no record of the patient.

        `ordinary` is the index of an imaginary record without labels, such as any chart might have.
        """
        if requester.purpose == "BTG" or requester.is_proxy:
            return bool(self.trials(requester, ordinary))
        return self._extents_for(requester) != ("none", "none")

    def _extents_for(self, requester: Requester) -> tuple[str, str]:
        """Return a reader's reach over normal and sensitive records. It changes only when a consent begins or ends."""
        rule, time_ms = self.judge.rule, self.setting.time_ms
        in_force = [one.is_in_force(time_ms) for identity in rule.held.identities for one in identity.consents]
        key = requester.reader, requester.purpose, *in_force, *[one.holds_at(time_ms) for one in rule.denials]
        if (known := self._extents.get(key)) is None:
            query = ReachQuery(rule, requester.reader, requester.purpose, self.setting)
            known = self._extents[key] = query.normal().extent, query.sensitive().extent
        return known

    def is_closed_by_merge(self, requester: Requester) -> bool:
        """Return whether a restriction of a merged identity closes more of this chart than the patient has named."""
        return is_closed_by_merge(ReachQuery(self.judge.rule, requester.reader, requester.purpose, self.setting))

    def would_open_without_merge(self, requester: Requester, hidden: ChartIndex) -> bool:
        """Return whether any of these ordinary records is hidden only because a merge has closed the chart."""
        rule, reader = without_closing(self.judge.rule), requester.reader
        reopened = replace(self, judge=replace(self.judge, rule=rule))
        return bool(reopened._search(requester, hidden, lambda request, _: rule.decide(request, reader, self.setting)))

    def opens_all_sensitive(self, requester: Requester) -> bool:
        """Return whether the reader is certain to be allowed every sensitive record. This depends on no record."""
        return not self.judge.has_policies and self._extents_for(requester)[1] == "all"

    def opens_everything(self, requester: Requester) -> bool:
        """Return whether the reader is certain to be allowed every record. This depends on no record."""
        return not self.judge.has_policies and self._extents_for(requester) == ("all", "all")

    def plan(self, requester: Requester, index: ChartIndex) -> list[Request]:
        """Return signed requests for all allowed records.

        If there are none, return one request, so that its denial is logged.
        """
        allowed = [self._sign(requester, index, one) for one in self.trials(requester, index)]
        return allowed or [self._denial(requester, index)]

    def predict(self, requester: Requester, index: ChartIndex) -> frozenset[int]:
        """Return the positions of the records that the chain should allow."""

        def is_allowed(group: RecordGroup) -> bool:
            return self._if_allowed(requester, index.at(group.places), group.variant, self._decide) is not None

        return self._request_search(requester, index).allowed_places(is_allowed)

    def trials(self, requester: Requester, index: ChartIndex) -> list[Trial]:
        """Return as few unsigned requests as possible for all the records that the chain should allow."""
        return self._search(requester, index, self._decide)

    def _search(self, requester: Requester, index: ChartIndex, decide: _Decide) -> list[Trial]:
        allowed = dict[tuple[int, ...], Trial]()

        def is_allowed(group: RecordGroup) -> bool:
            if (operation := self._if_allowed(requester, index.at(group.places), group.variant, decide)) is not None:
                allowed[group.places] = Trial(operation, frozenset(group.places), group.variant)
            return operation is not None

        return [allowed[group.places] for group in self._request_search(requester, index).run(is_allowed)]

    def _request_search(self, requester: Requester, index: ChartIndex) -> RequestSearch:
        named = NamedByConsents.of(self.scopes).records
        return RequestSearch(index, requester.purpose, variants(self.cards, by_name=bool(named)), named)

    def _if_allowed(
        self, requester: Requester, index: ChartIndex, variant: RequestVariant, decide: _Decide
    ) -> AccessRequest | None:
        """Return the unsigned request for all these records, or None if it should be denied."""
        try:
            operation, who = _unsigned(requester, index, variant), requester.applicant
        except InvalidInput:
            return None
        decision = decide(operation, who)
        if wholes := index.wholes:
            decision = self.judge.restrict(decision, with_wholes(operation, wholes), who)
        return operation if decision.code is Code.OK else None

    def _denial(self, requester: Requester, index: ChartIndex) -> Request:
        """Return a request that the chain will deny, if possible for the true reason."""
        if self.judge.has_policies and (by_consents := self._search(requester, index, self.judge.by_consents)):
            return self._sign(requester, index, by_consents[0])  # The log then names the policy.
        tried = list(self._refusable(requester, index))
        decided = [(one, self.judge.on_chain(one.operation, requester.applicant)) for one in tried]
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
            for denial in self.judge.rule.against(plain.operation, requester.reader, self.setting.time_ms):
                yield structs.replace(plain, operation=structs.replace(plain.operation, basis=denial.id))

    def _telling(self, requester: Requester, index: ChartIndex, card: ConsentCard | None) -> Trial:
        """Return the request that declares the least, and yet is refused because of the right restriction.

        One that names no visit could be about any excluded visit.
        """
        plain = RequestVariant(card)
        trials = [Trial(_unsigned(requester, index, plain), frozenset(), plain)]
        if len({one.id for one in self.judge.rule.denials if not one.is_total}) > 1:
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
        decision = self.decide(requester, operation)
        should_allow = bool(trial.places) and decision.code is Code.OK
        places = trial.places if should_allow else frozenset()
        return Request(operation, places, should_allow, statement, self.is_waiting, self, decision)

    def decide(self, requester: Requester, operation: AccessRequest) -> Decision:
        """Decide a request, signed or not. A policy's limit on the number of records is left to `check`."""
        return self._decide(operation, requester.applicant)

    def _decide(self, operation: AccessRequest, who: Applicant) -> Decision:
        return self.judge.decide(_for_one_record(operation) if self.judge.has_policies else operation, who)

    @property
    def all_scopes(self) -> list[Consent]:
        """Like `scopes`, with those of the merged identities."""
        return [*self.scopes, *(one for _, other in self.held.merged for one in with_exclusions(other))]


def _for_one_record(request: AccessRequest) -> AccessRequest:
    """Return a request as policies should see it while the number of records in the answer is not known yet."""
    return structs.replace(request, n_records=1, scope_commit=b"\xff" * 32)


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

"""Predicts which records the chain will let a reader see, and builds the access requests for them.

The contract's own `decide` is called for each kind of record under each consent that the reader can open. Records that
are allowed together go into one request, so usually only one is sent. The prediction grants nothing: only the chain's
decision does. It works on unsigned trials, because keys and signatures would cost far more than the decisions.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.client.access_marks import gateway_access_id
from p2pledger.gateway.precheck.policies import ChartPolicies
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest, Consent, ConsentGrant, PolicyException
from p2pledger.health.consent.evaluator import Decision, EvaluationContext
from p2pledger.health.enrolment.decisions import PatientConsents
from p2pledger.health.policies import forecast
from p2pledger.health.policies.forecast import Case
from p2pledger.health.records.commitments import record_handle
from p2pledger.network.dry_run_api import PolicyCheck
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import ChainId, Millis
from p2pledger.primitives.limits import BREAK_GLASS_RECORDS_MAX
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.reader import ask_for
from p2pledger.records.request_scope import DECLARED, declaration, months_of, needed
from p2pledger.records.tickets import Ticket
from p2pledger.wallet.consents import EVERYTHING as WHOLE_SCOPE
from p2pledger.wallet.consents import ConsentCard

KINDS_MAX = 8_192
"""Kinds of records in one answer that are told apart; those beyond are left out."""
_NAMED_RECORDS_MAX = 256
"""How many records one request can list."""
_BLANK = b"\xff" * 32


@dataclass(frozen=True, slots=True)
class Request:
    """One access to ask the chain for."""

    operation: AccessRequest
    places: frozenset[int]
    """Which records it is about, by their places in the index."""
    should_allow: bool
    """Whether the chain should allow it."""
    slip: AccessStatement | None = None
    """What opens the reason for it."""
    is_early: bool = False
    """Whether the chain would refuse it, because the patient's enrolment has to be sent first."""
    governed_by: "Chart | None" = None
    """The patient's chart if policies apply. They must then agree before anything is shown without the chain."""


@dataclass(frozen=True, slots=True)
class NamedByConsents:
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


@dataclass(frozen=True, slots=True)
class _Basis:
    """What a request rests on, and how much it says."""

    card: ConsentCard | None
    declared: bool
    """With months, authors and encounters: consents that are limited to such need it."""


@dataclass(frozen=True, slots=True)
class Trial:
    """An unsigned request for some records, with the decision that the chain should make."""

    operation: AccessRequest
    places: frozenset[int]
    should_allow: bool
    basis: _Basis


@dataclass(frozen=True, slots=True)
class Chart:
    """What decides about one patient's records."""

    chain: ChainId
    consents: Sequence[Consent]
    cards: Sequence[ConsentCard]
    """The consent cards that the organisation has received. Without its card, a reader cannot prove that a consent
    names them.
    """
    setting: EvaluationContext
    held: PatientConsents | None = None
    """The same consents with those of merged identities, if the patient has paper consents or merges."""
    is_waiting: bool = False
    """Whether the chain has yet to confirm the patient's enrolment."""

    policies: ChartPolicies | None = None
    """None if no policy or condition applies. Otherwise only a chart from `judged` knows what they refuse."""

    async def judged(self, requester: Requester, index: ChartIndex) -> "Chart":
        """Return this chart with what policies refuse of these records. Raises NO_LEDGER."""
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
            request = _unsigned(requester, ordinary, _Basis(card, declared=False))
            meant = (one.terms for one in self.consents if card is None or card.consent_id == one.terms.consent_id)
            probes += (probe for terms in meant if self._allows(requester, probe := _within(terms, request)))
        return bool(probes) and all(one.code for one in await self.check(requester, probes))

    async def check(self, requester: Requester, requests: Sequence[AccessRequest]) -> Sequence[PolicyCheck]:
        """Have the organisation's node judge these requests, if policies apply to them. Raises NO_LEDGER."""
        if self.policies is None or requester.purpose == "BTG" or not requests:
            return [PolicyCheck(Code.OK, needs_quorum=False)] * len(requests)
        reader = None if requester.is_waiting or self.is_waiting else requester.guest_key or requester.keys.account
        return await self.policies.check(reader, [(one, self.case_of(requester, one)) for one in requests])

    def case_of(self, requester: Requester, request: AccessRequest) -> Case:
        """Return what distinguishes a request for policies."""
        return self.decide(requester, request).consent_id, bool(request.labels)

    def is_open_to(self, requester: Requester, ordinary: ChartIndex) -> bool:
        """Whether there may be anything to see. Depends on reader, patient and purpose, and on no record.

        `ordinary` has one ordinary record, as every chart might.
        """
        return any(self._says_something(requester, ordinary, card) for card in (None, *self.cards))

    def _says_something(self, requester: Requester, ordinary: ChartIndex, card: ConsentCard | None) -> bool:
        request = _unsigned(requester, ordinary, _Basis(card, declared=False))
        if requester.purpose == "BTG":  # for which no consent is needed
            return self._allows(requester, request)
        if self._is_objected_to(requester, ordinary, card):
            return False
        if card is None:
            meant = [consent for consent in self._candidates(requester) if not consent.terms.actor_commits]
        else:
            meant = [consent for consent in self._candidates(requester) if consent.terms.consent_id == card.consent_id]
        if not meant:
            if self.held is not None:  # A merged identity's excluded period denies any request that declares no months.
                request = _unsigned(requester, ordinary, _Basis(card, declared=True))
            return self._allows(requester, request)
        return any(
            forecast.may_permit_part(consent, request, requester.reader, self.setting.time_ms) for consent in meant
        )

    def _is_objected_to(self, requester: Requester, ordinary: ChartIndex, card: ConsentCard | None) -> bool:
        """Return whether a paper objection, or one under a merged identity, denies even an ordinary record."""
        if self.held is None:
            return False
        request = _unsigned(requester, ordinary, _Basis(card, declared=True))
        return self.decide(requester, request).code is Code.E_OBJECTION

    def _candidates(self, requester: Requester) -> Sequence[Consent]:
        """Return the consents that can permit something to this reader."""
        held = self.held
        if held is None:
            return self.consents
        paper_counts = held.paper_only_for in (None, requester.reader.organisation)
        return [one for one in held.candidates if paper_counts or not held.is_paper(one)]

    def plan(self, requester: Requester, index: ChartIndex) -> list[Request]:
        """Requests for all that is allowed; where nothing is, one that will be denied, for the patient's log."""
        return [
            self._signed(requester, index, one)
            for one in self.trials(requester, index) or [self._denied(requester, index)]
        ]

    def predict(self, requester: Requester, index: ChartIndex) -> frozenset[int]:
        """Return the places of the records that the chain should allow."""
        return frozenset[int]().union(*(one.places for one in self.trials(requester, index)))

    def trials(self, requester: Requester, index: ChartIndex) -> list[Trial]:
        """Return as few unsigned requests as possible for all the records that the chain should allow."""
        left, found = frozenset(range(len(index.entries))), list[Trial]()
        for declared in (False, True):
            for card in (None, *self.cards):
                if not left:
                    return found
                basis = _Basis(card, declared)
                for request in self._allowed(requester, index, left, basis):
                    found.append(request)
                    left -= request.places
        return found

    def _allowed(
        self, requester: Requester, index: ChartIndex, places: frozenset[int], basis: _Basis
    ) -> Iterator[Trial]:
        """As few requests as possible for those of the records that this basis allows."""
        named = NamedByConsents.of(self.consents).records
        most = (
            BREAK_GLASS_RECORDS_MAX
            if requester.purpose == "BTG"
            else _NAMED_RECORDS_MAX
            if named
            else len(index.entries)
        )
        kinds = [part for kind in _kinds(index, places, basis, named) for part in _parts(kind, most)]
        allowed = [one for kind in kinds if (one := self._trial(requester, index, kind, basis)).should_allow]
        if len(allowed) <= 1:
            yield from allowed
            return
        kinds = [one.places for one in allowed]
        whole = self._together(requester, index, frozenset[int]().union(*kinds), basis)
        if whole is not None:
            yield whole
            return
        yield from self._folded(requester, index, kinds, basis)

    def _folded(
        self, requester: Requester, index: ChartIndex, kinds: Sequence[frozenset[int]], basis: _Basis
    ) -> Iterator[Trial]:
        """Kinds that are allowed each, and not all together: an exception may touch only what two of them say."""
        so_far = self._trial(requester, index, kinds[0], basis)
        for kind in kinds[1:]:
            wider = self._together(requester, index, so_far.places | kind, basis)
            if wider is not None:
                so_far = wider
            else:
                yield so_far
                so_far = self._trial(requester, index, kind, basis)
        yield so_far

    def _together(self, requester: Requester, index: ChartIndex, places: frozenset[int], basis: _Basis) -> Trial | None:
        """Return one request for all these records, or None if it would be denied or would declare too much."""
        try:
            request = self._trial(requester, index, places, basis)
        except InvalidInput:
            return None
        return request if request.should_allow else None

    def _denied(self, requester: Requester, index: ChartIndex) -> Trial:
        if self.policies is not None and (by_consents := replace(self, policies=None).trials(requester, index)):
            return by_consents[0]  # The log then names the policy, and not a missing consent.
        everything = frozenset(range(len(index.entries)))
        return self._trial(requester, index, everything, _Basis(None, declared=False))

    def _trial(self, requester: Requester, index: ChartIndex, places: frozenset[int], basis: _Basis) -> Trial:
        operation = _unsigned(requester, index.at(sorted(places)), basis)
        return Trial(operation, places, self._allows(requester, operation), basis)

    def _signed(self, requester: Requester, index: ChartIndex, trial: Trial) -> Request:
        operation, ticket = ask_for(
            requester.keys,
            self.chain,
            index.at(sorted(trial.places)),
            requester.purpose,
            requester.not_after_ms,
            card=trial.basis.card,
            reason=requester.reason,
            declared=trial.basis.declared,
            access_id=gateway_access_id(),
        )
        slip = slip_of(ticket, requester.reason, with_records=False)  # which have names for this answer only
        governed_by = None if self.policies is None else self
        return Request(operation, trial.places, self._allows(requester, operation), slip, self.is_waiting, governed_by)

    def _allows(self, requester: Requester, operation: AccessRequest) -> bool:
        return self.decide(requester, operation).code is Code.OK

    def decide(self, requester: Requester, operation: AccessRequest) -> Decision:
        """Return the decision that the chain should make on a request, signed or not."""
        refused = () if self.policies is None else self.policies.refused
        return forecast.decide(operation, requester.reader, self.held or self.consents, self.setting, refused)

    @property
    def all_consents(self) -> list[Consent]:
        """The consents of this identity and of those merged with it."""
        merged = () if self.held is None else self.held.merged
        return [*self.consents, *(one for _, other in merged for one in other.consents)]


def _unsigned(requester: Requester, part: ChartIndex, basis: _Basis) -> AccessRequest:
    """Return the request that `ask_for` would build, with blanks for its id, key, commitments and signature."""
    card = basis.card
    said = needed(card, part) | (DECLARED if basis.declared else frozenset())
    named = declaration(part, said) if said else WHOLE_SCOPE
    return AccessRequest(
        access_id=bytes(16),
        organisation=requester.keys.organisation,
        pid=part.pid,
        basis=None if card is None else card.consent_id,
        purpose=requester.purpose,
        actor_opening=None if card is None else card.actor,
        scope_commit=_BLANK,
        n_records=len(part.entries),
        compartments=tuple(sorted({handle for entry in part.entries for handle in entry.compartments})),
        labels=tuple(sorted({handle for entry in part.entries for handle in entry.labels})),
        months=months_of(part) if "months" in said else None,
        reader_eph_x25519=_BLANK,
        pop=bytes(64),
        not_after_ms=Millis(requester.not_after_ms),
        reason_commit=None if requester.reason is None else _BLANK,
        classes=tuple(sorted(named.classes)),
        records=tuple(sorted(named.records)),
        authors=tuple(sorted(named.authors)),
        encounters=tuple(sorted(named.encounters)),
    )


def _within(terms: ConsentGrant, request: AccessRequest) -> AccessRequest:
    """Return the request for what a consent describes, instead of for its own records."""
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


def _kinds(index: ChartIndex, places: frozenset[int], basis: _Basis, named: frozenset[bytes]) -> list[frozenset[int]]:
    """Records that a request on this basis cannot tell apart, together."""
    found: dict[object, set[int]] = {}
    for place in sorted(places):
        entry = index.entries[place]
        handle = record_handle(entry.ref.batch_id, entry.ref.index) if named else None
        key = _declaration(entry, basis), handle if handle in named else None
        if key in found or len(found) < KINDS_MAX:
            found.setdefault(key, set()).add(place)
    return [frozenset(kind) for kind in found.values()]


def _parts(places: frozenset[int], most: int) -> Iterator[frozenset[int]]:
    """Records that one request could be about, if it were not too many for it."""
    ordered = sorted(places)
    for start in range(0, len(ordered), most):
        yield frozenset(ordered[start : start + most])


def slip_of(ticket: Ticket, reason: bytes | None, *, with_records: bool = True) -> AccessStatement | None:
    """What opens the reason that somebody gives for an access, and the list of its records."""
    records = ticket.scope if with_records else ()
    return None if reason is None else AccessStatement(ticket.access_id, ticket.salt, records, reason.decode())


def _declaration(entry: IndexEntry, basis: _Basis) -> object:
    plain = (entry.compartments, entry.labels)
    return (*plain, entry.month, entry.authors, entry.encounter, entry.class_handle) if basis.declared else plain

"""Decide about upstream records: predict what the consents allow, and then get a grant from the chain or a lease.

A hidden record looks like one that does not exist. The answer is the same, and the gateway makes the same requests to
the custodian service and waits as long, except where a decision needs further records from the upstream server.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import NoReturn

import trio
from msgspec import structs

from p2pledger.gateway.disclosure.break_glass import refusal
from p2pledger.gateway.disclosure.coalescing import SharedAccesses, WantedRecords
from p2pledger.gateway.disclosure.decisions import AccessOutcome, Decisions
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.leases.guest_leases import GuestLeases
from p2pledger.gateway.disclosure.leases.lookups import LeaseLookups
from p2pledger.gateway.disclosure.leases.open_leases import Visit
from p2pledger.gateway.disclosure.leases.unnamed import named_in, names_more
from p2pledger.gateway.disclosure.prediction import PatientChart, Prediction, decidable, deciding_consents
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import requester_of
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.labels.handles import is_plain
from p2pledger.gateway.labels.lookup import LOOKUP_FAILED, Labeller, LabelLookup
from p2pledger.gateway.labels.referrers import REFERRERS
from p2pledger.gateway.labels.sharing import LabelSharing, SharedLookups
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.requests import NOBODY
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE, WITHHELD
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value
from p2pledger.records.chart_index import ChartIndex
from p2pledger.service.http.errors import RequestError

ACCESS_MS = 60_000
"""How long an access stays valid. It only has to last until its response is sent."""


class Verdict(Value, frozen=True):
    """What the chain has decided about some records of one chart."""

    grant: Grant
    places: frozenset[int]
    """The records that the chain has allowed, by their positions in the prediction."""
    is_refusal: bool
    """Whether the chain denied everything despite the prediction, as after a very recent objection."""


@dataclass(frozen=True, slots=True)
class Authoriser:
    """Authorises the reads of one gateway's own staff and guests. All methods raise RequestError."""

    directory: MemberDirectory
    decisions: Decisions
    labeller: Labeller
    accesses: SharedAccesses
    timing: DecisionTiming = field(default_factory=DecisionTiming)
    leased: LeaseLookups | None = None
    sharing: LabelSharing | None = None
    guest_leases: GuestLeases | None = None

    async def requester(self, query: RecordQuery) -> Requester | None:
        """Return the identity under which the chain is asked, or None for a patient. Refuse an unusable purpose.

        Call this before looking for a record, because a later refusal would reveal that the record exists.
        """
        if query.guest is not None:
            return query.guest.requester
        if query.caller.is_patient:
            return None
        return await requester_of(query, await self.directory.member(query.caller), self.directory, ACCESS_MS)

    async def refuse_chart(self, query: RecordQuery) -> NoReturn:
        """Refuse a search, with the same answer for an unknown patient as for one who has not consented."""
        is_staff = not query.caller.is_patient and query.guest is None
        raise refusal(query, await self.directory.member(query.caller) if is_staff else None)

    # Predicting

    async def merged(self, query: RecordQuery, requester: Requester | None, patient: str) -> tuple[str, ...]:
        """Return the patient's other ids. This follows `Patient.link`, so that a duplicate's objections apply too."""
        return (await self.merged_with_warnings(query, requester, patient))[0]

    async def merged_with_warnings(
        self, query: RecordQuery, requester: Requester | None, patient: str
    ) -> tuple[tuple[str, ...], list[str]]:
        """Return what `merged` does, and a warning if an emergency has to go by the recorded merges."""
        if not query.is_about(patient):
            return (), []
        if requester is not None and query.is_emergency_read:
            return await self.directory.merged_in_emergency(patient, query.recorded_merges)
        visit = self._visit(query, requester, patient)
        others = await (self.leased.merged(visit) if visit and self.leased else self.directory.merged(patient))
        group = (patient, *others)
        query.found_merges.update({one: tuple(x for x in group if x != one) for one in group})
        return others, []

    async def _merged_for_labels(
        self, query: RecordQuery, requester: Requester, patient: str, chart: PatientChart
    ) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the merged and the separated ids, from whose records labels can come. No merge means no request."""
        if requester.purpose == "BTG":  # Labels then decide nothing.
            return (), ()
        if chart.rules.held.merged and not query.found_merges.get(patient):
            await self.merged(query, requester, patient)
        return query.found_merges.get(patient, ()), await self.directory.separated(chart.rules)

    async def has_new_links(
        self, query: RecordQuery, requester: Requester, patient: str, search: Hashable, results: Hashable
    ) -> bool:
        """Return whether a search must be made again, because its results have revealed a merge that is new."""
        visit = self._visit(query, requester, patient)
        return visit is not None and self.leased is not None and await self.leased.has_new_links(visit, search, results)

    async def chart(self, query: RecordQuery, requester: Requester, patient: str, kind: str) -> PatientChart | None:
        """Return the state that decides access to a patient's records of one type.

        Return None if the patient is unknown, or if the token is limited to another patient.
        """
        pid = await self.directory.pid_for(patient, requester.purpose)
        if pid is None or not query.is_about(patient):
            return None
        return await self.chart_by_pid(query, requester, patient, pid, kind)

    async def chart_by_pid(
        self, query: RecordQuery, requester: Requester, patient: str, pid: bytes, kind: str
    ) -> PatientChart:
        """Return what `chart` does, for a patient whose pid is known."""
        visit = self._visit(query, requester, patient)
        if visit is None or self.leased is None:
            chart = await PatientChart.of(self.directory, pid, kind)
        else:
            rules = await self.leased.leases.admitted(visit, pid, await self.leased.chart(visit, pid))
            chart = await PatientChart.for_lease(self.directory, pid, kind, rules)
        return chart if query.guest is None else structs.replace(chart, rules=query.guest.chart(chart.rules))

    async def merge_warnings(self, query: RecordQuery, requester: Requester | None, others: Sequence[str]) -> list[str]:
        """Return a warning if one of a patient's other charts is closed because she has restricted a part of one."""
        if requester is None:
            return []
        charts = [await self.chart(query, requester, one, "Patient") for one in others if query.is_about(one)]
        return [CLOSED_BY_MERGE] * any(one is not None and one.rules.is_closed_by_merge(requester) for one in charts)

    def shared_lookups(self, query: RecordQuery, requester: Requester, patient: str) -> SharedLookups | None:
        """Return the label lookups that a search may share. Only a request that may use a lease has any."""
        visit = self._visit(query, requester, patient) if query.may_share_lookups else None
        return None if visit is None or self.sharing is None else self.sharing.for_answer(visit.key)

    async def predict(
        self,
        query: RecordQuery,
        chart: PatientChart,
        requester: Requester,
        patient: str,
        items: Sequence[ExtractedResource],
        shared: SharedLookups | None = None,
    ) -> Prediction:
        """Return those of a patient's records that the chain should allow."""
        labeller, withheld = self.labeller, set[str]()
        if items and labeller.upstream.traits.standing_notices:
            labeller = replace(labeller, upstream=labeller.upstream.noting(withheld))
        others = await self._merged_for_labels(query, requester, patient, chart) if items else ((), ())
        lookup = await labeller.begin(patient, items, requester.purpose, shared, *others)
        prediction = await chart.predict(requester, lookup)
        # Only a visible record earns the warning. One that came with the lookups for a hidden record would reveal it.
        if withheld and any(withheld.intersection(REFERRERS.get(one.resource_type, ())) for one in prediction.items):
            return structs.replace(prediction, warnings=(*prediction.warnings, WITHHELD))
        return prediction

    async def predict_by_id(
        self, query: RecordQuery, requester: Requester, patient: str, items: Sequence[ExtractedResource]
    ) -> Prediction:
        """Predict for records that the reader has named. Raise NOT_FOUND unless at least one should be allowed.

        A record that its own labels hide is refused before any lookup, which would take time and so reveal it.
        """
        kind, lookup = items[0].resource_type, await self.labeller.begin(patient, items, requester.purpose)
        pid = await self._screen_by_lease(self._visit(query, requester, patient), lookup)
        with self.accesses.preparing(requester, pid or await self._screen(query, requester, patient, lookup)):
            await self.merged(query, requester, patient)
            chart = await self.chart(query, requester, patient, kind)
            if chart is None:
                await self.not_found(requester, kind)
            if any(others := await self._merged_for_labels(query, requester, patient, chart)):
                lookup = await self.labeller.begin(patient, items, requester.purpose, None, *others)
            prediction = await chart.predict(requester, lookup)
        if not prediction.items:
            await self.refuse_hidden(prediction)
        return prediction

    async def _screen_by_lease(self, visit: Visit | None, lookup: LabelLookup) -> bytes | None:
        """Return the patient's pid if the consents that a lease last saw allow a record, judged by its own labels.

        This check makes no requests, so a hidden record causes the same requests with a lease as without one.
        """
        lease = next(iter(self.leased.leases.of(visit)), None) if visit and self.leased else None
        if visit is None or lease is None:
            return None
        pid, rules, handles = lease.request.pid, lease.last_chart, self.directory.handles
        if not handles.has(pid) or not is_plain(rules.all_scopes):
            return None
        allowed = rules.predict(visit.requester, handles.draft_index(pid, lookup.items, rules.scopes, lookup.least))
        return None if allowed.isdisjoint(decidable(rules, visit.requester, lookup.items)) else pid

    async def _screen(self, query: RecordQuery, requester: Requester, patient: str, lookup: LabelLookup) -> bytes:
        """Return the patient's pid if the consents allow a record, judged by its own labels. Raise NOT_FOUND."""
        pid, rules = await self.directory.chart_of(patient, requester.purpose)
        rules = rules if query.guest is None else query.guest.chart(rules)
        places = [] if pid is None else decidable(rules, requester, lookup.items)
        if pid is None or not places:
            await self.directory.index_dummy_record(lookup.items[0].resource_type)
            await self._wait_and_refuse()
        own = lookup.least
        items, labels = [lookup.items[place] for place in places], [own[place] for place in places]
        index = await self.directory.index(pid, items, deciding_consents(rules, requester), labels, lookup)
        rules = await rules.with_policies(requester, index)
        if not rules.predict(requester, index) and not lookup.has_failed:
            await self._log_and_refuse(rules, requester, index)
        return pid

    # Refusing a read by id

    async def not_found(self, requester: Requester | None, kind: str) -> NoReturn:
        """Raise NOT_FOUND, after as many requests to the custodian service as a hidden record would have caused."""
        if requester is not None:
            await self.directory.chart_of(NOBODY)
            await self.directory.index_dummy_record(kind)
        await self._wait_and_refuse()

    async def refuse_hidden(self, prediction: Prediction) -> NoReturn:
        """Raise NOT_FOUND for a prediction's hidden records, and have the denial logged after the answer.

        If only a failed lookup hides them, raise NO_UPSTREAM instead. A search for their id says as much.
        """
        if LOOKUP_FAILED in prediction.warnings:
            raise RequestError(NO_UPSTREAM, "the labels or the visit of a record could not be looked up")
        chart, requester = prediction.chart, prediction.requester
        items, labels = zip(*prediction.hidden, strict=True)
        consents = deciding_consents(chart.rules, requester)
        index = await self.directory.index(chart.pid, items, consents, labels, prediction.lookup)
        await self._log_and_refuse(await chart.rules.with_policies(requester, index), requester, index)

    async def _log_and_refuse(self, rules: Chart, requester: Requester, index: ChartIndex) -> NoReturn:
        denials = [one for one in rules.plan(requester, index) if not one.should_allow]
        if requester.guest_key is None:  # Offering the denial to a guest would reveal that the record exists.
            await self.decisions.log_denials_later(requester, denials)
        await self._wait_and_refuse()

    async def _wait_and_refuse(self) -> NoReturn:
        await self.timing.wait()
        raise RequestError(NOT_FOUND)

    # Granting

    async def decide(self, query: RecordQuery, patient: str, prediction: Prediction, places: Sequence[int]) -> Verdict:
        """Ask the chain to allow the predicted records at these positions. With none, it logs an empty search."""
        requester, chart, index = prediction.requester, prediction.chart, await prediction.index_for(places)
        outcome = await self._ask(query, Visit(requester, patient), chart.rules, index)
        basis = Basis.JOURNAL if outcome.is_journalled else Basis.DECISION
        accesses, covers_sensitive = (outcome.access_ids, outcome.leases), chart.rules.opens_all_sensitive(requester)
        is_undecided = query.guest is not None and bool(query.guest.needed)
        return Verdict(
            Grant(basis, chart.pid, requester.purpose, *accesses, covers_sensitive=covers_sensitive),
            frozenset(place for at, place in enumerate(places) if at in outcome.places),
            is_refusal=not (outcome.places or is_undecided) and bool(chart.rules.predict(requester, index)),
        )

    async def _ask(self, query: RecordQuery, visit: Visit, rules: Chart, index: ChartIndex) -> AccessOutcome:
        """Cover the records with leases if possible, and otherwise have the chain decide on this answer."""
        latest = await rules.latest()
        if _has_nothing_new(latest, rules):  # After a revocation, another permission may still allow the records.
            rules = await latest.with_policies(visit.requester, index) if latest.held is not rules.held else latest
        # The records were not tested against a visit that has just been hidden, so the chain has to do that.
        is_tested = latest.held is rules.held or not names_more(latest, named_in(rules))
        if is_tested and self._may_lease(query) and (leased := await self._cover(query, visit, latest, index)):
            return leased
        if query.guest is not None:
            return query.guest.decide(rules, index, latest)
        began, asked = trio.current_time(), WantedRecords(index, rules.plan(visit.requester, index))
        was_degraded = self.decisions.is_degraded
        outcome = await self.accesses.decide(visit.requester, rules, asked, may_wait=query.may_wait)
        if outcome.is_repeated:  # It must take as long as the refusal of an unknown patient.
            await self.timing.wait()
        elif was_degraded or not self.decisions.is_degraded:  # No later decision waits out the chain's timeout again.
            self.timing.record(trio.current_time() - began)
        return outcome

    async def _cover(self, query: RecordQuery, visit: Visit, chart: Chart, index: ChartIndex) -> AccessOutcome | None:
        if query.guest is None:
            return None if self.leased is None else await self.leased.leases.cover(visit, chart, index)
        return None if self.guest_leases is None else await self.guest_leases.cover(query.guest, visit, chart, index)

    def _visit(self, query: RecordQuery, requester: Requester | None, patient: str) -> Visit | None:
        """Return what identifies the leases that this request may use, or None if it may use none."""
        return Visit(requester, patient) if requester is not None and self._may_lease(query) else None

    def _may_lease(self, query: RecordQuery) -> bool:
        """Return False for writes, exports, emergencies and cosigned reads, and wherever leases are switched off."""
        is_eligible = query.may_lease and query.may_wait and query.named_purpose != "BTG" and query.cosigner is None
        is_recorded = query.trail.origin is not None
        return is_eligible and is_recorded and self.leased is not None and self.leased.leases.length_ms > 0


def _has_nothing_new(latest: Chart, earlier: Chart) -> bool:
    """Return whether records that were indexed for a chart's earlier consents have all the handles for its latest."""
    if latest.held is earlier.held:
        return True
    now, before = ({one.terms.consent_id for one in chart.all_scopes} for chart in (latest, earlier))
    return now <= before

"""Put together what decides about a patient: the copy of the state, and the names that only her custodian has."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeAlias

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.reads.deciding_state import NOBODY
from p2pledger.gateway.people.cached_directory import CachingCustodianClient, ReplyCache
from p2pledger.gateway.people.unrecorded_changes import UnrecordedChanges, inherited_by
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import ActorOpening, Consent, actor_commit
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK, with_exclusions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import RESTRICTION_MARK
from p2pledger.health.queries import custodian_of
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.records.judge.chain_judge import CopiedChain
from p2pledger.records.judge.patient_judge import PatientJudge
from p2pledger.records.judge.state_copy import StateCopy
from p2pledger.records.wire.enrolment_wire import DescribePatient, DescribePatientOf
from p2pledger.records.wire.judge_wire import ChartNames
from p2pledger.wallet.consents import ConsentCard

_Patient: TypeAlias = DescribePatient | DescribePatientOf


class Charts:
    """Loads the charts of the organisation's own patients. Every call may raise Unavailable or StoreError."""

    def __init__(
        self,
        custodian: CustodianClient,
        ledger: LedgerClient,
        copy: StateCopy | None = None,
        unrecorded: UnrecordedChanges | None = None,
    ) -> None:
        self._unrecorded = unrecorded or UnrecordedChanges()
        self._custodian, self._ledger, self._copy = custodian, ledger, copy
        self._names = custodian.cache if isinstance(custodian, CachingCustodianClient) else ReplyCache()

    async def of(self, pid: bytes, linked: Sequence[bytes] = ()) -> Chart:
        """Return a patient's chart, under the restrictions of the `linked` identities too."""
        return (await self.find(DescribePatient(pid), linked))[1]

    async def for_owner(self, pid: bytes) -> Chart:
        """Return a chart to the patient herself, whom the custodian does not tell of her former duplicates."""
        return replace((await self._from_node(DescribePatient(pid), ()))[1], load=partial(self.for_owner, pid))

    async def find(self, patient: _Patient, linked: Sequence[bytes] = ()) -> tuple[bytes | None, Chart]:
        """Return a patient's pid and chart. An unknown patient takes the same steps, and has no pid and no consents."""
        changes = self._unrecorded.snapshot()  # First, because a change is forgotten once the database has it.
        pid, chart = await self._load(patient)
        sources = {*linked, *inherited_by(chart.held.pid, changes.values())}
        if not sources or not (missing := sources - {one.pid for one in chart.held.identities}):
            return pid, chart
        others = [(await self._load(DescribePatient(one)))[1] for one in sorted(missing)]
        pid, chart = await self._load(patient, others)
        return pid, replace(chart, load=partial(self.of, chart.held.pid, linked))

    async def _load(self, patient: _Patient, others: Sequence[Chart] = ()) -> tuple[bytes | None, Chart]:
        """Load a chart. `others` are those of duplicates that the custodian's database lacks."""
        if (found := await self._from_copy(patient, others)) is not None:
            return found
        pid, chart = await self._from_node(patient, others)
        names = await self._custodian.chart_names(patient)
        return pid, chart if names is None else replace(chart, ever_merged=names.ever_merged)

    async def _from_copy(self, patient: _Patient, others: Sequence[Chart]) -> tuple[bytes | None, Chart] | None:
        copy, fresh = self._copy, None
        if copy is None or copy.age_ms is None:
            return None

        async def ask() -> ChartNames | None:
            nonlocal fresh
            fresh = await self._custodian.chart_names(patient)
            return fresh

        names = await self._names.ask(patient, ask)
        await copy.catch_up()  # After the names, because an enrolment or merge stops waiting once the chain has it.
        if fresh is not None:
            copy.compare_with(fresh.status)
        if names is None or (state := copy.view()) is None:
            return None
        pid, chain, now_ms = names.pid or NOBODY, CopiedChain(copy, state), self._ledger.time.now_ms()
        is_on_chain = custodian_of(pid, state) == self._custodian.organisation
        if not (is_on_chain or names.is_waiting or names.pid is None):
            return None  # A copy that lacks a patient says nothing about her consents.
        if any(not isinstance(one.judge.chain, CopiedChain) for one in others):
            return None
        unconfirmed = [*names.unconfirmed, *(one.held.pid for one in others)]
        cards, held = [*map(ConsentCard.load, names.cards)], chain.consents(pid, unconfirmed, now_ms)
        judge = PatientJudge.on_copy(chain, held, _named(cards, names.merged_names, others), now_ms)
        if fresh is None:
            newer = (one for one in held.consents if one.granted > names.status.changed)
            if lacks_cards(judge, [*newer, *(one.source for one in judge.rule.denials)]):
                raise Unavailable("the vault service is down, and may have a card that says whom a consent names")
        chart = self._chart(judge, cards, is_waiting=names.is_waiting and not is_on_chain)
        return names.pid, replace(chart, has_cached_names=fresh is None, ever_merged=names.ever_merged)

    async def _from_node(self, patient: _Patient, others: Sequence[Chart]) -> tuple[bytes | None, Chart]:
        custodian = self._custodian
        if isinstance(patient, DescribePatient):
            found = await custodian.chart(patient.pid)
        else:
            found = await custodian.chart_of(patient.system, patient.value)
        held = found.held or PatientConsents(found.pid or NOBODY, found.consents)
        if further := [(AFTER_EVERY_BLOCK, replace(one.held, merged=())) for one in others]:
            held = replace(held, merged=[*held.merged, *further])
        if found.is_waiting and held.has_policies:
            raise Unavailable("no node can run the policies for a patient whom the chain does not have yet")
        judge = PatientJudge.on_reply(
            custodian.check_policies, held, _named(found.cards, found.merged_names, others), self._ledger
        )
        return found.pid, self._chart(judge, found.cards, is_waiting=found.is_waiting)

    async def scopes_of(self, pid: bytes) -> Sequence[Consent]:
        """Return a chart's `scopes`. While the custodian is down, they come from the copy of the state."""
        try:
            return (await self.of(pid)).scopes
        except Unavailable, PeerFault:
            if (copy := self._copy) is None:
                raise
            await copy.catch_up()
            if (state := copy.view()) is None or custodian_of(pid, state) != self._custodian.organisation:
                raise
            return with_exclusions(CopiedChain(copy, state).consents(pid, [], self._ledger.time.now_ms()))

    async def id_in(self, system: str, pid: bytes) -> str | None:
        """Return a patient's id on a FHIR server. Like the other names, it outlasts an outage of the custodian."""
        return await self._names.ask(("id", system, pid), partial(self._custodian.identifier, system, pid))

    def _chart(self, judge: PatientJudge, cards: Sequence[ConsentCard], *, is_waiting: bool) -> Chart:
        ledger, held = self._ledger, judge.rule.held
        load = partial(self.of, held.pid)
        return Chart(ledger.founding.chain, judge, cards, with_exclusions(held), ledger.time.now_ms, load, is_waiting)


def _named(
    cards: Sequence[ConsentCard], merged_names: Sequence[ActorOpening], others: Sequence[Chart]
) -> list[ActorOpening]:
    inherited = (name for one in others for name in one.judge.rule.openings)
    return [*(card.actor for card in cards if card.actor is not None), *merged_names, *inherited]


def lacks_cards(judge: PatientJudge, consents: Iterable[Consent]) -> bool:
    """Return whether one of these consents is in force, and names a reader whose card is not at hand."""
    known, time_ms = set(map(actor_commit, judge.rule.openings)), judge.setting.time_ms
    in_force = [one.terms for one in consents if one.is_in_force(time_ms) and not _is_public(one)]
    excepted = (part.actor_commits for terms in in_force for part in terms.exceptions)
    return not all(map(known.issuperset, (*(terms.actor_commits for terms in in_force), *excepted)))


def _is_public(consent: Consent) -> bool:
    return is_block(consent) or consent.terms.actor_commits == (RESTRICTION_MARK,)

"""Judge one reader's requests about one chart in a vault, for its listings and for the records that it hands out.

The service's copy of the state decides if it has both the patient and the reader. A node decides otherwise: for
another custodian's patient in a failover replica, for a proxy who is a patient elsewhere, and if there is no copy.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import cast

import trio
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards, names_on
from p2pledger.custodian.consents.pending import proposed_cards
from p2pledger.custodian.ingest.exclusions import names_records
from p2pledger.custodian.patients.link_lookups import linked_with
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.custodian.reads.deciding_state import NOBODY, asked_consents, copied_chain
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.denials import Denial
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.reach import ReachQuery
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.identity import directory
from p2pledger.health.queries import custodian_of
from p2pledger.health.wire.dry_run_api import (
    FORESEE_MAX,
    CheckPolicies,
    Foresee,
    ForeseeReply,
    PoliciesReply,
    PolicyCheck,
)
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.chain_judge import AskedChain, CopiedChain
from p2pledger.records.judge.merged_charts import is_closed_by_merge
from p2pledger.records.judge.patient_judge import PatientJudge, hospital_rule
from p2pledger.records.judge.readers import Applicant, reader_with_key
from p2pledger.records.wholes import Whole
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView
from p2pledger.wallet.consents import ConsentCard

_SLICE = 32
"""Decisions that are made before other tasks get a turn."""


@dataclass(frozen=True, slots=True)
class ReaderJudge:
    """The decisions about one reader and patient. Async methods raise Unavailable or StoreError."""

    ledger: LedgerClient
    patient: PatientJudge
    who: Applicant
    cards: Sequence[ConsentCard]
    """The consent cards of the patient and of her merged identities."""
    separated: Sequence[ConsentRule] = ()
    """The rules of the identities that were once merged with hers."""

    @property
    def own_cards(self) -> list[ConsentCard]:
        """The cards of this identity alone, which a request for its records can present."""
        return [one for one in self.cards if one.pid == self.held.pid]

    @staticmethod
    async def of(
        ledger: LedgerClient,
        cards: Cards,
        pid: bytes,
        account: AccountKey,
        colleague: AccountKey | None = None,
        *,
        linked: Sequence[bytes] = (),
    ) -> "ReaderJudge":
        """Load what decides. `colleague` will sign too, and `linked` has duplicates that the database may lack."""
        linked = linked or await linked_with(pid)  # First, because this may record a merge.
        unconfirmed, ever_merged, own_cards = await trio.to_thread.run_sync(_stored, cards.tables, pid)
        unconfirmed += [one for one in linked if one not in unconfirmed]
        chain, now_ms = await copied_chain(ledger), ledger.time.now_ms()
        if chain is not None and _has_both(pid, account, chain.state):
            held, state = chain.consents(pid, unconfirmed, now_ms), cast(StateView, chain.state)
            all_cards = await _all_cards(cards, held, own_cards)
            judge = PatientJudge.on_copy(chain, held, names_on(all_cards), now_ms)
        else:
            held = await asked_consents(ledger, pid, unconfirmed)
            all_cards = await _all_cards(cards, held, own_cards)
            judge = PatientJudge.on_reply(partial(_check_at_node, ledger), held, names_on(all_cards), ledger)
            state = await ReaderDirectory(lambda: ledger).rows_about(account)
        reader = reader_with_key(account, now_ms, state)
        who = Applicant(account, None if isinstance(reader, Code) else reader, colleague)
        if isinstance(judge.chain, AskedChain) and judge.unconfirmed:
            judge = replace(judge, chain=replace(judge.chain, proxy_rows=await _proxy_rows(ledger, account, judge)))
        former = (one for one in ever_merged if all(one != each.pid for each in held.identities))
        consents_of = partial(_duplicates_consents, ledger, chain, pid)
        separated = [hospital_rule(await consents_of(x), names_on(await cards.of(x))) for x in former]
        return ReaderJudge(ledger, judge, who, all_cards, separated)

    @property
    def held(self) -> PatientConsents:
        return self.patient.rule.held

    @property
    def names_records(self) -> bool:
        """Whether any consent lists single records, which it names by their first versions."""
        return any(names_records(one.terms) for one in with_exclusions(self.held))

    def with_colleague(self, colleague: AccountKey) -> "ReaderJudge":
        """Return the judge of the requests that this colleague signs too."""
        return replace(self, who=structs.replace(self.who, colleague=colleague))

    async def decide(self, requests: Sequence[AccessRequest]) -> list[Decision]:
        """Decide requests that name records by their first versions. An emergency request needs no cosigner yet."""
        if isinstance(self.patient.chain, CopiedChain):
            found = list[Decision]()
            for start in range(0, len(requests), _SLICE):
                found += (self.patient.decide(one, self.who) for one in requests[start : start + _SLICE])
                await trio.lowlevel.checkpoint()
            return found
        parts = (tuple(requests[start : start + FORESEE_MAX]) for start in range(0, len(requests), FORESEE_MAX))
        return [one for part in parts for one in await self._decide_at_node(part)]

    async def _decide_at_node(self, requests: tuple[AccessRequest, ...]) -> list[Decision]:
        reply = await self.ledger.ask_unverified(Foresee(0, self.who.account, requests), ForeseeReply)
        # The node stops at an emergency's missing cosigner, before it comes to the ban of a merged duplicate.
        codes = [
            self.patient.by_consents(request, self.who).code if one.code == Code.E_COSIGNERS else Code(one.code)
            for request, one in zip(requests, reply.decisions, strict=True)
        ]
        if Code.E_STALE in codes:
            raise Unavailable("our node may be behind the chain, so it cannot say what a reader may see")
        if self.who.colleague is not None:  # `Foresee` takes no cosigner, and only policies can tell that there is one.
            checks = await self.patient.chain.check(requests, self.who, self.patient.setting.time_ms)
            pairs = zip(codes, checks, strict=True)
            codes = [Code(check.code) if code in (Code.OK, Code.E_POLICY) else code for code, check in pairs]
        decided = zip(requests, codes, reply.decisions, strict=True)
        return [self.restrict(Decision(code, "consent", one.consent_id), request) for request, code, one in decided]

    def restrict(self, decision: Decision, request: AccessRequest) -> Decision:
        """Apply to a decision of the chain what only the hospital knows or enforces."""
        return self.patient.restrict(decision, request, self.who)

    def denials_for(self, purpose: Purpose) -> list[Denial]:
        """Return the denials that are in force for this reader and purpose."""
        reader = self.who.reader
        return [] if reader is None else self.patient.rule.denials_for(reader, purpose, self.patient.setting.time_ms)

    def hidden_by_separated(self, purpose: Purpose) -> dict[bytes, Whole]:
        """Return by pid the visits and records that her former duplicates hide from this reader."""
        reader, time_ms = self.who.reader, self.patient.setting.time_ms
        if reader is None or purpose == "BTG":
            return {}
        found = ((x.held.pid, Whole.denied_by(x.denials_for(reader, purpose, time_ms))) for x in self.separated)
        return {pid: hidden for pid, hidden in found if hidden}

    def is_closed_by_merge(self, purpose: Purpose) -> bool:
        """Return whether a restriction of a merged identity closes more of this chart than the patient has named."""
        reader, patient = self.who.reader, self.patient
        return reader is not None and is_closed_by_merge(ReachQuery(patient.rule, reader, purpose, patient.setting))

    def require_no_ban(self, emergency: AccessRequest) -> None:
        """Raise Rejected(E_BTG_FORBIDDEN) if a duplicate forbids an emergency access that the chain has allowed."""
        if self.held.merged and self.patient.by_consents(emergency, self.who).code:
            raise Rejected(Code.E_BTG_FORBIDDEN, "the patient has not allowed you emergency access")

    def is_restricted_here(self, request: AccessRequest) -> bool:
        """Return whether the chain's consents allow a request that the hospital denies."""
        decision = self.patient.chain.by_consents(request, self.who, self.patient.setting)
        return self.restrict(decision, request) != decision


def _has_both(pid: bytes, account: AccountKey, state: StateView) -> bool:
    has_patient = pid == NOBODY or custodian_of(pid, state) is not None
    return has_patient and directory.key_owner(account, state) is not None


async def _duplicates_consents(
    ledger: LedgerClient, chain: CopiedChain | None, pid: bytes, duplicate: bytes
) -> PatientConsents:
    """Return the consents of a patient's former duplicate. A failover replica's copy of the state has neither of them.

    A copy that has the patient needs no node, even if the duplicate has never been enrolled.
    """
    if chain is not None and custodian_of(pid, chain.state) is not None:
        return chain.consents(duplicate, (), ledger.time.now_ms())
    return await asked_consents(ledger, duplicate, ())


def _stored(tables: Tables, pid: bytes) -> tuple[list[bytes], list[bytes], list[ConsentCard]]:
    """Read a patient's unconfirmed merges, all her merges and her cards together, to switch threads only once."""
    with tables.reading() as rows:
        unconfirmed, ever_merged = ReviewRows(rows).binding(pid), MergeRows(rows).ever_merged(pid)
    return unconfirmed, ever_merged, [*Cards.stored(tables, pid)]


async def _proxy_rows(ledger: LedgerClient, account: AccountKey, judge: PatientJudge) -> StateView:
    """Ask a node for the rows that say whether an unconfirmed duplicate limits this reader as a proxy."""
    state, owner_key = Overlay(NOTHING), state_keys.key_owner(account)
    state.apply({owner_key: await ledger.current(owner_key)})
    if (owner := directory.key_owner(account, state)) is not None:
        keys = [state_keys.proxy_limit(one.pid, owner.id) for one in judge.unconfirmed]
        keys.append(state_keys.patient_status(judge.rule.held.pid))
        state.apply({key: await ledger.current(key) for key in keys})
    return state


async def _all_cards(cards: Cards, held: PatientConsents, own: Sequence[ConsentCard]) -> list[ConsentCard]:
    """Return the cards of all her identities. A newly signed consent still has its cards in the proposal."""
    loaded = [*own, *await _merged_cards(cards, held)]
    lacking = {x.terms.consent_id for one in held.identities for x in one.consents} - {x.consent_id for x in loaded}
    pids = [one.pid for one in held.identities if any(x.terms.consent_id in lacking for x in one.consents)]

    def read() -> list[ConsentCard]:
        # The proposals come first, because settling one stores its cards before it removes the proposal.
        return [card for pid in pids for card in (*proposed_cards(cards.tables, pid), *Cards.stored(cards.tables, pid))]

    further = await trio.to_thread.run_sync(read) if pids else []
    return [*loaded, *{card.dump(): card for card in further if card.consent_id in lacking}.values()]


async def _merged_cards(cards: Cards, held: PatientConsents) -> list[ConsentCard]:
    return [card for _, other in held.merged for card in await cards.of(other.pid)]


async def _check_at_node(
    ledger: LedgerClient, reader: AccountKey, requests: Sequence[AccessRequest], cosigners: tuple[AccountKey, ...]
) -> Sequence[PolicyCheck]:
    asked = CheckPolicies(0, requests[0].pid, reader, tuple(requests), cosigners)
    return (await ledger.ask_unverified(asked, PoliciesReply)).checks

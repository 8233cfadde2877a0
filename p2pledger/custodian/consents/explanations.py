"""Tell a patient's browser what her consents do. `wallet.consent_effects` works that out; this module feeds it.

The browser cannot do so itself: it has neither the rule, nor the consent cards from her other devices and the desk.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import assert_never

import trio
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.consents.reader_notes import ReaderNotes
from p2pledger.health import state_keys
from p2pledger.health.consent.blocks import ReaderBlock, public_commit
from p2pledger.health.consent.contracts import ActorOpening, actor_commit
from p2pledger.health.consent.evaluator import EvaluationContext
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.policies.conditions import Condition, decode_conditions
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Bytes32
from p2pledger.records.consent_names import SEVERAL, names_of, with_upstream
from p2pledger.records.essentials import essential_handles
from p2pledger.records.manifest import encounter_name
from p2pledger.records.vault import Vault
from p2pledger.records.wire.effects_wire import (
    AudienceRow,
    Conversion,
    DescribeEffects,
    EffectRow,
    EffectsAnswer,
    EffectsReply,
    EffectsRequest,
    EssentialsReply,
    NameEssentials,
    NameRecords,
    NameVisits,
    PreviewEffects,
    PreviewReply,
    RecordHandlesReply,
    SightRow,
    VisitsReply,
)
from p2pledger.wallet.consent_audiences import lasting
from p2pledger.wallet.consent_changes import ConsentChange, applied
from p2pledger.wallet.consent_client import staff_member
from p2pledger.wallet.consent_effects import Effect, Situation, overview, people_named, preview
from p2pledger.wallet.consent_entries import ConsentDocument, conversion_of
from p2pledger.wallet.keyring import Custodian


@dataclass(frozen=True, slots=True)
class ConsentExplainer:
    """Handles the requests of `records.wire.effects_wire`, once the dispatcher has checked who is asking."""

    ledger: Callable[[], LedgerClient]
    cards: Cards
    notes: ReaderNotes
    vault: Vault
    custodian: Custodian

    async def answer(self, request: EffectsRequest) -> EffectsAnswer:
        """Handle one request. Raises Rejected, Unavailable or StoreError."""
        match request:
            case DescribeEffects():
                situation = await self._situation(request.pid, request.people)
                conditions = decode_conditions(await self.ledger().current(state_keys.conditions(request.pid)))
                return await trio.to_thread.run_sync(_described, situation, conditions.get)
            case PreviewEffects():
                situation = await self._situation(request.pid, request.people, request.operations, request.openings)
                return await trio.to_thread.run_sync(_previewed, situation, request.operations)
            case NameVisits():
                return await trio.to_thread.run_sync(self._visits, request)
            case NameRecords():
                return await trio.to_thread.run_sync(self._records, request)
            case NameEssentials():
                return EssentialsReply(essential_handles(self.custodian, request.pid))
        assert_never(request)

    async def _situation(
        self,
        pid: bytes,
        people: Sequence[bytes],
        operations: Sequence[ConsentChange] = (),
        new_openings: Sequence[ActorOpening] = (),
    ) -> Situation:
        ledger = self.ledger()
        held = await patient_consents(ledger, pid)
        notes = [note for one in held.identities for note in await self.notes.of(one.pid)]
        cards = [card.actor for one in held.identities for card in await self.cards.of(one.pid) if card.actor]
        openings = list(dict.fromkeys([*cards, *(note.actor for note in notes), *new_openings]))
        blocked = (one.handle for one in operations if isinstance(one, ReaderBlock) and one.kind == "person")
        # A lookup takes a dozen requests, and the reader of a consent that has ended has no row.
        after = applied(held, operations)
        named = _named_in((*held.identities, *after.identities), ledger.time.now_ms())
        current = [one for one in openings if _is_named(one, named)]
        devices = (note.device for note in notes if note.device is not None and _is_named(note.actor, named))
        dids = dict.fromkeys([*people, *blocked, *devices, *people_named(after, current)])
        staff = [reader for did in dids if (reader := await staff_member(ledger, did)) is not None]
        policy = ledger.epochs.charters.newest.parameters.default_policy
        setting = EvaluationContext(policy, ledger.time.now_ms(), held.is_deceased)
        return Situation(held, setting, openings, staff, list(await ledger.organisations()))

    def _records(self, request: NameRecords) -> RecordHandlesReply:
        stored = names_of(self.custodian, request.pid, list(self.vault.chart(request.pid)))
        names = with_upstream(stored, self.custodian, request.pid, request.records)
        return RecordHandlesReply(
            tuple(
                () if f"{SEVERAL}record/{x}" in names.handles else names.every("record", x, x) for x in request.records
            )
        )

    def _visits(self, request: NameVisits) -> VisitsReply:
        references = [*map(encounter_name, request.encounters)]
        stored = names_of(self.custodian, request.pid, list(self.vault.chart(request.pid)))
        names = with_upstream(stored, self.custodian, request.pid, references)
        unclear, *visits = (names.every("encounter", one, one) for one in (encounter_name(UNKNOWN), *references))
        return VisitsReply(tuple(visits), unclear)


def _named_in(identities: Sequence[PatientConsents], now_ms: int) -> set[Bytes32]:
    """Return the commitments to the readers of all consents that have not ended."""
    named = set[Bytes32]()
    for held in identities:
        for consent in (one for one in held.consents if lasting(one, now_ms)):
            named.update(consent.terms.actor_commits, *(one.actor_commits for one in consent.terms.exceptions))
            if (terms := held.restriction(consent)) is not None:
                named.update(public_commit(one.kind, one.handle) for one in terms.readers)
    return named


def _is_named(reader: ActorOpening, commits: set[Bytes32]) -> bool:
    """Return whether a card's reader is among these commitments, as a permission or a block would name them."""
    return actor_commit(reader) in commits or public_commit(reader.kind, reader.handle) in commits


def _described(situation: Situation, condition_of: Callable[[bytes], Condition | None]) -> EffectsReply:
    found, conversions = overview(situation), []
    for consent in (one for one in situation.held.consents if one.terms.consent_id in found.sign_again):
        consent_id = consent.terms.consent_id
        terms = structs.replace(consent.terms, capacity="patient")  # She signs, even if a proxy did before.
        try:
            restrictions = conversion_of(ConsentDocument(terms, situation.openings, condition=condition_of(consent_id)))
        except Rejected as error:
            if error.code is not Code.E_UNENFORCEABLE:
                raise
            restrictions = ()
        conversions.append(Conversion(consent_id, restrictions))
    restorable = found.replacing_default if situation.held.enforces_restrictions else ()
    return EffectsReply(tuple(map(_row, found.effects)), bool(found.missing_cards), tuple(conversions), restorable)


def _previewed(situation: Situation, operations: Sequence[ConsentChange]) -> PreviewReply:
    found = preview(situation, operations)
    changes = (_row(one.after, None if one.is_unchanged else one.before) for one in found.changes)
    before, after = found.break_glass
    return PreviewReply(
        tuple(changes),
        bool(found.missing_cards),
        tuple(map(_row, found.still_open)),
        found.blocked_by,
        None if before == after else after,
    )


def _row(effect: Effect, before: Effect | None = None) -> EffectRow:
    who = effect.audience
    audience = AudienceRow(who.reader, who.organisation, who.roles, who.named_in)
    return EffectRow(audience, effect.purposes, _sight(effect), None if before is None else _sight(before))


def _sight(effect: Effect) -> SightRow:
    normal, sensitive = effect.normal, effect.sensitive
    conditions = (one for one in (*normal.conditions, *sensitive.conditions) if one not in effect.through)
    limited_by = tuple(dict.fromkeys((*effect.limited_by, *conditions)))
    return SightRow(
        (normal.extent, sensitive.extent), (normal.otherwise, sensitive.otherwise), effect.through, limited_by
    )

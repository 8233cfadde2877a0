"""Hold the consents that were proposed to patients with their own key. A proposal grants nothing until it is signed.

The patient signs a draft with `p2pledger tx sign`. Drafts expire within hours, so they are created on demand. Once the
consent is on the chain, its cards are added to the organisation's consent cards.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from random import SystemRandom

import structlog
import trio

from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.execution import keys as accounts
from p2pledger.execution.windows import EMPTY, UsedNumbers
from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import PermissionDetail, Restrict
from p2pledger.health.fhir.pcf import NamedReference, PcfConsent, read_consent
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.health.registry import decode_operations
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.primitives.ids import Bytes16, Millis, Nonce
from p2pledger.records.attached_files import attached_files
from p2pledger.records.consent_documents import ConsentingPatient, grant_of_document
from p2pledger.records.consent_names import Names, data_of, names_of, with_files, with_upstream
from p2pledger.records.multi_month import lasting
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import CARDS_MAX, PROPOSALS_MAX, ProposeConsent, ProposedConsent
from p2pledger.wallet.consent_client import grant_operations
from p2pledger.wallet.consent_replacement import MARK_BYTES
from p2pledger.wallet.consents import ConsentCard, revoke_consent
from p2pledger.wallet.keyring import Custodian

TABLE = "proposals"
_PROPOSAL_LIFETIME_MS = 30 * 24 * 3600 * 1000
_DRAFT_MS = 12 * 3600 * 1000
_ID = re.compile(r"[0-9a-f]{32}")
_log = structlog.get_logger(__name__)


class ConsentProposal(Record, frozen=True):
    """A grant or revocation that a patient is asked to sign."""

    consent_id: Bytes16
    operations: bytes
    cards: tuple[str, ...]
    """The consent cards for the readers that the proposed consent names. Empty for a revocation."""
    until_ms: Millis

    def is_signed(self, consents: Sequence[Consent]) -> bool:
        """Return whether the proposal has taken effect on the chain."""
        found = next((one for one in consents if one.terms.consent_id == self.consent_id), None)
        return found is not None and (bool(self.cards) or found.revoked is not None)


def proposed_cards(tables: Tables, pid: bytes) -> list[ConsentCard]:
    """Like `Proposals.unsettled_cards`, but blocking."""
    return [ConsentCard.load(card) for one in _stored(tables, pid) for card in one.cards]


def _stored(tables: Tables, pid: bytes) -> list[ConsentProposal]:
    data = tables.get(TABLE, pid)
    return [] if data is None else list(decode(tuple[ConsentProposal, ...], data, ROW_BYTES_MAX))


@dataclass(frozen=True, slots=True)
class Proposals:
    """The pending consents of one organisation's patients. Every call may raise Unavailable or StoreError."""

    tables: Tables
    cards: Cards
    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node."""
    vault: Vault
    custodian: Custodian

    async def propose(self, request: ProposeConsent, *, names_upstream: bool = False) -> Bytes16:
        """Queue a consent and return its id. Proposing the same document while it is pending returns the same id.

        Raises Rejected with E_CONSENT_INCOMPLETE or E_UNENFORCEABLE, or E_NOT_FOUND if the consent to replace is
        unknown.
        """
        read = read_consent(request.document.encode())
        if not read.is_own:
            raise Rejected(Code.E_UNENFORCEABLE, "Consent.performer[0]: a proxy must sign with their own wallet")
        await self.settle(request.pid)
        names = await self._names(request.pid, read)
        if names_upstream:
            names = with_upstream(names, self.custodian, request.pid, (one.reference for one in data_of(read)))
        patient = ConsentingPatient(request.patient, request.pid, self.custodian.organisation)
        policy = self.ledger().epochs.charters.newest.parameters.default_policy
        async with self.tables.locks.hold(TABLE, request.pid):
            waiting = await self._waiting(request.pid)
            for one in waiting:
                if any(ConsentCard.load(card).document == request.document for card in one.cards):
                    return one.consent_id
            made = grant_of_document(request.document.encode(), patient, names, policy)
            entries = await grant_operations(self.ledger(), made.document())
            cards = made.entries()[1] if self.ledger().epochs.can(Restrict) else made.cards
            ended = []
            is_unsigned = any(one.consent_id == request.replaces and one.cards for one in waiting)
            if request.replaces is not None and not is_unsigned:
                held = await self._require_in_force(request.pid, request.replaces)
                restrictions = (one.consent_id for one in _made_with(request.replaces, held))
                earlier = (request.replaces, *restrictions, *_blocks_made_with(request.replaces, held))
                ended = [revoke_consent(one, "superseded") for one in earlier]
            waiting = [one for one in waiting if one.consent_id != request.replaces]
            new = self._new(made.operation.consent_id, (*ended, *entries), cards)
            await self._keep(request.pid, [*waiting, new])
        return new.consent_id

    async def propose_end(self, pid: bytes, consent_id: bytes) -> bool:
        """Queue a revocation and return True, or delete the consent and return False if it is still unsigned.

        What a permitting Consent excluded stays excluded. Raises Rejected(E_NOT_FOUND).
        """
        await self.settle(pid)
        async with self.tables.locks.hold(TABLE, pid):
            waiting = await self._waiting(pid)
            others = [one for one in waiting if one.consent_id != consent_id]
            if any(one.consent_id == consent_id and one.cards for one in waiting):
                await self._keep(pid, others)
                return False
            ended = (consent_id, *_dissent_of(consent_id, await self._require_in_force(pid, consent_id)))
            ending = self._new(Bytes16(consent_id), [*map(revoke_consent, ended)], ())
            await self._keep(pid, [*others, ending])
        return True

    async def settle(self, pid: bytes) -> None:
        """Store the consent cards of the proposals that patients have signed, and drop the expired proposals."""
        if not await self._waiting(pid):
            return
        consents, now_ms = await self.ledger().consents(pid), self.ledger().time.now_ms()
        async with self.tables.locks.hold(TABLE, pid):
            kept = await self._waiting(pid)
            signed = [one for one in kept if one.is_signed(consents)]
            for card in (card for one in signed for card in one.cards):
                try:
                    await self.cards.keep(card)
                except Rejected as error:
                    _log.warning("consent_card_not_kept", code=error.code.name)
            left = [one for one in kept if one not in signed and now_ms < one.until_ms]
            if left != kept:
                await self._keep(pid, left)

    async def signed_cards(self, pid: bytes) -> Sequence[ConsentCard]:
        """Return the cards that a patient has after `settle`, even while the database takes no writes."""
        try:
            await self.settle(pid)
        except StoreError:
            # The proposals come first, because settling one stores its cards before it removes the proposal.
            waiting, stored = await self._waiting(pid), await self.cards.of(pid)
            consents = [one for one in await self.ledger().consents(pid) if one.revoked is None]
            signed = (ConsentCard.load(card) for one in waiting if one.is_signed(consents) for card in one.cards)
            in_force = {one.terms.consent_id for one in consents}
            cards = {(one.consent_id, one.actor): one for one in (*stored, *signed) if one.consent_id in in_force}
            unexpired = [one for one in cards.values() if self.ledger().time.now_ms() < one.valid_to_ms]
            if len(unexpired) > CARDS_MAX:  # Settling would refuse the same cards.
                _log.warning("consent_card_not_kept", code=Code.E_TOO_LARGE.name)
            return unexpired[:CARDS_MAX]
        return await self.cards.of(pid)

    async def unsettled_cards(self, pid: bytes) -> list[ConsentCard]:
        """Return the consent cards of a patient's proposals, whether or not she has signed them."""
        return await trio.to_thread.run_sync(proposed_cards, self.tables, pid)

    async def drafts(self, pid: bytes) -> tuple[ProposedConsent, ...]:
        """Return the consents that wait for a patient's signature, each with a new draft transaction to sign."""
        await self.settle(pid)
        waiting = await self._waiting(pid)
        if not waiting:
            return ()
        ledger = self.ledger()
        patient = await ledger.identity(pid)
        if patient is None:
            raise Rejected(Code.E_NOT_FOUND, "this patient is not registered on the chain")
        signer, found = patient.key, list[ProposedConsent]()
        number = await ledger.current(accounts.account(signer))
        window = None if number is None else await ledger.current(accounts.nonces(decode(int, number, 5)))
        used = EMPTY if window is None else UsedNumbers.decode(window)
        # Give each draft its own nonce, far ahead of those that the patient's own programs will use next.
        ahead = SystemRandom().sample(range(limits.NONCE_WINDOW // 2, limits.NONCE_WINDOW), len(waiting))
        expires_ms = Millis(ledger.time.now_ms() + _DRAFT_MS)
        for one, place in zip(waiting, ahead, strict=True):
            nonce, operations = Nonce(used.highest + place), decode_operations(one.operations)
            draft = Draft.new(ledger.founding.chain, signer, nonce, expires_ms, operations)
            document = ConsentCard.load(one.cards[0]).document if one.cards else None
            found.append(ProposedConsent(one.consent_id, document, draft.dump()))
        return tuple(found)

    async def _names(self, pid: bytes, read: PcfConsent) -> Names:
        """Resolve a document's references, using the chart in the vault and the readers on the chain.

        A reader's reference is `Organization/` or `Practitioner/` followed by their ledger id in 32 hexadecimal digits.
        """
        tells_reasons = self.ledger().epochs.can(RecordSupersede)
        has_times = read.base == "permit" and any(one.months is not None for one in read.exceptions)

        def look() -> Names:
            manifests = list(self.vault.chart(pid))
            found = list(lasting(self.vault, manifests)) if has_times else []
            names = names_of(self.custodian, pid, manifests, found, tells_reasons=tells_reasons)
            files = attached_files(self.vault, manifests) if data_of(read) else {}
            return with_files(names, self.custodian, manifests, files)

        names = await trio.to_thread.run_sync(look)
        readers = {one.reference: one.kind for one in _actors(read)}
        actors = {name: did for name, kind in readers.items() if (did := await self._reader(name, kind)) is not None}
        return replace(names, actors=actors)

    async def _reader(self, reference: str, kind: str) -> bytes | None:
        """Return the ledger id for a reader's reference, or None if there is no such reader."""
        name = reference.partition("/")[2]
        if not _ID.fullmatch(name):
            return None
        found = bytes.fromhex(name)
        if kind == "organisation":
            return found if found in await self.ledger().organisations() else None
        person = await self.ledger().identity(found) if kind == "person" else None
        is_reader = person is not None and person.kind != "patient"
        return found if is_reader else None

    async def _require_in_force(self, pid: bytes, consent_id: bytes) -> PatientConsents:
        held = await patient_consents(self.ledger(), pid)
        if not any(one.terms.consent_id == consent_id and one.revoked is None for one in held.consents):
            raise Rejected(Code.E_NOT_FOUND, "this patient has no such consent in force")
        return held

    def _new(self, consent_id: Bytes16, operations: Sequence[Record], cards: Sequence[ConsentCard]) -> ConsentProposal:
        until_ms = Millis(self.ledger().time.now_ms() + _PROPOSAL_LIFETIME_MS)
        return ConsentProposal(consent_id, encode(tuple(operations)), tuple(card.dump() for card in cards), until_ms)

    async def _waiting(self, pid: bytes) -> list[ConsentProposal]:
        return await trio.to_thread.run_sync(_stored, self.tables, pid)

    async def _keep(self, pid: bytes, waiting: Sequence[ConsentProposal]) -> None:
        if len(waiting) > PROPOSALS_MAX:
            raise Rejected(Code.E_QUOTA, f"{PROPOSALS_MAX} consents wait for this patient's signature already")
        await trio.to_thread.run_sync(self.tables.put, TABLE, {pid: encode(tuple(waiting))})


def _made_with(consent_id: bytes, held: PatientConsents) -> list[Restrict]:
    """Return the unrevoked restrictions that came from the same document as a permission."""
    found = (held.restriction(one) for one in held.consents if one.revoked is None)
    return [one for one in found if one is not None and one.made_with == consent_id]


def _blocks_made_with(consent_id: bytes, held: PatientConsents) -> list[bytes]:
    """Return the unrevoked blocks that stand for a consent's excluded readers before protocol version 4."""
    found = (one.terms.consent_id for one in held.consents if one.revoked is None and is_block(one))
    return [one for one in found if one != consent_id and one[:MARK_BYTES] == consent_id[:MARK_BYTES]]


def _dissent_of(consent_id: bytes, held: PatientConsents) -> list[bytes]:
    """Return the restriction that is the base of a denying Consent with exceptions, and so must end with it."""
    detail = held.details.get(consent_id)
    set_aside = detail.sets_aside if isinstance(detail, PermissionDetail) else ()
    return [one.consent_id for one in _made_with(consent_id, held) if one.consent_id in set_aside and not one.condition]


def _actors(read: PcfConsent) -> Iterator[NamedReference]:
    yield from (*read.whole.actors, *read.btg_actors)
    for one in read.exceptions:
        yield from one.actors

"""Answer a proxy who uses the portal. The chain decides and logs each access; this only prepares the requests."""

from collections.abc import Callable
from dataclasses import dataclass
from secrets import token_bytes
from typing import assert_never

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import RequestableRecords
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.consents.reader_notes import ReaderNotes
from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.health import state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.consent.proxies import Proxy
from p2pledger.health.consent.proxy_limits import is_limited
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.enrolment.status import decode_status
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.directory import Identity
from p2pledger.health.vocabulary import Power
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.reader import ask_for
from p2pledger.records.staff_access import SESSION_MS
from p2pledger.records.wire.custodian_wire import AllowedPart, SummaryPageReply
from p2pledger.records.wire.portal_wire import ReaderNote, ReaderNotesReply
from p2pledger.records.wire.proxy_wire import (
    DraftedAccess,
    DraftProxyRead,
    DuplicatesReply,
    ListDuplicatesAsProxy,
    ListNotesAsProxy,
    ProxyReadReply,
    ProxyRequest,
)
from p2pledger.records.wire.summary_wire import ListPage, ListSummaryPage
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from p2pledger.wallet.keyring import Custodian, PersonKeys


@dataclass(frozen=True, slots=True)
class ProxyRequests:
    """The handler for the requests of proxies. Every call may raise Unavailable or StoreError."""

    ledger: Callable[[], LedgerClient]
    custodian: Custodian
    lists: ChartLists
    cards: Cards
    notes: ReaderNotes

    async def answer(
        self, account: AccountKey, request: ProxyRequest
    ) -> ProxyReadReply | ReaderNotesReply | DuplicatesReply:
        """Answer a proxy. Raises Rejected(E_ROLE) unless the caller has the power that the request needs."""
        power: Power = "read" if isinstance(request, DraftProxyRead | ListDuplicatesAsProxy) else "consent"
        found = await self.acting(request.pid, account, power)
        if found is None:
            raise Rejected(Code.E_ROLE, f"this key does not belong to a proxy who may {power} for this patient")
        match request:
            case DraftProxyRead():
                return await self._draft_read(*found, request)
            case ListNotesAsProxy():
                return ReaderNotesReply(await self._visible_notes(found[1]))
            case ListDuplicatesAsProxy():
                pids = await own_duplicates(self.ledger(), self.cards.tables, request.pid)
                return DuplicatesReply(tuple(map(Bytes16, pids)))
        assert_never(request)

    async def acting(self, pid: bytes, account: AccountKey, power: Power) -> tuple[Identity, Proxy] | None:
        """Return the caller and their appointment, if they have this power for one of our patients now.

        A proxy whose own guardians have frozen their key as stolen has no power, under any protocol version.
        """
        state = Overlay(NOTHING)
        await self._load(state, state_keys.key_owner(account))
        owner = directory.key_owner(account, state)
        if owner is None:
            return None
        people = (state_keys.identity(owner.id), state_keys.guardianship(owner.id), state_keys.identity(pid))
        await self._load(state, *people, state_keys.proxy(pid, owner.id), state_keys.deceased(pid))
        now_ms = self.ledger().time.now_ms()
        if guardian_state.is_frozen(owner.id, now_ms, state):
            return None
        proxy = proxies.acting(pid, account, power, now_ms, state)
        caller, patient = directory.identity_of(owner.id, state), directory.identity_of(pid, state)
        if proxy is None or caller is None or patient is None or patient.organisation != self.custodian.organisation:
            return None
        return caller, proxy

    async def _draft_read(self, caller: Identity, proxy: Proxy, request: DraftProxyRead) -> ProxyReadReply:
        purpose: Purpose = "FAMRQT" if proxy.terms.kind == "parent" else "PWATRNY"
        ledger, pid = self.ledger(), request.pid
        listing = ListSummaryPage(caller.organisation, pid, purpose, request.windows)
        query = CoverageQuery(ledger, self.custodian, self.cards, caller.key, caller.organisation, purpose)
        page = await self.lists.page(caller.key, listing, await query.of(pid))
        assert isinstance(page, SummaryPageReply)
        accesses = [await trio.to_thread.run_sync(self._drafted, listing, part) for part in page.parts]
        windows = tuple((one.records, one.has_more, one.coverage) for one in page.windows)
        return ProxyReadReply(tuple(accesses), windows, page.origins)

    def _drafted(self, listing: ListPage, allowed: AllowedPart) -> DraftedAccess:
        """Build a request with throwaway keys, whose parts the proxy's browser replaces with its own."""
        ledger, part = self.ledger(), RequestableRecords.of(listing.pid, self.custodian.organisation, allowed)
        nobody = PersonKeys(listing.organisation, bytes(16), SigningKey(token_bytes(32)), BoxKey(token_bytes(32)))
        request, ticket = ask_for(
            nobody,
            ledger.founding.chain,
            part.index,
            listing.purpose,
            ledger.time.now_ms() + SESSION_MS,
            card=part.card,
            declared=part.declared,
            by_name=part.by_name,
        )
        return DraftedAccess(request, ticket.salt, ticket.scope)

    async def _visible_notes(self, proxy: Proxy) -> tuple[ReaderNote, ...]:
        pid = proxy.terms.pid
        notes = await self.notes.of(pid)
        if not await self._is_limited(pid, proxy.terms.proxy):
            return notes
        signers = [await self.ledger().current(state_keys.consent_signer(pid, one.consent_id)) for one in notes]
        limited = {did for did in set(signers) if did is not None and await self._is_limited(pid, did)}
        return tuple(note for note, signer in zip(notes, signers, strict=True) if signer in limited)

    async def _is_limited(self, pid: bytes, did: bytes) -> bool:
        state = Overlay(NOTHING)
        await self._load(state, state_keys.proxy(pid, did), state_keys.patient_status(pid), state_keys.PROXY_RULES)
        merged = decode_status(state.get(state_keys.patient_status(pid))).merged
        await self._load(state, *(state_keys.proxy_limit(one, did) for one in (pid, *(each.pid for each in merged))))
        proxy = proxies.proxy_of(pid, did, state)
        assert proxy is not None, "the chain keeps the proxies who act or have signed"
        return is_limited(proxy, self.ledger().time.now_ms(), state)

    async def _load(self, state: Overlay, *keys: bytes) -> None:
        """Copy values from our own node, so that the chain's own rules can be applied to them."""
        state.apply({key: await self.ledger().current(key) for key in keys})

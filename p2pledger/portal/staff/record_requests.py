"""Handle a practitioner's request for records, between the browser, this server and the custodian's vault.

1. The browser sends the patient, the windows of records that it wants and the purpose, and answers the vault's
   challenge.
2. The vault lists what the chain would allow. For each part, the server drafts an access request, and the browser adds
   its own key for receiving key shares and signs it. For an emergency access, the organisation stores the written
   reason and then cosigns. If a colleague has confirmed the access, that colleague's browser cosigns.
3. The server forwards the encrypted records that were allowed. The browser gets the key shares from the validators, so
   this server never decrypts a record.
4. If a policy closes records to the reader alone, the server says whose second signature would open them.

To refresh an open chart, the browser first has the windows listed, which needs no access, and then asks only for the
records that it lacks.
"""

import dataclasses
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial
from secrets import token_bytes
from typing import Annotated, Protocol, TypeVar

import structlog
import trio
from msgspec import Meta
from msgspec.structs import replace

from p2pledger.custodian.client import RequestableRecords
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.reads.chart_pages import page_of, page_within, windows_within
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.staff.identity_rows import StaffDevice
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.directory import Identity
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.wire.api import Hello
from p2pledger.moved import names_of
from p2pledger.portal.gateway_client import CANNOT_COSIGN
from p2pledger.portal.staff.browser_signing import BrowserConnection, BrowserSigner
from p2pledger.portal.staff.confirmation_rows import Confirmation
from p2pledger.portal.staff.confirmations import Confirmations, require_patient
from p2pledger.portal.staff.cosigners import Cosigners
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.errors import FactorNeeded, Outage, PassOnly
from p2pledger.portal.staff.open_emergencies import Emergency, OpenEmergencies
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.own_notes import OwnNotes
from p2pledger.portal.staff.refusals import Refusals
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.portal.staff.vault_client import VaultSession, open_vault_session
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.reader import ask_for
from p2pledger.records.staff_access import SESSION_MS, unknown_record
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault_service import is_damage
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import (
    IDENTIFIER_MAX,
    AllowedPart,
    AllowedReply,
    KeepSlip,
    ListAllowed,
    ListCosigned,
    PageReply,
    SummaryPageReply,
)
from p2pledger.records.wire.discovery_wire import EmergencyNote, ReadEmergencyNote
from p2pledger.records.wire.summary_wire import CosignersReply, FindCosigners, ListPage, ListSummaryPage, Windows
from p2pledger.records.wire.wire import Answer, Done, FetchRecords, Question, RecordsReply
from p2pledger.wallet.keyring import PersonKeys

R = TypeVar("R", bound=Answer)
NO_RECORD = b"p2pl/no-record/1"
"""The only compartment of a request that found no records, so that log viewers can recognise such a request."""
REASON_CHARACTERS_MAX = 1_000
_PAUSES_S = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
"""The pauses between retries, because the custodian's node may be a block behind ours."""

log = structlog.get_logger()


class RecordRequestForm(Record, frozen=True):
    """A practitioner's request for records, as the browser sends it."""

    account: AccountKey
    patient: Annotated[str, Meta(min_length=1, max_length=2 * IDENTIFIER_MAX)]
    windows: Windows
    purpose: Purpose
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)] | None
    confirmation: str | None = None
    """The id of a colleague's confirmation."""
    only: tuple[RecordRef, ...] | None = None
    """When an open chart is refreshed: the records that the browser lacks. With none, the windows are only listed."""


class ReaderForm(Protocol):
    """The fields with which a form names its reader's device, purpose and confirmation."""

    @property
    def account(self) -> AccountKey: ...
    @property
    def purpose(self) -> Purpose: ...
    @property
    def confirmation(self) -> str | None: ...


@dataclass(frozen=True, slots=True)
class RecordRequests:
    """Handles the requests of one organisation's practitioners for records in vaults."""

    employer: Employer
    devices: StaffDevices
    vaults: Mapping[bytes, VaultAddress]
    """The address of each custodian's vault service, by the custodian's id."""
    confirmations: Confirmations
    emergencies: OpenEmergencies
    notes: OwnNotes
    refusals: Refusals = dataclasses.field(default_factory=Refusals)

    async def serve(self, person: SignedIn, browser: BrowserConnection) -> None:
        """Handle one request from start to end. Raises InvalidInput, Refused, Unavailable, PeerFault and StoreError."""
        form = await browser.receive(RecordRequestForm)
        emergency = Emergency(person.subject, form.account, form.patient)
        is_watching = form.only == () and form.purpose == "BTG" and await self.emergencies.has(emergency)
        device = await self.require_entitled(
            person, form.account, form.purpose, form.reason, needs_factor=not is_watching
        )
        role = await self.employer.role_limits(person.subject, device.role)
        form = replace(form, windows=windows_within(role, form.windows))
        patient = await self.employer.patient(form.patient)
        banned = await self._page_if_banned(form, patient) if form.purpose == "BTG" and form.only != () else None
        confirmation = await self.confirmation_for(person, form, patient.did)
        signer = BrowserSigner(self.employer, self.confirmations, browser, form.account, confirmation, self.refusals)
        # An older vault may hang up when it is asked for what it does not know, so each try needs a new session.
        for list_records in _LISTINGS:
            async with self.connect_to_vault(patient.organisation) as vault:
                in_progress = _RequestInProgress(self, signer, vault, await signer.hello(vault), form, patient)
                if banned is not None:
                    await in_progress.send_records(banned)
                    return
                if (page := await list_records(in_progress)) is not None:
                    await in_progress.run(page_within(role, page))
                    if form.purpose == "BTG" and form.only is None:
                        await self.emergencies.add(emergency)
                    await in_progress.report_need(person)
                    return

    async def _page_if_banned(self, form: RecordRequestForm, patient: Identity) -> PageReply | None:
        """Return an empty page if a duplicate forbids breaking the glass. The vault service may not know the link."""
        employer, wallet = self.employer, self.employer.wallet()
        if patient.organisation != wallet.organisation or not (linked := await employer.follow_links(patient.did)):
            return None
        cards = Cards(employer.tables, employer.ledger)
        query = CoverageQuery(employer.ledger(), wallet.custodian, cards, form.account, wallet.organisation, "BTG")
        coverage = await query.of(patient.did, linked)
        return page_of((), form.windows, "BTG", coverage) if {*coverage.values()} == {"none"} else None

    async def confirmation_for(self, person: SignedIn, form: ReaderForm, pid: bytes) -> Confirmation | None:
        """Return the colleague's confirmation that a form names. Raise Rejected unless it holds for this patient."""
        if form.confirmation is None:
            return None
        confirmation = await self.confirmations.require_confirmed(form.confirmation, person, form.account, form.purpose)
        require_patient(confirmation, pid)
        return confirmation

    def connect_to_vault(self, custodian: bytes) -> AbstractAsyncContextManager[VaultSession]:
        """Open a session with a custodian's vault service. Raises Unavailable."""
        if custodian not in self.vaults:
            raise Outage("this server knows no vault of the patient's hospital; your operator names it in --vault")
        key, chain = console_key(self.employer.wallet().custodian), self.employer.ledger().founding.chain
        return open_vault_session(self.vaults[custodian], key, chain)

    async def require_entitled(
        self, person: SignedIn, account: AccountKey, purpose: Purpose, reason: str | None, *, needs_factor: bool = True
    ) -> StaffDevice:
        """Return the person's device. Raise InvalidInput unless they may use it to request records for this purpose."""
        if person.is_emergency_only and purpose != "BTG":
            raise PassOnly
        employee = await self.employer.employee(person.subject)
        if employee is None or employee.role == "auditor":
            raise Rejected(Code.E_ROLE, "the staff list does not let you ask for records")
        if purpose == "BTG":
            if employee.emergency is None:
                raise Rejected(Code.E_ROLE, "the staff list does not let you open records in an emergency")
            if not (reason or "").strip():
                raise InvalidInput("an emergency needs a written reason")
            if needs_factor and not person.has_fresh_factor(time.time()):
                raise FactorNeeded
        elif reason is not None:
            raise InvalidInput("only an emergency has a written reason")
        elif not (await self.employer.role_limits(person.subject, employee.role)).allows_purpose(purpose):
            raise Rejected(Code.E_ROLE, "your role may not ask for records for this purpose")
        return await self.devices.require_approved(person.subject, account, employee.role)


@dataclass(frozen=True, slots=True)
class _RequestInProgress:
    """One request in progress, with its connections to the browser and to the vault."""

    requests: RecordRequests
    signer: BrowserSigner
    vault: VaultSession
    reader: Hello
    form: RecordRequestForm
    patient: Identity

    @property
    def browser(self) -> BrowserConnection:
        return self.signer.browser

    @property
    def confirmation(self) -> Confirmation | None:
        return self.signer.confirmation

    @property
    def employer(self) -> Employer:
        return self.requests.employer

    async def summary_page(self) -> PageReply | None:
        """List the wanted records with their origins. Return None if the vault is too old for that."""
        organisation = Bytes16(self.employer.wallet().organisation)
        is_first_load = self.form.only is None  # A refresh replaces what the browser has, so it must be whole.
        request = ListSummaryPage(organisation, self.patient.did, self.form.purpose, self.form.windows, is_first_load)
        colleague = None if self.confirmation is None else self.confirmation.signer
        try:
            asked = request if colleague is None else ListCosigned(colleague, request)
            return await self.vault.ask(asked, SummaryPageReply, self.reader)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return None

    async def page(self) -> PageReply | None:
        """List the wanted records. Return None if the vault is too old to list pages."""
        organisation = Bytes16(self.employer.wallet().organisation)
        request = ListPage(organisation, self.patient.did, self.form.purpose, self.form.windows)
        colleague = None if self.confirmation is None else self.confirmation.signer
        try:
            asked = request if colleague is None else ListCosigned(colleague, request)
            return await self.vault.ask(asked, PageReply, self.reader)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            if colleague is not None:
                raise InvalidInput(f"the hospital's vault service {CANNOT_COSIGN}") from error
            return None

    async def page_of_whole_list(self) -> PageReply | None:
        """List the wanted records at an older vault, which cannot say what the reader's permissions cover."""
        request = ListAllowed(Bytes16(self.employer.wallet().organisation), self.patient.did, self.form.purpose)
        allowed = await self.vault.ask(request, AllowedReply, self.reader)
        return page_of(allowed.parts, self.form.windows, self.form.purpose, {})

    async def run(self, page: PageReply) -> None:
        """Send the page's records, and in an emergency the patient's notes."""
        allowed = await self.send_records(page)
        if self.form.purpose == "BTG" and allowed is not None:
            await self._send_notes(allowed)

    async def send_records(self, page: PageReply) -> Ticket | None:
        """Request the page's records, and forward those that the chain allows. Return the first allowed access."""
        await self.browser.send("listed", page.windows, page.origins if isinstance(page, SummaryPageReply) else None)
        tickets = []
        if not page.parts and self.form.only is None:
            tickets.append(await self._request_access(self._placeholder()))
        for part in _limited_to(self.form.only, page.parts):
            ticket = await self._request_access(
                RequestableRecords.of(self.patient.did, self.patient.organisation, part)
            )
            if ticket is not None:
                await self._forward_records(ticket)
            tickets.append(ticket)
        return next(filter(None, tickets), None)

    async def report_need(self, person: SignedIn) -> None:
        """Tell the browser if the reader needs a second signature. This comes last, as an old vault may hang up."""
        if self.confirmation is not None or self.form.purpose == "BTG":
            return

        async def find(candidates: tuple[AccountKey, ...]) -> CosignersReply:
            organisation = Bytes16(self.employer.wallet().organisation)
            request = FindCosigners(organisation, self.patient.did, self.form.purpose, candidates)
            return await self.vault.ask(request, CosignersReply, self.reader)

        need = await Cosigners(self.employer, self.requests.devices).need(person, self.patient.did, find)
        if need is not None:
            await self.browser.send("need", need)

    def _placeholder(self) -> RequestableRecords:
        """Return a placeholder to request, because the patient's log must also have requests that open nothing."""
        index = unknown_record(self.patient.did, self.patient.organisation)
        entries = tuple(dataclasses.replace(one, compartments=(NO_RECORD,)) for one in index.entries)
        return RequestableRecords(dataclasses.replace(index, entries=entries), None, False, False, ())

    async def _request_access(self, part: RequestableRecords) -> Ticket | None:
        """Have the browser sign an access request, and submit it. Return its ticket, or None if the chain denies it."""
        ledger, wallet, form = self.employer.ledger(), self.employer.wallet(), self.form
        dummy_keys = PersonKeys(wallet.organisation, bytes(16), SigningKey(token_bytes(32)), BoxKey(token_bytes(32)))
        request, ticket = ask_for(
            dummy_keys,
            ledger.founding.chain,
            part.index,
            form.purpose,
            ledger.time.now_ms() + SESSION_MS,
            card=part.card,
            reason=None if form.reason is None else form.reason.encode(),
            declared=part.declared,
            by_name=part.by_name,
        )
        statement = AccessStatement(ticket.access_id, ticket.salt, ticket.scope, form.reason)
        is_allowed = await self.signer.request_access(request, statement, ticket.custodian)
        if form.reason is not None and self.patient.organisation != wallet.organisation:
            await self._send_reason(KeepSlip(ticket.access_id, statement.dump()))
        return ticket if is_allowed else None

    async def _send_notes(self, ticket: Ticket) -> None:
        """Send the emergency summaries that the patient has left with her custodian, and with our organisation.

        One that cannot be read is sent without content, because that must neither cost the chart nor go unnoticed.
        """
        theirs = partial(self._ask_with_retry, ReadEmergencyNote(Bytes16(ticket.access_id)), EmergencyNote)
        for read in (theirs, partial(self._own_note, ticket)):
            try:
                note = await read()
            except P2PLedgerError as error:
                code = error.code if isinstance(error, Rejected) else None
                if code is Code.E_BTG_FORBIDDEN:
                    return
                if code is not Code.E_FORMAT:  # Release 0.3.0 sends none.
                    await self.browser.send("note", b"", 0)
            else:
                if note.content:
                    await self.browser.send("note", note.content, note.made_ms)

    async def _own_note(self, ticket: Ticket) -> EmergencyNote:
        """Return our own note. Check for a ban here, since the vault service may have failed or be old."""
        employer, notes, pid = self.employer, self.requests.notes, self.patient.did
        if self.patient.organisation == employer.wallet().organisation and await notes.has(pid):
            cards = Cards(employer.tables, employer.ledger)
            judge = await ReaderJudge.of(employer.ledger(), cards, pid, self.form.account)
            if judge.held.merged:
                judge.require_no_ban(await ReaderDirectory(employer.ledger).request(ticket.access_id))
        return await notes.read(pid)

    async def _send_reason(self, message: KeepSlip) -> None:
        """Send the emergency's reason to the custodian, for its patient and privacy officer.

        A refusal is only logged.
        """
        try:
            await self._ask_with_retry(message, Done)
        except Rejected as error:
            log.warning("reason_not_handed_over", code=error.code.name)

    async def _forward_records(self, ticket: Ticket) -> None:
        """Fetch the encrypted records of an allowed access, and forward the intact ones to the browser.

        The browser has the list, and warns of each section that lacks a record.
        """
        for start in range(0, len(ticket.scope), limits.RELEASE_RECORDS_MAX):
            await self._forward_intact(ticket, ticket.scope[start : start + limits.RELEASE_RECORDS_MAX])

    async def _forward_intact(self, ticket: Ticket, left: tuple[RecordRef, ...]) -> None:
        """Forward these records. Find any damaged ones by halving the request, since a rejection does not name them."""
        while left:
            request = FetchRecords(ticket.access_id, ticket.salt, ticket.scope, left)
            try:
                sealed = (await self._ask_with_retry(request, RecordsReply)).records
            except (Rejected, Unavailable) as error:
                if not is_damage(error):
                    raise
                if half := len(left) // 2:
                    await self._forward_intact(ticket, left[:half])
                    await self._forward_intact(ticket, left[half:])
                return
            if not sealed:
                raise Unavailable(f"{self.vault.address} returned no records")
            await self.browser.send("sealed", sealed)
            left = left[len(sealed) :]

    async def _ask_with_retry(self, request: Question, kind: type[R]) -> R:
        """Send a request to the vault, retrying while its node has not executed the access yet."""
        for pause_s in _PAUSES_S:
            try:
                return await self.vault.ask(request, kind, self.reader)
            except Rejected as error:
                if error.code is not Code.E_NOT_FOUND or is_damage(error):
                    raise
            await trio.sleep(pause_s)
        return await self.vault.ask(request, kind, self.reader)


_LISTINGS = (_RequestInProgress.summary_page, _RequestInProgress.page, _RequestInProgress.page_of_whole_list)
"""The ways to list records, from that of today's vaults to that of release 0.2.0."""


def _limited_to(refs: Collection[RecordRef] | None, parts: Sequence[AllowedPart]) -> Sequence[AllowedPart]:
    if refs is None:
        return parts
    wanted = set(refs)
    limited = (replace(part, records=tuple(one for one in part.records if one.ref in wanted)) for part in parts)
    return [part for part in limited if part.records]


__getattr__ = names_of(__name__)

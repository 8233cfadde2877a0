"""Authorise the requests that reach the custodian service, and route each to its handler."""

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias, TypeVar, assert_never

import structlog
import trio

from p2pledger.client.access_marks import GATEWAY
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.access_log.remaining_lines import remaining_page
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.consents.cards import Cards, names_on
from p2pledger.custodian.consents.explanations import ConsentExplainer
from p2pledger.custodian.consents.pending import Proposals
from p2pledger.custodian.consents.proxy_changes import ProxyChanges
from p2pledger.custodian.consents.reader_notes import ReaderNotes
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.emergency.summaries import Summaries
from p2pledger.custodian.hospital_rules import answer_rules
from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.label_gaps import LabelGaps
from p2pledger.custodian.ingest.labelling import LabellingFailed
from p2pledger.custodian.ingest.seal import Handles
from p2pledger.custodian.naming.gateway_addresses import note_gateway
from p2pledger.custodian.naming.naming import NamingChanged, check_gateway, gateway_name, require_sign_in
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.patient_rights.notes import PatientNotes
from p2pledger.custodian.patient_rights.privacy import PrivacyRequests
from p2pledger.custodian.patient_rights.requests import RightsRequests
from p2pledger.custodian.patients.directory import PatientDirectory
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.custodian.patients.link_lookups import LinkLookups, Lookup, following
from p2pledger.custodian.patients.link_preview import preview_links
from p2pledger.custodian.patients.shared_identities import SharedIdentities
from p2pledger.custodian.reads.chart_discovery import ChartDiscovery
from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.deciding_state import NOBODY, check_on_copy, own_consents, own_patient, own_row
from p2pledger.custodian.reads.duplicates import with_duplicates
from p2pledger.custodian.reads.external_readers import ReaderDirectory
from p2pledger.custodian.reads.judge_requests import JudgeRequests
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.reads.proxy_requests import ProxyRequests
from p2pledger.custodian.reads.record_filters import RecordFilters, SearchableElements
from p2pledger.custodian.reads.record_ids import RecordIds
from p2pledger.custodian.reads.registered_patient import registered_patient
from p2pledger.custodian.reads.release_judge import ReleaseJudge
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.request_rules import Senders, node_request, patient_in, refusal, rule_for
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.staff.finder import StaffFinder
from p2pledger.custodian.staff.registration import Staff
from p2pledger.custodian.wallet_recovery.spare_keys import SpareKeys
from p2pledger.custodian.wallet_recovery.wallet_copies import WalletCopies
from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.custodian.writes.merged_labels import MergedLabels
from p2pledger.custodian.writes.misfiled_records import MisfiledRecords
from p2pledger.custodian.writes.numbered_records import find_numbered
from p2pledger.custodian.writes.repaired_labels import RepairedLabels
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.consent import older_form
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.enrolment.status import decode_status
from p2pledger.health.identity.directory import Identity
from p2pledger.health.wire.api import ConsentsReply, GetConsents
from p2pledger.health.wire.dry_run_api import CheckPolicies
from p2pledger.home.store_settings import Location
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.own_keys import with_keys
from p2pledger.records.own_records import patient_with_key
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import Judge
from p2pledger.records.wire.custodian_wire import (
    CANNOT_LABEL,
    IN_MERGED_CHART,
    AskNode,
    CardsReply,
    ChartReply,
    CheckStaffList,
    CorrectRecord,
    CosignEmergency,
    CreateRecords,
    CustodianRequest,
    DescribeChart,
    DescribeChartOf,
    DescribeReader,
    EndReply,
    Enrol,
    FindIdentifier,
    FindNumbered,
    FindPerson,
    FindSharedIds,
    FindStaff,
    GatewayOrPatientRequest,
    HandlesReply,
    IdentifierReply,
    IdentifiersReply,
    KeepCard,
    KeepSlip,
    ListAllowed,
    ListCards,
    ListChanged,
    ListCosigned,
    ListDoubts,
    ListIdentifiers,
    ListProposed,
    ListSlips,
    ListVersions,
    NameHandles,
    NodeReply,
    OpenSummary,
    PatchRecord,
    PersonReply,
    PrepareOpening,
    ProposalsReply,
    ProposeConsent,
    ProposedReply,
    ProposeEnd,
    ProposeUpstreamConsent,
    ReaderReply,
    ReviseRecord,
    ShowAccess,
    ShowSummary,
    SlipsReply,
    TakeFilePart,
    TakeIn,
    TakenReply,
)
from p2pledger.records.wire.details_wire import KeepDetails, ListDetails, ListGaps, ListRemainingLines
from p2pledger.records.wire.discovery_wire import (
    BirthDate,
    ConfirmChart,
    DiscoveryRequest,
    FindChart,
    FindMerged,
    GetBirthDate,
    GetIdentity,
    GetRegistration,
    KeepEmergencyNote,
    ListEmergencyNotes,
    MergedReply,
    ReadEmergencyNote,
    RegistrationReply,
)
from p2pledger.records.wire.effects_wire import (
    DescribeEffects,
    EffectsRequest,
    NameEssentials,
    NameRecords,
    NameVisits,
    PreviewEffects,
)
from p2pledger.records.wire.enrolment_wire import (
    ConsentsDescription,
    DescribeConsents,
    DescribePatient,
    DescribePatientOf,
    EnrolForRead,
    EnrolInEmergency,
    EnrolmentReply,
    EnrolmentRequest,
    EnrolPatients,
    EnrolWithDetails,
    IdentityConsents,
    ListHolders,
    ListWaitingPatients,
    PatientReply,
    PatientsReply,
    WaitingReply,
)
from p2pledger.records.wire.judge_wire import (
    DescribeCopy,
    FindProxy,
    GetChartNames,
    GetListedReader,
    JudgeRequest,
    LinksPreview,
    PreviewLinks,
    ProxyFound,
)
from p2pledger.records.wire.naming_wire import AnnounceGateway, CheckNaming, NamingReply, NamingRequest
from p2pledger.records.wire.portal_wire import (
    CardCheckReply,
    CheckCard,
    ExchangeSpareKeys,
    KeepReaderNote,
    ListReaderNotes,
    PortalRequest,
    ReaderNotesReply,
    SearchStaff,
    SpareKeysReply,
)
from p2pledger.records.wire.privacy_wire import (
    PrivacyRequest,
)
from p2pledger.records.wire.proxy_wire import ProxyRequest, WitnessRequest
from p2pledger.records.wire.rights_wire import RightsRequest
from p2pledger.records.wire.rules_wire import RulesRequest
from p2pledger.records.wire.search_wire import AskListProgress, AskOwnKeys, FilterRecords, OwnKeysReply, SearchRequest
from p2pledger.records.wire.service import Caller
from p2pledger.records.wire.staff_wire import StaffRequest
from p2pledger.records.wire.summary_wire import (
    FindCosigners,
    IdentifyPatient,
    ListPage,
    ListPriorities,
    PatientKeyReply,
)
from p2pledger.records.wire.wallet_wire import FetchWalletCopy, KeepWalletCopy, WalletCopyReply
from p2pledger.records.wire.wire import Answer, Done, FetchRecords, RecordsReply
from p2pledger.wallet.keyring import OrganisationWallet

_log = structlog.get_logger()
T = TypeVar("T")
_Write: TypeAlias = TakeIn | CreateRecords | TakeFilePart | ReviseRecord | CorrectRecord | PatchRecord | FindNumbered
_Listing: TypeAlias = ListAllowed | ListChanged | ListPage | ListVersions | FindCosigners


class CustodianDispatcher:
    """The request dispatcher of one organisation's custodian service."""

    def __init__(
        self,
        ledger: Callable[[], LedgerClient],
        wallet: Callable[[], OrganisationWallet],
        vault: Vault,
        replicas: Replicas,
        tables_file: Path | Location,
        labels: Path,
        staff_list: Path,
        own: Collection[AccountKey],
        emergency: Path,
        shared_systems: Collection[str] = (),
    ) -> None:
        """Create the handlers for one organisation.

        `wallet` returns the organisation's current keys, and `own` has the keys of its own gateways. `labels` is the
        directory of its code tables, and `emergency` that in which earlier releases keep emergency summaries. Partners
        may find patients by identifiers in the `shared_systems`.
        """
        self._ledger, self._wallet, self._own, self._replicas = ledger, wallet(), own, replicas
        tables, custodian = Tables(tables_file, self._wallet.custodian), self._wallet.custodian
        self._people, self._cards, self._reasons = PeopleTable(tables), Cards(tables, ledger), EmergencyReasons(tables)
        self._directory = PatientDirectory(tables, custodian)
        self.staff = Staff(ledger, wallet, tables, staff_list)
        self.patients = PatientRegistry(tables, ledger, custodian)
        label_files = LabelFiles(labels, tables, tables.local)
        self.lost = LostRecords(tables, vault)
        self._lists = ChartLists(ledger, vault, self._cards, custodian, self.lost)
        self.record_ids = RecordIds(tables, vault, self._lists)
        misfiled = MisfiledRecords(vault, tables, custodian, self.record_ids, ledger)
        self._intake = RecordIntake(
            ledger,
            vault,
            replicas,
            custodian,
            self._people,
            label_files,
            misfiled,
            wholes=self._lists.wholes,
            lost=self.lost,
        )
        self.merged_labels = MergedLabels(tables, self._intake)
        self.repaired_labels = RepairedLabels(LabelGaps(self.lost), self._intake)
        self._proposals = Proposals(tables, self._cards, ledger, vault, custodian)
        self._readers = ReaderDirectory(ledger)
        self.filters = RecordFilters(self._readers, self._lists, AccessScopes(tables), SearchableElements(vault))
        self.fetch_for_keys: Callable[[Caller, FetchRecords], Awaitable[RecordsReply]] | None = None
        """With `vault.own_keys`: the handler that checks and logs a fetch, before the records' keys are added."""
        self.links: LinkLookups | None = None
        self._details, self._vault = AccessDetails(tables), vault
        self._console = console_key(custodian).public
        self._for_judges = JudgeRequests(ledger, wallet, self.patients, self._proposals)
        self._notes, self._spare_keys = ReaderNotes(tables, ledger), SpareKeys(tables, ledger, custodian)
        self._explainer = ConsentExplainer(ledger, self._cards, self._notes, vault, custodian)
        self._privacy = PrivacyRequests(tables, ledger, custodian)
        self._proxies = ProxyRequests(ledger, custodian, self._lists, self._cards, self._notes)
        self._rights = RightsRequests(ledger, custodian, PatientNotes(self._intake), Complaints(tables), self._proxies)
        self._proxy_changes, self._wallet_copies = ProxyChanges(tables, ledger, wallet), WalletCopies(tables)
        self.summaries = Summaries(emergency, ledger, self._wallet, self.staff, self._readers)
        self.identities = SharedIdentities(tables, vault, self._wallet.organisation, shared_systems, ledger)
        self._discovery = ChartDiscovery(
            ledger, custodian, vault, self._cards, self._lists, self.summaries, self.identities
        )

    def restricted(self, judge: Judge, caller: Caller | None = None) -> Judge:
        """Return a judge for the vault that also applies the restrictions which only the custodian knows of."""
        parts = self._ledger, self._cards, self._vault, self._lists.wholes, self._wallet.custodian
        return ReleaseJudge(judge, *parts, not self._is_own_gateway(caller), self._lookup_for(caller), self._replicas)

    async def prepare_fetch(self, caller: Caller, access_id: bytes) -> None:
        """Look for links before a fetch takes its turn, so that a slow FHIR server holds up no other reader."""
        if (lookup := self._lookup_for(caller)) is not None:
            data = await self._ledger().current(state_keys.access(access_id))
            if data is not None and (access := decode_access(data)).author == caller.key:
                await lookup(access.request.pid)

    def _is_own_gateway(self, caller: Caller | None) -> bool:
        return caller is not None and caller.gateway in self._own and caller.gateway != self._console

    def _lookup_for(self, caller: Caller | None, request: CustodianRequest | None = None) -> Lookup | None:
        """Choose how to look for merge links.

        Our overlay gateways do that themselves, and so do our consoles for a note. A gateway in vault mode may share
        their key, so it gets no lookup either.
        """
        if self.links is None or self._is_own_gateway(caller):
            return None
        if isinstance(request, ReadEmergencyNote):
            return None if caller is not None and caller.gateway == self._console else self.links.for_note
        return self.links.for_records

    async def answer(self, caller: Caller, request: CustodianRequest) -> Answer:
        """Check that the caller may make this request, and handle it. Raises Rejected, Unavailable or StoreError."""
        if not await self._may_send(caller, request):
            raise refusal(request)
        try:
            with following(self._lookup_for(caller, request)):
                return await self._route(caller, request)
        except LabellingFailed as error:
            # Earlier tables would leave a stored record without a label for good, so the writer has to try again.
            _log.error("labelling_failed")  # A program's message may quote a record.
            raise Unavailable(f"{CANNOT_LABEL}; run 'p2pledger doctor'") from error

    async def _route(self, caller: Caller, request: CustodianRequest) -> Answer:
        if isinstance(request, FetchWalletCopy):
            return WalletCopyReply(await trio.to_thread.run_sync(self._wallet_copies.fetch, request.name))
        if isinstance(request, KeepWalletCopy):
            return await self._keep_wallet_copy(request)
        if isinstance(request, ProxyRequest):
            return await self._proxies.answer(caller.key, request)
        if isinstance(request, RightsRequest):
            return await self._rights.answer(caller.key, request)
        if isinstance(request, WitnessRequest):
            return await self._proxy_changes.answer(request)
        if isinstance(request, ListDoubts):
            return await self._lists.doubts(caller.key, request)
        if isinstance(request, FindSharedIds):
            return await self.record_ids.answer(caller.key, request, is_partner=caller.gateway not in self._own)
        if isinstance(request, SearchRequest):
            return await self._handle_search(caller, request)
        return await self._answer_gateway_or_patient(caller, request)

    async def _handle_search(self, caller: Caller, request: SearchRequest) -> Answer:
        if caller.gateway == self._console:  # Its readers get every key from the validators, within their roles.
            raise refusal(request)
        if isinstance(request, FilterRecords):
            return await self.filters.answer(caller.key, request)
        if isinstance(request, AskListProgress):
            return self._lists.progress.of(caller.key, request.pid)
        if isinstance(request, AskOwnKeys):
            return OwnKeysReply(self.fetch_for_keys is not None)
        if self.fetch_for_keys is None or not request.access_id.startswith(GATEWAY):
            raise Rejected(Code.E_ROLE, "keys need vault.own_keys, and an access that the log shows as a gateway's")
        fetch = FetchRecords(request.access_id, request.salt, request.scope, request.wanted)
        return await trio.to_thread.run_sync(with_keys, self._vault, await self.fetch_for_keys(caller, fetch))

    async def _may_send(self, caller: Caller, request: CustodianRequest) -> bool:
        """Return whether the caller is among the senders in the request's row of the table."""
        senders = rule_for(request).senders
        service = Senders.OWN if caller.gateway in self._own else Senders.PARTNER
        if Senders.ANYBODY in senders or (caller.gateway is not None and service in senders):
            return True
        if (pid := patient_in(request)) is None:
            return False
        patient = await self._patient(pid)
        if Senders.MERGED in senders and patient is not None and patient.key != caller.key:
            patient = await self._owner_of_duplicate(pid, caller.key)
        if patient is not None and patient.key == caller.key and not patient.is_suspended:
            return True
        return Senders.PROXY in senders and bool(await self._proxies.acting(pid, caller.key, "consent"))

    async def _keep_wallet_copy(self, request: KeepWalletCopy) -> Done:
        if (patient := await self._patient(request.pid)) is None:
            raise refusal(request)
        await trio.to_thread.run_sync(self._wallet_copies.keep, patient, request.name, request.sealed)
        return Done()

    async def _answer_gateway_or_patient(self, caller: Caller, request: GatewayOrPatientRequest) -> Answer:
        if isinstance(request, DiscoveryRequest):
            return await self._handle_discovery(caller, request)
        if isinstance(request, JudgeRequest):
            return await self._handle_judge(caller, request)
        if isinstance(request, StaffRequest | NamingRequest | RulesRequest):
            return await self._handle_settings(caller, request)
        if isinstance(request, PrivacyRequest):
            return await self._privacy.answer(request)
        if isinstance(request, PortalRequest | EffectsRequest):
            return await self._handle_portal(request)
        if isinstance(request, EnrolmentRequest):
            return await self._handle_enrolment(request)
        if isinstance(request, _Write):
            return await self._handle_write(request)
        match request:
            case ListAllowed() | ListChanged() | ListPage() | ListVersions() | FindCosigners():
                return await self._list(caller.key, request, None)
            case ListCosigned():
                return await self._list(caller.key, request.question, request.colleague)
            case ListPriorities():
                return await self._lists.priorities(request.pid)
            case IdentifyPatient():
                return await self._identify(request.account)
            case KeepCard():
                await self._cards.keep(request.card)
                return Done()
            case ListCards():
                return CardsReply(await self._cards_of(request.pid))
            case DescribeChart():
                return await self._chart(request.pid)
            case DescribeChartOf():
                person = await trio.to_thread.run_sync(self._people.find, request.system, request.value)
                return await self._chart(NOBODY if person is None else person.pid)
            case FindPerson():
                found = await self._look_up(self._people.find, request.system, request.value)
                return PersonReply(None, None) if found is None else PersonReply(found.custodian, found.pid)
            case FindIdentifier():
                return IdentifierReply(await trio.to_thread.run_sync(self._people.name, request.system, request.pid))
            case DescribeReader():
                return await self._reader(request.account)
            case ShowAccess():
                return await self._readers.access(request)
            case ListIdentifiers():
                named = await self._look_up(self._directory.all_identifiers, request.system, request.value)
                return IdentifiersReply(tuple(named))
            case Enrol() | CheckStaffList() | FindStaff() | CosignEmergency():
                return await self._handle_staff(request)
            case KeepSlip():
                await self._reasons.keep(request.slip, await self._readers.request(request.access_id))
                return Done()
            case ListSlips():
                return SlipsReply(await self._reasons.of(request.pid))
            case KeepDetails() | ListDetails() | ListGaps():
                return await self._details.answer(request, is_for_patient=caller.gateway not in self._own)
            case PrepareOpening() | OpenSummary() | ShowSummary():
                return await self.summaries.answer(request)
            case AskNode() | ListRemainingLines():
                return await self._forward_to_node(request)
            case NameHandles():
                handles = Handles(self._wallet.custodian, request.pid)
                return HandlesReply(tuple(Bytes16(handles.of(kind, name)) for kind, name in request.names))
            case ProposeConsent() | ProposeUpstreamConsent() | ProposeEnd() | ListProposed():
                return await self._handle_proposal(request)
        assert_never(request)

    async def _look_up(self, find: Callable[[str, str], T], system: str, value: str) -> T:
        """Look up an identifier, and repeat that if it turns out to name a patient whom a restore has lost."""
        found = await trio.to_thread.run_sync(find, system, value)
        if not found and await self.patients.recognise((system, value)):
            return await trio.to_thread.run_sync(find, system, value)
        return found

    async def _handle_judge(self, caller: Caller, request: JudgeRequest) -> Answer:
        match request:
            case DescribeCopy():
                return await self._for_judges.copy(caller.gateway or caller.key)
            case GetChartNames():
                return await self._for_judges.names(await self._pid_of(request.patient))
            case GetListedReader():
                return await self.staff.listed(request.subject)
            case PreviewLinks():
                question = self.staff.tables, self._wallet.custodian, request.pid, [request.found]
                return LinksPreview(tuple(map(Bytes16, await trio.to_thread.run_sync(preview_links, *question))))
            case FindProxy():
                return ProxyFound(await self._readers.proxy(request.pid, request.account))
        assert_never(request)

    async def _pid_of(self, request: DescribePatient | DescribePatientOf) -> Bytes16:
        if isinstance(request, DescribePatient):
            return request.pid
        person = await trio.to_thread.run_sync(self._people.find, request.system, request.value)
        return NOBODY if person is None else person.pid

    async def _handle_settings(self, caller: Caller, request: StaffRequest | NamingRequest | RulesRequest) -> Answer:
        if isinstance(request, StaffRequest):
            return await self.staff.answer(request)
        tables, service = self.staff.tables, gateway_name(caller.gateway or caller.key)
        if isinstance(request, RulesRequest):
            return await trio.to_thread.run_sync(answer_rules, tables, self._intake.labels, request)
        if isinstance(request, AnnounceGateway):
            await trio.to_thread.run_sync(note_gateway, tables, request.system, request.base)
            return NamingReply()
        if isinstance(request, CheckNaming):
            return await trio.to_thread.run_sync(check_gateway, tables, service, request)
        try:
            recorded = await trio.to_thread.run_sync(require_sign_in, tables, service, request.sign_in)
        except NamingChanged as error:
            raise Rejected(Code.E_ROLE, str(error)) from error
        return await self.staff.key_names(recorded.key_issuer, request.subject)

    async def _handle_discovery(self, caller: Caller, request: DiscoveryRequest) -> Answer:
        match request:
            case FindChart():
                return await self._discovery.find(caller.key, request)
            case ConfirmChart():
                return await self._discovery.confirm(caller.key, request.question)
            case GetBirthDate():
                return BirthDate(await self.identities.birth_date(request.pid))
            case GetIdentity():
                asked = request.pid, request.systems, request.on_server
                return await self.identities.with_merged(*asked, is_alone=request.is_alone)
            case GetRegistration():
                found = await trio.to_thread.run_sync(registered_patient, self._directory, self.lost, request.pid)
                return RegistrationReply(found)
            case FindMerged():
                tables = self.staff.tables
                return MergedReply(
                    await trio.to_thread.run_sync(with_duplicates, tables, request.system, request.values)
                )
            case ListEmergencyNotes():
                return await self.summaries.notes_of(request.pid)
            case KeepEmergencyNote():
                await self.summaries.keep(request)
                return Done()
            case ReadEmergencyNote():
                return await self.summaries.note(request.access_id, caller.key)
        assert_never(request)

    async def _handle_portal(self, request: PortalRequest | EffectsRequest) -> Answer:
        patient = await self._patient(request.pid)
        if patient is None:
            raise Rejected(Code.E_NOT_FOUND, "this is not one of the organisation's patients")
        match request:
            case KeepReaderNote():
                await self._notes.keep(patient.did, request.note)
                return Done()
            case ListReaderNotes():
                return ReaderNotesReply(await self._notes.of(patient.did))
            case ExchangeSpareKeys():
                return SpareKeysReply(await self._spare_keys.exchange(patient, request.sealed))
            case DescribeEffects() | PreviewEffects() | NameVisits() | NameEssentials() | NameRecords():
                await self._proposals.settle(patient.did)
                return await self._explainer.answer(request)
            case SearchStaff():
                return await StaffFinder(self.staff).answer(request)
            case CheckCard():
                cards = await self._cards.of(patient.did)
                return CardCheckReply(any(card.consent_id == request.consent_id for card in cards))
        assert_never(request)

    async def _list(self, reader: AccountKey, request: _Listing, colleague: AccountKey | None) -> Answer:
        with suppress(StoreError):  # The judge also finds cards in proposals, so a full disk need not close her chart.
            await self._proposals.settle(request.question.pid if isinstance(request, ListChanged) else request.pid)
        match request:
            case ListAllowed():
                return await self._lists.allowed(reader, request)
            case ListChanged():
                await self.patients.send_enrolments([request.question.pid])  # The reader's access comes next.
                return await self._lists.changed(reader, request, colleague)
            case ListVersions():
                return await self._lists.versions(reader, request, colleague)
            case ListPage():
                coverage = await self._coverage(reader, request, colleague).of(request.pid)
                return await self._lists.page(reader, request, coverage, colleague)
            case FindCosigners():
                return await self._coverage(reader, request, None).cosigners(request.pid, request.candidates)
        assert_never(request)

    def _coverage(
        self, reader: AccountKey, request: ListPage | FindCosigners, colleague: AccountKey | None
    ) -> CoverageQuery:
        custodian, organisation = self._wallet.custodian, request.organisation
        return CoverageQuery(self._ledger(), custodian, self._cards, reader, organisation, request.purpose, colleague)

    async def _identify(self, account: AccountKey) -> PatientKeyReply:
        patient = await patient_with_key(account, self._ledger().current, self._ledger().time.now_ms())
        if patient.organisation != self._wallet.organisation:
            raise Rejected(Code.E_ROLE, "this is not the current key of a patient")
        return PatientKeyReply(patient.did, patient.box)

    async def _handle_write(self, request: _Write) -> TakenReply:
        try:
            return await self._write(request)
        except InvalidInput as error:
            if isinstance(error, Rejected | LabellingFailed) or not isinstance(
                request, CreateRecords | CorrectRecord | PatchRecord
            ):
                raise
            # The port would send E_FORMAT, which tells a gateway that the service is too old for these requests.
            raise Rejected(Code.E_FHIR_INVALID, str(error)) from error

    async def _write(self, request: _Write) -> TakenReply:
        match request:
            case CreateRecords():
                await self.patients.send_enrolments([pid for _, pid in request.records.patients])
                return await self._intake.take(request.records, request.request)
            case TakeIn():
                await self.patients.send_enrolments([pid for _, pid in request.patients])
                return await self._intake.take(request)
            case TakeFilePart():
                await self.patients.send_enrolments([pid for _, pid in request.records.patients])
                return await self._intake.part(request)
            case FindNumbered():
                await self.patients.require_confirmed_merges(request.pid)  # They decide which charts are searched.
                return await find_numbered(self._intake, self.filters.elements, self._lists, request)
            case _:
                return await self._revise(request)

    async def _revise(self, request: ReviseRecord | CorrectRecord | PatchRecord) -> TakenReply:
        try:
            return await self._intake.revise(request)
        except Rejected as error:
            if (
                error.code is not Code.E_NOT_FOUND
                or isinstance(request, ReviseRecord)
                or IN_MERGED_CHART in error.detail
            ):
                raise
        await self.patients.require_confirmed_merges(request.patient[1])  # The record may be in such a chart.
        return await self._intake.revise(request)

    async def _handle_staff(self, request: Enrol | CheckStaffList | FindStaff | CosignEmergency) -> Answer:
        match request:
            case Enrol():
                return await self.staff.enrol(request)
            case CheckStaffList():
                await self.staff.require_usable_list()
                return Done()
            case FindStaff():
                return IdentifierReply(await trio.to_thread.run_sync(self.staff.subject_of, request.account))
            case CosignEmergency():
                return await self.staff.cosign(request)
        assert_never(request)

    async def _handle_enrolment(self, request: EnrolmentRequest) -> EnrolmentReply:
        match request:
            case EnrolPatients() | EnrolWithDetails():
                found = await self.patients.enrol_entries(request.system, request.entries, request.wait_ms / 1000)
                return PatientsReply(tuple(found))
            case EnrolForRead():
                return await self.patients.enrol_for_read(request.system, request.entries, request.wait_ms / 1000)
            case EnrolInEmergency():
                one = await self.patients.enrol_in_emergency(request.system, request.entry, request.wait_ms / 1000)
                return PatientsReply((one,))
            case ListHolders(system=system, value=value):
                await self.patients.recognise((system, value))
                return await trio.to_thread.run_sync(self._directory.holders, system, value, request.id_system)
            case ListWaitingPatients():
                return WaitingReply(tuple(await self.patients.waiting(request.pids)))
            case DescribePatient() | DescribePatientOf():
                return (await self._describe(request, older_form.for_third_gateway)).patient
            case DescribeConsents():
                return await self._describe(request.question, lambda held: held)
        assert_never(request)

    async def _describe(
        self, request: DescribePatient | DescribePatientOf, form: Callable[[PatientConsents], PatientConsents]
    ) -> ConsentsDescription:
        """Describe a patient. An unknown pid takes the same steps, so that timing does not reveal who is a patient."""
        pid = await self._pid_of(request)
        # This order matters: an enrolment stops waiting only after the chain has it.
        is_waiting, is_ours = bool(await self.patients.waiting([pid])), await self._is_ours(pid)
        unconfirmed = await self.patients.unconfirmed_group(pid)  # The same holds for a merge.
        held, cards = form(await own_consents(self._ledger(), pid, unconfirmed)), await self._cards_of(pid)
        if not is_ours and not is_waiting:
            return ConsentsDescription(PatientReply(None))
        merged = tuple((height, _encoded(other)) for height, other in held.merged)
        patient = PatientReply(_encoded(held), cards, merged, held.paper_only_for, is_waiting=not is_ours)
        by_consent = {consent_id: detail for one in held.identities for consent_id, detail in one.details.items()}
        details = tuple((consent_id, encode(detail)) for consent_id, detail in by_consent.items())
        names = names_on([card for _, other in held.merged for card in await self._proposals.signed_cards(other.pid)])
        return ConsentsDescription(patient, details, held.enforces_restrictions, held.is_deceased, names)

    async def _reader(self, account: AccountKey) -> ReaderReply:
        """Describe a reader. A gateway sends their journalled accesses once they are known, so wait for their role."""
        if await self.staff.is_registering(account):  # They are new, have returned, or have another role.
            raise Rejected(Code.E_UNKNOWN_ACTOR, "this reader's registration is not complete yet")
        return await self._readers.describe(account)

    async def _chart(self, pid: Bytes16) -> ChartReply:
        """Describe a chart. An unknown pid takes the same steps, so that timing does not reveal who is a patient."""
        is_ours = await self._is_ours(pid)
        consents = await self._ledger().ask_unverified(GetConsents(0, pid), ConsentsReply)
        cards = await self._cards_of(pid)
        return ChartReply(pid, consents.consents, cards) if is_ours else ChartReply(None, (), ())

    async def _cards_of(self, pid: bytes) -> tuple[str, ...]:
        return tuple(card.dump() for card in await self._proposals.signed_cards(pid))

    async def _owner_of_duplicate(self, pid: bytes, account: AccountKey) -> Identity | None:
        """Return the patient with this key if they may read this duplicate's log, as in `is_duplicate_of`."""
        status = decode_status(await own_row(self._ledger(), state_keys.patient_status(pid)))
        owners = [merge.pid for merge in status.merged] if status.is_unclaimed else [status.owner]
        found = [await self._patient(one) for one in owners if one is not None]
        return next((one for one in found if one is not None and one.key == account), None)

    async def _handle_proposal(
        self, request: ProposeConsent | ProposeUpstreamConsent | ProposeEnd | ListProposed
    ) -> Answer:
        pid = request.proposal.pid if isinstance(request, ProposeUpstreamConsent) else request.pid
        if not await self._is_ours(pid):
            raise Rejected(Code.E_ROLE, "an organisation can only propose consents to its own patients")
        match request:
            case ProposeConsent():
                return ProposedReply(await self._proposals.propose(request))
            case ProposeUpstreamConsent():
                return ProposedReply(await self._proposals.propose(request.proposal, names_upstream=True))
            case ProposeEnd():
                return EndReply(await self._proposals.propose_end(request.pid, request.consent_id))
            case ListProposed():
                return ProposalsReply(await self._proposals.drafts(request.pid))
        assert_never(request)

    async def _forward_to_node(self, request: AskNode | ListRemainingLines) -> NodeReply:
        asked = node_request(request) if isinstance(request, AskNode) else request
        if asked.pid is None or not await self._is_ours(asked.pid):
            raise Rejected(Code.E_ROLE, "an organisation can only ask about its own patients")
        if isinstance(asked, ListRemainingLines):
            return await remaining_page(self._ledger(), asked)
        if isinstance(asked, GetConsents):  # Subscriptions only compare the list, so policies need not prevent this.
            return NodeReply(encode(ConsentsReply(0, tuple(map(encode, await self._ledger().consents(asked.pid))))))
        if isinstance(asked, CheckPolicies) and (checks := await check_on_copy(self._ledger(), asked)) is not None:
            return NodeReply(encode(checks))
        return NodeReply(encode(await self._ledger().ask_unverified(asked, Record)))

    async def _is_ours(self, pid: bytes) -> bool:
        return await self._patient(pid) is not None

    async def _patient(self, pid: bytes) -> Identity | None:
        """Return the identity of one of this organisation's patients, or None for any other pid."""
        return await own_patient(self._ledger(), self._wallet.organisation, pid)


def _encoded(held: PatientConsents) -> IdentityConsents:
    return IdentityConsents(
        held.pid,
        tuple(map(encode, held.consents)),
        tuple(sorted(held.paper)),
        tuple(sorted(held.conditional)),
        held.outage_rule,
    )

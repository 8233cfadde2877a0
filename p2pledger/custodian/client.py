"""The client with which gateways call a custodian service on its vault port (see `records/wire/custodian_wire.py`)."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, TypeVar

import trio

from p2pledger.client.drafts import Draft
from p2pledger.client.patients import with_details
from p2pledger.custodian.patients.patient_ids import patient_id
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening, Consent, decode_consent
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.wire.api import LogReply, Question, Reply
from p2pledger.health.wire.dry_run_api import FORESEE_MAX, CheckPolicies, PoliciesReply, PolicyCheck
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId, Millis, Nonce, Signature
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import (
    HANDLES_MAX,
    AccessReply,
    AllowedPart,
    AllowedRecord,
    AllowedReply,
    AskNode,
    CardsReply,
    ChangedReply,
    ChartReply,
    CheckStaffList,
    CorrectRecord,
    CosignedReply,
    CosignEmergency,
    CreateRecords,
    DescribeChart,
    DescribeChartOf,
    DescribeReader,
    DoubtsReply,
    EndReply,
    Enrol,
    EnrolledReply,
    FindIdentifier,
    FindNumbered,
    FindPerson,
    FindSharedIds,
    FindStaff,
    FindUnretracted,
    HandleKind,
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
    PreparedReply,
    PrepareOpening,
    ProposalsReply,
    ProposeConsent,
    ProposedConsent,
    ProposedReply,
    ProposeEnd,
    ProposeUpstreamConsent,
    ReaderReply,
    ReviseRecord,
    SharedIdsReply,
    ShowAccess,
    ShowSummary,
    SlipsReply,
    SummaryReply,
    TakeFilePart,
    TakeIn,
    TakenRecord,
    TakenReply,
    VersionsReply,
)
from p2pledger.records.wire.details_wire import (
    AccessDetail,
    DetailGap,
    DetailsReply,
    GapsReply,
    KeepDetails,
    ListDetails,
    ListGaps,
    ListRemainingLines,
)
from p2pledger.records.wire.discovery_wire import (
    BirthDate,
    EmergencyNotesReply,
    FindMerged,
    GetBirthDate,
    GetIdentity,
    GetRegistration,
    IdentityReply,
    ListEmergencyNotes,
    MergedReply,
    RegistrationReply,
)
from p2pledger.records.wire.enrolment_wire import (
    ENTRIES_MAX,
    WAIT_MS_MAX,
    ConsentsDescription,
    DescribeConsents,
    DescribePatient,
    DescribePatientOf,
    EnrolForRead,
    EnrolInEmergency,
    EnrolledPatient,
    EnrolmentReply,
    EnrolmentRequest,
    EnrolPatients,
    EnrolWithDetails,
    HoldersReply,
    IdentityConsents,
    ListHolders,
    ListWaitingPatients,
    PatientEntry,
    PatientReply,
    PatientsReply,
    ReadEnrolment,
    WaitingReply,
    detailed_entry,
    plain_entry,
)
from p2pledger.records.wire.judge_wire import (
    ChartNames,
    CopyReply,
    DescribeCopy,
    FindProxy,
    GetChartNames,
    GetListedReader,
    JudgeAnswer,
    JudgeRequest,
    LinksPreview,
    ListedReader,
    PreviewLinks,
    ProxyFound,
    ServerPatients,
)
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.search_wire import (
    AskOwnKeys,
    FetchWithKeys,
    FilterRecords,
    KeysReply,
    MatchesReply,
    OwnKeysReply,
    SearchReply,
    SearchRequest,
)
from p2pledger.records.wire.staff_wire import (
    DescribeStaff,
    GetStaffRevision,
    StaffReply,
    StaffReport,
    StaffRequest,
    StaffRevision,
)
from p2pledger.records.wire.wire import Done
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import PersonKeys

_REPLY: Shape[Reply] = Shape(Reply)
_FIRST = Nonce(1)
_UPGRADE_S = 60.0
"""How long to avoid newer requests before testing whether an old custodian service has been upgraded."""
R = TypeVar(
    "R",
    bound=EnrolmentReply
    | ChangedReply
    | StaffReply
    | JudgeAnswer
    | SharedIdsReply
    | SearchReply
    | DoubtsReply
    | TakenReply
    | EmergencyNotesReply
    | MergedReply,
)
StaffKind = Literal["practitioner", "service"]
"""The kinds of staff: people, and programs that sign in on their own."""


@dataclass(frozen=True, slots=True)
class RequestableRecords:
    """Records that a reader can request together, with the arguments that `records.reader.ask_for` needs."""

    index: ChartIndex
    card: ConsentCard | None
    declared: bool
    by_name: bool
    records: tuple[AllowedRecord, ...]
    """The records' FHIR descriptions, in the order of the index."""
    limits_classes: bool | None = None
    """Whether any of the patient's consents is limited by class. None if the custodian has not said."""

    @staticmethod
    def of(pid: bytes, custodian: bytes, part: AllowedPart) -> "RequestableRecords":
        """Build a group of requestable records from one `AllowedPart` of the custodian service's reply."""
        index = ChartIndex(pid, custodian, tuple(map(_entry, part.records)))
        card = None if part.card is None else ConsentCard.load(part.card)
        return RequestableRecords(index, card, part.declared, part.by_name, part.records)

    def only(self, is_wanted: Callable[[AllowedRecord], bool]) -> "RequestableRecords | None":
        """Return only the wanted records, or None if there are none."""
        kept = [place for place, one in enumerate(self.records) if is_wanted(one)]
        return self.at(kept) if kept else None

    def at(self, places: Sequence[int]) -> "RequestableRecords":
        """Return the records at these positions."""
        return replace(self, index=self.index.at(places), records=tuple(self.records[place] for place in places))


@dataclass(frozen=True, slots=True)
class ChartListing:
    """What a reader would be allowed of a chart. `ChangedReply` explains the fields."""

    parts: Sequence[RequestableRecords] | None
    stamp: bytes = b""
    refusing_card: ConsentCard | None = None
    only_adds: bool = False
    is_restricted_here: bool = False
    merged: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True)
class DescribedChart:
    """The consents and consent cards that govern access to a patient's records."""

    pid: bytes | None
    """The patient id, or None if this is not one of the organisation's patients."""
    consents: Sequence[Consent]
    cards: Sequence[ConsentCard]
    held: PatientConsents | None = None
    """The same consents with their details, and with those of merged identities."""
    is_waiting: bool = False
    """Whether the chain has yet to confirm the patient's enrolment."""
    merged_names: Sequence[ActorOpening] = ()
    """The names on the consent cards of merged identities, which tell whom those have excluded."""

    @staticmethod
    def of_patient(description: ConsentsDescription) -> "DescribedChart":
        """Decode the custodian service's reply to `DescribeConsents`."""
        reply = description.patient
        if reply.own is None:
            return DescribedChart(None, (), ())

        def decoded(one: IdentityConsents) -> PatientConsents:
            consents = [decode_consent(data) for data in one.consents]
            return PatientConsents(
                one.pid,
                consents,
                frozenset(one.paper),
                reply.paper_only_for,
                conditional=frozenset(one.conditional),
                outage_rule=one.outage_rule,
            )

        held = replace(decoded(reply.own), merged=[(height, decoded(other)) for height, other in reply.merged])
        held = replace(
            with_details(held, description.details),
            enforces_restrictions=description.enforces_restrictions,
            is_deceased=description.is_deceased,
        )
        cards = [ConsentCard.load(text) for text in reply.cards]
        return DescribedChart(held.pid, held.consents, cards, held, reply.is_waiting, description.merged_names)

    @staticmethod
    def of(reply: ChartReply) -> "DescribedChart":
        """Decode the reply of a vault service of release 0.2.0."""
        consents = [decode_consent(data) for data in reply.consents]
        return DescribedChart(reply.pid, consents, [ConsentCard.load(text) for text in reply.cards])


@dataclass(frozen=True, slots=True)
class CustodianClient:
    """A client of one organisation's custodian service. Every call may raise Rejected, Unavailable or PeerFault."""

    links: VaultConnectionPool
    """Connections that use a key listed in `vault.gateways`."""
    address: VaultAddress
    organisation: bytes
    """The organisation that runs the service."""
    _old_until_s: dict[tuple[VaultAddress, int], float] = field(default_factory=dict, kw_only=True, compare=False)
    """For a service whose release lacks some requests: when to test that again."""

    async def allowed(self, reader: PersonKeys, pid: bytes, purpose: Purpose) -> list[RequestableRecords]:
        """Return the groups of a chart's records that the reader would be allowed to read now.

        This is a preview, and grants nothing.
        """
        question = ListAllowed(Bytes16(reader.organisation), Bytes16(pid), purpose)
        reply = await self.links.ask(self.address, question, AllowedReply, reader.signing)
        return [RequestableRecords.of(pid, self.organisation, part) for part in reply.parts]

    async def changed(
        self, reader: PersonKeys, pid: bytes, purpose: Purpose, stamp: bytes, colleague: AccountKey | None = None
    ) -> ChartListing:
        """Return what `allowed` does, unless the list with this stamp still holds.

        `colleague` will sign the access too. A service that is too old for that raises Rejected(E_FORMAT).
        """
        question = ListChanged(ListAllowed(Bytes16(reader.organisation), Bytes16(pid), purpose), stamp)
        if colleague is None:
            reply = await self._ask_if_supported(question, ChangedReply, reader.signing)
        else:
            reply = await self.links.ask(self.address, ListCosigned(colleague, question), ChangedReply, reader.signing)
        if reply is None:
            return ChartListing(await self.allowed(reader, pid, purpose))
        if reply.allowed is None:
            return ChartListing(None, reply.stamp)
        parts = (RequestableRecords.of(pid, self.organisation, part) for part in reply.allowed.parts)
        card = None if reply.refusing_card is None else ConsentCard.load(reply.refusing_card)
        listed = [replace(one, limits_classes=reply.limits_classes) for one in parts]
        return ChartListing(listed, reply.stamp, card, reply.only_adds, reply.is_restricted_here, reply.merged)

    async def doubts(self, reader: PersonKeys, pid: bytes, purpose: Purpose) -> DoubtsReply | None:
        """Return what `allowed` leaves out in doubt or because of a merge, or None if the service is too old."""
        question = ListDoubts(Bytes16(reader.organisation), Bytes16(pid), purpose)
        return await self._ask_if_supported(question, DoubtsReply, reader.signing)

    async def shared_ids(self, reader: PersonKeys, question: FindSharedIds) -> tuple[str, ...] | None:
        """Return the ids that another chart uses too, or None if the service cannot tell just now or is too old."""
        reply = await self._ask_if_supported(question, SharedIdsReply, reader.signing)
        return None if reply is None else reply.names

    async def matches(self, reader: PersonKeys, question: FilterRecords) -> MatchesReply | None:
        """Return which records of an access match a search, or None if the service is too old to tell."""
        return await self._ask_if_supported(question, MatchesReply, reader.signing)

    async def gives_keys(self) -> bool:
        """Return whether the service gives its own gateways the keys of records."""
        reply = await self._ask_if_supported(AskOwnKeys(), OwnKeysReply)
        return reply is not None and reply.is_on

    async def with_keys(self, reader: PersonKeys, question: FetchWithKeys) -> KeysReply:
        """Return records with their keys."""
        return await self.links.ask(self.address, question, KeysReply, reader.signing)

    async def versions(
        self, reader: PersonKeys, pid: bytes, purpose: Purpose, record: RecordRef, colleague: AccountKey | None = None
    ) -> tuple[list[RequestableRecords], tuple[RecordRef, ...]]:
        """Preview which versions of one record the reader would be allowed to read now.

        Return the requestable groups, as `allowed` does, and the versions themselves, newest first.
        """
        question = ListVersions(Bytes16(reader.organisation), Bytes16(pid), purpose, record)
        asked = question if colleague is None else ListCosigned(colleague, question)
        reply = await self.links.ask(self.address, asked, VersionsReply, reader.signing)
        return [RequestableRecords.of(pid, self.organisation, part) for part in reply.parts], reply.newest_first

    async def keep_card(self, card: ConsentCard) -> None:
        """Store a consent card that a patient has handed over."""
        await self.links.ask(self.address, KeepCard(card.dump()), Done)

    async def cards(self, pid: bytes) -> list[ConsentCard]:
        """Return the consent cards stored for a patient."""
        reply = await self.links.ask(self.address, ListCards(Bytes16(pid)), CardsReply)
        return [ConsentCard.load(text) for text in reply.cards]

    async def chart(self, pid: bytes) -> DescribedChart:
        """Return the consents and consent cards of one of the organisation's patients, or nothing for anybody else."""
        return await self._described(DescribePatient(Bytes16(pid)), DescribeChart(Bytes16(pid)))

    async def chart_of(self, system: str, value: str) -> DescribedChart:
        """Return the consents and consent cards of the patient with this hospital identifier, like `chart`."""
        return await self._described(DescribePatientOf(system, value), DescribeChartOf(system, value))

    async def _described(
        self, question: DescribePatient | DescribePatientOf, oldest: DescribeChart | DescribeChartOf
    ) -> DescribedChart:
        """Ask in the newest way that the service's release knows."""
        if (description := await self._ask_if_supported(DescribeConsents(question), ConsentsDescription)) is not None:
            return DescribedChart.of_patient(description)
        if (reply := await self._ask_if_supported(question, PatientReply)) is not None:
            return DescribedChart.of_patient(ConsentsDescription(reply))
        return DescribedChart.of(await self.links.ask(self.address, oldest, ChartReply))

    async def enrol_patients(
        self, system: str, entries: Sequence[PatientEntry], wait_s: float
    ) -> Sequence[EnrolledPatient] | None:
        """Enrol a FHIR server's patients, and follow their links. Return None if the service is too old for that."""
        wait_ms = min(int(wait_s * 1000), WAIT_MS_MAX)
        question = EnrolWithDetails(system, tuple(map(detailed_entry, entries)), wait_ms)
        if (reply := await self._ask_if_supported(question, PatientsReply)) is None:
            older = EnrolPatients(system, tuple(map(plain_entry, entries)), wait_ms)
            reply = await self._ask_if_supported(older, PatientsReply)
        return None if reply is None else reply.patients

    async def enrol_for_read(self, system: str, entries: Sequence[PatientEntry], wait_s: float) -> ReadEnrolment:
        """Like `enrol_patients`, but describe a known patient even if her changes cannot be stored just now."""
        question = EnrolForRead(system, tuple(map(detailed_entry, entries)), min(int(wait_s * 1000), WAIT_MS_MAX))
        reply = await self._ask_if_supported(question, ReadEnrolment)
        return reply or ReadEnrolment(next(iter(await self.enrol_patients(system, entries, wait_s) or ()), None))

    async def enrol_in_emergency(self, system: str, entry: PatientEntry, wait_s: float) -> bytes | None:
        """Return the pid under which to log an emergency access to a patient whom `enrol_patients` has not enrolled."""
        question = EnrolInEmergency(system, plain_entry(entry), min(int(wait_s * 1000), WAIT_MS_MAX))
        reply = await self._ask_if_supported(question, PatientsReply)
        return None if reply is None else reply.patients[0].pid

    async def waiting_patients(self, pids: Sequence[bytes]) -> set[bytes]:
        """Return those of these patients whose enrolment the chain has yet to confirm."""
        found = set[bytes]()
        for start in range(0, len(pids), ENTRIES_MAX):
            question = ListWaitingPatients(tuple(pids[start : start + ENTRIES_MAX]))
            reply = await self._ask_if_supported(question, WaitingReply)
            found.update(() if reply is None else reply.pids)
        return found

    async def _ask_if_supported(
        self,
        question: EnrolmentRequest
        | ListChanged
        | JudgeRequest
        | StaffRequest
        | FindSharedIds
        | SearchRequest
        | CreateRecords
        | ListEmergencyNotes
        | FindMerged
        | ListDoubts,
        kind: type[R],
        reader: SigningKey | None = None,
    ) -> R | None:
        """Send a request that older releases do not know. Return None if the service runs one of those."""
        key = self.address, _generation(question)
        if trio.current_time() < self._old_until_s.get(key, float("-inf")):
            return None
        try:
            return await self.links.ask(self.address, question, kind, reader)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            self._old_until_s[key] = trio.current_time() + _UPGRADE_S
            return None

    async def propose(self, pid: bytes, patient: str, document: str, replaces: bytes | None = None) -> bytes:
        """Queue a FHIR Consent for the patient's signature and return its id. `patient` is its patient reference."""
        ended = None if replaces is None else Bytes16(replaces)
        question = ProposeConsent(Bytes16(pid), patient, document, ended)
        return (await self.links.ask(self.address, question, ProposedReply)).consent_id

    async def propose_upstream(self, pid: bytes, patient: str, document: str, replaces: bytes | None = None) -> bytes:
        """Like `propose`, for a Consent that names resources on the organisation's FHIR server."""
        proposal = ProposeConsent(Bytes16(pid), patient, document, None if replaces is None else Bytes16(replaces))
        return (await self.links.ask(self.address, ProposeUpstreamConsent(proposal), ProposedReply)).consent_id

    async def propose_end(self, pid: bytes, consent_id: bytes) -> bool:
        """Queue the revocation of a consent for the patient's signature.

        Return False if the consent was itself still an unsigned proposal, which is deleted instead.
        """
        return (await self.links.ask(self.address, ProposeEnd(Bytes16(pid), Bytes16(consent_id)), EndReply)).waits

    async def proposed(self, pid: bytes) -> tuple[ProposedConsent, ...]:
        """Return the consents and revocations that await a patient's signature, with their draft transactions."""
        return (await self.links.ask(self.address, ListProposed(Bytes16(pid)), ProposalsReply)).proposals

    async def person(self, system: str, value: str) -> tuple[bytes, bytes] | None:
        """Return the custodian and the patient id for this hospital identifier, or None if it is unknown."""
        reply = await self.links.ask(self.address, FindPerson(system, value), PersonReply)
        return None if reply.custodian is None or reply.pid is None else (reply.custodian, reply.pid)

    async def identifier(self, system: str, pid: bytes) -> str | None:
        """Return a patient's id at a gateway whose ids are the given system, or None."""
        value = (await self.links.ask(self.address, FindIdentifier(system, Bytes16(pid)), IdentifierReply)).value
        return None if value is None else patient_id(value)

    async def reader(self, account: AccountKey) -> ReaderReply:
        """Describe the reader with this key, at any organisation. Raises Rejected(E_UNKNOWN_ACTOR)."""
        return await self.links.ask(self.address, DescribeReader(account), ReaderReply)

    async def access(self, access_id: bytes, reader: AccountKey) -> AccessReply:
        """Return a reader's access request, and whether it is still allowed.

        Raises Rejected(E_ROLE) if the access belongs to another reader.
        """
        return await self.links.ask(self.address, ShowAccess(Bytes16(access_id), reader), AccessReply)

    async def identifiers(self, system: str, value: str) -> tuple[tuple[str, str], ...]:
        """Given one identifier of a patient, return all of that patient's identifiers as (system, value)."""
        return (await self.links.ask(self.address, ListIdentifiers(system, value), IdentifiersReply)).identifiers

    async def holders(self, system: str, value: str, id_system: str) -> HoldersReply:
        """Return the FHIR ids of each patient who has an identifier. Release 0.4.0 finds nobody if several have it."""
        if (reply := await self._ask_if_supported(ListHolders(system, value, id_system), HoldersReply)) is not None:
            return reply
        ids = tuple(patient_id(name) for one, name in await self.identifiers(system, value) if one == id_system)
        return HoldersReply((ids,) if ids else ())

    async def take_in(
        self, data: bytes, patients: Sequence[tuple[str, bytes]], source: str = ""
    ) -> tuple[TakenRecord, ...]:
        """Ingest records atomically: label, encrypt and commit them. It is safe to retry after Unavailable."""
        named = tuple((name, Bytes16(pid)) for name, pid in patients)
        return (await self.links.ask(self.address, TakeIn(data, named, source), TakenReply)).records

    async def create(
        self, data: bytes, patients: Sequence[tuple[str, bytes]], request: bytes
    ) -> tuple[TakenRecord, ...]:
        """Like `take_in`, for the new records of the client's request that has this hash (`CreateRecords`)."""
        records = TakeIn(data, tuple((name, Bytes16(pid)) for name, pid in patients))
        reply = await self._ask_if_supported(CreateRecords(records, request), TakenReply)
        return await self.take_in(data, patients) if reply is None else reply.records

    async def take_file_part(
        self, data: bytes, name: str, records: bytes, patients: Sequence[tuple[str, bytes]]
    ) -> None:
        """Store a part of a large file, which these records will list (`TakeFilePart`). It is safe to retry."""
        following = TakeIn(records, tuple((one, Bytes16(pid)) for one, pid in patients))
        await self.links.ask(self.address, TakeFilePart(data, name, following), TakenReply)

    async def revise(self, data: bytes, patient: tuple[str, bytes], earlier: RecordRef) -> TakenRecord:
        """Ingest a record as the next version of `earlier`. Raises Rejected(E_STATE) if `earlier` is superseded."""
        question = ReviseRecord(data, (patient[0], Bytes16(patient[1])), earlier)
        (taken,) = (await self.links.ask(self.address, question, TakenReply)).records
        return taken

    async def correct(self, data: bytes, patient: tuple[str, bytes], version: str) -> TakenRecord:
        """Ingest a declared source's record as the next version of the one with its id (`CorrectRecord`)."""
        question = CorrectRecord(data, (patient[0], Bytes16(patient[1])), version)
        return (await self.links.ask(self.address, question, TakenReply)).records[0]

    async def patch(self, request: PatchRecord) -> TakenRecord:
        """Have a declared source's patch applied to a record."""
        return (await self.links.ask(self.address, request, TakenReply)).records[0]

    async def find_numbered(self, pid: bytes, resource_type: str, identifiers: Sequence[str]) -> Sequence[TakenRecord]:
        """Return up to two of a patient's records that have these identifiers (`FindNumbered`)."""
        question = FindNumbered(Bytes16(pid), resource_type, tuple(identifiers))
        return (await self.links.ask(self.address, question, TakenReply)).records

    async def find_unretracted(
        self, pid: bytes, resource_type: str, identifiers: Sequence[str]
    ) -> Sequence[TakenRecord]:
        """Return what `find_numbered` does, without records that are marked as errors (`FindUnretracted`)."""
        question = FindUnretracted(Bytes16(pid), resource_type, tuple(identifiers))
        return (await self.links.ask(self.address, question, TakenReply)).records

    async def enrolled(self, subject: str) -> EnrolledReply:
        """Look up an enrolled member of staff. Raises Rejected: E_NOT_FOUND, or E_ROLE if not on the staff list."""
        return await self.links.ask(self.address, Enrol(subject, None), EnrolledReply)

    async def enrol(
        self,
        subject: str,
        persona: PersonKeys,
        attestation: bytes,
        house: AccountKey,
        chain: ChainId,
        expires_ms: int,
        kind: StaffKind = "practitioner",
    ) -> EnrolledReply:
        """Register a member of staff on the chain. `house` is the organisation's account key, which cosigns."""
        operation = persona.registration(kind, attestation)
        draft = Draft.new(chain, persona.account, _FIRST, Millis(expires_ms), [operation], [house])
        signed = draft.signed(persona.signing).dump()
        return await self.links.ask(self.address, Enrol(subject, signed), EnrolledReply)

    async def staff_subject(self, account: AccountKey) -> str | None:
        """Return the subject of the registered staff member who has this key, or None if there is none."""
        return (await self.links.ask(self.address, FindStaff(account), IdentifierReply)).value

    async def check_staff_list(self) -> None:
        """Raise Rejected(E_FORMAT) with the reason if the staff list, or any row of it, is unusable."""
        await self.links.ask(self.address, CheckStaffList(), Done)

    async def staff_report(self) -> StaffReport | None:
        """Return the values in the staff list and what they grant, or None if the service is too old for that."""
        return await self._ask_if_supported(DescribeStaff(), StaffReport)

    async def staff_revision(self) -> bytes | None:
        """Return a value that changes whenever the staff list does, or None if the service is too old for that."""
        reply = await self._ask_if_supported(GetStaffRevision(), StaffRevision)
        return None if reply is None else reply.revision

    async def listed_reader(self, subject: str) -> ListedReader | None:
        """Return what the staff list gives a person, or None if the service is too old. Raises Rejected(E_ROLE)."""
        return await self._ask_if_supported(GetListedReader(subject), ListedReader)

    async def chart_names(self, patient: DescribePatient | DescribePatientOf) -> ChartNames | None:
        """Return a patient's consent cards and unconfirmed merges, or None if the service is too old for that."""
        return await self._ask_if_supported(GetChartNames(patient), ChartNames)

    async def preview_links(self, pid: bytes, found: ServerPatients) -> Sequence[bytes] | None:
        """Return whose restrictions these Patients bring to a patient, or None if the service is too old for that."""
        reply = await self._ask_if_supported(PreviewLinks(Bytes16(pid), found), LinksPreview)
        return None if reply is None else reply.unconfirmed

    async def proxy(self, pid: bytes, account: AccountKey) -> ProxyFound | None:
        """Look up a key that claims to read for a patient. Return None if the service is too old for that."""
        return await self._ask_if_supported(FindProxy(Bytes16(pid), account), ProxyFound)

    async def copy(self) -> CopyReply | None:
        """Return how recent the service's copy of the state is, with our pass, or None if the service is too old."""
        return await self._ask_if_supported(DescribeCopy(), CopyReply)

    async def cosign_emergency(self, subject: str, draft: Draft, slip: str | None = None) -> Draft:
        """Have the organisation cosign a break-the-glass request. `slip` is the access statement with the reason."""
        reply = await self.links.ask(self.address, CosignEmergency(subject, draft.dump(), slip), CosignedReply)
        return Draft.load(reply.draft)

    async def keep_slip(self, access_id: bytes, slip: str) -> None:
        """Store the written reason for which a reader from another organisation broke the glass.

        Raises Rejected if the reason does not match its commitment on the chain.
        """
        await self.links.ask(self.address, KeepSlip(Bytes16(access_id), slip), Done)

    async def slips(self, pid: bytes) -> tuple[str, ...]:
        """Return the access statements that give the reasons for a patient's emergency accesses."""
        return (await self.links.ask(self.address, ListSlips(Bytes16(pid)), SlipsReply)).slips

    async def keep_details(self, details: Sequence[AccessDetail]) -> None:
        """Durably append access details to their patients' lists."""
        await self.links.ask(self.address, KeepDetails(tuple(details)), Done)

    async def details(self, pid: bytes) -> list[AccessDetail]:
        """Return a patient's access details in the order in which they arrived."""
        found, total = list[AccessDetail](), None
        while total is None or len(found) < total:
            try:
                reply = await self.links.ask(self.address, ListDetails(Bytes16(pid), len(found)), DetailsReply)
            except Rejected as error:
                if error.code is Code.E_FORMAT and total is None:  # Release 0.2.0 has no details.
                    return []
                raise
            total = reply.total if total is None else total
            if not reply.details and len(found) < total:
                raise Unavailable(f"{self.address} sent only {len(found)} of {total} access details")
            found += reply.details
        return found

    async def with_duplicates(self, system: str, values: Sequence[str]) -> Sequence[str] | None:
        """Return those of these patients who may have a duplicate, which is all of them if the service is too old.

        A caching client returns None while the service is down.
        """
        reply = await self._ask_if_supported(FindMerged(system, tuple(values)), MergedReply)
        return values if reply is None else reply.values

    async def emergency_notes(self, pid: bytes) -> EmergencyNotesReply | None:
        """Return which of a patient's identities have a note, newest first, or None if the service is too old."""
        return await self._ask_if_supported(ListEmergencyNotes(Bytes16(pid)), EmergencyNotesReply)

    async def prepare_opening(self, subject: str, pid: bytes, reason: str) -> PreparedReply:
        """Return the journal entry that a member of staff must sign to open a patient's emergency summary."""
        return await self.links.ask(self.address, PrepareOpening(subject, Bytes16(pid), reason), PreparedReply)

    async def open_summary(self, subject: str, prepared: PreparedReply, signature: Signature, reason: str) -> bytes:
        """Open an emergency summary while the chain is unavailable. The service reports this to the chain later."""
        question = OpenSummary(subject, prepared.opening, signature, prepared.salt, reason)
        return (await self.links.ask(self.address, question, SummaryReply)).content

    async def summary(self, access_id: bytes, reader: AccountKey) -> bytes:
        """Return the emergency summary for a break-the-glass access that the chain has allowed."""
        return (await self.links.ask(self.address, ShowSummary(Bytes16(access_id), reader), SummaryReply)).content

    async def ask_node(self, question: Question) -> Reply:
        """Forward a query about one of the organisation's patients (GetLog, GetConsents and so on) to its node."""
        reply = await self.links.ask(self.address, AskNode(encode(question)), NodeReply)
        return decode(_REPLY, reply.reply, limits.CLIENT_REPLY_BYTES_MAX)

    async def detail_gaps(self, pid: bytes) -> tuple[DetailGap, ...]:
        """Return the periods for which a patient's access details may be lost. Release 0.4.0 names none."""
        try:
            return (await self.links.ask(self.address, ListGaps(Bytes16(pid)), GapsReply)).gaps
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return ()

    async def remaining_lines(self, pid: bytes, lines: int, releases: int) -> LogReply | None:
        """Return the page of a log with gaps that follows so many lines and reports, or None if it has none."""
        try:
            reply = await self.links.ask(self.address, ListRemainingLines(Bytes16(pid), lines, releases), NodeReply)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return None  # Release 0.4.0 serves only whole logs.
        return decode(LogReply, reply.reply, limits.CLIENT_REPLY_BYTES_MAX) if reply.reply else None

    async def birth_date(self, pid: bytes) -> str:
        """Return the birth date of one of the organisation's patients, or an empty string if it is unknown."""
        return (await self.links.ask(self.address, GetBirthDate(Bytes16(pid)), BirthDate)).date

    async def identity(
        self, pid: bytes, systems: tuple[str, ...], on_server: tuple[tuple[str, str], ...] | None, is_alone: bool
    ) -> IdentityReply:
        """Return a patient's identifiers in these systems and her birth date. Release 0.4.0 raises E_FORMAT."""
        request = GetIdentity(Bytes16(pid), systems, on_server, is_alone)
        return await self.links.ask(self.address, request, IdentityReply)

    async def registration(self, pid: bytes) -> bytes:
        """Return the Patient resource that stands in for a missing record. Release 0.4.0 has none."""
        try:
            return (await self.links.ask(self.address, GetRegistration(Bytes16(pid)), RegistrationReply)).patient
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return b""

    async def check_policies(
        self, reader: AccountKey, requests: Sequence[AccessRequest], cosigners: tuple[AccountKey, ...] = ()
    ) -> list[PolicyCheck]:
        """Have the organisation's node judge a reader's requests about one patient by its last state."""
        checks = list[PolicyCheck]()
        for start in range(0, len(requests), FORESEE_MAX):
            checks += await self._check_together(reader, tuple(requests[start : start + FORESEE_MAX]), cosigners)
        return checks

    async def _check_together(
        self, reader: AccountKey, requests: tuple[AccessRequest, ...], cosigners: tuple[AccountKey, ...]
    ) -> Sequence[PolicyCheck]:
        try:
            reply = await self.ask_node(CheckPolicies(0, requests[0].pid, reader, requests, cosigners))
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            if len(requests) == 1:
                raise Unavailable("the vault service is too old to forward this request; upgrade it") from error
            # A service of release 0.3.0 has room for only about three requests.
            return [check for one in requests for check in await self._check_together(reader, (one,), cosigners)]
        if not isinstance(reply, PoliciesReply) or len(reply.checks) != len(requests):
            raise Unavailable("this organisation's node did not judge the requests")
        return reply.checks

    async def handles(self, pid: bytes, names: Sequence[tuple[HandleKind, str]]) -> tuple[bytes, ...]:
        """Return the handles for these classes, labels, records and the like in a patient's chart, in order."""
        found: list[bytes] = []
        for start in range(0, len(names), HANDLES_MAX):
            question = NameHandles(Bytes16(pid), tuple(names[start : start + HANDLES_MAX]))
            found += (await self.links.ask(self.address, question, HandlesReply)).handles
        return tuple(found)


def _entry(record: AllowedRecord) -> IndexEntry:
    return IndexEntry(
        record.ref,
        record.resource_class,
        record.class_handle,
        record.compartments,
        record.labels,
        record.authors,
        record.encounter,
        record.month,
    )


def _generation(request: object) -> int:
    """Return a number for the requests that were added together. A service knows either all of them or none."""
    if isinstance(request, CreateRecords | ListEmergencyNotes | FindMerged):
        return 7
    if isinstance(request, EnrolForRead | ListHolders):
        return 6
    if isinstance(request, PreviewLinks):
        return 5
    if isinstance(request, SearchRequest | ListDoubts):
        return 4
    if isinstance(request, JudgeRequest):
        return 3
    if isinstance(request, FindSharedIds):
        return 2
    return int(isinstance(request, ListChanged | StaffRequest | DescribeConsents | EnrolInEmergency | EnrolWithDetails))

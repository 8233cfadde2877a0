"""The messages between gateways and an organisation's custodian service, which runs on the vault's port.

They cover everything except fetching records: who may read what, consents, patient identifiers, staff and ingestion.
Only the account keys in `vault.gateways` may send all of them. Those in `vault.partners` belong to other organisations.
They may only ask what their readers are allowed to see (`ListAllowed`, `discovery_wire.py`) and whether an id is
ambiguous (`FindSharedIds`), and submit reasons for breaking the glass (`KeepSlip`).

Partners can also witness a proxy (`proxy_wire.py`), and anybody may fetch a wallet copy by its name (`wallet_wire.py`).

A *slip* is a reader's access statement: the written reason for an emergency access, with the salt of its commitment.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.access.emergency import OfflineOpening
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.vocabulary import Handle, Month, Role
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis, Signature
from p2pledger.primitives.limits import CLIENT_FRAME_BYTES_MAX
from p2pledger.records.wire.details_wire import (
    DetailsReply,
    GapsReply,
    KeepDetails,
    ListDetails,
    ListGaps,
    ListRemainingLines,
)
from p2pledger.records.wire.discovery_wire import DiscoveryReply, DiscoveryRequest
from p2pledger.records.wire.effects_wire import EffectsAnswer, EffectsRequest
from p2pledger.records.wire.enrolment_wire import EnrolmentReply, EnrolmentRequest
from p2pledger.records.wire.judge_wire import JudgeAnswer, JudgeRequest
from p2pledger.records.wire.naming_wire import NamingAnswer, NamingRequest
from p2pledger.records.wire.portal_wire import PortalReply, PortalRequest
from p2pledger.records.wire.privacy_wire import ExplainedReply, PrivacyRequest, ScopeReply
from p2pledger.records.wire.proxy_wire import ProxyReply, ProxyRequest, WitnessRequest
from p2pledger.records.wire.rights_wire import CorrectionsReply, RightsRequest
from p2pledger.records.wire.rules_wire import RulesAnswer, RulesRequest
from p2pledger.records.wire.search_wire import SearchReply, SearchRequest
from p2pledger.records.wire.staff_wire import StaffReply, StaffRequest
from p2pledger.records.wire.summary_wire import (
    CosignersReply,
    Coverage,
    FindCosigners,
    IdentifyPatient,
    ListPage,
    ListPriorities,
    ListSummaryPage,
    PatientKeyReply,
    PrioritiesReply,
    RecordOrigin,
)
from p2pledger.records.wire.wallet_wire import WalletCopyReply, WalletCopyRequest

CARDS_MAX = 64
"""The most consent cards kept for one patient."""
SLIPS_MAX = 1_024
"""The most access statements kept for one patient. The newest are kept."""
PROPOSALS_MAX = 16
"""The most consents that can await one patient's signature."""
DATA_BYTES_MAX = 16 * 1024 * 1024
FILE_PART_BYTES_MAX = 6 * 1024 * 1024
"""The most record data in one request."""
PATIENTS_MAX = 32
"""The most patients whose records can be ingested in one request."""
HANDLES_MAX = 4_096
"""The most handles that one `NameHandles` request can ask for."""
HANDLE_NAME_MAX = 4_096
"""The longest name, in characters, for which a handle can be requested."""
HandleKind = Literal["class", "label", "compartment", "author", "encounter"]
IDENTIFIER_MAX = 512
"""The longest identifier or identifier system, in characters."""
Name = Annotated[str, Meta(min_length=1, max_length=IDENTIFIER_MAX)]
RecordName = Annotated[str, Meta(max_length=128)]
RECORD_NAMES_MAX = 4_096
"""The most ids of each kind in one `FindSharedIds` request."""
Text = Annotated[str, Meta(max_length=1024 * 1024)]
Reason = Annotated[str, Meta(min_length=1, max_length=4096)]


class ListAllowed(Record, frozen=True, tag=7):
    """List the records that the calling reader would be allowed now, and how to request them. Reply: AllowedReply.

    The reply reveals nothing about other records, not even their number.
    """

    organisation: Bytes16
    """The reader's organisation."""
    pid: Bytes16
    purpose: Purpose


class KeepCard(Record, frozen=True, tag=8):
    """Store a consent card that a patient has given to the organisation. Reply: Done, once it is durable.

    Fails with E_COMMIT_MISMATCH if the card does not match the consent on the chain.
    """

    card: Text


class ListCards(Record, frozen=True, tag=9):
    """List the consent cards that the organisation has for a patient. Reply: CardsReply."""

    pid: Bytes16


class FindPerson(Record, frozen=True, tag=10):
    """Find the patient with this identifier. Reply: PersonReply."""

    system: Annotated[str, Meta(max_length=IDENTIFIER_MAX)]
    value: Name


PID_SYSTEM = "urn:p2pledger:own-pid"
"""In `ListIdentifiers`, the system of a value that is a pid in hexadecimal. Release 0.4.0 finds nobody by it."""


class ListIdentifiers(Record, frozen=True, tag=60):
    """Given one identifier of a patient, list all of them. Reply: IdentifiersReply, empty for an unknown patient."""

    system: Annotated[str, Meta(max_length=IDENTIFIER_MAX)]
    value: Name


ABOUT_ANOTHER_PERSON = "a document gives another identifier or date of birth than its patient's chart"
NUMBER_OF_ANOTHER = "a record gives the identifier of another patient"
VISIT_OF_ANOTHER = "a record names a visit of another patient"
BAD_PATCH = "the patch cannot be applied: "
SUBMITTED_BEFORE = "the chart has a document with this masterIdentifier already"
CHANGED_SINCE = "these records were stored before, and have been changed since"
RETRACTED_SINCE = "these records were stored before, and have all been marked as entered in error since"
ERASED_SINCE = "these records were stored before, and at least one has been erased since"
"""The details of E_FHIR_INVALID that a gateway recognises."""
IN_MERGED_CHART = "the record is in the merged chart "
"""The start of a detail of E_NOT_FOUND, which goes on with that patient id in hexadecimal."""
TOO_FEW_COPIES = "copies are durable"
"""The words by which a gateway recognises that a write is unavailable because of the replicas."""
CANNOT_LABEL = "the label tables or the labelling program cannot be used"
"""Likewise, because of the label files."""
LOST_SINCE = "these records are on the chain but not in the vault: run 'vault repair --restore'"
"""The detail of E_DUP for a repeated write whose records the vault has lost."""
MAY_MATCH_LOST = "the condition may match a record that the vault has lost: run 'member losses'"
"""The detail of E_DUP for a condition without a match, in a chart that waits for a repair."""


class TakeIn(Record, frozen=True, tag=11):
    """Ingest records: label, encrypt and commit to all of them, or to none. Reply: TakenReply.

    The request is idempotent. Invalid input fails with E_FHIR_INVALID, naming the entry and the rule that it breaks.
    So does a repeat whose records have been changed or erased since.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """A resource, a Bundle or NDJSON."""
    patients: Annotated[tuple[tuple[Name, Bytes16], ...], Meta(min_length=1, max_length=PATIENTS_MAX)]
    """Pairs of how the records refer to a patient, and the patient id. Records about other patients are refused.

    The reference is the FHIR id, the UUID of a `urn:uuid:` address, or `system|value` if the records give only an
    identifier.
    """
    source: Annotated[str, Meta(max_length=512)] = ""
    """The address of the server that assigned the records' ids, if the records do not say."""


class CreateRecords(Record, frozen=True, tag=475):
    """Like TakeIn, for records whose ids follow from a client's request, so that none may become a new version.

    Release 0.4.0 and earlier refuse it with E_FORMAT.
    """

    records: TakeIn
    request: Bytes32
    """The hash of the client's request, which is the same for a retry that skips some of its entries."""


class TakeFilePart(Record, frozen=True, tag=305):
    """Store one part of a file that is too large for a record, before the records that list it. Reply: TakenReply.

    The part gets the labels that its Binary will get. The request is idempotent, and fails as `TakeIn` would for those
    records. Release 0.3.0 and earlier refuse it with E_FORMAT.
    """

    data: Annotated[bytes, Meta(min_length=1, max_length=FILE_PART_BYTES_MAX)]
    name: Name
    """The id under which a Binary among the records lists the part."""
    records: TakeIn
    """The request that will follow the parts, with findings in place of all files. Nothing of it is stored yet."""


class Enrol(Record, frozen=True, tag=12):
    """Register a staff member on the chain, or renew their credential. Reply: EnrolledReply.

    Fails with E_ROLE if the person is not on the staff list. Without a `draft`, it only finds people who are already
    registered.
    """

    subject: Name
    """The person's name at the identity provider, which the staff list also uses."""
    draft: Annotated[str, Meta(max_length=64 * 1024)] | None
    """The registration, signed with the person's key, for the organisation to cosign."""


class CosignEmergency(Record, frozen=True, tag=14):
    """Have the organisation cosign a staff member's request to break the glass. Reply: CosignedReply.

    The gateway must have checked that the person has just passed a second factor. Fails with E_ROLE unless the staff
    list allows the person to break the glass.
    """

    subject: Name
    draft: Annotated[str, Meta(max_length=64 * 1024)]
    slip: Text | None = None
    """The access statement with the written reason, which is kept for the patient and the reviewer.

    The request fails with E_COMMIT_MISMATCH if the statement does not match the commitments in the access request.
    """


class AskNode(Record, frozen=True, tag=13):
    """Forward a query about one of the organisation's patients, such as log or consents, to its node.
    Reply: NodeReply.
    """

    question: Annotated[bytes, Meta(max_length=CLIENT_FRAME_BYTES_MAX)]
    """Release 0.3.0 and earlier refuse more than 1,024 bytes with E_FORMAT."""


class NameHandles(Record, frozen=True, tag=15):
    """Compute the handles by which consents refer to a patient's records. Reply: HandlesReply, in the same order.

    This is for records outside the vault. A gateway can read those, but cannot compute their handles itself.
    """

    pid: Bytes16
    names: Annotated[
        tuple[tuple[HandleKind, Annotated[str, Meta(min_length=1, max_length=HANDLE_NAME_MAX)]], ...],
        Meta(max_length=HANDLES_MAX),
    ]


class ProposeConsent(Record, frozen=True, tag=16):
    """Queue a consent for the patient to sign. Reply: ProposedReply.

    Repeating the request while the proposal is pending gives the same reply. Fails with E_CONSENT_INCOMPLETE or
    E_UNENFORCEABLE, naming the element.
    """

    pid: Bytes16
    patient: Name
    """How the document refers to the patient."""
    document: Annotated[str, Meta(max_length=256 * 1024)]
    """A FHIR Consent."""
    replaces: Bytes16 | None = None
    """The consent that is revoked when this one is granted."""


class ProposeUpstreamConsent(Record, frozen=True, tag=102):
    """Queue a consent that names resources on the organisation's FHIR server. Otherwise it is like ProposeConsent.

    Only gateways may send this, because only they can check that the resources exist.
    """

    proposal: ProposeConsent


class ProposeEnd(Record, frozen=True, tag=17):
    """Queue the revocation of a consent for the patient to sign. Reply: EndReply.

    Fails with E_NOT_FOUND if the consent is not in force.
    """

    pid: Bytes16
    consent_id: Bytes16


class ListProposed(Record, frozen=True, tag=18):
    """List the consents and revocations that await a patient's signature. Reply: ProposalsReply."""

    pid: Bytes16


class ReviseRecord(Record, frozen=True, tag=19):
    """Ingest one record as the next version of another. Reply: TakenReply.

    The request is idempotent. Fails with E_STATE if the earlier record is already superseded, and with E_UNKNOWN_KIND
    under protocol version 1, which has no record versions.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """The resource, with the same type and id as the earlier version."""
    patient: tuple[Name, Bytes16]
    """How the record refers to its patient, and the patient id, as in `TakeIn.patients`."""
    earlier: RecordRef


class CorrectRecord(Record, frozen=True, tag=470):
    """Like ReviseRecord, for a declared source, which has not read the record. It keeps its protection.

    Fails with E_NOT_FOUND if the patient has no such record, naming the merged chart if one has it. Release 0.4.0 and
    earlier refuse it with E_FORMAT.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    patient: tuple[Name, Bytes16]
    version: Annotated[str, Meta(max_length=64)]
    """The FHIR versionId that must be the latest. Empty: whichever is."""


class PatchRecord(Record, frozen=True, tag=471):
    """Like CorrectRecord, with a JSON Patch or FHIRPath Patch that neither compares nor copies the record's values."""

    patch: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    patient: tuple[Name, Bytes16]
    resource_type: Name
    resource_id: Name
    version: Annotated[str, Meta(max_length=64)]


class FindNumbered(Record, frozen=True, tag=472):
    """Find up to two records for a conditional write, hidden or not, also in merged charts. Reply: TakenReply.

    Release 0.4.0 and earlier refuse it with E_FORMAT.
    """

    pid: Bytes16
    resource_type: Name
    identifiers: Annotated[tuple[str, ...], Meta(min_length=1)]
    """Values of the search parameter `identifier`, which must all match."""


class FindUnretracted(FindNumbered, frozen=True, tag=474):
    """Like FindNumbered, without the records that are marked entered-in-error. Reply: TakenReply."""


class ListChanged(Record, frozen=True, tag=200):
    """Like ListAllowed, unless an earlier reply still holds. Reply: ChangedReply.

    Release 0.3.0 and earlier refuse it with E_FORMAT.
    """

    question: ListAllowed
    stamp: Annotated[bytes, Meta(max_length=32)]
    """The stamp of the earlier reply. Empty if there is none."""


class ListVersions(Record, frozen=True, tag=20):
    """List the versions of one record that the reader would be allowed, like ListAllowed. Reply: VersionsReply."""

    organisation: Bytes16
    pid: Bytes16
    purpose: Purpose
    record: RecordRef
    """Any version of the record whose versions are to be listed."""


class ListCosigned(Record, frozen=True, tag=222):
    """List what the reader would be allowed if a colleague signed the access too. Reply: that of the question.

    The gateway must have checked that the colleague agrees. Release 0.3.0 and earlier refuse it with E_FORMAT.
    """

    colleague: AccountKey
    question: ListChanged | ListVersions | ListPage | ListSummaryPage


class ListDoubts(Record, frozen=True, tag=510):
    """Ask what the reader's list lacks although the patient has not named it. Reply: DoubtsReply.

    Release 0.4.0 and earlier refuse it with E_FORMAT.
    """

    organisation: Bytes16
    pid: Bytes16
    purpose: Purpose


class FindSharedIds(Record, frozen=True, tag=315):
    """Ask which of these `Type/id` any other chart uses or has used. Reply: SharedIdsReply.

    Patients, and ids that contain a UUID or a hash, are never reported. Release 0.3.0 refuses it with E_FORMAT.
    """

    question: ListAllowed
    """The chart, and the purpose for which it is read."""
    listed: Annotated[tuple[RecordName, ...], Meta(max_length=RECORD_NAMES_MAX)]
    """The ids that this custodian has listed for the reader in that chart."""
    unlisted: Annotated[tuple[RecordName, ...], Meta(max_length=RECORD_NAMES_MAX)]
    """Further ids, of which any use counts."""
    colleague: AccountKey | None = None
    """Who signs the reader's access too, as in `ListCosigned`."""


class DescribeReader(Record, frozen=True, tag=21):
    """Look up the reader with this key, at any organisation. Reply: ReaderReply.

    Fails with E_UNKNOWN_ACTOR if the key may not currently read anything.
    """

    account: AccountKey


class ShowAccess(Record, frozen=True, tag=22):
    """Look up a reader's access request, and whether it would still be allowed. Reply: AccessReply.

    This is for records outside the vault. Fails with E_ROLE if the access is another reader's.
    """

    access_id: Bytes16
    reader: AccountKey


class FindIdentifier(Record, frozen=True, tag=23):
    """Look up a patient's identifier in the given identifier system. Reply: IdentifierReply."""

    system: Annotated[str, Meta(max_length=512)]
    pid: Bytes16


class ListSlips(Record, frozen=True, tag=24):
    """List the access statements that are kept for emergency accesses to a patient. Reply: SlipsReply."""

    pid: Bytes16


class KeepSlip(Record, frozen=True, tag=46):
    """Store the access statement of another organisation's reader who broke the glass. Reply: Done, once durable.

    Fails with E_COMMIT_MISMATCH if the reason does not match the commitment on the chain.
    """

    access_id: Bytes16
    slip: Text


class PrepareOpening(Record, frozen=True, tag=25):
    """Prepare the entry that a staff member signs to open an emergency note offline. Reply: PreparedReply.

    Fails with E_ROLE if the person may not break the glass, E_NOT_FOUND if the patient has no summary, and
    E_OFFLINE_UNANCHORED if the opening could never be logged.
    """

    subject: Name
    pid: Bytes16
    reason: Reason


class OpenSummary(Record, frozen=True, tag=26):
    """Open an emergency note while the chain is down, after storing the reader's signed journal entry.

    Reply: SummaryReply.
    """

    subject: Name
    opening: OfflineOpening
    signature: Signature
    salt: Bytes32
    reason: Reason


class ShowSummary(Record, frozen=True, tag=27):
    """Fetch the emergency note for an emergency access that the chain has allowed. Reply: SummaryReply."""

    access_id: Bytes16
    reader: AccountKey


class DescribeChart(Record, frozen=True, tag=28):
    """Fetch the consents and consent cards that govern a patient's records. Reply: ChartReply.

    The reply is empty if this is not one of the organisation's patients.
    """

    pid: Bytes16


class DescribeChartOf(Record, frozen=True, tag=29):
    """Fetch a patient's consents and consent cards like DescribeChart, but find the patient by hospital identifier.

    An unknown identifier causes the node the same work as a known identifier.
    """

    system: Annotated[str, Meta(max_length=512)]
    value: Name


class CheckStaffList(Record, frozen=True, tag=62):
    """Check that the whole staff list is usable. Reply: Done. Fails with E_FORMAT and the reason if it is not."""


class FindStaff(Record, frozen=True, tag=63):
    """Find the subject of the registered staff member who has this account key. Reply: IdentifierReply."""

    account: AccountKey


GatewayOrPatientRequest: TypeAlias = (
    ListAllowed
    | ListPage
    | ListSummaryPage
    | ListPriorities
    | DiscoveryRequest
    | IdentifyPatient
    | KeepCard
    | ListCards
    | FindPerson
    | TakeIn
    | CreateRecords
    | TakeFilePart
    | Enrol
    | CosignEmergency
    | AskNode
    | NameHandles
    | ProposeConsent
    | ProposeEnd
    | ListProposed
    | ReviseRecord
    | CorrectRecord
    | PatchRecord
    | FindNumbered
    | FindUnretracted
    | ListChanged
    | ListVersions
    | ListCosigned
    | FindCosigners
    | DescribeReader
    | ShowAccess
    | FindIdentifier
    | ListSlips
    | KeepSlip
    | PrepareOpening
    | OpenSummary
    | ShowSummary
    | DescribeChart
    | DescribeChartOf
    | ListIdentifiers
    | CheckStaffList
    | StaffRequest
    | JudgeRequest
    | NamingRequest
    | RulesRequest
    | FindStaff
    | ProposeUpstreamConsent
    | KeepDetails
    | ListDetails
    | ListGaps
    | ListRemainingLines
    | PortalRequest
    | EffectsRequest
    | EnrolmentRequest
    | PrivacyRequest
)
CustodianRequest: TypeAlias = (
    GatewayOrPatientRequest
    | ProxyRequest
    | WitnessRequest
    | WalletCopyRequest
    | RightsRequest
    | FindSharedIds
    | SearchRequest
    | ListDoubts
)


class AllowedRecord(Record, frozen=True):
    """A record that the reader would be allowed to read, with its Merkle leaf's attributes and its FHIR type and id."""

    ref: RecordRef
    resource_type: str
    resource_id: str | None
    clinical_date: str | None
    month: Month
    resource_class: str
    class_handle: Handle
    compartments: tuple[Handle, ...]
    labels: tuple[Handle, ...]
    authors: tuple[Handle, ...]
    encounter: Handle | None


class AllowedPart(Record, frozen=True):
    """Records that can be requested together in one access request (`ask_for` in `records/reader.py`)."""

    card: str | None
    """The consent card to present with the access request, or None if no card is needed."""
    declared: bool
    by_name: bool
    """Whether the access request must list each record. Pass this field and `declared` to `ask_for`."""
    records: tuple[AllowedRecord, ...]


class AllowedReply(Record, frozen=True, tag=27):
    """The records that the reader would be allowed to read, grouped by access request.

    There is usually one group, and none if nothing is allowed.
    """

    parts: tuple[AllowedPart, ...]


class WindowContent(Record, frozen=True):
    """The records in one window of a `ListPage` request, newest first."""

    records: tuple[RecordRef, ...]
    has_more: bool
    """Whether the reader may see older records too."""
    coverage: Coverage


class PageReply(Record, frozen=True, tag=170):
    """The records of a page, grouped by access request, and the content of each window in the order requested."""

    parts: tuple[AllowedPart, ...]
    windows: tuple[WindowContent, ...]


class SummaryPageReply(PageReply, frozen=True, tag=250):
    """A page, with the origins of its records."""

    origins: tuple[RecordOrigin, ...]


class CardsReply(Record, frozen=True, tag=28):
    """The consent cards that the organisation keeps for a patient."""

    cards: tuple[str, ...]


class PersonReply(Record, frozen=True, tag=29):
    """The patient's custodian and pid. Both are None if the organisation does not know the identifier."""

    custodian: Bytes16 | None
    pid: Bytes16 | None


class IdentifiersReply(Record, frozen=True, tag=61):
    identifiers: tuple[tuple[str, str], ...]
    """Pairs of system and value."""


class TakenRecord(Record, frozen=True):
    """A record that was ingested."""

    pid: Bytes16
    resource_type: str
    resource_id: str | None
    ref: RecordRef


class TakenReply(Record, frozen=True, tag=30):
    """The ingested records that are new or changed. Records that were already in the vault are not listed."""

    records: tuple[TakenRecord, ...]


class EnrolledReply(Record, frozen=True, tag=31):
    """The result of registering a staff member or renewing their credential."""

    did: Bytes16
    role: Role
    until_ms: Millis
    """When to enrol again, because the credential ends or is due for renewal."""
    may_break_glass: bool = False
    is_waiting: bool = False
    """Whether the registration is deferred because the chain is stalled. It is sent when the chain resumes."""


class CosignedReply(Record, frozen=True, tag=33):
    """A request to break the glass, now cosigned by the organisation."""

    draft: str


class NodeReply(Record, frozen=True, tag=32):
    """The node's reply to a query that `AskNode` forwarded."""

    reply: bytes
    """The canonical encoding of the node's reply."""


class HandlesReply(Record, frozen=True, tag=34):
    """The handles that `NameHandles` asked for, in the same order."""

    handles: tuple[Handle, ...]


class ProposedReply(Record, frozen=True, tag=35):
    """The id of a consent that now awaits the patient's signature."""

    consent_id: Bytes16


class EndReply(Record, frozen=True, tag=36):
    """The result of proposing to revoke a consent."""

    waits: bool
    """Whether the revocation awaits the patient's signature. False if an unsigned consent was deleted instead."""


class ProposedConsent(Record, frozen=True):
    """A consent or revocation that awaits the patient's signature."""

    consent_id: Bytes16
    document: str | None
    """The FHIR Consent. None if the proposal is to revoke the consent."""
    draft: str
    """The draft transaction, for `p2pledger tx sign`."""


class ProposalsReply(Record, frozen=True, tag=37):
    """The consents and revocations that await a patient's signature."""

    proposals: tuple[ProposedConsent, ...]


LOSS_MARK = b"has lost"
"""How a stamp begins if the vault has lost records of the chart. Released gateways would refuse a further field."""
DOUBT_MARK = b"may lack"
"""How a stamp begins if the vault cannot tell that yet."""
OPEN_MARK = b"but open"
"""How a stamp ends if the list is empty, although the reader could see some ordinary records.

Only a stamp with either mark has it, and that of a chart with a duplicate. After LOSS_MARK, a permission for any part
of the chart is enough.
"""


class ChangedReply(Record, frozen=True, tag=201):
    """The reply to ListChanged."""

    allowed: AllowedReply | None
    """None if the earlier list still holds."""
    stamp: Annotated[bytes, Meta(max_length=32)]
    """Two hashes: of what the list depends on apart from the chart's batches, and of those. The second is left out if
    the list is empty, or if a policy has limited it, since a policy's verdict can change at any time."""
    limits_classes: bool = False
    """Whether her consents are limited by class, and the gateway must withhold the types with related classes."""
    refusing_card: str | None = None
    """If the list is empty: a consent card with which the chain denies a request, and so logs the true reason."""
    only_adds: bool = False
    """Whether the earlier records may be missing merely because their access has used up a consent or a quota."""
    is_restricted_here: bool = False
    """If the list is empty: whether that may be due to a restriction that follows a review, which the chain does not
    know. The request that logs the refusal must then be one that the chain denies anyway. Otherwise: whether the
    restriction of a former duplicate withholds records, so that the reader should ask for `ListDoubts`."""
    merged: tuple[Bytes16, ...] = ()
    """The identities that the chain has merged with this one, unless the chart is closed for another reason."""


class VersionsReply(Record, frozen=True, tag=38):
    """The versions of a record that the reader would be allowed to read now."""

    parts: tuple[AllowedPart, ...]
    newest_first: tuple[RecordRef, ...]


class DoubtsReply(Record, frozen=True, tag=511):
    """The reply to ListDoubts."""

    in_doubt: tuple[str, ...] = ()
    """The types of the records that are withheld only because their visit or author is unclear."""
    is_closed_by_merge: bool = False
    """Whether a restriction of a part of one chart closes a merged chart of this patient."""


class SharedIdsReply(Record, frozen=True, tag=316):
    """The ids that another chart uses too, without saying whose. A copy of the same directory record does not count."""

    names: tuple[str, ...] | None
    """None if the custodian's index is incomplete or its database is down, and from a failover replica."""


class ReaderReply(Record, frozen=True, tag=39):
    """A reader's attributes according to the chain."""

    did: Bytes16
    organisation: Bytes16
    roles: tuple[Role, ...]
    groups: tuple[Handle, ...]
    may_break_glass: bool


class AccessReply(Record, frozen=True, tag=40):
    """A reader's access request, and whether the access would still be allowed."""

    code: int
    """A `Code`. OK means that the access would still be allowed."""
    request: AccessRequest | None
    """None if the request is not on the chain yet."""


class SlipsReply(Record, frozen=True, tag=42):
    """The access statements that give the reasons for a patient's emergency accesses."""

    slips: tuple[str, ...]


class PreparedReply(Record, frozen=True, tag=43):
    """The journal entry that a staff member must sign to open an emergency note offline."""

    opening: OfflineOpening
    salt: Bytes32


class SummaryReply(Record, frozen=True, tag=44):
    """A patient's decrypted emergency note."""

    content: bytes
    """The summary as the patient wrote it."""


class ChartReply(Record, frozen=True, tag=45):
    """The consents and consent cards that govern a patient's records."""

    pid: Bytes16 | None
    """The patient id, or None if this is not one of the organisation's patients."""
    consents: tuple[bytes, ...]
    """The encoded state values of the patient's consents."""
    cards: tuple[str, ...]


class IdentifierReply(Record, frozen=True, tag=41):
    value: str | None


CustodianReply: TypeAlias = (
    AllowedReply
    | PageReply
    | SummaryPageReply
    | PrioritiesReply
    | CosignersReply
    | DiscoveryReply
    | PatientKeyReply
    | CardsReply
    | PersonReply
    | TakenReply
    | EnrolledReply
    | StaffReply
    | JudgeAnswer
    | NamingAnswer
    | RulesAnswer
    | CosignedReply
    | NodeReply
    | HandlesReply
    | ProposedReply
    | EndReply
    | ProposalsReply
    | ChangedReply
    | VersionsReply
    | SharedIdsReply
    | SearchReply
    | DoubtsReply
    | ReaderReply
    | AccessReply
    | IdentifierReply
    | SlipsReply
    | PreparedReply
    | SummaryReply
    | ChartReply
    | IdentifiersReply
    | DetailsReply
    | GapsReply
    | PortalReply
    | ProxyReply
    | WalletCopyReply
    | EffectsAnswer
    | EnrolmentReply
    | ExplainedReply
    | CorrectionsReply
    | ScopeReply
)

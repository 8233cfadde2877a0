"""The messages between gateways and an organisation's custodian service, which runs on the vault's port.

They cover everything except fetching records: who may read what, consents, patient identifiers, staff and ingestion.
Only the account keys in `vault.gateways` may send all of them. Those in `vault.partners` belong to other organisations.
They may only ask what their readers are allowed to see (`ListAllowed`) and submit reasons for breaking the glass
(`KeepSlip`).

A *slip* is a reader's access statement: the written reason for an emergency access, with what opens its commitment.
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

CARDS_MAX = 64
"""The most consent cards kept for one patient."""
SLIPS_MAX = 1_024
"""The most access statements kept for one patient. The newest are kept."""
PROPOSALS_MAX = 16
"""The most consents that can await one patient's signature."""
DATA_BYTES_MAX = 16 * 1024 * 1024
"""The most record data in one request."""
PATIENTS_MAX = 32
"""The most patients whose records can be ingested in one request."""
HANDLES_MAX = 4_096
"""The most names in one `NameHandles` request."""
HANDLE_NAME_MAX = 4_096
"""The longest name, in characters, for which a handle can be requested."""
HandleKind = Literal["class", "label", "compartment", "author", "encounter"]
IDENTIFIER_MAX = 512
"""The longest identifier or identifier system, in characters."""
Name = Annotated[str, Meta(min_length=1, max_length=IDENTIFIER_MAX)]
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


class ListIdentifiers(Record, frozen=True, tag=60):
    """List all known identifiers of the patient with this one. Reply: IdentifiersReply, empty if there is none."""

    system: Annotated[str, Meta(max_length=IDENTIFIER_MAX)]
    value: Name


class TakeIn(Record, frozen=True, tag=11):
    """Ingest records: label, encrypt and commit to all of them, or to none. Reply: TakenReply.

    The request is idempotent. Invalid input fails with E_FHIR_INVALID, naming the entry and the rule that it breaks.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """A resource, a Bundle or NDJSON."""
    patients: Annotated[tuple[tuple[Name, Bytes16], ...], Meta(min_length=1, max_length=PATIENTS_MAX)]
    """Each patient's name in the records, with the pid. Records about other patients are refused.

    The name is the FHIR id, the UUID of a `urn:uuid:` address, or `system|value` if the records give only an
    identifier.
    """
    source: Annotated[str, Meta(max_length=512)] = ""
    """The address of the server that assigned the records' ids, if the records do not say."""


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
    """The access statement, kept for the patient and the reviewer. E_COMMIT_MISMATCH if it does not match."""


class AskNode(Record, frozen=True, tag=13):
    """Forward a query about one of the organisation's patients, such as log or consents, to its node.
    Reply: NodeReply.
    """

    question: Annotated[bytes, Meta(max_length=1024)]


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


class ProposeEnd(Record, frozen=True, tag=17):
    """Queue a revocation for the patient to sign. Reply: EndReply. Fails with E_NOT_FOUND if it is not in force."""

    pid: Bytes16
    consent_id: Bytes16


class ListProposed(Record, frozen=True, tag=18):
    """List the proposals that await a patient's signature. Reply: ProposalsReply."""

    pid: Bytes16


class ReviseRecord(Record, frozen=True, tag=19):
    """Ingest one record as the next version of another. Reply: TakenReply.

    The request is idempotent. Fails with E_STATE if the earlier record is already superseded, and with E_UNKNOWN_KIND
    under protocol version 1, which has no record versions.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """The resource, with the same type and id as the earlier version."""
    patient: tuple[Name, Bytes16]
    """As in TakeIn."""
    earlier: RecordRef


class ListVersions(Record, frozen=True, tag=20):
    """List the versions of one record that the reader would be allowed, like ListAllowed. Reply: VersionsReply."""

    organisation: Bytes16
    pid: Bytes16
    purpose: Purpose
    record: RecordRef
    """Any version of the record."""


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
    """Prepare the entry that a staff member signs to open an emergency summary offline. Reply: PreparedReply.

    Fails with E_ROLE if the person may not break the glass, E_NOT_FOUND if the patient has no summary, and
    E_OFFLINE_UNANCHORED while an earlier opening is overdue for anchoring.
    """

    subject: Name
    pid: Bytes16
    reason: Reason


class OpenSummary(Record, frozen=True, tag=26):
    """Store the signed entry, then open the emergency summary, while the chain is down. Reply: SummaryReply."""

    subject: Name
    opening: OfflineOpening
    signature: Signature
    salt: Bytes32
    reason: Reason


class ShowSummary(Record, frozen=True, tag=27):
    """Fetch the emergency summary for an emergency access that the chain has allowed. Reply: SummaryReply."""

    access_id: Bytes16
    reader: AccountKey


class DescribeChart(Record, frozen=True, tag=28):
    """Fetch the consents and consent cards that govern a patient's records. Reply: ChartReply.

    The reply is empty if this is not one of the organisation's patients.
    """

    pid: Bytes16


class DescribeChartOf(Record, frozen=True, tag=29):
    """Like DescribeChart, but find the patient by identifier. An unknown identifier costs the node the same work."""

    system: Annotated[str, Meta(max_length=512)]
    value: Name


class CheckStaffList(Record, frozen=True, tag=62):
    """Check that the whole staff list is usable. Reply: Done. Fails with E_FORMAT and the reason if it is not."""


CustodianRequest: TypeAlias = (
    ListAllowed
    | KeepCard
    | ListCards
    | FindPerson
    | TakeIn
    | Enrol
    | CosignEmergency
    | AskNode
    | NameHandles
    | ProposeConsent
    | ProposeEnd
    | ListProposed
    | ReviseRecord
    | ListVersions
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
)


class AllowedRecord(Record, frozen=True):
    """One record, with the attributes from its leaf and its FHIR type and id."""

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
    """The consent card to request them with, or None if no card is needed."""
    declared: bool
    by_name: bool
    """This and `declared` are the arguments of the same name to `ask_for`."""
    records: tuple[AllowedRecord, ...]


class AllowedReply(Record, frozen=True, tag=27):
    """The allowed records. There is usually one part, and none if nothing is allowed."""

    parts: tuple[AllowedPart, ...]


class CardsReply(Record, frozen=True, tag=28):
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
    """The records that are new or changed. The others were already in the vault."""

    records: tuple[TakenRecord, ...]


class EnrolledReply(Record, frozen=True, tag=31):
    did: Bytes16
    role: Role
    until_ms: Millis
    """When to enrol again, because the credential ends or is due for renewal."""
    may_break_glass: bool = False
    is_waiting: bool = False
    """The chain is stalled. The person will be registered as soon as it resumes."""


class CosignedReply(Record, frozen=True, tag=33):
    draft: str


class NodeReply(Record, frozen=True, tag=32):
    reply: bytes
    """The canonical encoding of the node's reply."""


class HandlesReply(Record, frozen=True, tag=34):
    handles: tuple[Handle, ...]


class ProposedReply(Record, frozen=True, tag=35):
    consent_id: Bytes16


class EndReply(Record, frozen=True, tag=36):
    waits: bool
    """True if the revocation awaits the signature. False if the consent was only a proposal, now withdrawn."""


class ProposedConsent(Record, frozen=True):
    consent_id: Bytes16
    document: str | None
    """The FHIR Consent. None if the proposal is to revoke the consent."""
    draft: str
    """The draft transaction, for `p2pledger tx sign`."""


class ProposalsReply(Record, frozen=True, tag=37):
    proposals: tuple[ProposedConsent, ...]


class VersionsReply(Record, frozen=True, tag=38):
    """The versions that the reader would be allowed now."""

    parts: tuple[AllowedPart, ...]
    newest_first: tuple[RecordRef, ...]


class ReaderReply(Record, frozen=True, tag=39):
    """A reader's attributes according to the chain."""

    did: Bytes16
    organisation: Bytes16
    roles: tuple[Role, ...]
    groups: tuple[Handle, ...]
    may_break_glass: bool


class AccessReply(Record, frozen=True, tag=40):
    code: int
    """A `Code`. OK means that the access would still be allowed."""
    request: AccessRequest | None
    """None if the request is not on the chain yet."""


class SlipsReply(Record, frozen=True, tag=42):
    slips: tuple[str, ...]


class PreparedReply(Record, frozen=True, tag=43):
    opening: OfflineOpening
    salt: Bytes32


class SummaryReply(Record, frozen=True, tag=44):
    content: bytes
    """The summary as the patient wrote it."""


class ChartReply(Record, frozen=True, tag=45):
    pid: Bytes16 | None
    """None if this is not one of the organisation's patients."""
    consents: tuple[bytes, ...]
    """The encoded state values of the patient's consents."""
    cards: tuple[str, ...]


class IdentifierReply(Record, frozen=True, tag=41):
    value: str | None


CustodianReply: TypeAlias = (
    AllowedReply
    | CardsReply
    | PersonReply
    | TakenReply
    | EnrolledReply
    | CosignedReply
    | NodeReply
    | HandlesReply
    | ProposedReply
    | EndReply
    | ProposalsReply
    | VersionsReply
    | ReaderReply
    | AccessReply
    | IdentifierReply
    | SlipsReply
    | PreparedReply
    | SummaryReply
    | ChartReply
    | IdentifiersReply
)

"""What gateways ask a house's vault beside records: who may read what, consents, people, staff, and to take records in.

Only account keys in `vault.gateways` may ask all of it. Those in `vault.partners`, of other houses, may ask for what
their readers are allowed (`ListAllowed`), hand in their reasons for breaking the glass (`KeepSlip`), and no more.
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
"""Consent cards of one patient."""
SLIPS_MAX = 1_024
"""Written reasons of one patient's emergencies; the newest are kept."""
PROPOSALS_MAX = 16
"""Consents that wait for one patient's signature."""
DATA_BYTES_MAX = 16 * 1024 * 1024
"""Of records in one question."""
PATIENTS_MAX = 32
"""Whose records can be taken in together."""
HANDLES_MAX = 4_096
"""Names in one question."""
HANDLE_NAME_MAX = 4_096
"""Characters of what a handle stands for."""
HandleKind = Literal["class", "label", "compartment", "author", "encounter"]
IDENTIFIER_MAX = 512
"""Characters of an identifier, and of its system."""
Name = Annotated[str, Meta(min_length=1, max_length=IDENTIFIER_MAX)]
Text = Annotated[str, Meta(max_length=1024 * 1024)]
Reason = Annotated[str, Meta(min_length=1, max_length=4096)]


class ListAllowed(Record, frozen=True, tag=7):
    """Which records the asking reader would be allowed now, and how to ask for them. Reply: AllowedReply.

    Of everything else nothing is said, not even how much there is.
    """

    organisation: Bytes16
    """The reader's."""
    pid: Bytes16
    purpose: Purpose


class KeepCard(Record, frozen=True, tag=8):
    """A consent card that a patient has given to the house. Reply: Done, once durable; E_COMMIT_MISMATCH for others."""

    card: Text


class ListCards(Record, frozen=True, tag=9):
    """The cards of a patient that the house has. Reply: CardsReply."""

    pid: Bytes16


class FindPerson(Record, frozen=True, tag=10):
    """Who has this identifier. Reply: PersonReply."""

    system: Annotated[str, Meta(max_length=IDENTIFIER_MAX)]
    value: Name


class ListIdentifiers(Record, frozen=True, tag=60):
    """By which identifiers the house knows whoever has this one. Reply: IdentifiersReply; an empty one for nobody."""

    system: Annotated[str, Meta(max_length=IDENTIFIER_MAX)]
    value: Name


class TakeIn(Record, frozen=True, tag=11):
    """Label, seal and commit to these records: all of them, or none. Reply: TakenReply; the same for the same records.

    E_FHIR_INVALID names the entry and the rule.
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """A resource, a Bundle or lines of resources."""
    patients: Annotated[tuple[tuple[Name, Bytes16], ...], Meta(min_length=1, max_length=PATIENTS_MAX)]
    """What the records call each patient, and the pid. Records about others are refused.

    It is the FHIR id, the UUID of an address `urn:uuid:`, or `system|value` where they name an identifier only.
    """
    source: Annotated[str, Meta(max_length=512)] = ""
    """The address of the server whose ids the records have, where they do not say it."""


class Enrol(Record, frozen=True, tag=12):
    """Enter one of the staff on the chain, or renew its credential. Reply: EnrolledReply.

    E_ROLE for whom the staff list does not have. Without a `draft` only whoever was entered before is found.
    """

    subject: Name
    """What the identity provider calls the person, and so does the list."""
    draft: Annotated[str, Meta(max_length=64 * 1024)] | None
    """The registration, signed by the person's key and to be cosigned by the house."""


class CosignEmergency(Record, frozen=True, tag=14):
    """The house's signature under one of its staff's requests to break the glass. Reply: CosignedReply.

    The gateway has seen that the person has just shown a second factor. E_ROLE for whom the list does not allow it.
    """

    subject: Name
    draft: Annotated[str, Meta(max_length=64 * 1024)]
    slip: Text | None = None
    """What opens the reason: the house keeps it for patient and reviewer. E_COMMIT_MISMATCH for another reason's."""


class AskNode(Record, frozen=True, tag=13):
    """What the house may ask its node about one of its own patients, such as log and consents. Reply: NodeReply."""

    question: Annotated[bytes, Meta(max_length=1024)]


class NameHandles(Record, frozen=True, tag=15):
    """By which handles the house's records of a patient are known to consents. Reply: HandlesReply, in their order.

    For records that lie elsewhere than in the vault: a gateway has read them, and cannot compute the handles.
    """

    pid: Bytes16
    names: Annotated[
        tuple[tuple[HandleKind, Annotated[str, Meta(min_length=1, max_length=HANDLE_NAME_MAX)]], ...],
        Meta(max_length=HANDLES_MAX),
    ]


class ProposeConsent(Record, frozen=True, tag=16):
    """Have a patient asked to sign this consent. Reply: ProposedReply; the same for the same document while it waits.

    E_CONSENT_INCOMPLETE and E_UNENFORCEABLE name the element.
    """

    pid: Bytes16
    patient: Name
    """As the document calls the patient."""
    document: Annotated[str, Meta(max_length=256 * 1024)]
    """A FHIR Consent."""
    replaces: Bytes16 | None = None
    """The consent that ends with it."""


class ProposeEnd(Record, frozen=True, tag=17):
    """Have a patient asked to end a consent. Reply: EndReply; E_NOT_FOUND where none is in force."""

    pid: Bytes16
    consent_id: Bytes16


class ListProposed(Record, frozen=True, tag=18):
    """What waits for a patient's signature. Reply: ProposalsReply."""

    pid: Bytes16


class ReviseRecord(Record, frozen=True, tag=19):
    """Take one record in as the next version of another. Reply: TakenReply; the same for the same record.

    E_STATE where there is a next version already, E_UNKNOWN_KIND on chains whose rules know no versions (rules 1).
    """

    data: Annotated[bytes, Meta(max_length=DATA_BYTES_MAX)]
    """The resource, with the type and the id of the earlier one."""
    patient: tuple[Name, Bytes16]
    """As in TakeIn."""
    earlier: RecordRef


class ListVersions(Record, frozen=True, tag=20):
    """As ListAllowed, about all versions of one record. Reply: VersionsReply."""

    organisation: Bytes16
    pid: Bytes16
    purpose: Purpose
    record: RecordRef
    """Any version of it."""


class DescribeReader(Record, frozen=True, tag=21):
    """Who has this key, at whichever house. Reply: ReaderReply; E_UNKNOWN_ACTOR for who may read nothing now."""

    account: AccountKey


class ShowAccess(Record, frozen=True, tag=22):
    """What a reader has asked the chain for, and whether it would still be allowed. Reply: AccessReply.

    For records that lie elsewhere than in the vault. E_ROLE where the access is another's.
    """

    access_id: Bytes16
    reader: AccountKey


class FindIdentifier(Record, frozen=True, tag=23):
    """What a system calls one of the house's patients. Reply: IdentifierReply."""

    system: Annotated[str, Meta(max_length=512)]
    pid: Bytes16


class ListSlips(Record, frozen=True, tag=24):
    """What opens the reasons that the house's people gave in emergencies of a patient. Reply: SlipsReply."""

    pid: Bytes16


class KeepSlip(Record, frozen=True, tag=46):
    """What opens the reason of another house's reader for breaking the glass. Reply: Done, once durable.

    E_COMMIT_MISMATCH where the chain has another reason.
    """

    access_id: Bytes16
    slip: Text


class PrepareOpening(Record, frozen=True, tag=25):
    """The entry that one of the staff signs to open a patient's emergency summary. Reply: PreparedReply.

    E_ROLE for who may not break the glass, E_NOT_FOUND without a summary, E_OFFLINE_UNANCHORED while an earlier entry
    should have been on the chain long ago.
    """

    subject: Name
    pid: Bytes16
    reason: Reason


class OpenSummary(Record, frozen=True, tag=26):
    """Keep the signed entry, then open the summary: the chain cannot decide. Reply: SummaryReply."""

    subject: Name
    opening: OfflineOpening
    signature: Signature
    salt: Bytes32
    reason: Reason


class ShowSummary(Record, frozen=True, tag=27):
    """The summary of a patient about whom the chain has allowed this reader to break the glass. Reply: SummaryReply."""

    access_id: Bytes16
    reader: AccountKey


class DescribeChart(Record, frozen=True, tag=28):
    """What decides about a patient's records. Reply: ChartReply; an empty one for who is no patient of the house."""

    pid: Bytes16


class DescribeChartOf(Record, frozen=True, tag=29):
    """As DescribeChart, of who has this identifier; whoever has none costs the house's node as much."""

    system: Annotated[str, Meta(max_length=512)]
    value: Name


OfficeQuestion: TypeAlias = (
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
)


class AllowedRecord(Record, frozen=True):
    """One record, as its leaf describes it and as FHIR calls it."""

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
    """Records that one request may be about (`reading.ask_for`)."""

    card: str | None
    """The consent card to ask by; None: by none."""
    declared: bool
    by_name: bool
    """Both as `ask_for` takes them."""
    records: tuple[AllowedRecord, ...]


class AllowedReply(Record, frozen=True, tag=27):
    """Mostly one part; none where nothing is allowed."""

    parts: tuple[AllowedPart, ...]


class CardsReply(Record, frozen=True, tag=28):
    cards: tuple[str, ...]


class PersonReply(Record, frozen=True, tag=29):
    """None: nobody that this house knows."""

    custodian: Bytes16 | None
    pid: Bytes16 | None


class IdentifiersReply(Record, frozen=True, tag=61):
    identifiers: tuple[tuple[str, str], ...]
    """(system, value) of each."""


class TakenRecord(Record, frozen=True):
    """A record that was taken in."""

    pid: Bytes16
    resource_type: str
    resource_id: str | None
    ref: RecordRef


class TakenReply(Record, frozen=True, tag=30):
    """Those that are new or have changed; others were there already."""

    records: tuple[TakenRecord, ...]


class EnrolledReply(Record, frozen=True, tag=31):
    did: Bytes16
    role: Role
    until_ms: Millis
    """When to ask again: the credential ends, or should be renewed."""
    may_break_glass: bool = False
    is_waiting: bool = False
    """The chain does not decide just now, and enters the person as soon as it does."""


class CosignedReply(Record, frozen=True, tag=33):
    draft: str


class NodeReply(Record, frozen=True, tag=32):
    reply: bytes
    """Its canonical bytes."""


class HandlesReply(Record, frozen=True, tag=34):
    handles: tuple[Handle, ...]


class ProposedReply(Record, frozen=True, tag=35):
    consent_id: Bytes16


class EndReply(Record, frozen=True, tag=36):
    waits: bool
    """For the signature; otherwise it was a proposal only, and is gone."""


class ProposedConsent(Record, frozen=True):
    consent_id: Bytes16
    document: str | None
    """None: the consent is to end."""
    draft: str
    """For `p2pledger tx sign`."""


class ProposalsReply(Record, frozen=True, tag=37):
    proposals: tuple[ProposedConsent, ...]


class VersionsReply(Record, frozen=True, tag=38):
    """Only versions that the reader would be allowed now."""

    parts: tuple[AllowedPart, ...]
    newest_first: tuple[RecordRef, ...]


class ReaderReply(Record, frozen=True, tag=39):
    """What the chain says of a person that asks for records."""

    did: Bytes16
    organisation: Bytes16
    roles: tuple[Role, ...]
    groups: tuple[Handle, ...]
    may_break_glass: bool


class AccessReply(Record, frozen=True, tag=40):
    code: int
    """A `Code`; OK: it stands."""
    request: AccessRequest | None
    """None: the chain has none yet."""


class SlipsReply(Record, frozen=True, tag=42):
    slips: tuple[str, ...]


class PreparedReply(Record, frozen=True, tag=43):
    opening: OfflineOpening
    salt: Bytes32


class SummaryReply(Record, frozen=True, tag=44):
    content: bytes
    """As the patient has written it."""


class ChartReply(Record, frozen=True, tag=45):
    pid: Bytes16 | None
    """None: no patient of the house."""
    consents: tuple[bytes, ...]
    """Their state values."""
    cards: tuple[str, ...]


class IdentifierReply(Record, frozen=True, tag=41):
    value: str | None


OfficeAnswer: TypeAlias = (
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

"""The client protocol: the requests that a node's client port accepts, and its replies.

Every request has an id, which its reply repeats. The `*_api` modules define further requests by topic.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import OrganisationKind, PublicName
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.anchor import Anchor, ReceiptEvidence
from p2pledger.consensus.messages import Certificate
from p2pledger.health.key_release.policy import RecordOpening, ReleaseRequest
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.moved import names_of
from p2pledger.network.bulk_read_api import AffairsQuery, ValuesReply
from p2pledger.network.dry_run_api import ForeseeReply, JudgeQuery
from p2pledger.network.epoch_api import GetPassages, PassagesReply
from p2pledger.network.feed_api import FeedReply, Subscribe
from p2pledger.network.medicine_api import HoldersReply, MedicineQuery, PackContentsReply
from p2pledger.network.settings_api import Compact, CompactReply, Reload, ReloadReply
from p2pledger.network.status_api import ConditionReply, GetCondition, GetMember, GetStatus, MemberReply, StatusReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId, Height, Nonce, Signature, TransactionId
from p2pledger.state.tree import StateProof

LineNumber = Annotated[int, Meta(ge=1, le=2**63 - 1)]
"""The number of an entry in an access log, starting at 1."""

DETAIL_CHARS_MAX = 500
"""The longest explanation in a refusal."""

# The handshake, which follows the TLS handshake with the server's pinned key.


class Challenge(Record, frozen=True, tag=1):
    """The server's first message, with the nonce that the client must sign to authenticate."""

    chain: ChainId
    nonce: Bytes32


class Hello(Record, frozen=True, tag=2):
    """The client's answer: its account key's signature over (server's node key, server's nonce, client's nonce)."""

    account: AccountKey
    nonce: Bytes32
    signature: Signature


class Welcome(Record, frozen=True, tag=3):
    """The server's confirmation that the client is authenticated."""

    role: str
    """`patient`, `practitioner`, `organisation`, … or `stranger` for an unregistered key."""


class InNameOf(Record, frozen=True, tag=42):
    """A request on behalf of another account, so that one session can serve many people.

    The replies are those of the inner request. `hello` is that account's answer to this session's challenge. A
    subscription cannot be sent this way. Nodes of release 0.1.0 do not know this message, and end the session with
    E_FORMAT.
    """

    hello: Hello
    question: bytes
    """The canonical bytes of the inner request."""


# Requests


class Submit(Record, frozen=True, tag=10):
    """Submit a signed transaction. Reply: Accepted, or Failure with the code of the rule that it breaks."""

    id: U64
    transaction: Annotated[bytes, Meta(max_length=limits.TRANSACTION_BYTES_MAX)]


class AwaitReceipt(Record, frozen=True, tag=11):
    """Wait for the receipt of a nonce until it is durable or, with `proven`, until a header proves it.

    Clients may ask for their own receipts, and members for anybody's. Reply: ReceiptReply.
    """

    id: U64
    account: AccountKey
    nonce: Nonce
    proven: bool
    timeout_ms: U64
    """At most 60,000. On timeout the reply is Failure(E_BUSY)."""


class SubmitMany(Record, frozen=True, tag=20):
    """Submit signed transactions and wait for their outcomes. Replies: Outcomes, until every transaction has one.

    Each transaction is checked separately, as for Submit. One that is already in the chain is answered with its
    receipt, and a different one with the same nonce with E_NONCE. A client that is not a member also gets E_NONCE for
    other senders' transactions that are already in the chain. If the node has no room for a transaction, its outcome is
    E_BUSY: send the same bytes again.
    """

    id: U64
    transactions: Annotated[
        tuple[Annotated[bytes, Meta(max_length=limits.TRANSACTION_BYTES_MAX)], ...],
        Meta(min_length=1, max_length=limits.BATCH_TRANSACTIONS_MAX),
    ]
    timeout_ms: U64
    """At most 60,000. On timeout every pending transaction gets E_BUSY, although it may still be committed."""


class GetBlock(Record, frozen=True, tag=13):
    """Get a committed block; height 0 means the tip. Only members get its receipts. Reply: BlockReply or Failure."""

    id: U64
    height: Height


class GetState(Record, frozen=True, tag=14):
    """Get a state value with its proof at the last checkpoint, if `queries.may_read_state` allows. Reply:
    StateReply.
    """

    id: U64
    key: Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)]


class GetCurrent(Record, frozen=True, tag=47):
    """Get the current state value, without a proof. Permissions are as for GetState. Reply: CurrentReply.

    This is for an organisation that asks its own node: on a quiet chain, the last checkpoint may be an hour old.
    """

    id: U64
    key: Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)]


class GetLog(Record, frozen=True, tag=15):
    """Get a patient's access log from a given entry on, proven complete up to the last checkpoint. Reply: LogReply.

    Patients may read only their own log, and organisations any log. Everybody else gets Failure(E_ROLE).
    """

    id: U64
    pid: Bytes16
    first: LineNumber = 1
    """The first access log entry to return. A long log comes in pages: after entries 1 to n, ask for n + 1."""
    first_release: LineNumber = 1
    """The first report of released key shares to return."""


class GetAccount(Record, frozen=True, tag=16):
    """Get the requesting key's next free nonce, role and id. Reply: AccountReply."""

    id: U64


class GetConsents(Record, frozen=True, tag=17):
    """Get a patient's consents, if `queries.may_see_consents` allows. Reply: ConsentsReply."""

    id: U64
    pid: Bytes16


class GetReviews(Record, frozen=True, tag=18):
    """List the unreviewed emergency accesses, earliest deadline first. Members only. Reply: ReviewsReply."""

    id: U64


class GetLine(Record, frozen=True, tag=21):
    """Get one entry of a patient's access log with its proven receipt. Permissions are as for GetLog. Reply: LineReply.

    Fails with E_NOT_FOUND if there is no such entry or its receipt's events were pruned, and with E_BUSY if no
    committed header covers its height yet.
    """

    id: U64
    pid: Bytes16
    sequence: LineNumber


class GetOrganisations(Record, frozen=True, tag=23):
    """List the public names of all organisations. Anybody may ask. Reply: OrganisationsReply."""

    id: U64


class GetShares(Record, frozen=True, tag=24):
    """Get this validator's decryption shares for the records of a granted access, or for a wallet recovery.

    Reply: SharesReply, or Failure with the code from `health.key_release.recovery_release.may_share`. Other failures
    are E_ROLE for anybody but the reader or the recovering patient, E_NO_SHARE if this node has no share of that key,
    E_KEY_EPOCH if the openings span several key epochs, and E_BUSY if too many shares are being computed.
    """

    id: U64
    request: ShareRequest


class Judge(Record, frozen=True, tag=25):
    """Ask how this node would answer GetShares now, without releasing anything. Reply: JudgeReply.

    Only members and the access's reader may ask. A vault service asks its own node before it serves encrypted records.
    """

    id: U64
    request: ReleaseRequest
    reader: AccountKey | None = None
    """If given, the verdict is E_ROLE unless this key requested the access."""


class Deposit(Record, frozen=True, tag=19):
    """Ask this validator to check its shares of a record batch's one-time secrets. Sent by the custodian or author.

    Reply: DepositReply. The validator acknowledges the valid shares on the chain. A Failure has the code from
    `health.key_release.deposit_check.to_check`, E_NO_SHARE if this node has no key in the deposit table, or E_BUSY.
    """

    id: U64
    openings: Annotated[tuple[RecordOpening, ...], Meta(min_length=1, max_length=limits.RELEASE_RECORDS_MAX)]


class GetAlerts(Record, frozen=True, tag=29):
    """Get the integrity alerts about a patient's records. Permissions are as for GetLog. Reply: AlertsReply."""

    id: U64
    pid: Bytes16


class GetGuardians(Record, frozen=True, tag=27):
    """Get a patient's guardians and the state of a wallet recovery.

    Reply: GuardiansReply, or Failure(E_NOT_FOUND) if none. Allowed for those who may read the patient's access log, for
    the new key of a pending recovery, and for a guardian whose key and `salt` match one of the patient's guardian
    commitments. Others get Failure(E_ROLE).
    """

    id: U64
    pid: Bytes16
    salt: Bytes32 | None = None
    recovery: Bytes16 | None = None
    """Which of the patient's recoveries to return. None means the pending one."""


class GetErasures(Record, frozen=True, tag=28):
    """List erasure requests, earliest deadline first. Reply: ErasuresReply.

    With a patient id, list that patient's requests; permissions are as for GetLog. Without a patient id, list all
    unfinished requests; only members may do that.
    """

    id: U64
    pid: Bytes16 | None


Query: TypeAlias = (
    AwaitReceipt
    | GetStatus
    | GetCondition
    | GetMember
    | GetBlock
    | GetState
    | GetCurrent
    | AffairsQuery
    | GetLog
    | GetAccount
    | GetConsents
    | GetLine
    | GetOrganisations
    | GetReviews
    | GetShares
    | Judge
    | Deposit
    | GetGuardians
    | GetErasures
    | GetAlerts
    | GetPassages
    | JudgeQuery
    | MedicineQuery
    | Reload
    | Compact
)
"""A request that submits no transaction and has exactly one reply."""
Question: TypeAlias = Submit | Query
"""A request that has exactly one reply."""
Request: TypeAlias = Question | Subscribe | SubmitMany | InNameOf


# Replies


class Failure(Record, frozen=True, tag=30):
    """A refusal: its code, and text that names the offending value and the rule, but never personal data."""

    id: U64
    code: int
    detail: str


class Accepted(Record, frozen=True, tag=31):
    """The transaction was accepted for ordering. Its receipt exists once it has been committed."""

    id: U64
    transaction: TransactionId


class ReceiptReply(Record, frozen=True, tag=32):
    """A receipt, with `evidence` if the request asked for a proof."""

    id: U64
    executed: Executed
    evidence: ReceiptEvidence | None


class Refusal(Record, frozen=True):
    """Why the transaction at index `place` of a SubmitMany was refused."""

    place: U64
    code: int
    detail: str
    """Text that names the offending value and the rule, but never personal data."""


class Outcomes(Record, frozen=True, tag=62):
    """The outcomes of some transactions of a SubmitMany. Each transaction appears in exactly one reply."""

    id: U64
    receipts: tuple[tuple[U64, Executed], ...]
    """(index, durable receipt), without proofs. Events that the requesting key may not see are left out."""
    refusals: tuple[Refusal, ...]
    is_last: bool
    """Whether every transaction now has its outcome."""


class BlockReply(Record, frozen=True, tag=34):
    """A committed block. `certificate` is None if the block was committed by a descendant's certificate."""

    id: U64
    header: Header
    certificate: Certificate | None
    receipts: tuple[Executed, ...]
    transactions: U64


class StateReply(Record, frozen=True, tag=35):
    """A state value at a checkpoint, whose state root is in the first header of the finality proof `anchor`.

    A `value` of None means that the key is proven absent.
    """

    id: U64
    height: Height
    """The height of the checkpoint."""
    value: bytes | None
    proof: StateProof
    anchor: Anchor


class CurrentReply(Record, frozen=True, tag=66):
    """A current state value without a proof, or None if the key is absent."""

    id: U64
    value: bytes | None


class LogReply(Record, frozen=True, tag=36):
    """Entries of a patient's access log up to a checkpoint, oldest first, with a proof of the log's head there.

    If the head counts more entries than the reply reaches, the reply is one page of a longer log.
    """

    id: U64
    pid: Bytes16
    height: Height
    lines: tuple[bytes, ...]
    """The access log entries from the requested one on, up to about 4 MiB."""
    head: bytes | None
    """The state value of the log's head, or None, with a proof of absence, if the log is empty."""
    proof: StateProof
    anchor: Anchor
    newer: tuple[bytes, ...]
    """Access log entries after the checkpoint, which are hash-chained but not yet proven complete. Only on the last
    page.
    """
    releases: tuple[bytes, ...] = ()
    """Reports of released key shares from the requested one on, chained to the same head. Only on the last page."""


class AccountReply(Record, frozen=True, tag=37):
    """The requesting key's role, next nonce and identity."""

    id: U64
    role: str
    next_nonce: Nonce
    """One above the highest nonce used."""
    identity: Bytes16 | None
    """The id of the organisation, or the DID of the person, whose current key this is. None for an unregistered key."""


class ConsentsReply(Record, frozen=True, tag=38):
    """A patient's consents."""

    id: U64
    consents: tuple[bytes, ...]
    """Canonical bytes of the consents' state values."""


class ReviewsReply(Record, frozen=True, tag=39):
    """The emergency accesses that await review."""

    id: U64
    uses: tuple[bytes, ...]
    """The canonical state values of the first thousand unreviewed emergency accesses."""


class LineReply(Record, frozen=True, tag=51):
    """One entry of an access log. The receipt's event has the patient id, the entry's number and its hash."""

    id: U64
    line: bytes
    evidence: ReceiptEvidence


class OrganisationsReply(Record, frozen=True, tag=53):
    """Every organisation's id, public name and kind."""

    id: U64
    organisations: tuple[tuple[Bytes16, PublicName, OrganisationKind], ...]


class SharesReply(Record, frozen=True, tag=54):
    """One validator's decryption shares, each encrypted to the reader's ephemeral key."""

    id: U64
    validator: Bytes32
    index: U64
    """The index of this validator's key share, starting at 1."""
    key_epoch: U64
    share_epoch: U64
    """Only shares of one share epoch can be combined. For one-time secrets (key epoch 0), the deposit
    table's number.
    """
    shares: tuple[bytes, ...]
    """One decryption share for each record in the request, in the same order."""


class JudgeReply(Record, frozen=True, tag=55):
    """Whether an access would be allowed now. Asking releases no key and records nothing."""

    id: U64
    code: int
    """A `Code`. OK means that shares would be released at this height."""


class DepositReply(Record, frozen=True, tag=60):
    """One validator's result of checking its shares of a record batch's one-time secrets."""

    id: U64
    validator: Bytes32
    table: U64
    bad: Annotated[tuple[U64, ...], Meta(max_length=limits.RELEASE_RECORDS_MAX)]
    """The indices of the records for which the validator's share is invalid. It will not acknowledge these shares."""


class GuardiansReply(Record, frozen=True, tag=57):
    """A patient's guardians and, if there is one, the requested recovery."""

    id: U64
    guardianship: bytes
    """The canonical bytes of the guardianship's state value."""
    recovery: bytes | None
    """The state value of the requested recovery."""


class ErasuresReply(Record, frozen=True, tag=58):
    """A list of erasure requests."""

    id: U64
    erasures: tuple[bytes, ...]
    """The canonical state values of the erasure requests, up to about 4 MiB."""


class AlertsReply(Record, frozen=True, tag=59):
    """The integrity alerts about a patient's records."""

    id: U64
    alerts: tuple[bytes, ...]
    """The canonical state values of the first thousand alerts."""


Reply: TypeAlias = (
    Failure
    | Accepted
    | ReceiptReply
    | StatusReply
    | ConditionReply
    | MemberReply
    | ReloadReply
    | CompactReply
    | BlockReply
    | StateReply
    | CurrentReply
    | ValuesReply
    | LogReply
    | AccountReply
    | ConsentsReply
    | LineReply
    | FeedReply
    | OrganisationsReply
    | ReviewsReply
    | GuardiansReply
    | SharesReply
    | JudgeReply
    | DepositReply
    | ErasuresReply
    | AlertsReply
    | PassagesReply
    | ForeseeReply
    | HoldersReply
    | PackContentsReply
    | Outcomes
)

__getattr__ = names_of(__name__)

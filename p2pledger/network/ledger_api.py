"""The part of the client protocol that every node speaks, whichever application it runs.

It covers the handshake, transactions, receipts, blocks and state. `health_wire` adds the health application's requests.
"""

from typing import Annotated, Any, TypeAlias

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import OrganisationKind, PublicName
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.anchor import Anchor, ReceiptEvidence
from p2pledger.consensus.messages import Certificate
from p2pledger.network.epoch_api import GetPassages
from p2pledger.network.port import STRANGER, Dialect
from p2pledger.network.settings_api import Compact, Reload
from p2pledger.network.status_api import GetAddresses, GetCondition, GetMember, GetStatus
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.ids import (
    U64,
    AccountKey,
    Bytes16,
    Bytes32,
    ChainId,
    Height,
    Millis,
    Nonce,
    Signature,
    TransactionId,
)
from p2pledger.state.tree import StateProof

DETAIL_CHARS_MAX = 500
"""The longest explanation in a refusal."""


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


class GetAccount(Record, frozen=True, tag=16):
    """Get the requesting key's next free nonce, role and id. Reply: AccountReply."""

    id: U64


class GetNonceUse(Record, frozen=True, tag=120):
    """Ask what became of one of the requesting key's nonces. Reply: NonceUseReply."""

    id: U64
    nonce: Nonce
    timeout_ms: U64
    """How long to wait for its use if the nonce is still open. At most 60,000."""


class GetOrganisations(Record, frozen=True, tag=23):
    """List the public names of all organisations. Anybody may ask. Reply: OrganisationsReply."""

    id: U64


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


class AccountReply(Record, frozen=True, tag=37):
    """The requesting key's role, next nonce and identity."""

    id: U64
    role: str
    next_nonce: Nonce
    """One above the highest nonce used."""
    identity: Bytes16 | None
    """The id of the organisation, or the DID of the person, whose current key this is. None for an unregistered key."""


class NonceUseReply(Record, frozen=True, tag=121):
    """What became of a nonce, as of the node's last executed block."""

    id: U64
    transaction: TransactionId | None
    """The transaction that used the nonce, if the node has its receipt."""
    body: bytes | None
    """That transaction's signed body, if the node has it. It hashes to the id, and so ties a receipt to the nonce."""
    is_open: bool
    """Whether the nonce is unused, and the sender's window has not passed it."""
    time_ms: Millis
    """The time of the block."""
    archived_ms: Millis
    """The node may lack the receipts of blocks up to this time. 0 if it has all."""


class OrganisationsReply(Record, frozen=True, tag=53):
    """Every organisation's id, public name and kind."""

    id: U64
    organisations: tuple[tuple[Bytes16, PublicName, OrganisationKind], ...]


LedgerQuery: TypeAlias = (
    AwaitReceipt
    | GetStatus
    | GetCondition
    | GetMember
    | GetAddresses
    | GetBlock
    | GetState
    | GetCurrent
    | GetAccount
    | GetNonceUse
    | GetOrganisations
    | GetPassages
    | Reload
    | Compact
)
"""A request that every node answers, which submits no transaction and has exactly one reply."""


def failure(request: Any, code: int, words: str) -> Failure:
    """Return the refusal of a request or, without a request, the reason for ending a session."""
    return Failure(0 if request is None else request.id, code, words)


def _failure_without_health(request: Any, code: int, words: str) -> Failure:
    note = "this node runs another application, and so does not know the health application's requests: "
    return failure(request, code, words if request is not None else f"{note}{words}"[:DETAIL_CHARS_MAX])


LEDGER = Dialect(
    requests=Shape(Submit | LedgerQuery | SubmitMany | InNameOf),
    questions=Shape(Submit | LedgerQuery | SubmitMany),
    failure=_failure_without_health,
    frame_bytes_max=limits.CLIENT_FRAME_BYTES_MAX,
    stranger_frame_bytes_max=limits.CLIENT_FRAME_BYTES_MAX,
    reply_bytes_max=limits.CLIENT_REPLY_BYTES_MAX,
    place="node",
    stranger=STRANGER,
    strangers="unregistered keys",
)
"""The client port of a node that runs an application other than the health application."""

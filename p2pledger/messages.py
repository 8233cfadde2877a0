"""What nodes say to each other, apart from the statements inside: one tagged union, each kind with its bound."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.epoch_change import Passage
from p2pledger.consensus.messages import Certificate, Signed
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, BatchId, BlockHash, Epoch, Height, NodeId, Signature, View
from p2pledger.state.tree import PARTS

BatchIds = Annotated[tuple[BatchId, ...], Meta(max_length=limits.BLOCK_BATCHES_MAX)]

StateKey = Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)]


class Agreement(Record, frozen=True, tag=1):
    """A signed statement of the agreement protocol."""

    signed: Signed


class Certified(Record, frozen=True, tag=2):
    """A commit certificate that moves the other on (P16)."""

    certificate: Certificate


class Status(Record, frozen=True, tag=3):
    """Where the sender stands (P16)."""

    epoch: Epoch
    view: View
    is_active: bool
    committed: Height


class Inquiry(Record, frozen=True, tag=4):
    """What do you hold that I signed? (P20)"""

    serial: U64


class InquiryAnswer(Record, frozen=True, tag=5):
    """The newest messages of each kind by the asker that the answerer holds."""

    serial: U64
    own: Annotated[tuple[Signed, ...], Meta(max_length=8)]


class BatchPush(Record, frozen=True, tag=6):
    """A batch in full, from its origin or on request."""

    data: bytes


class BatchAnnounce(Record, frozen=True, tag=7):
    """Batches that the sender holds and that are not yet ordered."""

    ids: BatchIds


class BatchRequest(Record, frozen=True, tag=8):
    """Please push these."""

    ids: BatchIds


CLOCK = BlockHash(sha256(b"p2pledger/clock/1"))
"""In a HeaderRequest it makes the height the sender's time. No block has it: nodes that do not know it say nothing."""
AWAITED = BlockHash(sha256(b"p2pledger/awaited/1"))
"""In a HeaderRequest, beside a Status: the sender may not vote, and needs blocks up to this height (P15, P20)."""


PROMISED = BlockHash(sha256(b"p2pledger/promised/1"))
"""In a HeaderRequest: the sender's node will vote by no rules below these, once they hold (A2). 1: by all."""


GONE = BlockHash(sha256(b"p2pledger/gone/1"))
"""In a HeaderRequest: of the blocks up to this height the sender has only headers."""


STATE_WANTED = BlockHash(sha256(b"p2pledger/state-wanted/1"))
"""In a HeaderRequest: the sender cannot execute the blocks that it lacks. Who can help answers with a `Transfer`."""


class HeaderRequest(Record, frozen=True, tag=9):
    """Which header has this hash? The constants above give the height another meaning."""

    height: Height
    block_hash: BlockHash


class HeaderReply(Record, frozen=True, tag=10):
    """The header that was asked for."""

    header: Header


class RangeRequest(Record, frozen=True, tag=11):
    """Committed blocks from this height on, please."""

    start: Height


class SyncBlock(Record, frozen=True):
    """One committed block with its bodies."""

    header: Header
    bodies: tuple[bytes, ...]


class RangeReply(Record, frozen=True, tag=12):
    """Consecutive blocks, committed by a certificate on the last one or on a descendant.

    Where the next certificate is more than WINDOW_MAX headers away there is no tail: who asked finds the way (P21).
    """

    blocks: Annotated[tuple[SyncBlock, ...], Meta(min_length=1, max_length=limits.SYNC_RANGE_BLOCKS_MAX)]
    tail: Annotated[tuple[Header, ...], Meta(max_length=limits.SYNC_TAIL_HEADERS_MAX)]
    """The headers after the last block up to the one that the certificate names; their bodies are asked for next."""
    certificate: Certificate


class LiveLinks(Record, frozen=True, tag=13):
    """The nodes to which the sender has a live link now."""

    nodes: Annotated[tuple[NodeId, ...], Meta(max_length=4 * limits.VALIDATORS_MAX)]


class Relay(Record, frozen=True, tag=14):
    """A message carried on for a node without a direct link, signed by its origin."""

    origin: NodeId
    destination: NodeId | None
    """None: for everybody."""
    serial: U64
    """Strictly growing per origin, also across restarts; what was seen is not carried again."""
    body: bytes
    signature: Signature
    """By the origin's node key, over `p2pl/relay/1`, the chain and the four fields above."""


class ConditionRequest(Record, frozen=True, tag=15):
    """How is your node? Sent over direct links, and only to who says which rules it has promised: 0.1.0 does not."""

    serial: U64


class ConditionAnswer(Record, frozen=True, tag=16):
    """msgpack([StatusReply, ConditionReply]), as clients are told; the agreement does not read it."""

    serial: U64
    data: bytes


class StateShown(Record, frozen=True, tag=1):
    """The sender shows the state at this checkpoint."""

    checkpoint: Height
    parts: Annotated[bytes, Meta(min_length=32 * PARTS, max_length=32 * PARTS)]
    """The hashes of all parts of the state tree; they hash up to the root that a header lists."""
    gone: Height = Height(0)
    """Of the blocks up to here the sender may have nothing but headers."""


class PastRequest(Record, frozen=True, tag=2):
    """What did the blocks from this height on come to?"""

    start: Height


class PastBlock(Record, frozen=True):
    """A committed block, and what it came to."""

    header: Header
    batches: Annotated[tuple[bytes | PrunedBatch, ...], Meta(max_length=limits.BLOCK_BATCHES_MAX)]
    """Whole, or what is left."""
    receipts: tuple[Executed, ...]
    unindexed: tuple[U64, ...]
    """Places of failed ones that used no nonce. Nothing proves this; it only decides what a lookup finds."""
    leaves: bytes
    """Of the effects tree."""
    is_whole: bool = True
    """Else its sender has let go what it came to, and all batches or those that nobody asks for."""


class PastReply(Record, frozen=True, tag=3):
    """Consecutive blocks, and the headers up to a certified one by which the effects of all whole ones are listed."""

    request: PastRequest
    blocks: Annotated[tuple[PastBlock, ...], Meta(min_length=1, max_length=limits.PAST_BLOCKS_MAX)]
    """All whole, or none."""
    tail: Annotated[tuple[Header, ...], Meta(max_length=2 * limits.SYNC_RANGE_BLOCKS_MAX)]
    certificate: Certificate
    passages: Annotated[tuple[Passage, ...], Meta(max_length=2 * limits.PAST_BLOCKS_MAX)]
    """Out of the epochs that end among these."""


class PairsRequest(Record, frozen=True, tag=4):
    """Which keys and values do the parts from this one on have, by their hashes?"""

    checkpoint: Height
    part: U64


class PairsReply(Record, frozen=True, tag=5):
    """(key hash ‖ value hash) pairs of consecutive parts."""

    request: PairsRequest
    pairs: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=PARTS)]


class RowsRequest(Record, frozen=True, tag=6):
    """The rows of some parts, whose keys come after this one."""

    checkpoint: Height
    parts: Annotated[bytes, Meta(min_length=PARTS // 8, max_length=PARTS // 8)]
    """A bit for each part, the lowest of the first byte for part 0."""
    after: StateKey


class RowsReply(Record, frozen=True, tag=7):
    """Keys and values, ascending."""

    request: RowsRequest
    rows: tuple[tuple[StateKey, bytes], ...]
    upto: StateKey | None
    """The key up to which the sender has looked; None: the last."""


TransferPart: TypeAlias = StateShown | PastRequest | PastReply | PairsRequest | PairsReply | RowsRequest | RowsReply


class Transfer(Record, frozen=True, tag=17):
    """About handing over a state (P21). Only to a node that has spoken of it: those of 0.1.0 would drop the link."""

    part: TransferPart


class ForwardRequest(Record, frozen=True, tag=18):
    """Transactions of an observer's clients: please take them in. Only to a node that serves the sender."""

    serial: U64
    transactions: Annotated[
        tuple[Annotated[bytes, Meta(max_length=limits.TRANSACTION_BYTES_MAX)], ...],
        Meta(min_length=1, max_length=limits.BATCH_TRANSACTIONS_MAX),
    ]


class ForwardRefusal(Record, frozen=True):
    """Why the transaction at one place was not taken in."""

    place: U64
    code: int
    detail: str


class ForwardAnswer(Record, frozen=True, tag=19):
    """All others were."""

    serial: U64
    refusals: Annotated[tuple[ForwardRefusal, ...], Meta(max_length=limits.BATCH_TRANSACTIONS_MAX)]


PeerMessage: TypeAlias = (
    Agreement
    | Certified
    | Status
    | Inquiry
    | InquiryAnswer
    | BatchPush
    | BatchAnnounce
    | BatchRequest
    | HeaderRequest
    | HeaderReply
    | RangeRequest
    | RangeReply
    | LiveLinks
    | Relay
    | ConditionRequest
    | ConditionAnswer
    | Transfer
    | ForwardRequest
    | ForwardAnswer
)

ObserverQuestion: TypeAlias = Status | HeaderRequest | RangeRequest | Transfer | ForwardRequest
"""All that an observer may say to the node that serves it."""

_MESSAGE: Shape[PeerMessage] = Shape(PeerMessage)


def parse_message(data: bytes) -> PeerMessage:
    """The message whose canonical bytes are `data`; raises InvalidInput."""
    if not data:
        raise InvalidInput("empty message")
    message: PeerMessage = decode(_MESSAGE, data, limits.FRAME_BYTES_MAX)
    return message

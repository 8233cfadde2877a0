"""The wire messages between nodes: one tagged union, in which every variable-length field has a limit.

The signed consensus messages inside `Agreement` are defined in `consensus/messages.py`.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.messages import Certificate, Signed
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, BatchId, BlockHash, Epoch, Height, NodeId, Signature, View
from p2pledger.state.tree import PARTS, ROW
from p2pledger.state.tree_shape import TreeShape

BatchIds = Annotated[tuple[BatchId, ...], Meta(max_length=limits.BLOCK_BATCHES_MAX)]

StateKey = Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)]


class Agreement(Record, frozen=True, tag=1):
    """A signed consensus message."""

    signed: Signed


class Certified(Record, frozen=True, tag=2):
    """A commit certificate that helps the receiver catch up (P16)."""

    certificate: Certificate


class Status(Record, frozen=True, tag=3):
    """The sender's epoch, view and committed height (P16)."""

    epoch: Epoch
    view: View
    is_active: bool
    committed: Height


class Inquiry(Record, frozen=True, tag=4):
    """A restarted validator's request for the newest messages that it has signed (P20)."""

    serial: U64


class InquiryAnswer(Record, frozen=True, tag=5):
    """The newest message of each kind that the sender holds from the inquiring validator."""

    serial: U64
    own: Annotated[tuple[Signed, ...], Meta(max_length=8)]


class BatchPush(Record, frozen=True, tag=6):
    """A batch in full, from its origin or on request."""

    data: bytes


class BatchAnnounce(Record, frozen=True, tag=7):
    """The ids of the unordered batches that the sender holds."""

    ids: BatchIds


class BatchRequest(Record, frozen=True, tag=8):
    """A request to send the transaction batches with these ids."""

    ids: BatchIds


CLOCK = BlockHash(sha256(b"p2pledger/clock/1"))
"""A special hash: a HeaderRequest with it carries the sender's time in the height field. Older nodes ignore the
request.
"""
AWAITED = BlockHash(sha256(b"p2pledger/awaited/1"))
"""A HeaderRequest with this hash says that the sender cannot vote until the chain reaches its height (P15, P20)."""


PROMISED = BlockHash(sha256(b"p2pledger/promised/1"))
"""A HeaderRequest with this hash carries the protocol version that the sender has promised (A2), or 1 for
no promise.
"""


GONE = BlockHash(sha256(b"p2pledger/gone/1"))
"""A HeaderRequest with this hash says that the sender has only headers up to its height."""


STATE_WANTED = BlockHash(sha256(b"p2pledger/state-wanted/1"))
"""A HeaderRequest with this hash asks for state sync. A node that can serve a state replies with a `Transfer`."""


ADDRESS_WANTED = BlockHash(sha256(b"p2pledger/address-wanted/1"))
"""A HeaderRequest with this hash asks for a `ClientAddress`. Release 0.2.0 would drop the link on a new message."""


SHARES_WANTED = BlockHash(sha256(b"p2pledger/shares-wanted/1"))
"""A HeaderRequest with this hash asks for `SharesHeld`. Release 0.3.0 would drop the link on a new message."""


LINES_HELD = BlockHash(sha256(b"p2pledger/lines-held/1"))
"""A HeaderRequest with this hash asks for `LinesHeld`. Release 0.3.0 ignores it."""


class HeaderRequest(Record, frozen=True, tag=9):
    """A request for the header with this hash. Reserved hashes make other requests; see docs/reference/formats.md."""

    height: Height
    block_hash: BlockHash


class HeaderReply(Record, frozen=True, tag=10):
    """The header that a `HeaderRequest` asked for."""

    header: Header


class RangeRequest(Record, frozen=True, tag=11):
    """A request for the committed blocks from this height on."""

    start: Height


class SyncBlock(Record, frozen=True):
    """One committed block with its batch bodies, as sent in block sync."""

    header: Header
    bodies: tuple[bytes, ...]


class RangeReply(Record, frozen=True, tag=12):
    """Consecutive blocks, proven by a commit certificate of the last one or of a descendant.

    If the certificate is more than WINDOW_MAX headers away, there is no tail, and the receiver fetches those headers
    itself (P21).
    """

    blocks: Annotated[tuple[SyncBlock, ...], Meta(min_length=1, max_length=limits.SYNC_RANGE_BLOCKS_MAX)]
    tail: Annotated[tuple[Header, ...], Meta(max_length=limits.SYNC_TAIL_HEADERS_MAX)]
    """The headers after the reply's last block, up to the certified header. Their batch bodies are requested next."""
    certificate: Certificate


class LiveLinks(Record, frozen=True, tag=13):
    """The nodes to which the sender has a live link now."""

    nodes: Annotated[tuple[NodeId, ...], Meta(max_length=4 * limits.VALIDATORS_MAX)]


class Relay(Record, frozen=True, tag=14):
    """A message forwarded through other nodes because a direct link is missing. It is signed by its origin."""

    origin: NodeId
    destination: NodeId | None
    """The recipient, or None for a broadcast."""
    serial: U64
    """Strictly increasing for each origin, even across restarts. A serial that was seen is not forwarded again."""
    body: bytes
    signature: Signature
    """The origin's node key signature over `p2pl/relay/1`, the chain id and the four fields above."""


class ConditionRequest(Record, frozen=True, tag=15):
    """A request for a node's health. It is sent only to direct peers that have sent PROMISED, which 0.1.0 does not."""

    serial: U64


class ConditionAnswer(Record, frozen=True, tag=16):
    """A node's health as clients get it: msgpack([StatusReply, ConditionReply]). Consensus does not read it."""

    serial: U64
    data: bytes


class StateShown(Record, frozen=True, tag=1):
    """An offer to serve the state at this checkpoint."""

    checkpoint: Height
    parts: Annotated[bytes, Meta(min_length=32 * PARTS, max_length=32 * PARTS)]
    """The hashes of all parts (subtrees) of the state tree. Together they hash to the state root that a
    header lists.
    """
    gone: Height = Height(0)
    """The height up to which the sender may have only headers."""


class PastRequest(Record, frozen=True, tag=2):
    """A request for the blocks from this height on, with their execution results."""

    start: Height


class PastBlock(Record, frozen=True):
    """A committed block with its execution results."""

    header: Header
    batches: Annotated[tuple[bytes | PrunedBatch, ...], Meta(max_length=limits.BLOCK_BATCHES_MAX)]
    """The block's batches, each either complete or pruned."""
    receipts: tuple[Executed, ...]
    unindexed: tuple[U64, ...]
    """The indexes of failed transactions that used no nonce. This is not proven, and affects only receipt lookups."""
    leaves: bytes
    """The concatenated leaf hashes of the block's effects tree."""
    is_whole: bool = True
    """False if the sender has dropped the block's results, and its batches unless the state refers to them."""


class PastReply(Record, frozen=True, tag=3):
    """Consecutive blocks, followed by the headers that list their effects roots, up to a certified header."""

    request: PastRequest
    blocks: Annotated[tuple[PastBlock, ...], Meta(min_length=1, max_length=limits.PAST_BLOCKS_MAX)]
    """The blocks. Either all of them have their results, or none does."""
    tail: Annotated[tuple[Header, ...], Meta(max_length=2 * limits.SYNC_RANGE_BLOCKS_MAX)]
    certificate: Certificate
    passages: Annotated[tuple[EpochChangeProof, ...], Meta(max_length=2 * limits.PAST_BLOCKS_MAX)]
    """The epoch change proofs of the epochs that end within this reply."""


class PairsRequest(Record, frozen=True, tag=4):
    """A request for the key and value hashes of the state's parts, starting with this part."""

    checkpoint: Height
    part: U64


class PairsReply(Record, frozen=True, tag=5):
    """The (key hash ‖ value hash) pairs of consecutive parts."""

    request: PairsRequest
    pairs: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=PARTS)]


class GroupsRequest(Record, frozen=True, tag=160):
    """A request for the rest of a part's key and value hashes, after a `GroupsReply` that had only some of them."""

    checkpoint: Height
    part: Annotated[int, Meta(ge=0, lt=PARTS)]
    group: Annotated[int, Meta(ge=0, lt=ROW)]
    """The first group that is wanted. A part has 64 groups of eight buckets."""


class GroupsReply(Record, frozen=True, tag=161):
    """The (key hash ‖ value hash) pairs of consecutive groups of buckets in one part.

    It also answers a `PairsRequest` if the state tree has been deepened, or the part is too large for one message.
    Release 0.2.0 does not know this message, and cannot download either kind of state.
    """

    request: PairsRequest | GroupsRequest
    shape: TreeShape
    """The depth at which the pairs are hashed."""
    hashes: Annotated[bytes, Meta(min_length=32 * ROW, max_length=32 * ROW)]
    """The hashes of all the part's groups, so that each reply can be verified by itself."""
    pairs: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=ROW)]


class RowsRequest(Record, frozen=True, tag=6):
    """A request for the rows of some parts of the state, with keys above `after`."""

    checkpoint: Height
    parts: Annotated[bytes, Meta(min_length=PARTS // 8, max_length=PARTS // 8)]
    """A bit mask of the parts. The lowest bit of the first byte is part 0."""
    after: StateKey


class RowsReply(Record, frozen=True, tag=7):
    """The requested keys and values, in ascending order."""

    request: RowsRequest
    rows: tuple[tuple[StateKey, bytes], ...]
    upto: StateKey | None
    """The last key that the sender scanned, or None if it reached the end of the state."""


TransferPart: TypeAlias = (
    StateShown
    | PastRequest
    | PastReply
    | PairsRequest
    | PairsReply
    | GroupsRequest
    | GroupsReply
    | RowsRequest
    | RowsReply
)


class Transfer(Record, frozen=True, tag=17):
    """A state sync message (P21). It is sent only to nodes that support it, because 0.1.0 would drop the link."""

    part: TransferPart


class ForwardRequest(Record, frozen=True, tag=18):
    """Transactions that an observer forwards from its clients to a node that serves it."""

    serial: U64
    transactions: Annotated[
        tuple[Annotated[bytes, Meta(max_length=limits.TRANSACTION_BYTES_MAX)], ...],
        Meta(min_length=1, max_length=limits.BATCH_TRANSACTIONS_MAX),
    ]


class ForwardRefusal(Record, frozen=True):
    """The reason why the forwarded transaction at one index was rejected."""

    place: U64
    code: int
    detail: str


class ForwardAnswer(Record, frozen=True, tag=19):
    """The reply to a `ForwardRequest`. Every transaction that it does not list was accepted."""

    serial: U64
    refusals: Annotated[tuple[ForwardRefusal, ...], Meta(max_length=limits.BATCH_TRANSACTIONS_MAX)]


class SealRequest(Record, frozen=True, tag=20):
    """A request for the empty blocks that make this height provable (P15). It is sent from protocol version 3 on."""

    height: Height


class LinesRequest(Record, frozen=True, tag=150):
    """A request for log lines, from protocol version 3 on, to a node that has not sent `LinesHeld`."""

    chunks: Annotated[tuple[tuple[StateKey, U64], ...], Meta(max_length=limits.LOG_CHUNKS_MAX)]
    """Each is a log's name and a line's number, and asks for that line's chunk up to that line."""


class LogChunk(Record, frozen=True):
    """Consecutive lines of a log, from the first line of a chunk (1, 65, 129 and so on) up to line `last`."""

    log: StateKey
    last: U64
    lines: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=limits.LOG_CHUNK_LINES)]


class LinesReply(Record, frozen=True, tag=151):
    """Those of the requested chunks that the sender has, or the first few of them."""

    chunks: Annotated[tuple[LogChunk, ...], Meta(max_length=limits.LOG_CHUNKS_MAX)]


class LinesHeld(Record, frozen=True, tag=152):
    """How complete the sender's logs are. It is sent only to a node that has asked for it."""

    missing: U64
    """The number of lines that the sender has yet to fetch."""
    lost: U64
    """The number of further lines that it lacks, and that its operator has accepted as lost."""
    is_counted: bool
    """False while it may lack more, because it is still checking its logs or fetching blocks."""


LineNumber = Annotated[int, Meta(ge=1, lt=2**37)]
"""The number of a line in its log. The limit is what the key of a pack can hold."""
LineSpan: TypeAlias = tuple[StateKey, LineNumber, LineNumber]
"""A log's name, and the numbers of a first and a last line within one chunk."""


class ChunksRequest(Record, frozen=True, tag=153):
    """A request for log lines that the sender lacks. It is sent only to a node that has sent `LinesHeld`."""

    serial: U64
    spans: Annotated[tuple[LineSpan, ...], Meta(max_length=limits.LOG_CHUNKS_MAX)]


class ChunkCopy(Record, frozen=True):
    """Whatever the sender has of the requested span that ends with line `last`."""

    log: StateKey
    last: LineNumber
    pack: bytes
    """The chunk's first lines as the sender has packed them, or nothing."""
    lines: Annotated[tuple[tuple[LineNumber, bytes], ...], Meta(max_length=limits.LOG_CHUNK_LINES)]
    """The other lines, each with its number."""


class ChunkCopies(Record, frozen=True):
    """Copies of chunks, with the values that their packs refer to."""

    chunks: Annotated[tuple[ChunkCopy, ...], Meta(max_length=limits.LOG_CHUNKS_MAX)]
    shared: Annotated[tuple[tuple[bytes, bytes], ...], Meta(max_length=2 * limits.LOG_COPY_LINES)]
    """Each value's id, and the value."""


class ChunksReply(Record, frozen=True, tag=154):
    """One copy for each of the first spans in a `ChunksRequest`."""

    serial: U64
    copies: ChunkCopies


LineMessage: TypeAlias = LinesRequest | LinesReply | LinesHeld | ChunksRequest | ChunksReply


class ClientAddress(Record, frozen=True, tag=200):
    """Where clients reach the sender. It is sent only to a node that has asked for it."""

    host: Annotated[str, Meta(max_length=253)]
    """Empty if the sender listens on all of its addresses, which include the one at its end of this link."""
    port: Annotated[int, Meta(ge=0, le=65_535)]


class SharesHeld(Record, frozen=True, tag=240):
    """The names of the sender's key shares, encoded by the application. It is sent only to a node that has asked."""

    data: bytes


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
    | ClientAddress
    | SharesHeld
    | LinesRequest
    | LinesReply
    | LinesHeld
    | ChunksRequest
    | ChunksReply
    | SealRequest
)

ObserverQuestion: TypeAlias = (
    Status | HeaderRequest | RangeRequest | Transfer | ForwardRequest | LinesRequest | ChunksRequest | SealRequest
)
"""The messages that an observer may send to the node that serves it."""

_MESSAGE: Shape[PeerMessage] = Shape(PeerMessage)


def parse_message(data: bytes) -> PeerMessage:
    """Decode a peer's message from its canonical bytes, or raise InvalidInput."""
    if not data:
        raise InvalidInput("empty message")
    message: PeerMessage = decode(_MESSAGE, data, limits.FRAME_BYTES_MAX)
    return message

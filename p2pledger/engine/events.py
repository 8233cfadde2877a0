"""What can happen to a node's engine, and what it asks its driver to do."""

from collections.abc import Mapping, Sequence
from typing import TypeAlias

from p2pledger.chain.batch import Batch
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.events import Verified
from p2pledger.consensus.messages import Message, Signed
from p2pledger.engine.ports import LedgerWrite, StateFlush
from p2pledger.execution.contract import Duty
from p2pledger.gossip import Transmission
from p2pledger.messages import ConditionAnswer, ConditionRequest, ForwardAnswer, ForwardRequest
from p2pledger.primitives.codec import Value
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.errors import ConfigError, Rejected
from p2pledger.primitives.ids import BatchId, Epoch, Height, NodeId


class Now(Value, frozen=True):
    """The moment of an event: a monotonic clock for patience, the wall clock for block time. Milliseconds."""

    monotonic_ms: int
    wall_ms: int


# Events


class LinkUp(Value, frozen=True):
    """A direct, authenticated link to a member stands."""

    node: NodeId


class LinkDown(Value, frozen=True):
    node: NodeId


class ObserverLinked(Value, frozen=True):
    """A node without a vote has come to be served, or is gone."""

    node: NodeId
    is_up: bool


class FromPeer(Value, frozen=True):
    """One message's bytes over a direct link."""

    node: NodeId
    body: bytes


class MessageVerified(Value, frozen=True):
    """The answer to VerifyMessage; bad ones are answered with MessageBad."""

    node: NodeId
    verified: Verified


class MessageBad(Value, frozen=True):
    """A message or batch whose signatures do not hold."""

    node: NodeId
    reason: str
    batch: BatchId | None = None
    is_forged: bool = True
    """False: nobody looked, the queue was full; or only later rules let it in, and its bearer may know them."""
    junk_of: NodeId | None = None
    """The origin that has signed this batch all the same."""
    epoch: Epoch | None = None
    """By whose rules the batch is junk."""


class BatchVerified(Value, frozen=True):
    """The answer to VerifyBatch; bad ones are answered with MessageBad."""

    node: NodeId
    id: BatchId
    batch: Batch
    transactions: list[Transaction]
    data: bytes


class OwnSigned(Value, frozen=True):
    """The answer to SignMessage."""

    signed: Signed
    is_sent: bool = False
    """Whether the driver has sent it already, as `Speech.directly` said."""


class Submitted(Value, frozen=True):
    """Clients' transactions, well formed, their signatures checked: all since the last turn, whoever sent them."""

    ticket: int
    transactions: Sequence[Transaction]


class DutiesOwed(Value, frozen=True):
    """This validator owes the chain these operations: to be sent with the node's own key, as one transaction."""

    operations: Sequence[Duty]
    cosigners: Sequence[Ed25519Signer] = ()
    """Keys of this home that sign, too."""


class Woke(Value, frozen=True):
    """A deadline that the engine asked for may have passed."""


class Flushed(Value, frozen=True):
    """The answer to Flush."""

    height: Height


class Archived(Value, frozen=True):
    """The answer to Archive."""

    upto: Height | None
    """So far it was done; None: not now."""


EngineEvent: TypeAlias = (
    LinkUp
    | LinkDown
    | ObserverLinked
    | FromPeer
    | MessageVerified
    | MessageBad
    | BatchVerified
    | OwnSigned
    | Submitted
    | DutiesOwed
    | Woke
    | Flushed
    | Archived
)

# Effects, to be performed in order; all Writes of one turn are made durable together before anything else of it


class Write(Value, frozen=True):
    """Make durable before performing any effect that is not a Write."""

    write: LedgerWrite


class SignMessage(Value, frozen=True):
    """Sign with the consensus key and answer with OwnSigned; only after the Writes before it are durable."""

    message: Message


class VerifyMessage(Value, frozen=True):
    """Check the signatures of an agreement message."""

    node: NodeId
    signed: Signed


class VerifyBatch(Value, frozen=True):
    """Check every signature of a batch."""

    node: NodeId
    data: bytes
    id: BatchId | None = None
    """Of `data`, where that was hashed already."""


class Transmit(Value, frozen=True):
    transmission: Transmission
    is_ahead: bool = False
    """It promises nothing, so it leaves before the Writes of its turn."""


class Disconnect(Value, frozen=True):
    """A peer broke the protocol."""

    node: NodeId
    reason: str


class Answer(Value, frozen=True):
    """What became of a submission: each of its transactions was taken in (None) or turned away."""

    ticket: int
    refusals: Sequence[Rejected | None]


class BlockExecuted(Value, frozen=True):
    """Receipts of a durable block, for those who wait for them."""

    height: Height
    receipts: Sequence[Executed]
    keys: Sequence[tuple[int, int]]
    """(account number, nonce) of each receipt."""
    root: bytes
    """Of the effects tree."""
    alarms: Sequence[str]


class Flush(Value, frozen=True):
    """Write to the state store in the background and answer with Flushed."""

    flush: StateFlush


class Archive(Value, frozen=True):
    """Put these blocks into an archive, durably, then let the state store's part of them go; answer with Archived."""

    first: Height
    last: Height


class HandOver(Value, frozen=True):
    """For whoever keeps nodes and clients in touch: the engine has no part in it."""

    node: NodeId
    message: ConditionRequest | ConditionAnswer | ForwardRequest | ForwardAnswer


class Shelve(Value, frozen=True):
    """Put on the shelf, durably, before any effect that comes after; None deletes."""

    rows: Mapping[bytes, bytes | None]


class Reopen(Value, frozen=True):
    """The shelf holds a whole state: put it into the stores, and begin a new life with them."""


class Note(Value, frozen=True):
    """For logs and metrics: a past-tense name and values that are never personal."""

    name: str
    values: tuple[tuple[str, str | int], ...] = ()


class Stop(Value, frozen=True):
    """Go down loudly; `is_divergence` is P22."""

    reason: str
    is_divergence: bool
    cause: ConfigError | None = None
    """What the operator has to change first."""


EngineEffect: TypeAlias = (
    Write
    | SignMessage
    | VerifyMessage
    | VerifyBatch
    | Transmit
    | Disconnect
    | Answer
    | BlockExecuted
    | Flush
    | Archive
    | HandOver
    | Shelve
    | Reopen
    | Note
    | Stop
)


def goes_ahead(effect: EngineEffect) -> bool:
    """Whether it is performed before the Writes of its turn."""
    return isinstance(effect, Transmit) and effect.is_ahead

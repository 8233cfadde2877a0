"""The events that the engine handles, and the effects that it asks its driver to perform."""

from collections.abc import Mapping, Sequence
from typing import TypeAlias

from p2pledger.chain.batch import Batch
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.events import Verified
from p2pledger.consensus.messages import Message, Signed
from p2pledger.engine.gossip import Transmission
from p2pledger.engine.messages import (
    ClientAddress,
    ConditionAnswer,
    ConditionRequest,
    ForwardAnswer,
    ForwardRequest,
    HeaderRequest,
    SharesHeld,
)
from p2pledger.engine.ports import LedgerWrite, StateFlush
from p2pledger.execution.contract import Duty
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Value
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.errors import ConfigError, Rejected
from p2pledger.primitives.ids import BatchId, Epoch, Height, NodeId
from p2pledger.state.view import Writes


class Now(Value, frozen=True):
    """The time of an event, in milliseconds: a monotonic clock for timeouts, and the wall clock for block times."""

    monotonic_ms: int
    wall_ms: int


# Events


class LinkUp(Value, frozen=True):
    """A direct, authenticated link to a member has been established."""

    node: NodeId


class LinkDown(Value, frozen=True):
    """The direct link to a member has closed."""

    node: NodeId


class ObserverLinked(Value, frozen=True):
    """An observer has connected to this node or disconnected from it."""

    node: NodeId
    is_up: bool


class FromPeer(Value, frozen=True):
    """The bytes of one message, received over a direct link."""

    node: NodeId
    body: bytes


class MessageVerified(Value, frozen=True):
    """The reply to `VerifyMessage` for a valid message. An invalid one gets `MessageBad`."""

    node: NodeId
    verified: Verified


class MessageBad(Value, frozen=True):
    """A message or batch failed verification, or could not be verified."""

    node: NodeId
    reason: str
    batch: BatchId | None = None
    is_forged: bool = True
    """False if the sender is not to blame: our queue was full, or a newer protocol version accepts the batch."""
    faulty_origin: NodeId | None = None
    """The origin of the batch, if it signed the batch in spite of its invalid transactions."""
    epoch: Epoch | None = None
    """The epoch under whose protocol version the batch is invalid."""


class BatchVerified(Value, frozen=True):
    """The reply to `VerifyBatch` for a valid batch. An invalid one gets `MessageBad`."""

    node: NodeId
    id: BatchId
    batch: Batch
    transactions: list[Transaction]
    data: bytes


class OwnSigned(Value, frozen=True):
    """The reply to `SignMessage`: our consensus message with its signature."""

    signed: Signed
    is_sent: bool = False
    """Whether the driver has already sent the message, using `MessageSender.directly`."""


class Submitted(Value, frozen=True):
    """The transactions that clients have submitted since the engine last ran, parsed and with verified signatures."""

    ticket: int
    transactions: Sequence[Transaction]


class DutiesDue(Value, frozen=True):
    """Operations that this validator must submit, as one transaction signed with its node key."""

    operations: Sequence[Duty]
    cosigners: Sequence[Ed25519Signer] = ()
    """Other keys of this node that must also sign."""


class ProofWanted(Value, frozen=True):
    """A client wants a proof of the receipts or the state at an executed height."""

    height: Height


class WakeUpFired(Value, frozen=True):
    """The engine's wake-up timer has fired, so one of its deadlines may have passed."""


class Flushed(Value, frozen=True):
    """The reply to `Flush`: the state has been written to the state store."""

    height: Height


class LinesWritten(Value, frozen=True):
    """The reply to `WriteLines`."""


class Archived(Value, frozen=True):
    """The reply to `Archive`: the attempt to archive old blocks has finished."""

    upto: Height | None
    """The last height that was archived, or None if nothing could be archived now."""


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
    | DutiesDue
    | ProofWanted
    | WakeUpFired
    | Flushed
    | LinesWritten
    | Archived
)

# Effects, to be performed in order; all Writes of one turn are made durable together before anything else of it


class Write(Value, frozen=True):
    """Write to the ledger store durably, before performing any effect that is not a Write."""

    write: LedgerWrite


class SignMessage(Value, frozen=True):
    """Sign with the consensus key and reply with `OwnSigned`, but only after the preceding Writes are durable."""

    message: Message


class VerifyMessage(Value, frozen=True):
    """Verify the signatures of a consensus message."""

    node: NodeId
    signed: Signed


class VerifyBatch(Value, frozen=True):
    """Check every signature of a batch."""

    node: NodeId
    data: bytes
    id: BatchId | None = None
    """The hash of `data`, if it has been computed already."""


class Transmit(Value, frozen=True):
    """Send bytes to peers."""

    transmission: Transmission
    is_ahead: bool = False
    """Whether to send without waiting for the Writes returned with it. This is safe for a message that commits us to
    nothing.
    """


class Disconnect(Value, frozen=True):
    """Close the link to a peer that broke the protocol."""

    node: NodeId
    reason: str


class Answer(Value, frozen=True):
    """Reply to a submission, with None for each accepted transaction and the error for each rejected one."""

    ticket: int
    refusals: Sequence[Rejected | None]


class BlockExecuted(Value, frozen=True):
    """Deliver the receipts of a durable block to the clients that are waiting for them."""

    height: Height
    receipts: Sequence[Executed]
    keys: Sequence[tuple[int, int]]
    """(account number, nonce) of each receipt."""
    root: bytes
    """The block's effects root."""
    alarms: Sequence[str]


class Flush(Value, frozen=True):
    """Write to the state store in the background, and reply with `Flushed`."""

    flush: StateFlush
    delay_ms: int = 0
    """How long to wait first. Later writes to the state store stay behind this one."""


class WriteLines(Value, frozen=True):
    """Write fetched or packed lines to the line store in the background, and reply with `LinesWritten`."""

    rows: Writes


class Archive(Value, frozen=True):
    """Archive these blocks durably, drop their receipts from the state store, and reply with `Archived`."""

    first: Height
    last: Height


class HandOver(Value, frozen=True):
    """Pass a peer's message to the node's services, because the engine does not handle it."""

    node: NodeId
    message: (
        ConditionRequest | ConditionAnswer | ForwardRequest | ForwardAnswer | HeaderRequest | ClientAddress | SharesHeld
    )


class WriteStagingRows(Value, frozen=True):
    """Write rows to the state sync staging store durably, before any later effect. None deletes a row."""

    rows: Mapping[bytes, bytes | None]


class Reopen(Value, frozen=True):
    """The staging store holds a complete state. Install it in the stores, and restart the engine."""


class Note(Value, frozen=True):
    """Report an event to logs and metrics. Its name is in the past tense, and its values are never personal data."""

    name: str
    values: tuple[tuple[str, str | int], ...] = ()


class Stop(Value, frozen=True):
    """Stop the node with an error. `is_divergence` means that its execution disagrees with the chain (P22)."""

    reason: str
    is_divergence: bool
    cause: ConfigError | None = None
    """The problem that the operator must fix before restarting, if there is one."""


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
    | WriteLines
    | Archive
    | HandOver
    | WriteStagingRows
    | Reopen
    | Note
    | Stop
)


def skips_write_barrier(effect: EngineEffect) -> bool:
    """Tell whether an effect is performed without waiting for the Writes that the engine returned with it."""
    return isinstance(effect, Transmit) and effect.is_ahead


__getattr__ = names_of(__name__)

"""The effects that a replica returns. The engine performs them in order, so state is persisted before it is sent."""

from typing import Literal, TypeAlias

from p2pledger.chain.block import Header
from p2pledger.consensus.journal import CommittedRecord, JournalRecord
from p2pledger.consensus.messages import Certificate, Message, Signed
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import BlockHash, Epoch, Height, ValidatorId, View


class Persist(Value, frozen=True):
    """Write a journal record durably before performing any later effect."""

    record: JournalRecord


class Broadcast(Value, frozen=True):
    """Sign a message, send it to all validators, and pass it back to the replica as `Received`."""

    message: Message


class SendSigned(Value, frozen=True):
    """Send an already signed message to one validator, or to all of them if `to` is None."""

    to: ValidatorId | None
    signed: Signed


class SendCertificate(Value, frozen=True):
    """Send a commit certificate to one validator."""

    to: ValidatorId
    certificate: Certificate


class SendStatus(Value, frozen=True):
    """Tell all validators this replica's epoch, view and committed height (P16)."""

    epoch: Epoch
    view: View
    is_active: bool
    committed: Height


class SendInquiry(Value, frozen=True):
    """After a restart, ask all validators for the newest messages that this replica has signed (P20)."""


class SetTimer(Value, frozen=True):
    """Send `TimerFired(timer, generation)` after `delay_ms`. This replaces any earlier setting of the timer."""

    timer: Literal["progress", "retransmit"]
    generation: int
    delay_ms: int


class StopTimer(Value, frozen=True):
    """Cancel a timer."""

    timer: Literal["progress", "retransmit"]


class BuildProposal(Value, frozen=True):
    """Reply with `ProposalBuilt` as soon as there is something to propose on top of `parent`."""

    epoch: Epoch
    view: View
    parent: Header


class CheckProposal(Value, frozen=True):
    """Validate a block (P3) and reply with `ProposalChecked`. An invalid block gets no reply."""

    epoch: Epoch
    view: View
    header: Header
    parent: Header


class FetchHeader(Value, frozen=True):
    """Fetch the unknown header that a certificate names, and reply with `HeaderLearned`."""

    height: Height
    block_hash: BlockHash


class FetchBodies(Value, frozen=True):
    """Fetch a block's batch bodies, and reply with `BlockHeld` once all of them have arrived."""

    header: Header


class CommitBlock(Value, frozen=True):
    """Append a block durably and execute it. Blocks come in order, without gaps."""

    record: CommittedRecord


class SyncBlocks(Value, frozen=True):
    """Start block sync up to a certified block beyond the heights open for voting, and reply with `CaughtUp` (P21)."""

    certificate: Certificate


class ViewEntered(Value, frozen=True):
    """Report that the replica has entered a view, for logs and metrics."""

    view: View


class ViewLeft(Value, frozen=True):
    """Report that the replica has left a view. The engine also announces its pending batches again (P9)."""

    view: View
    target: View


class ReportEquivocation(Value, frozen=True):
    """Report two different messages that one validator signed for the same kind, view and height (P14)."""

    first: Signed
    second: Signed


class ReportRollback(Value, frozen=True):
    """Report that a peer holds a message signed by us that our vote journal lacks, so we have stopped signing (P20)."""

    forgotten: Message


class Halt(Value, frozen=True):
    """Stop the node and raise the alarm: something happened that is impossible with at most f faulty validators."""

    reason: str


Effect: TypeAlias = (
    Persist
    | Broadcast
    | SendSigned
    | SendCertificate
    | SendStatus
    | SendInquiry
    | SetTimer
    | StopTimer
    | BuildProposal
    | CheckProposal
    | FetchHeader
    | FetchBodies
    | CommitBlock
    | SyncBlocks
    | ViewEntered
    | ViewLeft
    | ReportEquivocation
    | ReportRollback
    | Halt
)

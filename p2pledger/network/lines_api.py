"""Client protocol: see who holds the lines of the logs, and bring lines back.

Nodes of release 0.3.0 do not know these requests, and end the session.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.engine.lines.gaps import Gaps
from p2pledger.engine.messages import ChunkCopies, StateKey
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, NodeId

GAP_LOGS_MAX = 512
"""The number of logs in one `LineGapsReply` or `AcceptLineLoss`."""


class GetLineStatus(Record, frozen=True, tag=170):
    """Get how many lines the node lacks, and which validators hold all. Anybody may ask. Reply: LineStatusReply."""

    id: U64


class CheckLines(Record, frozen=True, tag=171):
    """Check all logs now, at full speed. Only the node's own key may ask. Reply: LineStatusReply."""

    id: U64


class GetLineGaps(Record, frozen=True, tag=172):
    """List the node's gaps from the log `start` on. Only the node's own key may ask. Reply: LineGapsReply."""

    id: U64
    start: StateKey


class OfferLines(Record, frozen=True, tag=173):
    """Give the node lines that it lacks. Only the node's own key may ask. Reply: LinesTakenReply."""

    id: U64
    copies: ChunkCopies
    is_trusted: bool
    """Whether to take lines that no hash proves, because a later line is lost."""


class AcceptLineLoss(Record, frozen=True, tag=174):
    """Stop counting these logs' gaps as missing. Only the node's own key may ask. Reply: LineStatusReply."""

    id: U64
    logs: Annotated[tuple[StateKey, ...], Meta(max_length=GAP_LOGS_MAX)]


class NodeLines(Record, frozen=True):
    """How complete one node's logs are, by its own word."""

    node: NodeId
    member: str
    holds_all: bool | None
    """Whether it has every line that any validator has. None if it does not answer, or does not know yet."""
    missing: U64 | None
    """The number of lines that it has yet to fetch, as far as it has counted. None if it does not say."""
    lost: U64
    """The number of further lines that it lacks, and that its operator has accepted as lost."""


class LineStatusReply(Record, frozen=True, tag=176):
    """How complete the logs are, at this node and at each validator."""

    id: U64
    has_line_store: bool
    """False before protocol version 3, when the lines are part of the state."""
    own: NodeLines
    is_counted: bool
    """Whether the node knows all of its gaps."""
    is_written: bool
    """Whether all lines that it has taken in are on its disk."""
    is_exhausted: bool
    """Whether it has asked all other validators for each line that it lacks, in vain."""
    checked_ms_ago: U64 | None
    """The time since it last finished checking all logs, or None if it has not since it started."""
    validators: tuple[NodeLines, ...]
    copies_needed: U64
    """The number of complete copies that must remain when a disk is given up."""


class LineGapsReply(Record, frozen=True, tag=177):
    """The gaps of the next logs, by the logs' names. It is empty after the last one."""

    id: U64
    logs: tuple[tuple[StateKey, Gaps], ...]


class LinesTakenReply(Record, frozen=True, tag=178):
    """The number of offered lines that filled gaps."""

    id: U64
    taken: U64
    refused: U64
    """The number of chunks with a line that does not match its log."""


__getattr__ = names_of(__name__)

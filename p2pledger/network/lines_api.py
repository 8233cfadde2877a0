"""Client protocol: see who holds the lines of the logs, and bring lines back.

Nodes of release 0.3.0 do not know these requests, and end the session. `GetLineStatus` and its reply are defined in
`status_api`, so that `p2pledger status` need not load the messages between nodes.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.engine.lines.gaps import Gaps
from p2pledger.engine.messages import ChunkCopies, StateKey
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64

GAP_LOGS_MAX = 512
"""The number of logs in one `LineGapsReply` or `AcceptLineLoss`."""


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

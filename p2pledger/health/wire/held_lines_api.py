"""Client protocol: read a patient's log that has gaps. `network.lines_api` has the line store's other requests.

Nodes of release 0.3.0 do not know this request, and end the session.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.engine.messages import LineNumber
from p2pledger.network.lines_api import (
    AcceptLineLoss,
    CheckLines,
    GetLineGaps,
    LineGapsReply,
    LinesTakenReply,
    OfferLines,
)
from p2pledger.network.status_api import GetLineStatus, LineStatusReply
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16

HELD_LINES_MAX = 256
"""The number of lines that one `GetHeldLines` covers."""


class GetHeldLines(Record, frozen=True, tag=175):
    """Get what the node has of 256 entries of a patient's log. Permissions as for GetLog. Reply: HeldLinesReply."""

    id: U64
    pid: Bytes16
    first: LineNumber
    of_releases: bool
    """Whether the reports of released key shares are meant, instead of the access log."""


class HeldLinesReply(Record, frozen=True, tag=179):
    """Log entries with their numbers, and without any proof."""

    id: U64
    lines: Annotated[tuple[tuple[LineNumber, bytes], ...], Meta(max_length=HELD_LINES_MAX)]


LineQuery: TypeAlias = GetLineStatus | CheckLines | GetLineGaps | OfferLines | AcceptLineLoss | GetHeldLines
LineAnswer: TypeAlias = LineStatusReply | LineGapsReply | LinesTakenReply | HeldLinesReply

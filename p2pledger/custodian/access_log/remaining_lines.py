"""Give a gateway what is left of a patient's log. Only the organisation may ask the nodes for it."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.partial_log import remaining_lines
from p2pledger.primitives.codec import encode
from p2pledger.records.wire.custodian_wire import NodeReply
from p2pledger.records.wire.details_wire import REMAINING_BYTES, ListRemainingLines


async def remaining_page(ledger: LedgerClient, request: ListRemainingLines) -> NodeReply:
    """Return the next lines and reports of a log with gaps."""
    if (whole := await remaining_lines(ledger, request.pid)) is None:
        return NodeReply(b"")
    lines, releases = _page(whole.lines[request.lines :]), _page(whole.releases[request.releases :])
    return NodeReply(encode(replace(whole, lines=tuple(lines), releases=tuple(releases))))


def _page(lines: Sequence[bytes]) -> Iterator[bytes]:
    size = 0
    for line in lines:
        yield line
        size += len(line)
        if size >= REMAINING_BYTES:
            return

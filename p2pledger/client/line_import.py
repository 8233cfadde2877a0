"""Bring log lines into a running node from another source. The client must use the node's own key."""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.engine.lines.copies import copy_chunks
from p2pledger.engine.lines.gaps import Gaps, spans
from p2pledger.engine.lines.store import LineSource, LineStore
from p2pledger.engine.messages import ChunkCopies
from p2pledger.network.lines_api import (
    AcceptLineLoss,
    CheckLines,
    GetLineGaps,
    LineGapsReply,
    LinesTakenReply,
    OfferLines,
)
from p2pledger.network.status_api import GetLineStatus, LineStatusReply

POLL_S = 0.1


@dataclass(slots=True)
class ImportCount:
    """What an import has done so far."""

    taken: int = 0
    """The number of lines that filled gaps."""
    refused: int = 0
    """The number of chunks with a line that does not match its log."""


async def settled_status(
    ledger: LedgerClient, progress: Callable[[LineStatusReply], None] = lambda _: None
) -> LineStatusReply:
    """Return the node's status once it has counted its gaps, and has written all that it took in."""
    while True:
        status = await ledger.ask_unverified(GetLineStatus(0), LineStatusReply)
        if status.is_counted and status.is_written:
            return status
        progress(status)
        await trio.sleep(POLL_S)


async def begin_check(ledger: LedgerClient) -> None:
    """Make the node check all its logs now."""
    await ledger.ask_unverified(CheckLines(0), LineStatusReply)


async def gap_pages(ledger: LedgerClient) -> AsyncIterator[tuple[tuple[bytes, Gaps], ...]]:
    """Yield the node's gaps as (log, gaps), a page at a time."""
    start = b""
    while page := (await ledger.ask_unverified(GetLineGaps(0, start), LineGapsReply)).logs:
        yield page
        start = page[-1][0] + b"\0"


async def accept_loss(ledger: LedgerClient) -> LineStatusReply:
    """Make the node stop counting its present gaps as missing."""
    async for page in gap_pages(ledger):
        await ledger.ask_unverified(AcceptLineLoss(0, tuple(log for log, _ in page)), LineStatusReply)
    return await settled_status(ledger)


@dataclass(frozen=True, slots=True)
class LineImport:
    """Offers a node whatever one source has for its gaps."""

    ledger: LedgerClient
    count: ImportCount
    is_trusted: bool
    progress: Callable[[int], None]

    async def run(self, store: LineStore, elsewhere: LineSource) -> None:
        """Go through the node's gaps once."""
        async for page in gap_pages(self.ledger):
            wanted = ((log, *span) for log, gaps in page for gap in gaps for span in spans(gap.first, gap.last))
            while (copies := copy_chunks(store, elsewhere, wanted)[0]).chunks:
                await self._offer(replace(copies, chunks=tuple(one for one in copies.chunks if one.pack or one.lines)))
                self.progress(self.count.taken)

    async def _offer(self, copies: ChunkCopies) -> None:
        if not copies.chunks:
            return
        reply = await self.ledger.ask_unverified(OfferLines(0, copies, self.is_trusted), LinesTakenReply)
        self.count.taken += reply.taken
        self.count.refused += reply.refused

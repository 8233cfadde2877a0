"""Fill the log index with the accesses that concern this organisation: to its patients, and by its staff."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.chain.receipt import Executed
from p2pledger.client.log_gaps import PartialLog
from p2pledger.client.partial_log import available_log
from p2pledger.custodian.access_log.explanations import line_at, staff_in
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.access.log import LogLine
from p2pledger.health.registry import decode_event
from p2pledger.portal.staff.officer.log_index import LogIndex, Progress
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.records.wire.privacy_wire import LineRef

POLL_S, RETRY_S = 5.0, 30.0
_SAVE_EVERY = 500
"""The index is written after this many blocks or entries."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class LogFollower:
    """Follows the chain's blocks into the index. Its methods raise Unavailable, Rejected and StoreError."""

    employer: Employer
    index: LogIndex
    _lock: trio.Lock = field(default_factory=trio.Lock)

    async def follow(self) -> None:
        """Keep the index up to date until cancelled."""
        while True:
            try:
                await self.catch_up()
                await trio.sleep(POLL_S)
            except P2PLedgerError as error:
                log.warning("accesses_not_indexed", reason=str(error))
                await trio.sleep(RETRY_S)

    async def catch_up(self, within_s: float = math.inf) -> None:
        """Index the blocks that were executed since the last call, or as many as time allows.

        The time starts once a node has answered, so that a silent node is an error and not an index that is behind.
        """
        tip = (await self.employer.ledger().status()).executed
        if (await trio.to_thread.run_sync(self.index.progress)).height < tip:
            # A node executes a block before it has stored it. Until then, that block would look archived.
            tip = min(tip, (await self.employer.ledger().block()).header.height)
            with trio.move_on_after(within_s):
                await self._index_up_to(tip)

    async def _index_up_to(self, tip: int) -> None:
        async with self._lock:
            progress, lines = await trio.to_thread.run_sync(self.index.progress), list[LogLine]()
            while progress.height < tip:
                progress, receipts = await self._next_block(progress)
                found = [await self._line(ref) for ref in _lines_in(receipts)]
                if None in found:  # As after an archived block, searches are complete only from the next one on.
                    progress = Progress(progress.height, None, progress.until_ms)
                lines += await self._ours([*filter(None, found)]) if found else []
                if progress.height == tip or progress.height % _SAVE_EVERY == 0 or len(lines) >= _SAVE_EVERY:
                    await trio.to_thread.run_sync(self.index.add, lines, progress)
                    lines = []

    async def add_patient(self, pid: bytes) -> PartialLog:
        """Index one patient's whole log, even if its blocks are archived, and return it with any gaps."""
        proven = await available_log(self.employer.ledger(), pid)
        await trio.to_thread.run_sync(self.index.add, await self._ours([*proven.lines, *proven.newer]))
        return proven

    async def _next_block(self, before: Progress) -> tuple[Progress, Sequence[Executed]]:
        height = before.height + 1
        try:
            block = await self.employer.ledger().block(height)
        except Rejected as error:
            if error.code is not Code.E_NOT_FOUND:
                raise
            return Progress(height, None, before.until_ms), ()
        if len(block.receipts) != block.transactions:
            raise Rejected(Code.E_ROLE, "the node does not accept this organisation's key, so it shows no accesses")
        time_ms, is_pruned = block.header.time_ms, any(one.events is None for one in block.receipts)
        from_ms = None if is_pruned else time_ms if before.from_ms is None else before.from_ms
        return Progress(height, from_ms, time_ms), block.receipts

    async def _line(self, ref: LineRef) -> LogLine | None:
        """Return a line, or None if it is lost at every node. One lost line must not stop the index for good."""
        try:
            return await line_at(self.employer.ledger(), ref)
        except Unavailable:
            rest = await available_log(self.employer.ledger(), ref.pid)
            if any(gap.first <= ref.sequence <= gap.last for gap in rest.gaps):
                return None
            raise

    async def _ours(self, lines: Sequence[LogLine]) -> list[LogLine]:
        own = self.employer.wallet().organisation
        patients = [await self.employer.identity(pid) for pid in {line.pid for line in lines}]
        ours = {one.did for one in patients if one is not None and one.organisation == own}
        return [line for line in lines if line.pid in ours or staff_in(line) == (own, line.actor)]


def _lines_in(receipts: Sequence[Executed]) -> list[LineRef]:
    events = (decode_event(data) for one in receipts for data in one.known)
    return [LineRef(one.pid, one.sequence) for one in events if isinstance(one, AccessDecided)]

"""Keep the line store complete and small: check it, fetch missing lines, serve lines to peers, and pack old ones.

The work proceeds in small steps beside consensus, which never waits for it.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from msgspec.structs import replace

from p2pledger.chain.validators import ValidatorSet
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.lines.check import LineChecker
from p2pledger.engine.lines.copies import GapFiller
from p2pledger.engine.lines.fetch import LineFetcher
from p2pledger.engine.lines.gaps import GapCount, Gaps, gaps_of, recorded_gaps
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.lines.serve import LineServer
from p2pledger.engine.lines.store import VERIFIED, verified_row
from p2pledger.engine.lines.table import LineTable
from p2pledger.engine.messages import (
    ChunkCopies,
    ChunksReply,
    ChunksRequest,
    HeaderRequest,
    LineMessage,
    LinesHeld,
    LinesReply,
    LinesRequest,
)
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.timers import Timers
from p2pledger.execution.logs import LogFormat
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import NodeId

STEP_MS = 100
"""The interval between steps of packing, and of fetching while no reply arrives."""
PACK_EVERY_MS = 3_600_000
"""The block time between two passes over the loose lines."""
DEADLINE = "lines"


class LineKeeper:
    """The engine's part that looks after the line store. It does nothing if the application keeps no logs there."""

    def __init__(
        self,
        executor: Executor,
        router: Router,
        timers: Timers,
        limit: RateLimit,
        validators: Callable[[], ValidatorSet],
        is_at_tip: Callable[[], bool],
    ) -> None:
        self.peers: dict[NodeId, tuple[int, LinesHeld]] = {}
        """What each linked peer has last said about its lines, and the monotonic time at which that arrived."""
        self._executor = executor
        self._router = router
        self._timers = timers
        self._is_at_tip = is_at_tip
        self._table = LineTable(executor)
        self._is_marked = executor.line_rows.get(VERIFIED) is not None
        self.checker = LineChecker(executor, self._table, is_counted=self._is_marked)
        self.fetcher = LineFetcher(executor, self._table, router, validators)
        self._server = LineServer(executor, router, limit)
        self._step_ms = self._pack_ms = 0
        self._packed_ms = -STEP_MS
        self._pack_from: bytes | None = None
        """The key at which the current pass of packing continues, or None between passes."""
        self._has_warned = False
        executor.on_line_missing = self._suspect

    @property
    def count(self) -> GapCount:
        """The size of the known gaps. There may be more until `checker.is_counted`."""
        return self._table.reported

    @property
    def is_incomplete(self) -> bool:
        """Whether lines are left to fetch, or may be."""
        return self._executor.logs is not None and (bool(self.count.missing) or not self.checker.is_counted)

    @property
    def is_written(self) -> bool:
        """Whether all lines and gaps that this node has taken in are durable."""
        return self._table.is_written

    @property
    def held(self) -> LinesHeld:
        """What this node says about its lines. One that is still fetching blocks does not know all logs yet."""
        is_counted = (self.checker.is_counted or self._executor.logs is None) and self._is_at_tip()
        return LinesHeld(self.count.missing, self.count.lost, is_counted)

    def _suspect(self, log: bytes) -> None:
        logs = self._executor.logs
        assert logs is not None, "only the line store can lack a line"
        if not gaps_of(self._table.store(logs), log):
            self.checker.suspect(logs, log)
        else:
            self.fetcher.prefer(log)

    def due(self) -> Iterator[EngineEffect]:
        """Take the next steps, if it is time."""
        logs, now_ms = self._executor.logs, self._timers.monotonic_ms
        if logs is None or now_ms < self._step_ms:
            return
        yield from self._server.step(logs, now_ms)
        for log in self.checker.step(logs, now_ms):
            self.fetcher.prefer(log)
        if self.checker.has_found:
            self.checker.has_found = False
            self.fetcher.hurry()
        yield from self.fetcher.step(logs, now_ms)
        yield from self._report()
        self._pack(logs, now_ms)
        yield from self._table.write()
        self._schedule(now_ms)

    def _schedule(self, now_ms: int) -> None:
        due = [now_ms + STEP_MS] if self.fetcher.is_busy or self._pack_from is not None else []
        due += [self._server.next_ms] if self._server.is_busy else []
        due += [self.checker.step_ms] if self.checker.is_busy and not self._table.is_full else []
        self._step_ms = max(now_ms + 1, min([now_ms + STEP_MS, *due]))
        if due:
            self._timers.at(DEADLINE, self._step_ms)

    def on_written(self) -> None:
        """Continue after a write has ended."""
        self._executor.lines_written()
        self._step_ms = 0

    def _report(self) -> Iterator[Note]:
        """Log that lines are missing or complete again, and tell the next start whether its check is urgent."""
        is_incomplete = bool(self._table.count.missing) or not self.checker.is_counted
        if is_incomplete == self._is_marked:
            self._is_marked = not is_incomplete
            self._table.put({VERIFIED: None} if is_incomplete else verified_row())
        if self.count.missing and not self._has_warned:
            self._has_warned = True
            yield Note("lines_missing", (("logs", self.count.logs), ("lines", self.count.missing)))
        elif self._has_warned and not self.is_incomplete:
            self._has_warned = False
            yield Note("lines_fetched")

    def _pack(self, logs: LogFormat, now_ms: int) -> None:
        block_ms = self._executor.last.time_ms
        if now_ms < self._packed_ms + STEP_MS or not self._table.is_written:
            return
        if self._pack_from is None:
            if block_ms < self._pack_ms or self._executor.is_migrating:
                return
            self._pack_ms = block_ms + PACK_EVERY_MS
        rows, self._pack_from = pack_step(logs, self._executor.line_rows, self._pack_from or b"", block_ms)
        self._packed_ms = now_ms
        self._table.put(rows)

    # Peers

    def hear(self, node: NodeId, message: LineMessage | HeaderRequest) -> Iterator[EngineEffect]:
        """Handle a message about lines. Like state sync, this serves only direct peers."""
        logs, now_ms = self._executor.logs, self._timers.monotonic_ms
        if logs is None or (node not in self._router.links and node not in self._router.served):
            return
        match message:
            case HeaderRequest():
                yield from transmit(self._router.send(node, self.held))
            case LinesHeld():
                self.peers[node] = now_ms, message
                self.fetcher.on_held(node)
            case ChunksRequest() | LinesRequest():
                self._server.hear(node, message)
                self._step_ms = min(self._step_ms, self._server.next_ms)
                self._timers.at(DEADLINE, self._step_ms)
            case ChunksReply() | LinesReply():
                yield from self.fetcher.take(logs, node, message, now_ms)
                self._step_ms = 0

    def on_link(self, node: NodeId) -> None:
        """Forget what a peer has said, because its link has ended or begun anew."""
        self.peers.pop(node, None)
        self.fetcher.forget(node)

    # The operator

    def gaps(self, start: bytes, most: int) -> list[tuple[bytes, Gaps]]:
        """Return the gaps of the first logs from `start` on, as far as they are written."""
        return list(islice(recorded_gaps(self._executor.line_rows, start), most))

    def take_in(self, copies: ChunkCopies, *, is_trusted: bool) -> tuple[int, int]:
        """Store the lines that fill gaps. Return their number, and that of the chunks with a wrong line.

        Lines that no known hash proves are taken only if the operator trusts their source. Raises Unavailable.
        """
        logs = self._require_room()
        store = self._table.store(logs)
        filler = GapFiller(logs, store, copies, self._executor.last.time_ms)
        self._step_ms = refused = 0
        for chunk in copies.chunks:
            try:
                gaps = filler.fill(gaps_of(store, chunk.log), chunk, lambda *_: is_trusted)
            except InvalidInput:
                refused += 1
            else:
                self._table.set_gaps(store, chunk.log, gaps)
        return filler.taken, refused

    def accept_loss(self, lost: Iterable[bytes]) -> None:
        """Stop counting the gaps of these logs as missing. Raises Unavailable."""
        store = self._table.store(self._require_room())
        for log in lost:
            self._table.set_gaps(store, log, tuple(replace(gap, is_lost=True) for gap in gaps_of(store, log)))
        self._step_ms = 0

    def _require_room(self) -> LogFormat:
        logs = self._executor.logs
        assert logs is not None, "the caller has checked that there is a line store"
        if self._table.is_full:
            raise Unavailable("this node is still writing earlier lines; try again soon")
        return logs


__getattr__ = names_of(__name__)

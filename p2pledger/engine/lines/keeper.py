"""Keep the line store complete and small: fetch missing lines, serve them to peers, and pack old ones.

Lines are fetched from a log's head backwards, so each reply is verified as it arrives and no peer is trusted. The work
proceeds in small steps beside consensus, which never waits for it. One write to the store is in progress at a time.
"""

from collections.abc import Iterator

from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note, WriteLines
from p2pledger.engine.executor import Executor
from p2pledger.engine.lines.gaps import GapFinder
from p2pledger.engine.lines.packing import pack_step
from p2pledger.engine.lines.store import VERIFIED, LineStore, Rows, chunk_start, read_chunk, verified_row, verify_chunk
from p2pledger.engine.rate_limit import BURST, RateLimit
from p2pledger.engine.timers import Timers
from p2pledger.execution.logs import LogFormat
from p2pledger.gossip import Router
from p2pledger.messages import LinesReply, LinesRequest, LogChunk
from p2pledger.primitives import limits
from p2pledger.primitives.ids import NodeId

STEP_MS = 100
"""The interval between steps while there is work."""
PACK_EVERY_MS = 3_600_000
"""The block time between two passes over the loose lines."""
REPLY_MS = 2_000
"""How long to wait for a reply before asking the next peer. A later reply is still used."""
REST_MS = 10_000
"""How long a peer is left alone after it has sent nothing useful."""
REPLY_LINES = 256
REPLY_BYTES = 256 * 1024
"""A reply ends with the chunk that reaches this size, or `REPLY_LINES` lines."""
DEADLINE = "lines"


class LineKeeper:
    """The engine's part that looks after the line store. It does nothing if the application keeps no logs there."""

    def __init__(self, executor: Executor, router: Router, timers: Timers, limit: RateLimit) -> None:
        self._executor = executor
        self._router = router
        self._timers = timers
        self._limit = limit
        self._finder = GapFinder()
        self._step_ms = self._pack_ms = 0
        self._pack_from: bytes | None = None
        """The key at which the current pass of packing continues, or None between passes."""
        self._asked: tuple[NodeId, int] | None = None
        """The peer whose reply we are waiting for, and until when."""
        self._ready_ms: dict[NodeId, int] = {}
        """When each peer may be asked again. The one that has been ready for longest is next."""
        self._served_ms: dict[NodeId | None, int] = {}
        """The time until which each peer's allowance is used up. All observers share the one under None."""
        self.is_incomplete = False
        """Whether lines were found missing, and the search for more has not yet ended with all of them fetched."""
        executor.on_line_missing = self._suspect
        if not self._is_verified:
            self._finder.search_all()

    @property
    def incomplete_logs(self) -> int:
        """The number of logs that are known to lack lines. There may be more until all logs have been verified."""
        return max(len(self._finder.gaps), int(self.is_incomplete))

    @property
    def _is_verified(self) -> bool:
        return self._executor.line_rows.get(VERIFIED) is not None

    def _suspect(self, log: bytes) -> None:
        logs = self._executor.logs
        assert logs is not None, "only the line store can lack a line"
        self._finder.suspect(logs.end(log, self._executor.state))

    def due(self) -> Iterator[EngineEffect]:
        """Take the next step, if it is time."""
        executor, now_ms = self._executor, self._timers.monotonic_ms
        if now_ms < self._step_ms or executor.is_writing_lines or (logs := executor.logs) is None:
            return
        self._step_ms = now_ms + STEP_MS
        if self._finder.has_work:
            self._finder.step(logs, executor.state, executor.line_source())
        yield from self._report()
        yield from self._ask()
        if self._asked is None:  # Otherwise the store stays free for the reply.
            yield from self._write(self._verification_mark() or self._pack(logs))
        if not self._finder.is_done or self._pack_from is not None:
            self._timers.at(DEADLINE, self._step_ms)

    def _report(self) -> Iterator[Note]:
        if self._finder.gaps and not self.is_incomplete:
            self.is_incomplete = True
            if self._is_verified:  # The disk has damaged a row, and may have damaged others.
                self._finder.search_all()
            yield Note("lines_missing", (("logs", len(self._finder.gaps)),))
        elif self.is_incomplete and self._finder.is_done:
            self.is_incomplete = False
            yield Note("lines_fetched")

    def _verification_mark(self) -> Rows:
        """Return the change, if any, that tells the next start whether it must verify all logs."""
        if self._is_verified:
            return {VERIFIED: None} if self.is_incomplete else {}
        return verified_row() if self._finder.is_done else {}

    def _pack(self, logs: LogFormat) -> Rows:
        block_ms = self._executor.last.time_ms
        if self._pack_from is None:
            if block_ms < self._pack_ms or self._executor.is_migrating:
                return {}
            self._pack_ms = block_ms + PACK_EVERY_MS
        rows, self._pack_from = pack_step(logs, self._executor.line_rows, self._pack_from or b"", block_ms)
        return rows

    def _write(self, rows: Rows) -> Iterator[WriteLines]:
        if rows:
            self._executor.begin_line_write()
            yield WriteLines(rows)

    # Fetching

    def _ask(self) -> Iterator[EngineEffect]:
        now_ms = self._timers.monotonic_ms
        if self._asked is not None and now_ms < self._asked[1]:
            return
        self._asked = None
        if not self._finder.gaps or not self._router.links:
            return
        ready_ms, peer = min((self._ready_ms.get(node, now_ms - REST_MS), node) for node in self._router.links)
        if ready_ms <= now_ms:
            self._asked, self._ready_ms[peer] = (peer, now_ms + REPLY_MS), now_ms + REST_MS
            wanted = tuple((end.log, end.count) for end in self._finder.take_turn(limits.LOG_CHUNKS_MAX))
            yield from transmit(self._router.send(peer, LinesRequest(wanted)))

    def hear(self, node: NodeId, message: LinesRequest | LinesReply) -> Iterator[EngineEffect]:
        """Handle a rate-limited request (P23) or a reply. Like state sync, this serves only direct peers."""
        logs = self._executor.logs
        if logs is None or (node not in self._router.links and node not in self._router.served):
            return
        if isinstance(message, LinesReply):
            yield from self._take(logs, node, message)
        elif self._may_serve(node):
            yield from self._limit.paid(node, self._answer(logs, node, message))

    def _take(self, logs: LogFormat, node: NodeId, reply: LinesReply) -> Iterator[EngineEffect]:
        if self._asked is not None and self._asked[0] == node:
            self._asked = None
        if self._executor.is_writing_lines:  # The gaps stay open, so these lines are requested again.
            return
        store, work = LineStore(logs, self._executor.line_rows), 0
        for chunk in reply.chunks:
            end = self._finder.gaps.get(chunk.log)
            if end is None or end.count != chunk.last or work >= REPLY_LINES:
                continue
            before = verify_chunk(logs, end, chunk.lines)
            if before is None:
                yield Note("lines_refused", (("node", node.hex()), ("reason", "the lines do not match the log's head")))
                break
            # Repairing a shared value can bring a pack back, and that pack may have grown since.
            if tuple(store.packed(end.log, before.count + 1)[: len(chunk.lines)]) != chunk.lines:
                store.put_chunk(end.log, before.count + 1, chunk.lines)
            self._finder.filled(before)
            work += len(chunk.lines)
        else:
            if work:
                self._ready_ms[node] = self._timers.monotonic_ms
        yield from self._write(store.changes)

    # Serving

    def _may_serve(self, node: NodeId) -> bool:
        """Allow one request for each step of an honest peer. Unpacking is costly even if the reply is small."""
        who, now_ms = node if node in self._router.links else None, self._timers.monotonic_ms
        served_ms = max(now_ms, self._served_ms.get(who, now_ms)) + STEP_MS
        if served_ms > now_ms + BURST * STEP_MS:
            return False
        self._served_ms[who] = served_ms
        return True

    def _answer(self, logs: LogFormat, node: NodeId, request: LinesRequest) -> Iterator[EngineEffect]:
        source, chunks = self._executor.line_source(), []
        work = size = 0
        for log, last in request.chunks:
            is_log = len(log) == logs.name_bytes and log.startswith(logs.prefixes)
            count = logs.end(log, self._executor.state).count if is_log else 0
            if not 1 <= last <= count:
                continue
            lines = read_chunk(source, log, last)
            if lines is None:
                self._suspect(log)
            else:
                chunks.append(LogChunk(log, last, tuple(lines)))
                size += sum(map(len, lines))
            work += min(limits.LOG_CHUNK_LINES, count - chunk_start(last) + 1)  # A pack is always unpacked whole.
            if work >= REPLY_LINES or size >= REPLY_BYTES:
                break
        yield from transmit(self._router.send(node, LinesReply(tuple(chunks))))

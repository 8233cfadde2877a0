"""Answer peers' requests for lines, in turn, and no faster than the thread that votes can afford (P23)."""

from collections import deque
from collections.abc import Iterator

from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.lines.copies import COPY_BYTES, copy_chunks
from p2pledger.engine.lines.fetch import PAUSE_MS, PLAIN_LINES
from p2pledger.engine.lines.store import LineStore, chunk_start, read_chunk
from p2pledger.engine.messages import ChunksReply, ChunksRequest, LinesReply, LinesRequest, LogChunk
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.execution.logs import LogFormat
from p2pledger.primitives import limits
from p2pledger.primitives.ids import NodeId

LINES_PER_MS = 40
"""The number of lines that all peers together get in a millisecond, while the chain is idle."""
BLOCK_BYTES_PER_MS = 1_024
"""This many bytes of new transactions delay the next reply by a millisecond, so that consensus comes first."""
PAUSE_MS_MAX = 2 * PAUSE_MS
WAITING_MAX = 2
"""The number of requests that a peer may have waiting. Further ones are dropped."""

_Request = ChunksRequest | LinesRequest


class LineServer:
    """Queues the requests for lines. Validators take turns, and all observers together get one turn among them."""

    def __init__(self, executor: Executor, router: Router, limit: RateLimit) -> None:
        self.next_ms = 0
        """When the next request may be answered."""
        self._executor = executor
        self._router = router
        self._limit = limit
        self._grown = 0
        self._waiting: dict[NodeId | None, deque[tuple[NodeId, _Request]]] = {}

    @property
    def is_busy(self) -> bool:
        return bool(self._waiting)

    def hear(self, node: NodeId, request: _Request) -> None:
        """Queue a request."""
        queue = self._waiting.setdefault(node if node in self._router.links else None, deque())
        if sum(sender == node for sender, _ in queue) < WAITING_MAX:
            queue.append((node, request))

    def step(self, logs: LogFormat, now_ms: int) -> Iterator[EngineEffect]:
        """Answer the next request, if it is time."""
        if not self._waiting or now_ms < self.next_ms:
            return
        turn = next(iter(self._waiting))
        queue = self._waiting.pop(turn)
        node, request = queue.popleft()
        if queue:
            self._waiting[turn] = queue
        reply: ChunksReply | LinesReply
        if isinstance(request, LinesRequest):
            reply, work = self._plain_reply(logs, request)
        else:
            reply, work = self._reply(logs, request)
        load_ms, self._grown = (self._limit.grown - self._grown) // BLOCK_BYTES_PER_MS, self._limit.grown
        self.next_ms = now_ms + min(PAUSE_MS_MAX, 1 + work // LINES_PER_MS + load_ms)
        yield from transmit(self._router.send(node, reply))

    def _reply(self, logs: LogFormat, request: ChunksRequest) -> tuple[ChunksReply, int]:
        wanted = (span for span in request.spans if _is_log(logs, span[0]))
        copies, work = copy_chunks(LineStore(logs, self._executor.line_rows), self._executor.unstored_lines(), wanted)
        return ChunksReply(request.serial, copies), work

    def _plain_reply(self, logs: LogFormat, request: LinesRequest) -> tuple[LinesReply, int]:
        """Answer a node of release 0.3.0, or one that does not know yet that we are newer."""
        source, chunks = self._executor.line_source(), []
        work = size = 0
        for log, last in request.chunks:
            count = logs.end(log, self._executor.state).count if _is_log(logs, log) else 0
            if not 1 <= last <= count:
                continue
            if (lines := read_chunk(source, log, last)) is not None:
                chunks.append(LogChunk(log, last, tuple(lines)))
                size += sum(map(len, lines))
            work += min(limits.LOG_CHUNK_LINES, count - chunk_start(last) + 1)  # A pack is always unpacked whole.
            if work >= PLAIN_LINES or size >= COPY_BYTES:
                break
        return LinesReply(tuple(chunks)), work


def _is_log(logs: LogFormat, name: bytes) -> bool:
    return len(name) == logs.name_bytes and name.startswith(logs.prefixes)

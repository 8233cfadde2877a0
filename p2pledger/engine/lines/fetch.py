"""Fetch the lines of the recorded gaps from all peers at once.

A round goes through all gaps, a window of logs at a time, and asks each peer once for what is still missing. Lines come
newest first, so that each is verified by the hash in the next one, and no peer is trusted. If a line is lost
everywhere, no hash proves the lines before it. Those are taken once f + 1 validators have sent the same line.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from p2pledger.chain.validators import ValidatorSet
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.lines.copies import GapFiller
from p2pledger.engine.lines.gaps import Gaps, gaps_of, recorded_gaps, spans
from p2pledger.engine.lines.store import LineStore, chunk_start
from p2pledger.engine.lines.table import LineTable
from p2pledger.engine.messages import (
    LINES_HELD,
    ChunkCopies,
    ChunkCopy,
    ChunksReply,
    ChunksRequest,
    HeaderRequest,
    LineSpan,
    LinesReply,
    LinesRequest,
)
from p2pledger.execution.logs import LogFormat
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height, NodeId

WINDOW_LOGS = 1_024
"""The number of logs that are fetched at a time. Logs that readers ask for may add as many again."""
REPLY_MS = 2_000
"""How long to wait for a reply before asking other peers. A later reply is still used."""
SLOW_MS = 300
"""After this long without a reply, other peers may be asked for the same logs."""
REST_MS = 10_000
"""How long a peer is left alone after a wrong or late reply, and the shortest rest after a round without progress."""
REST_MS_PER_LOG = 5
"""With very many gaps that nobody can fill, rounds are this much further apart."""
PAUSE_MS = 100
"""How long a peer is left alone after a reply without new lines. Release 0.3.0 also answers no more often than this."""
PLAIN_LINES = 256
"""The number of lines that release 0.3.0 sends in one reply."""


@dataclass(slots=True)
class _OpenLog:
    """A log in the window."""

    unasked: dict[NodeId, int] = field(default_factory=dict)
    """For each peer that was asked in this round, the newest line that it has not been asked for."""
    votes: dict[NodeId, set[tuple[int, bytes]]] = field(default_factory=dict)
    """The numbers and hashes of the first lines from each validator that no known hash proves."""


@dataclass(slots=True)
class _Peer:
    takes_packs: bool = False
    """Whether the peer knows `ChunksRequest`. Release 0.3.0 would drop the link."""
    requests: deque[tuple[int, list[LineSpan]]] = field(default_factory=deque)
    """The serials and spans of the requests that await a reply."""
    reply_ms: int | None = None
    """When the next reply is late. None if no request is open, or if it is late already."""
    ready_ms: int = 0
    """When the peer may be asked again."""
    rests_ms: int = 0
    """Until when rounds go on without this peer."""


class LineFetcher:
    """Asks peers for missing lines, and stores those that it can verify."""

    def __init__(
        self, executor: Executor, table: LineTable, router: Router, validators: Callable[[], ValidatorSet]
    ) -> None:
        self.is_exhausted = False
        """Whether all other validators were asked for every gap in the last round, and none had anything."""
        self._executor = executor
        self._table = table
        self._router = router
        self._validators = validators
        self._peers: dict[NodeId, _Peer] = {}
        """The linked peers. The one that was asked least recently comes first."""
        self._window: OrderedDict[bytes, _OpenLog] = OrderedDict()
        self._next: bytes | None = None
        """The log at which the round continues, or None if it has reached the last one."""
        self._is_in_round = False
        self._begin_ms = self._serial = self._rows = 0
        self._is_futile = True
        """Whether this round has brought neither lines nor new gaps so far."""
        self._unheard: set[NodeId] = set()
        """The validators that this round has not asked for some gap."""

    @property
    def is_busy(self) -> bool:
        return self._is_in_round or bool(self._window)

    def hurry(self) -> None:
        """Begin the next round without a rest, because there are new gaps or new peers."""
        self._begin_ms, self._is_futile, self.is_exhausted = 0, False, False

    def prefer(self, log: bytes) -> None:
        """Fetch this log before the others, because a reader is waiting for it."""
        if log in self._window or len(self._window) < 2 * WINDOW_LOGS:
            self._window.setdefault(log, _OpenLog())
            self._window.move_to_end(log, last=False)

    def forget(self, node: NodeId) -> None:
        """Forget a peer whose link has ended or begun anew. It may run another release now."""
        peer = self._peers.pop(node, None)
        if peer is not None:
            self._ask_again(node, [span for _, wanted in peer.requests for span in wanted])
        self.hurry()

    def on_held(self, node: NodeId) -> None:
        """Note that a peer has sent `LinesHeld`, and so knows `ChunksRequest` too."""
        if node in self._peers and not self._peers[node].takes_packs:
            self._peers[node].takes_packs = True
            self.hurry()  # A `LinesRequest` has brought nothing of the chunks in which the peer has a gap too.

    # Rounds

    def step(self, logs: LogFormat, now_ms: int) -> Iterator[EngineEffect]:
        """Send the requests that are due."""
        count = self._table.count
        if not self._is_in_round and now_ms >= self._begin_ms and (count.missing or count.lost):
            if not self._table.is_written:  # The round reads the durable rows.
                return
            self._is_in_round, self._next, self._rows, self._is_futile, self._unheard = True, b"", 0, True, set()
        if not self.is_busy:
            return
        for node in sorted(self._router.links - self._peers.keys()):
            self._peers[node] = _Peer()
            yield from transmit(self._router.send(node, HeaderRequest(Height(0), LINES_HELD)))
        for node, peer in self._peers.items():
            if peer.reply_ms is not None and now_ms >= peer.reply_ms:
                self._rest(node, now_ms)
        if not self._table.is_full:
            self._refill()
            yield from self._ask_all(self._table.store(logs), now_ms)
        if self._is_in_round and self._next is None and not self._window and self._table.is_written:
            self._end_round(now_ms)

    def _refill(self) -> None:
        if self._next is None or len(self._window) > WINDOW_LOGS // 2:
            return
        rows = recorded_gaps(self._executor.line_rows, self._next)
        for log, _ in islice(rows, WINDOW_LOGS // 2):
            self._rows += 1
            self._window.setdefault(log, _OpenLog())
        self._next = next((log for log, _ in rows), None)

    def _end_round(self, now_ms: int) -> None:
        if self._rows <= WINDOW_LOGS:
            self._table.recount()
        self._is_in_round, self.is_exhausted = False, self._is_futile and not self._unheard
        self._begin_ms = now_ms + max(REST_MS, REST_MS_PER_LOG * self._rows) if self._is_futile else 0

    # Requests

    def _ask_all(self, store: LineStore, now_ms: int) -> Iterator[EngineEffect]:
        awake = [node for node, peer in self._peers.items() if peer.rests_ms <= now_ms]
        if not awake:
            self._close(list(islice(self._window, WINDOW_LOGS)), awake)
        for node in awake:
            peer = self._peers[node]
            if peer.ready_ms > now_ms or (peer.reply_ms is not None and len(peer.requests) > peer.takes_packs):
                continue
            if wanted := self._choose(store, node, awake, now_ms):
                yield from self._ask(node, wanted, now_ms)

    def _choose(self, store: LineStore, node: NodeId, awake: list[NodeId], now_ms: int) -> list[LineSpan]:
        """Return the next spans to ask a peer for, and close the logs for which no peer is left to ask."""
        asked, taken = set[bytes](), set[bytes]()
        for other, peer in self._peers.items():
            if peer.reply_ms is not None:
                logs = {log for _, wanted in peer.requests for log, _, _ in wanted}
                asked |= logs
                taken |= logs if other != node and now_ms < peer.reply_ms - REPLY_MS + SLOW_MS else set()
        room = limits.LOG_COPY_LINES if self._peers[node].takes_packs else PLAIN_LINES
        wanted: list[LineSpan] = []
        done = []
        for log, entry in self._window.items():
            if log in taken or (log in asked and entry.unasked.get(node) == 0):
                continue
            gaps = gaps_of(store, log)
            if log not in asked and not any(_has_unasked(gaps, entry.unasked.get(other)) for other in awake):
                done.append(log)
                continue
            for first, last in _unasked(gaps, entry.unasked.get(node)):
                wanted.append((log, first, last))
                entry.unasked[node], room = first - 1, room - (last - chunk_start(last) + 1)
                if room <= 0 or len(wanted) == limits.LOG_CHUNKS_MAX:
                    self._close(done, awake)
                    return wanted
        self._close(done, awake)
        return wanted

    def _close(self, done: list[bytes], awake: list[NodeId]) -> None:
        if done:
            self._unheard |= {one.node for one in self._validators().members} - {self._router.me, *awake}
        for log in done:
            del self._window[log]

    def _ask(self, node: NodeId, wanted: list[LineSpan], now_ms: int) -> Iterator[EngineEffect]:
        peer = self._peers[node] = self._peers.pop(node)
        if peer.reply_ms is None:
            peer.requests.clear()  # Their replies are too late now.
            peer.reply_ms = now_ms + REPLY_MS
        self._serial += 1
        peer.requests.append((self._serial if peer.takes_packs else 0, wanted))
        if peer.takes_packs:
            yield from transmit(self._router.send(node, ChunksRequest(self._serial, tuple(wanted))))
        else:
            peer.ready_ms = now_ms + PAUSE_MS
            yield from transmit(self._router.send(node, LinesRequest(tuple((log, last) for log, _, last in wanted))))

    def _ask_again(self, node: NodeId, unanswered: list[LineSpan]) -> None:
        for log, _, last in unanswered:
            if (entry := self._window.get(log)) is not None and node in entry.unasked:
                entry.unasked[node] = max(entry.unasked[node], last)

    def _rest(self, node: NodeId, now_ms: int) -> None:
        peer = self._peers[node]
        peer.reply_ms, peer.rests_ms = None, now_ms + REST_MS
        self._ask_again(node, [span for _, wanted in peer.requests for span in wanted])

    # Replies

    def take(self, logs: LogFormat, node: NodeId, reply: ChunksReply | LinesReply, now_ms: int) -> Iterator[Note]:
        """Store the lines in the reply to a peer's oldest open request. Any other reply is ignored."""
        peer, serial = self._peers.get(node), reply.serial if isinstance(reply, ChunksReply) else 0
        if peer is None or not peer.requests or peer.requests[0][0] != serial:
            return
        _, wanted = peer.requests.popleft()
        if peer.reply_ms is not None:
            peer.reply_ms = now_ms + REPLY_MS if peer.requests else None
        copies = reply.copies if isinstance(reply, ChunksReply) else _as_copies(reply, wanted)
        self._ask_again(node, wanted[len(copies.chunks) :])
        store = self._table.store(logs)
        filler = GapFiller(logs, store, copies, self._executor.last.time_ms)
        try:
            answered = [(one.log, one.last) for one in copies.chunks]
            if not answered or answered != [(log, last) for log, _, last in wanted[: len(answered)]]:
                raise InvalidInput("the reply is not for the requested lines")
            for chunk in copies.chunks:
                self._fill(store, filler, node, chunk)
        except InvalidInput as error:
            self._rest(node, now_ms)
            yield Note("lines_refused", (("node", node.hex()), ("reason", str(error))))
        if filler.taken:
            self.hurry()
        else:
            peer.ready_ms = now_ms + PAUSE_MS

    def _fill(self, store: LineStore, filler: GapFiller, node: NodeId, chunk: ChunkCopy) -> None:
        vouched = partial(self._vouched, node, self._window.get(chunk.log) or _OpenLog())
        gaps = filler.fill(gaps_of(store, chunk.log), chunk, vouched)
        self._table.set_gaps(store, chunk.log, gaps)
        if not gaps:
            self._window.pop(chunk.log, None)

    def _vouched(self, node: NodeId, entry: _OpenLog, number: int, hashed: bytes) -> bool:
        """Count a peer's vote for a line, and return whether f + 1 validators have sent it, so that one is honest."""
        validators = self._validators()
        if all(one.node != node for one in validators.members):
            return False
        own = entry.votes.setdefault(node, set())
        if len(own) < limits.LOG_CHUNK_LINES:
            own.add((number, hashed))
        return sum((number, hashed) in votes for other, votes in entry.votes.items() if other != node) >= validators.f


def _has_unasked(gaps: Gaps, newest: int | None) -> bool:
    return bool(gaps) and (newest is None or gaps[-1].first <= newest)


def _unasked(gaps: Gaps, newest: int | None) -> Iterator[tuple[int, int]]:
    for gap in gaps:
        yield from spans(gap.first, gap.last if newest is None else min(gap.last, newest))


def _as_copies(reply: LinesReply, wanted: list[LineSpan]) -> ChunkCopies:
    """Translate a reply of release 0.3.0, which leaves out the chunks that it lacks, and may end after four."""
    sent = {(chunk.log, chunk.last): chunk.lines for chunk in reply.chunks}
    answered = max([PLAIN_LINES // 64, *(at for at, (log, _, last) in enumerate(wanted, 1) if (log, last) in sent)])
    chunks = (
        ChunkCopy(log, last, b"", tuple(enumerate(sent.get((log, last), ()), chunk_start(last))))
        for log, _, last in wanted[:answered]
    )
    return ChunkCopies(tuple(chunks), ())

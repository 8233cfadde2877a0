"""Serve the state at a checkpoint to nodes that need it, alongside this node's normal work (P21, P23).

One snapshot serves all peers. While it is open the store cannot reuse changed pages, so the snapshot is closed after a
while. A peer that asks about a closed checkpoint is told about the current one. Each reply takes a few milliseconds,
and `RateLimit` controls how often a node gets one.
"""

from collections.abc import Container, Iterable

from p2pledger.engine.executor import Executor
from p2pledger.engine.messages import (
    GroupsReply,
    GroupsRequest,
    PairsReply,
    PairsRequest,
    PastReply,
    PastRequest,
    RowsReply,
    RowsRequest,
    StateShown,
)
from p2pledger.engine.ports import LedgerStore, StateSnapshot
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.statesync.pruned_blocks import past_reply
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.state.tree import (
    PARTS,
    ROW,
    group_pairs,
    key_hash,
    part_hashes,
    part_of,
    part_pairs,
    shape_of,
    stored_group_hashes,
)
from p2pledger.state.tree_shape import TreeShape

VIEW_MS = 600_000
"""The snapshot served for state sync is closed after this time, even if it is in use."""
GROWTH_MAX = 16 * 1024 * 1024
"""The served snapshot is closed after this many bytes of new blocks, which change a few hundred thousand rows."""
IDLE_MS = 30_000
"""The served snapshot is closed after this long without a download. Merely asking what we serve does not count."""
BYTES_MAX = 256 * 1024
"""The target size of one state sync reply. The last item in a reply may take it over this size."""
PAIRS_BYTES_MAX = limits.FRAME_BYTES_MAX - 1024
"""The most pairs that fit into one message. A part outgrows this at about 33 million keys."""
ROWS_SEEN = 1_000
"""The number of rows scanned for one reply, which takes three milliseconds."""
PARTS_EACH = 16
"""The number of state parts whose (key hash, value hash) pairs are sent in one reply."""
SCANS_MAX = 4
"""The number of nodes that can download rows at once. A scan is costly to start, and copies the newest rows."""
SCAN_IDLE_MS = 5_000
"""After this long without a request, one peer's scan of the state can be evicted to make room for another peer's."""
DEADLINE = "view"


class _Scan:
    """One node's scan through the rows, which continues from one reply to the next."""

    def __init__(self, view: StateSnapshot, after: bytes) -> None:
        self.after = after
        self.used_ms = 0
        self._rows = view.scan(b"", after + b"\0" if after else b"")

    def answer(self, request: RowsRequest) -> RowsReply:
        """Return the next rows of the requested parts."""
        rows: list[tuple[bytes, bytes]] = []
        size = 0
        for _ in range(ROWS_SEEN):
            row = next(self._rows, None)
            if row is None:
                return RowsReply(request, tuple(rows), None)
            self.after = row[0]
            part = part_of(key_hash(self.after))
            if request.parts[part >> 3] >> (part & 7) & 1:
                rows.append(row)
                size += len(row[0]) + len(row[1])
            if size > BYTES_MAX:
                break
        return RowsReply(request, tuple(rows), self.after)


class StateServer:
    """Holds the snapshot for state sync, and answers requests from it."""

    def __init__(self, executor: Executor, ledger: LedgerStore, timers: Timers, limit: RateLimit) -> None:
        self._executor = executor
        self._ledger = ledger
        self._timers = timers
        self._limit = limit
        self._scans: dict[NodeId, _Scan] = {}
        self._view: StateSnapshot | None = None
        self._shown: StateShown | None = None
        self._until_ms = self._idle_ms = self._grown_max = 0

    @property
    def is_open(self) -> bool:
        """Whether a snapshot is open, which keeps the store from reusing changed pages."""
        return self._view is not None

    @property
    def height(self) -> Height | None:
        """The height of the open snapshot, or None."""
        return None if self._view is None else self._view.height

    def close_due(self) -> None:
        """Close the snapshot if it is idle or has been open for too long."""
        is_over = self._timers.monotonic_ms >= min(self._until_ms, self._idle_ms) or self._limit.grown > self._grown_max
        if self._view is not None and is_over:
            self._scans.clear()
            self._executor.take_back()
            self._view = self._shown = None

    def count_downloading(self, nodes: Container[NodeId]) -> int:
        """Count how many of these nodes are downloading rows now."""
        since_ms = self._timers.monotonic_ms - SCAN_IDLE_MS
        return sum(node in nodes and scan.used_ms > since_ms for node, scan in self._scans.items())

    def shown(self) -> StateShown | None:
        """Describe the checkpoint that we serve, opening a snapshot if necessary. Return None if there is none yet."""
        self.close_due()
        now = self._timers.monotonic_ms
        if self._view is None:
            self._view = self._executor.lend()
            if self._view is None:
                return None
            self._shown = StateShown(self._view.height, part_hashes(self._view.tree), self._ledger.gone())
            self._until_ms, self._grown_max = now + VIEW_MS, self._limit.grown + GROWTH_MAX
            self._keep_open()
        return self._shown

    def _keep_open(self) -> None:
        self._idle_ms = self._timers.monotonic_ms + IDLE_MS
        self._timers.at(DEADLINE, min(self._until_ms, self._idle_ms))

    def answer(
        self, node: NodeId, request: PastRequest | PairsRequest | GroupsRequest | RowsRequest
    ) -> StateShown | PastReply | PairsReply | GroupsReply | RowsReply | None:
        """Answer a request, or describe our checkpoint if it asks about a different one. Return None if we
        cannot help.
        """
        if isinstance(request, PastRequest):
            return past_reply(self._ledger, self._executor, request)
        shown, view = self.shown(), self._view
        if shown is None or view is None or shown.checkpoint != request.checkpoint:
            return shown
        self._keep_open()
        if isinstance(request, PairsRequest):
            return _pairs(view, request)
        if isinstance(request, GroupsRequest):
            return _groups(view, request, request.group)
        return self._rows(view, node, request)

    def _rows(self, view: StateSnapshot, node: NodeId, request: RowsRequest) -> RowsReply | None:
        now = self._timers.monotonic_ms
        scan = self._scans.get(node)
        if scan is None and len(self._scans) >= SCANS_MAX:
            idle = min(self._scans, key=lambda one: self._scans[one].used_ms)
            if now < self._scans[idle].used_ms + SCAN_IDLE_MS:
                return None
            del self._scans[idle]
        if scan is None or scan.after != request.after:
            scan = self._scans[node] = _Scan(view, request.after)
        scan.used_ms = now
        return scan.answer(request)


def _pairs(view: StateSnapshot, request: PairsRequest) -> PairsReply | GroupsReply | None:
    """Answer with whole parts, as release 0.2.0 expects, unless the tree is too deep or too large for that."""
    if request.part >= PARTS:
        return None
    if shape_of(view.tree) != TreeShape():
        return _groups(view, request, 0)
    pairs = _one_reply(part_pairs(view.tree, part) for part in range(request.part, PARTS)[:PARTS_EACH])
    return PairsReply(request, pairs) if sum(map(len, pairs)) <= PAIRS_BYTES_MAX else _groups(view, request, 0)


def _groups(view: StateSnapshot, request: PairsRequest | GroupsRequest, first: int) -> GroupsReply:
    pairs = _one_reply(group_pairs(view.tree, request.part, group) for group in range(first, ROW))
    return GroupsReply(request, shape_of(view.tree), stored_group_hashes(view.tree, request.part), pairs)


def _one_reply(items: Iterable[bytes]) -> tuple[bytes, ...]:
    """Take items until they exceed the target size of a reply."""
    taken: list[bytes] = []
    size = 0
    for item in items:
        taken.append(item)
        size += len(item)
        if size > BYTES_MAX:
            break
    return tuple(taken)

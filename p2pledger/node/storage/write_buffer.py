"""Buffer the state store's rows in memory, so that many rows reach each LMDB page in one write.

A new key dirties a page at a random position: 4 KB written for 200 bytes. So a flush only appends its rows to a log,
and they are moved to the tables later, together with their neighbours. Reads look in the buffer first. After a crash,
the buffer is rebuilt from the log.

The buffer is too large to copy, so it changes in place. Each flush keeps the old values that it replaced, for snapshots
taken before it.
"""

from collections.abc import Iterable, Iterator
from threading import Lock
from typing import Any, NamedTuple

from p2pledger.state.ordered import OrderedMap
from p2pledger.state.view import Writes

ABSENT: Any = object()
"""The result for a key that is not in the buffer. None, in contrast, is a buffered deletion."""
ROW_BYTES = 130
"""The memory overhead of each row."""
SHARD = 4
"""Rows whose keys share this many leading bytes form a shard, and move to the tables together."""
TURN = 64
"""The approximate number of full flushes in one pass, which moves all buffered rows to the tables. Without such passes
the write-ahead log would grow for ever.
"""
SMALL_FLUSHES = 8
"""Up to this many flushes count as one if they are small beside the buffer. Otherwise the checkpoint that follows each
burst of transactions would push out as many rows as the burst itself, and the buffer's size would depend on timing.
"""
LEAVING_MAX = 2_048
"""The most rows moved to the tables in one transaction, apart from the rest of the last shard. In a large table each
row dirties its own page, and LMDB never releases the memory that it has used for dirty pages.
"""
SLICE = 512
"""The rows that a scan copies at a time. One shard can hold all rows of a contract, and a client asks for one page."""

Rows = OrderedMap[bytes | None]


class EvictedRows(NamedTuple):
    """The rows that one transaction moves to the tables."""

    rows: dict[bytes, bytes | None]
    shards: list[bytes]
    ends_turn: bool
    """Whether this completes a pass, so that every shard which was buffered when the pass began has been moved."""


class WriteBuffer:
    """The write buffer. One thread changes it, and any thread may read a version of it."""

    def __init__(self, rows: Writes) -> None:
        self.size = 0
        """The memory used, in bytes."""
        self.newest = WriteBufferVersion(self)
        self.lock = Lock()
        """Held while rows change, and while reading more than one row."""
        self.shards: OrderedMap[Rows] = OrderedMap()
        self._turn: list[bytes] = []
        """The shards still to be moved in this pass, in reverse order."""
        self._owed = 0
        """How many more shards must be moved for the last flush."""
        self._flushes_max = TURN
        """The most flushes over which a pass is spread. In the first pass small flushes count in full, because a
        restart begins the pass again, and the log is only shortened when a pass ends.
        """
        self._put(rows, {})

    def is_due(self, room: int) -> bool:
        """Return whether more rows must be moved to the tables before the next flush."""
        return bool(len(self.shards)) and (self._owed > 0 or self.size > room)

    def follow(self, writes: Writes, room: int) -> EvictedRows:
        """Add `writes` as a new version, and return the rows to move to the tables now.

        Each flush must move its share of the pass, and enough to keep the buffer within `room`. Call this again without
        writes while `is_due`. Those calls share one version, because reading an old version walks all later ones.
        """
        leaving: dict[bytes, bytes | None] = {}
        shards: list[bytes] = []
        with self.lock:
            before = self.newest
            if before.undo is None:
                before.undo = OrderedMap(kind_bytes=SHARD - 1)
            undo = before.undo.values
            self._put(writes, undo)
            if writes or not self.is_due(room):
                self._owed = self._share(writes)
            is_over = False
            while self.is_due(room) and len(leaving) < LEAVING_MAX:
                if not self._turn:
                    # Sort by last byte, to mix cheap and expensive kinds of rows evenly across flushes.
                    self._turn = sorted(self.shards.values, key=lambda shard: (shard[-1], shard), reverse=True)
                shards.append(self._turn.pop())
                leaving.update(self._take_out(shards[-1], undo))
                self._owed -= 1
                if not self._turn:
                    is_over, self._flushes_max = True, SMALL_FLUSHES * TURN
            if writes or not self.is_due(room):
                before.next = self.newest = WriteBufferVersion(self)
        return EvictedRows(leaving, shards, is_over)

    def _share(self, writes: Writes) -> int:
        """Return how many shards the flush that has just added `writes` must move."""
        written = len(writes) * ROW_BYTES + sum(map(len, writes)) + sum(map(len, filter(None, writes.values())))
        flushes = min(max(TURN, self.size // max(1, written)), self._flushes_max)
        return -(-len(self.shards) // flushes)

    def repeat(self, writes: Writes, left: Iterable[bytes]) -> None:
        """Replay one flush from the write-ahead log. The buffer must have no readers yet.

        Apply `writes`, and then drop the shards in `left`, which that flush moved to the tables.
        """
        self._put(writes, {})
        for shard in left:
            if shard in self.shards:  # otherwise its rows predate the log
                self._take_out(shard, {})

    def get(self, key: bytes) -> bytes | None:
        """Return the newest value of a key, or ABSENT."""
        shard = self.shards.values.get(key[:SHARD])
        return ABSENT if shard is None else shard.values.get(key, ABSENT)

    def _put(self, rows: Writes, undo: dict[bytes, bytes | None]) -> None:
        """Write rows, saving each old value in `undo` first because other threads may be reading."""
        shards, size = self.shards.values, self.size
        for key, value in rows.items():
            shard = shards.get(key[:SHARD])
            if shard is None:
                shard = shards[key[:SHARD]] = OrderedMap()
            before = shard.values.get(key, ABSENT)
            undo.setdefault(key, before)
            shard.values[key] = value
            size += len(value or b"")
            size += ROW_BYTES + len(key) if before is ABSENT else -len(before or b"")
        self.size = size

    def _take_out(self, shard: bytes, undo: dict[bytes, bytes | None]) -> Writes:
        rows = self.shards.values[shard].values
        for key, value in rows.items():
            undo.setdefault(key, value)
            self.size -= ROW_BYTES + len(key) + len(value or b"")
        self.shards.discard(shard)
        return rows


class WriteBufferVersion:
    """A version of the buffer, as one flush left it."""

    __slots__ = ("_waiting", "left", "next", "undo")

    def __init__(self, waiting: WriteBuffer) -> None:
        self._waiting = waiting
        self.undo: Rows | None = None
        """This version's values of the rows that were changed or moved out on the way to the next version."""
        self.left: dict[bytes, int] = {}
        """For each shard moved out since, the log entry from which the tables have it."""
        self.next: WriteBufferVersion | None = None

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, None if it is deleted, or ABSENT."""
        shard = self._waiting.shards.values.get(key[:SHARD])
        # Read the newest value first: any later change is then found in `undo`.
        newest: bytes | None = ABSENT if shard is None else shard.values.get(key, ABSENT)
        version: WriteBufferVersion | None = self
        while version is not None and version.undo is not None:
            if key in version.undo.values:
                return version.undo.values[key]
            version = version.next
        return newest

    def range(self, prefix: bytes, start: bytes) -> list[tuple[bytes, bytes | None]]:
        """Return (key, value) in ascending order for the keys that begin with `prefix`, from `prefix + start` on."""
        return list(self.scan(prefix, start))

    def scan(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes | None]]:
        """Yield the same entries as `range`. Within one shard, copy them only as they are asked for."""
        following: bytes | None = start
        while following is not None:
            rows, following = self.slice(prefix, following)
            yield from rows

    def slice(self, prefix: bytes, start: bytes) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
        """Return the first entries of `range`, and the `start` of the next ones if there may be more."""
        most = SLICE if len(prefix) >= SHARD else None
        found: dict[bytes, bytes | None] = {}
        end = None
        with self._waiting.lock:
            for layer in self._layers(prefix):
                rows = layer.range(prefix, start, most)
                found.update(rows)
                if len(rows) == most and (end is None or rows[-1][0] < end):
                    end = rows[-1][0]
        rows = sorted([row for row in found.items() if row[1] is not ABSENT and (end is None or row[0] <= end)])
        return rows, None if end is None else end[len(prefix) :] + b"\0"

    def _layers(self, prefix: bytes) -> list[Rows]:
        """Return all that may have rows of this version under a prefix. A later layer overrides an earlier one."""
        undone = []
        version: WriteBufferVersion | None = self
        while version is not None and version.undo is not None:
            undone.append(version.undo)
            version = version.next
        shards = self._waiting.shards
        if len(prefix) < SHARD:
            return [*(rows for _, rows in shards.range(prefix)), *reversed(undone)]
        shard = shards.get(prefix[:SHARD])  # A range would sort all shards again after each flush.
        return [*(() if shard is None else (shard,)), *reversed(undone)]

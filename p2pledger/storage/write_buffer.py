"""Rows that a store's tables do not have yet: they wait here until many of them belong to the same page.

A new key changes one page at a random place, 4 KB for 200 bytes. So a flush appends its rows to a log, one after the
other, and they are put into the tables later, neighbours together. Who reads looks here first. After a crash the log
has them all again.

Rows change in place, since there are many. Each flush leaves behind what it has changed, for snapshots of before.
"""

from collections.abc import Iterable
from threading import Lock
from typing import Any, NamedTuple

from p2pledger.state.ordered import OrderedMap
from p2pledger.state.view import Writes

ABSENT: Any = object()
"""Not among the rows; None is a row that is gone."""
ROW_BYTES = 130
"""Of memory for each row beside its own bytes."""
SHARD = 4
"""First bytes that rows have in common which leave together."""
TURN = 64
"""Every row is put into the tables after so many flushes or few more, or the log would grow for ever."""
LEAVING_MAX = 2_048
"""Rows that leave at once, and the rest of their last shard. In a large table each changes a page of its own, and LMDB
never gives back the memory in which it has held changed pages."""

Rows = OrderedMap[bytes | None]


class Leaving(NamedTuple):
    """What goes into the tables at once."""

    rows: dict[bytes, bytes | None]
    shards: list[bytes]
    ends_turn: bool
    """Whether all have left now that the turn began with."""


class WaitingRows:
    """One writer changes the rows; any thread reads a version of them."""

    def __init__(self, rows: Writes) -> None:
        self.size = 0
        """Bytes of memory."""
        self.newest = RowsAsOf(self)
        self.lock = Lock()
        """Held while rows change, and by who reads more than one."""
        self.shards: OrderedMap[Rows] = OrderedMap()
        self._turn: list[bytes] = []
        """Shards that are still to leave, the last one first."""
        self._owed = 0
        """Shards that the last flush must still let go."""
        self._put(rows, {})

    def is_due(self, room: int) -> bool:
        """Whether more must leave before the next flush."""
        return bool(len(self.shards)) and (self._owed > 0 or self.size > room)

    def follow(self, writes: Writes, room: int) -> Leaving:
        """A new version with these, and what leaves it for the tables.

        A share of the rows is to leave, and so many that the others have room: call it without writes while `is_due`.
        Those calls share one version, since a reader of an old one looks through all later ones.
        """
        leaving: dict[bytes, bytes | None] = {}
        shards: list[bytes] = []
        with self.lock:
            before = self.newest
            if before.undo is None:
                before.undo = OrderedMap()
            undo = before.undo.values
            self._put(writes, undo)
            if writes or not self.is_due(room):
                self._owed = -(-len(self.shards) // TURN)
            is_over = False
            while self.is_due(room) and len(leaving) < LEAVING_MAX:
                if not self._turn:
                    # By their last byte first: kinds of rows cost differently, and each flush gets some of each.
                    self._turn = sorted(self.shards.values, key=lambda shard: (shard[-1], shard), reverse=True)
                shards.append(self._turn.pop())
                leaving.update(self._take_out(shards[-1], undo))
                self._owed -= 1
                is_over = is_over or not self._turn
            if writes or not self.is_due(room):
                before.next = self.newest = RowsAsOf(self)
        return Leaving(leaving, shards, is_over)

    def repeat(self, writes: Writes, left: Iterable[bytes]) -> None:
        """Do again what `follow` has done, before anybody reads."""
        self._put(writes, {})
        for shard in left:
            if shard in self.shards:  # else its rows are older than the log
                self._take_out(shard, {})

    def get(self, key: bytes) -> bytes | None:
        """The newest value, or ABSENT."""
        shard = self.shards.values.get(key[:SHARD])
        return ABSENT if shard is None else shard.values.get(key, ABSENT)

    def _put(self, rows: Writes, undo: dict[bytes, bytes | None]) -> None:
        """What was there goes into `undo` first, because others read meanwhile."""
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


class RowsAsOf:
    """The rows as one flush has left them."""

    __slots__ = ("_waiting", "left", "next", "undo")

    def __init__(self, waiting: WaitingRows) -> None:
        self._waiting = waiting
        self.undo: Rows | None = None
        """What has left since, and what the next flush has changed, as it was."""
        self.left: dict[bytes, int] = {}
        """For shards that have left since: from which entry of the log on the tables have them."""
        self.next: RowsAsOf | None = None

    def get(self, key: bytes) -> bytes | None:
        """The value, None for a row that is gone, or ABSENT."""
        newest = self._waiting.get(key)  # first: what changes from now on is found in `undo`
        version: RowsAsOf | None = self
        while version is not None and version.undo is not None:
            if key in version.undo.values:
                return version.undo.values[key]
            version = version.next
        return newest

    def range(self, prefix: bytes, start: bytes) -> list[tuple[bytes, bytes | None]]:
        """(key, value) of the keys that begin with `prefix`, from `prefix + start` on, ascending."""
        with self._waiting.lock:
            shards = self._waiting.shards.range(prefix[:SHARD])
            found = {key: value for _, rows in shards for key, value in rows.range(prefix, start)}
            undone = []
            version: RowsAsOf | None = self
            while version is not None and version.undo is not None:
                undone.append(version.undo.range(prefix, start))
                version = version.next
        for changes in reversed(undone):
            found.update(changes)
        return sorted((key, value) for key, value in found.items() if value is not ABSENT)

"""Log which rows each transaction on a shared store has changed, so that local copies can follow (`local_copy.py`).

An entry names rows by their hashed keys, and has no values. Entries are numbered under the write lock. Each also names
the random id of the one before, because a store that was restored uses the same numbers again for other changes.
"""

import secrets
from collections import defaultdict
from collections.abc import Iterable, Iterator

from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import Rows

TABLE = "change log"
KEPT_MS = 24 * 3_600_000
"""A copy that is further behind than this is made again."""
KEYS_MAX = 100_000
"""A transaction that changes more rows is logged as having changed everything."""
_HEAD = b""
_ENTRIES_AT_ONCE = 100


class Head(Record, frozen=True):
    """A place in the log."""

    number: int
    id: bytes


class Changes(Record, frozen=True):
    """The hashed keys of some rows, by table."""

    tables: tuple[tuple[str, tuple[bytes, ...]], ...] = ()


class _Entry(Record, frozen=True):
    previous: bytes
    changes: Changes | None
    """None if anything may have changed."""


class LogGap(Exception):
    """The log does not tell what has changed since a place."""


class ChangedKeys:
    """Collects the keys that one transaction changes."""

    def __init__(self, earlier: Changes | None = Changes()) -> None:  # noqa: B008 - frozen
        self._keys, self._count = defaultdict[str, set[bytes]](set), 0 if earlier else KEYS_MAX + 1
        for table, keys in earlier.tables if earlier else ():
            for key in keys:
                self.add(table, key)

    def __bool__(self) -> bool:
        return self._count > 0

    def add(self, table: str, key: bytes) -> None:
        """Note a changed row."""
        if self._count <= KEYS_MAX and key not in self._keys[table]:
            self._keys[table].add(key)
            self._count += 1

    def listed(self) -> Changes | None:
        """Return the keys, or None if there were too many."""
        tables = tuple((table, tuple(sorted(keys))) for table, keys in sorted(self._keys.items()))
        return Changes(tables) if self._count <= KEYS_MAX else None


def head_of(rows: Rows) -> Head | None:
    """Return the end of the log, or None if there is no log."""
    data = rows.get(TABLE, _HEAD)
    return None if data is None else decode(Head, data, ROW_BYTES_MAX)


def append(rows: Rows, changes: Changes | None, now_ms: int) -> None:
    """Add an entry, as part of the transaction that makes the changes."""
    before = head_of(rows) or Head(0, b"")
    head = Head(before.number + 1, secrets.token_bytes(16))
    rows.put(TABLE, {encode(head.number): encode(_Entry(before.id, changes))}, now_ms + KEPT_MS)
    rows.put(TABLE, {_HEAD: encode(head)})


def discard(rows: Rows) -> None:
    """End the log of a store whose changes are no longer logged, so that no copy can take itself for current."""
    if rows.has_any(TABLE):
        rows.delete(TABLE, [name for name, _ in rows.all(TABLE)])


def between(rows: Rows, start: Head, end: Head) -> Iterator[Changes]:
    """Yield the changes after `start`, up to `end`. Raises LogGap."""
    if start != end and start.number >= end.number:
        raise LogGap
    for number, entry in _entries(rows, range(start.number + 1, end.number + 1)):
        if entry is None or entry.changes is None or (number == start.number + 1 and entry.previous != start.id):
            raise LogGap
        yield entry.changes


def _entries(rows: Rows, numbers: range) -> Iterable[tuple[int, _Entry | None]]:
    for first in range(0, len(numbers), _ENTRIES_AT_ONCE):
        names = {number: encode(number) for number in numbers[first : first + _ENTRIES_AT_ONCE]}
        found = rows.get_many(TABLE, names.values())
        for number, name in names.items():
            yield number, decode(_Entry, found[name], ROW_BYTES_MAX) if name in found else None

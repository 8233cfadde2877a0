"""A dict that supports ordered prefix scans, used for overlay layers and the in-memory store.

Most layers are written far more often than they are scanned, and most kinds of key are never scanned. So keys are
sorted only when a scan needs them, and only those of its kind. A dict keeps insertion order, so the keys added since
the last scan are its last ones. Python's sort merges the sorted old keys with the new ones in about linear time.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Generic, TypeVar

V = TypeVar("V")

_INSERT_MAX = 16
"""Up to this many new keys are inserted one by one; more are merged by one sort."""


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the smallest key above every key with this prefix, or None if there is none (b"", b"\\xff...")."""
    kept = prefix.rstrip(b"\xff")
    if not kept:
        return None
    return kept[:-1] + bytes([kept[-1] + 1])


class OrderedMap(Generic[V]):
    """A mapping from byte keys to values, with ascending range queries by prefix."""

    __slots__ = ("_kind_bytes", "_sorted", "values")

    def __init__(self, values: Mapping[bytes, V] | None = None, kind_bytes: int = 1) -> None:
        """The first `kind_bytes` bytes of a key tell its kind."""
        self.values: dict[bytes, V] = dict(values or {})
        """The underlying dict. Layers read and write it directly for speed, but must delete with `discard`."""
        self._kind_bytes = kind_bytes
        self._sorted: dict[bytes, tuple[list[bytes], int]] = {}
        """The sorted keys of each kind as of its last scan, with the number of all keys at that time."""

    def __len__(self) -> int:
        return len(self.values)

    def __contains__(self, key: bytes) -> bool:
        return key in self.values

    def get(self, key: bytes) -> V | None:
        """Return a key's value, or None."""
        return self.values.get(key)

    def put(self, key: bytes, value: V) -> None:
        """Set a value."""
        self.values[key] = value

    def update(self, values: Mapping[bytes, V]) -> None:
        """Set many values."""
        self.values.update(values)

    def discard(self, key: bytes) -> None:
        """Remove a key if it is present."""
        if key in self.values:
            del self.values[key]
            self._sorted = {}

    def copy(self) -> "OrderedMap[V]":
        """Return an independent copy."""
        other: OrderedMap[V] = OrderedMap(self.values, self._kind_bytes)
        other._sorted = {kind: (keys.copy(), count) for kind, (keys, count) in self._sorted.items()}
        return other

    def as_dict(self) -> dict[bytes, V]:
        """Return the contents as a new dict, in insertion order."""
        return dict(self.values)

    def range(self, prefix: bytes, start: bytes = b"", most: int | None = None) -> list[tuple[bytes, V]]:
        """List up to `most` entries whose keys begin with `prefix`, from `prefix + start` on, in ascending order."""
        keys = self._ordered(prefix)
        first = bisect_left(keys, prefix + start)
        if first == len(keys) or not keys[first].startswith(prefix):
            return []
        end = prefix_end(prefix)
        last = len(keys) if end is None else bisect_left(keys, end, first)
        if most is not None:
            last = min(last, first + most)
        return [(key, self.values[key]) for key in keys[first:last]]

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, V]]:
        """Yield the same entries as `range` lazily. The map must not change during the iteration."""
        keys = self._ordered(prefix)
        for position in range(bisect_left(keys, prefix + start), len(keys)):
            key = keys[position]
            if not key.startswith(prefix):
                return
            yield key, self.values[key]

    def _ordered(self, prefix: bytes) -> list[bytes]:
        """Return sorted keys that include all with this prefix."""
        kind, count = prefix[: self._kind_bytes], len(self.values)
        keys, count_before = self._sorted.get(kind) or ([], 0)
        if count == count_before:
            return keys
        added, end = islice(reversed(self.values), count - count_before), prefix_end(kind)
        fresh = [key for key in added if kind <= key and (end is None or key < end)]  # Faster than `startswith`.
        if keys and len(fresh) <= _INSERT_MAX:
            for key in fresh:
                insort(keys, key)
        else:
            keys += fresh
            keys.sort()
        self._sorted[kind] = keys, count
        return keys

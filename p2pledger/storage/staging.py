"""What a node has taken of others' state so far, on disk and in memory; it goes once the stores have it (P21)."""

import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import ChainId
from p2pledger.state.ordered import OrderedMap
from p2pledger.storage.environment import MAP_SIZE, Environment, seal, unseal

_TAKEN = "taken"


class LmdbShelf:
    """A `Shelf` on disk. There is no folder while nothing was taken."""

    def __init__(self, path: Path, chain: ChainId, map_size: int = MAP_SIZE) -> None:
        """Raises ConfigError and UnusableStore for one that cannot be read."""
        self._path = path
        self._chain = chain
        self._map_size = map_size
        self._open: Environment | None = None
        if path.exists():
            self._environment()

    def _environment(self) -> Environment:
        if self._open is None:
            labels = {"kind": b"shelf", "format": b"1", "chain": self._chain}
            self._open = Environment(self._path, labels, (_TAKEN,), {}, self._map_size)
        return self._open

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write these, None deletes; durable when this returns. Raises StoreError."""
        environment = self._environment()
        table = environment.tables[_TAKEN]
        with environment.writing() as txn:
            for key in sorted(rows):
                value = rows[key]
                if value is None:
                    txn.delete(key, db=table)
                else:
                    txn.put(key, seal(value), db=table)

    def get(self, key: bytes) -> bytes | None:
        """The value, or None."""
        if self._open is None:
            return None
        with self._open.reading() as txn:
            value = txn.get(key, db=self._open.tables[_TAKEN])
        return _whole(value)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """(key without the prefix, value) of all keys that begin with it, from `prefix + start` on, ascending."""
        if self._open is None:
            return
        with self._open.reading() as txn, txn.cursor(db=self._open.tables[_TAKEN]) as cursor:
            found = cursor.set_range(prefix + start)
            while found and cursor.key().startswith(prefix):
                value = _whole(cursor.value())
                if value is not None:
                    yield cursor.key()[len(prefix) :], value
                found = cursor.next()

    def clear(self) -> None:
        """Forget everything."""
        self.close()
        shutil.rmtree(self._path, ignore_errors=True)

    def close(self) -> None:
        """Close it; twice does no harm."""
        if self._open is not None:
            self._open.close()
            self._open = None


def _whole(value: bytes | None) -> bytes | None:
    """What others can give again need not be repaired: a damaged row is as good as none."""
    try:
        return None if value is None else unseal(value, "a row")
    except UnusableStore:
        return None


class MemoryShelf:
    """A `Shelf` without a disk."""

    def __init__(self) -> None:
        self._rows: OrderedMap[bytes] = OrderedMap()

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write these, None deletes."""
        for key, value in rows.items():
            if value is None:
                self._rows.discard(key)
            else:
                self._rows.put(key, value)

    def get(self, key: bytes) -> bytes | None:
        """The value, or None."""
        return self._rows.get(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """(key without the prefix, value) of all keys that begin with it, from `prefix + start` on, ascending."""
        return ((key[len(prefix) :], value) for key, value in self._rows.range(prefix, start))

    def clear(self) -> None:
        """Forget everything."""
        self._rows = OrderedMap()

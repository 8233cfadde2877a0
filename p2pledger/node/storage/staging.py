"""The staging store for state sync, on disk and in memory. It is deleted once the state is installed (P21)."""

import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from p2pledger.home.paths import exists
from p2pledger.node.storage.environment import MAP_SIZE, Environment, seal, unseal
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import ChainId
from p2pledger.state.ordered import OrderedMap

_TAKEN = "taken"


class LmdbStagingStore:
    """A `StagingStore` on disk. Its folder is created by the first write."""

    def __init__(self, path: Path, chain: ChainId, map_size: int = MAP_SIZE) -> None:
        """Open the store if it exists. Raises ConfigError or UnusableStore if it cannot be read."""
        self._path = path
        self._chain = chain
        self._map_size = map_size
        self._open: Environment | None = None
        if exists(path):
            self._environment()

    def _environment(self) -> Environment:
        if self._open is None:
            labels = {"kind": b"shelf", "format": b"1", "chain": self._chain}
            self._open = Environment(self._path, labels, (_TAKEN,), {}, self._map_size)
        return self._open

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write rows durably; a value of None deletes. Raises StoreError."""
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
        """Return the value of a key, or None."""
        if self._open is None:
            return None
        with self._open.reading() as txn:
            value = txn.get(key, db=self._open.tables[_TAKEN])
        return _unsealed(value)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key without `prefix`, value) in ascending order for the keys with that prefix, from `start` on."""
        if self._open is None:
            return
        with self._open.reading() as txn, txn.cursor(db=self._open.tables[_TAKEN]) as cursor:
            found = cursor.set_range(prefix + start)
            while found and cursor.key().startswith(prefix):
                value = _unsealed(cursor.value())
                if value is not None:
                    yield cursor.key()[len(prefix) :], value
                found = cursor.next()

    def clear(self) -> None:
        """Delete the store and its folder."""
        self.close()
        shutil.rmtree(self._path, ignore_errors=True)

    def close(self) -> None:
        """Close the store. Closing twice is harmless."""
        if self._open is not None:
            self._open.close()
            self._open = None


def _unsealed(value: bytes | None) -> bytes | None:
    """Unseal a row. A damaged row counts as missing, because it can be downloaded again."""
    try:
        return None if value is None else unseal(value, "a row")
    except UnusableStore:
        return None


class MemoryStagingStore:
    """A `StagingStore` in memory."""

    def __init__(self) -> None:
        self._rows: OrderedMap[bytes] = OrderedMap()

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write rows; a value of None deletes."""
        for key, value in rows.items():
            if value is None:
                self._rows.discard(key)
            else:
                self._rows.put(key, value)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""
        return self._rows.get(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key without `prefix`, value) in ascending order for the keys with that prefix, from `start` on."""
        return ((key[len(prefix) :], value) for key, value in self._rows.range(prefix, start))

    def clear(self) -> None:
        """Delete all rows."""
        self._rows = OrderedMap()

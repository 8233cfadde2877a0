"""The rows in which `batch_index.py` keeps the batches of each patient. docs/reference/formats.md has format 1.

Batch ids are only ever added. A batch id is derived from its patient, so a row cannot become wrong: at worst it names a
batch that the store does not have, or not yet.
"""

import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Protocol

from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.records.objects.objects import BATCH_NAME_BYTES

BY_OWNER, INDEXED, CHECKPOINT = "batches by patient", "indexed batches", "batch index"
_FORMAT = 1
_CHECKPOINT_BYTES_MAX = 64 * 1024 * 1024


class Rows(Protocol):
    """Tables of named values, as seen through one connection."""

    def get(self, table: str, name: bytes) -> bytes | None:
        """Return the value stored under a name, or None."""

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the values of those names that exist."""

    def has_any(self, table: str) -> bool:
        """Return whether a table has a row."""

    def put(self, table: str, rows: Mapping[bytes, bytes]) -> None:
        """Insert or replace rows."""


class Tables(Protocol):
    """What the index needs of the custodian's database. Its methods raise StoreError."""

    def reading(self) -> AbstractContextManager[Rows]:
        """Read rows without taking the write lock."""

    def transaction(self) -> AbstractContextManager[Rows]:
        """Read and change rows while nobody else can write."""


class MemoryTables:
    """`Tables` for a vault that has no database, such as a patient's own copy."""

    def __init__(self) -> None:
        self._tables = defaultdict[str, dict[bytes, bytes]](dict)
        self._lock = threading.Lock()

    @contextmanager
    def reading(self) -> Iterator[Rows]:
        with self._lock:
            yield self

    transaction = reading

    def get(self, table: str, name: bytes) -> bytes | None:
        return self._tables[table].get(name)

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        stored = self._tables[table]
        return {name: stored[name] for name in names if name in stored}

    def has_any(self, table: str) -> bool:
        return bool(self._tables[table])

    def put(self, table: str, rows: Mapping[bytes, bytes]) -> None:
        self._tables[table].update(rows)


class Checkpoint(Record, frozen=True):
    """How far the rows are complete: each batch that arrived before `position` is either indexed or waiting."""

    position: bytes
    """A position in the store's arrival log."""
    listed_ms: int
    """When the rows were last compared with a listing of the store."""
    waiting: tuple[tuple[bytes, int], ...]
    """The batches whose manifests are damaged or not stored yet, each with the time at which it was first tried."""


class BatchRows:
    """The index as seen through one connection."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows

    def checkpoint(self) -> Checkpoint | None:
        """Return the checkpoint, or None if the index has never been complete. Raises StoreError."""
        data = self._rows.get(CHECKPOINT, b"")
        if data is not None and data[0] != _FORMAT:
            raise StoreError(
                f"the index of the vault has format {data[0]}, and this release reads format {_FORMAT}; "
                "use the release that wrote it"
            )
        return None if data is None else decode(Checkpoint, data[1:], _CHECKPOINT_BYTES_MAX)

    def set_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the checkpoint."""
        self._rows.put(CHECKPOINT, {b"": bytes([_FORMAT]) + encode(checkpoint)})

    def batches_of(self, owner: bytes) -> list[bytes]:
        """Return an owner's batch ids in ascending order."""
        return _split(self._rows.get(BY_OWNER, owner) or b"")

    def is_empty(self) -> bool:
        """Return whether no batch is indexed."""
        return not self._rows.has_any(INDEXED)

    def unindexed(self, batches: Iterable[bytes]) -> list[bytes]:
        """Return those of these batches that are in no patient's row, in ascending order."""
        shards = _grouped((_shard_of(one), one) for one in batches)
        stored = self._rows.get_many(INDEXED, shards)
        return sorted(one for name, ids in shards.items() for one in set(ids).difference(_split(stored.get(name, b""))))

    def add(self, owners: Mapping[bytes, bytes]) -> None:
        """Enter batches, given the owner of each. Call this in a transaction."""
        self._extend(BY_OWNER, _grouped((owner, one) for one, owner in owners.items()))
        self._extend(INDEXED, _grouped((_shard_of(one), one) for one in owners))

    def _extend(self, table: str, added: Mapping[bytes, list[bytes]]) -> None:
        stored = self._rows.get_many(table, added)
        rows = {name: b"".join(sorted({*_split(stored.get(name, b"")), *ids})) for name, ids in added.items()}
        self._rows.put(table, {name: row for name, row in rows.items() if row != stored.get(name)})


def owner_of(pid: bytes) -> bytes:
    """Return the name of a patient's row: the hash by which the file `charts` of earlier releases names her."""
    return sha256(b"p2pl/chart/1" + pid)[:16]


def _shard_of(batch_id: bytes) -> bytes:
    """Spread batches over 4,096 rows, so that a listing can be compared with the index without reading a row each."""
    return bytes([batch_id[0], batch_id[1] & 0xF0])


def _grouped(pairs: Iterable[tuple[bytes, bytes]]) -> dict[bytes, list[bytes]]:
    groups = defaultdict[bytes, list[bytes]](list)
    for name, batch_id in pairs:
        groups[name].append(batch_id)
    return groups


def _split(row: bytes) -> list[bytes]:
    return [row[start : start + BATCH_NAME_BYTES] for start in range(0, len(row), BATCH_NAME_BYTES)]

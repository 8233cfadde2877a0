"""Measure the disk space of a store's tables, from another process, while its owner may be writing."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import lmdb

from p2pledger.home.paths import is_file
from p2pledger.node.storage.environment import MAP_SIZE, failed
from p2pledger.primitives.errors import ConfigError

FREE = "free pages"
_TABLES_MAX = 16


class Size(NamedTuple):
    """The disk space and number of entries of one part of a store."""

    part: str
    bytes: int
    entries: int | None = None


@contextmanager
def opened(path: Path) -> Iterator[lmdb.Environment]:
    """Open a store read-only. The reader is registered with LMDB, so the owner never overwrites what it sees."""
    data = path / "data.mdb"
    if not is_file(data):
        raise ConfigError(f"{data} is missing")
    room = max(MAP_SIZE, 2 * data.stat().st_size)
    try:
        with lmdb.open(str(path), readonly=True, create=False, max_dbs=_TABLES_MAX, map_size=room) as environment:
            yield environment
    except lmdb.Error as error:
        raise failed(f"reading {path}", error) from error


def table_sizes(path: Path) -> list[Size]:
    """Return the size of each table, and of the free pages. Raises ConfigError or StoreError."""
    with opened(path) as environment, environment.begin() as txn:
        names = [bytes(name) for name, _ in txn.cursor()]
        found = {name.decode(): txn.stat(environment.open_db(name, txn, create=False)) for name in names}
        page = environment.stat()["psize"]
        sizes = [
            Size(name, page * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]), one["entries"])
            for name, one in found.items()
        ]
        whole = page * (environment.info()["last_pgno"] + 1)
        return [*sizes, Size(FREE, whole - sum(size.bytes for size in sizes))]


def sizes_by_kind(path: Path, table: Size) -> dict[int, Size]:
    """Apportion a table's disk space by the first byte of its keys. This reads the whole table.

    Each kind gets its own short transaction, because the owner cannot reuse pages that a reader may still see.
    """
    held: dict[int, Size] = {}
    with opened(path) as environment:
        handle = environment.open_db(table.part.encode(), create=False)
        for kind in range(256):
            with environment.begin(db=handle, buffers=True) as txn, txn.cursor() as cursor:
                entries, total = _counted(cursor, kind)
            if entries:
                held[kind] = Size(table.part, total, entries)
    whole = sum(size.bytes for size in held.values())
    return {kind: size._replace(bytes=table.bytes * size.bytes // whole) for kind, size in held.items()}


def _counted(cursor: "lmdb.Cursor[memoryview]", kind: int) -> tuple[int, int]:
    """Return the number of entries, and their bytes, whose keys begin with the byte `kind`."""
    entries = total = 0
    if cursor.set_range(bytes([kind])):
        for key, value in cursor:
            if key[0] != kind:
                break
            entries, total = entries + 1, total + len(key) + len(value)
    return entries, total

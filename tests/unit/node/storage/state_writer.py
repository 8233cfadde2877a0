"""A process to be killed: it flushes the same history of states without end, and says so after each flush."""

import os
import sys
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from random import Random

from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage import write_buffer
from p2pledger.node.storage.patches import CELL
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.ids import Height
from tests.support.node.chains import CHAIN

ROOM = 12_000
KEYS = [
    head + tail
    for head in (b"\0", b"a", b"ab", b"abc", b"b\xff", b"\xff\xff\xff")
    for tail in (b"", b"\0", b"\0\0", b"\xff", bytes(36), bytes(37), bytes(38), bytes(38) + b"z", b"k" * 253)
]
"""Keys that are prefixes of each other, and that end around every boundary of a shard or of the extension's keys."""
Tables = tuple[dict[bytes, bytes], ...]


def history(seed: int) -> Iterator[tuple[StateFlush, Tables]]:
    """Yield flushes, each with the state, tree and lines that it must leave."""
    chance = Random(seed)
    tables: Tables = ({}, {}, {})

    def changed(row: bytes) -> bytes | None:
        if len(row) % CELL == 0 and len(row) > CELL and chance.random() < 0.8:  # This is worth a patch.
            at = CELL * chance.randrange(len(row) // CELL)
            return row[:at] + chance.randbytes(CELL * chance.randrange(3)) + row[at + CELL :]
        size = chance.choice((None, 0, 5, 255, 256, 16 * CELL, 16 * CELL)) if chance.random() < 0.998 else 65_536
        return None if size is None else chance.randbytes(size)

    for height in count():
        state, tree, lines = changes = [
            {key: changed(table.get(key, b"")) for key in chance.sample(KEYS, chance.choice((0, 3, 20)))}
            for table in tables
        ]
        tables = tuple(
            {key: row for key, row in {**table, **rows}.items() if row is not None}
            for table, rows in zip(tables, changes, strict=True)
        )
        yield StateFlush(Height(height), state, (), (), tree, (), lines=lines), tables


if __name__ == "__main__":
    write_buffer.LEAVING_MAX = 4  # So that a flush has many transactions to be killed between.
    store = LmdbStateStore(Path(sys.argv[1]), CHAIN, room=ROOM)
    for flush, _ in history(0):
        if store.is_new or flush.height > store.height():
            store.flush(flush)
            os.write(1, b"%d\n" % flush.height)

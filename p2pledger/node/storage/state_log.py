"""The state store's write-ahead log, from which a restart or another process rebuilds the write buffer.

See `write_buffer.py` for the buffer. Each entry is split into pieces, keyed by entry number (8 bytes) and piece number
(4 bytes). Joined together, they are a sealed `StateLogEntry`, or only its `rows` in a store of format 6.
"""

import struct
from collections.abc import Iterable
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

import lmdb
import msgspec

from p2pledger.moved import names_of
from p2pledger.node.storage.buffers import Buffer
from p2pledger.node.storage.environment import seal, unseal

if TYPE_CHECKING:
    from lmdb import _Database

_PIECE_BYTES = 2_016
"""Two pieces fill an LMDB page. A longer value would need overflow pages of its own."""
_PIECE = struct.Struct(">QI")


class StateLogEntry(NamedTuple):
    """The changes that one transaction made to the write buffer."""

    rows: dict[bytes, bytes | None]
    patches: dict[bytes, bytes]
    """Patches to the previous versions of rows, whether those are in the buffer or in the tables."""
    left: list[bytes]
    """The shards (groups of rows with a common key prefix) that this transaction moved from the buffer to the LMDB
    tables.
    """


def append(txn: "lmdb.Transaction[bytes]", log: "_Database", number: int, entry: bytes) -> None:
    """Append an encoded entry to the state store's write-ahead log."""
    data = memoryview(seal(entry) if entry else b"")
    starts = range(0, len(data), _PIECE_BYTES)
    pieces = [(_PIECE.pack(number, place), data[start : start + _PIECE_BYTES]) for place, start in enumerate(starts)]
    with txn.cursor(db=log) as cursor:
        cursor.putmulti(pieces, append=True)


def shorten(txn: "lmdb.Transaction[bytes]", log: "_Database", upto: int) -> None:
    """Delete the write-ahead log's entries up to and including number `upto`."""
    with txn.cursor(db=log) as cursor:
        cursor.first()
        while (key := cursor.key()) and _PIECE.unpack(key)[0] <= upto:
            cursor.delete()


def replayed(pieces: Iterable[tuple[bytes, bytes]], buffer: Buffer) -> Buffer:
    """Fill an empty write buffer from the log, and return it. Raises UnusableStore if an entry is damaged.

    A patch may refer to a row whose entry has been deleted. A later entry then moves that shard to the tables, so the
    patch is never applied.
    """
    for number, own in groupby(pieces, lambda piece: _PIECE.unpack(piece[0])[0]):
        data = unseal(b"".join([piece for _, piece in own]), f"entry {number} of the log")
        found = msgspec.msgpack.decode(data, type=StateLogEntry | dict[bytes, bytes | None])
        buffer.replay(*(found if isinstance(found, StateLogEntry) else StateLogEntry(found, {}, [])))
    return buffer


__getattr__ = names_of(__name__)

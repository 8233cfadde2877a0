"""The log of a state store: it has again, after a crash or for another process, the rows that wait (`write_buffer.py`).

An entry is cut into pieces, each under the entry's number (8) and its own (4). Together they are a sealed `Logged`, or,
from a store of format 6, only its `rows`.
"""

import struct
from collections.abc import Iterable
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

import lmdb
import msgspec

from p2pledger.primitives.codec import encode
from p2pledger.storage.environment import seal, unseal
from p2pledger.storage.patches import Patch
from p2pledger.storage.write_buffer import ABSENT, WaitingRows

if TYPE_CHECKING:
    from lmdb import _Database

_PIECE_BYTES = 2_016
"""Two of them fill a page, and a longer value would have pages of its own."""
_PIECE = struct.Struct(">QI")


class Logged(NamedTuple):
    """What one transaction of the store has done to the rows that wait."""

    rows: dict[bytes, bytes | None]
    patches: dict[bytes, bytes]
    """For rows as they were before, wherever that was."""
    left: list[bytes]
    """Shards that went into the tables afterwards."""


def append(txn: "lmdb.Transaction[bytes]", log: "_Database", number: int, entry: Logged) -> None:
    """Write an entry after all others."""
    data = seal(encode(tuple(entry))) if any(entry) else b""
    starts = range(0, len(data), _PIECE_BYTES)
    pieces = [(_PIECE.pack(number, place), data[start : start + _PIECE_BYTES]) for place, start in enumerate(starts)]
    with txn.cursor(db=log) as cursor:
        cursor.putmulti(pieces, append=True)


def shorten(txn: "lmdb.Transaction[bytes]", log: "_Database", upto: int) -> None:
    """Take entries out, up to and including this one."""
    with txn.cursor(db=log) as cursor:
        cursor.first()
        while (key := cursor.key()) and _PIECE.unpack(key)[0] <= upto:
            cursor.delete()


def replayed(pieces: Iterable[tuple[bytes, bytes]]) -> WaitingRows:
    """What waits after all entries; raises UnusableStore for one that is damaged.

    A patch may be for a row whose entry was taken out. A later entry has let its shard go, so it is never applied.
    """
    waiting = WaitingRows({})
    for number, own in groupby(pieces, lambda piece: _PIECE.unpack(piece[0])[0]):
        data = unseal(b"".join([piece for _, piece in own]), f"entry {number} of the log")
        found = msgspec.msgpack.decode(data, type=Logged | dict[bytes, bytes | None])
        rows, patches, left = found if isinstance(found, Logged) else Logged(found, {}, [])
        for key, patch in patches.items():
            before = waiting.get(key)
            if before is ABSENT:
                rows[key] = Patch(patch)
            elif isinstance(before, Patch):
                rows[key] = Patch(before + patch)
            else:
                rows[key] = Patch(patch).applied(before or b"")
        waiting.repeat(rows, left)
    return waiting

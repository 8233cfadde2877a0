"""Flip bits on a simulated machine's disk, and in the lines that a faulty peer sends. Nodes must notice it."""

from collections.abc import Sequence
from contextlib import closing
from random import Random

from msgspec.structs import replace

from p2pledger.engine.ports import StateStore
from p2pledger.messages import ChunksReply, LinesReply, parse_message
from p2pledger.node.home.home import Home
from p2pledger.node.home.ledger import open_ledger
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.sim.whole.disk import SECTOR
from p2pledger.storage.write_ahead_log import LOG_NAME

ROWS_DAMAGED = 3


def damage_log(home: Home, sectors: Sequence[int], chance: Random) -> bool:
    """Flip a bit in one of these sectors of the write-ahead log, and return whether the store then refuses to open.

    In that case the bit is flipped back. Otherwise it stays, and the checker will see whether it has cost an entry.
    """
    path = home.ledger / LOG_NAME
    intact = path.read_bytes()
    at = chance.choice(sectors[:2]) + chance.randrange(SECTOR)  # Most entries are short, and the rest is padding.
    path.write_bytes(_flipped(intact, at))
    try:
        open_ledger(home, may_create=False).close()
    except UnusableStore:
        path.write_bytes(intact)
        return True
    return False


def damage_lines(state: StateStore, chance: Random) -> bool:
    """Flip a bit in a few rows of the line store, and return whether it has any."""
    with closing(state.snapshot()) as snapshot:
        rows = list(snapshot.lines.scan(b""))
    chosen = chance.sample(rows, min(ROWS_DAMAGED, len(rows)))
    if chosen:
        state.write_lines({key: _flipped(value, int(chance.random() * len(value))) for key, value in chosen})
    return bool(chosen)


def forge_lines(body: bytes) -> bytes:
    """Return a peer's message with a bit flipped in each log line or pack that it carries, where a hash stands."""
    message = parse_message(body)
    if isinstance(message, LinesReply):
        return encode(LinesReply(tuple(replace(one, lines=tuple(map(_forged, one.lines))) for one in message.chunks)))
    if not isinstance(message, ChunksReply):
        return body
    chunks = tuple(
        replace(one, pack=one.pack and _forged(one.pack), lines=tuple((at, _forged(line)) for at, line in one.lines))
        for one in message.copies.chunks
    )
    return encode(replace(message, copies=replace(message.copies, chunks=chunks)))


def _forged(data: bytes) -> bytes:
    return _flipped(data, len(data) - 3)


def _flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

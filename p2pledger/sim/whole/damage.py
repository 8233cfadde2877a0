"""Flip bits on a simulated machine's disk, and forge the lines that a faulty peer sends. Nodes must notice it."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from random import Random

import msgpack
from msgspec.structs import replace

from p2pledger.engine.lines.store import chunk_start
from p2pledger.engine.messages import ChunkCopy, ChunksReply, LinesReply, parse_message
from p2pledger.engine.ports import StateStore
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.home.home import Home
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.storage.write_ahead_log import LOG_NAME
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.sim.whole.disk import SECTOR
from p2pledger.sim.whole.trouble import Forgery

ROWS_DAMAGED = 3
_LOGS = PatientLogs()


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


def damage_lines(state: StateStore, chance: Random, run: int) -> bool:
    """Flip a bit in a few runs of neighbouring rows of the line store, and return whether it has any."""
    with closing(state.snapshot()) as snapshot:
        rows = list(snapshot.lines.scan(b""))
    firsts = chance.sample(range(len(rows)), min(ROWS_DAMAGED, len(rows)))
    chosen = [row for first in firsts for row in rows[first : first + run]]
    if chosen:
        state.write_lines({key: _flipped(value, int(chance.random() * len(value))) for key, value in chosen})
    return bool(chosen)


def forge_lines(body: bytes, forgery: Forgery) -> bytes:
    """Return a peer's message with the log lines that it carries altered."""
    message = parse_message(body)
    if isinstance(message, LinesReply):
        kept = slice(-1 if forgery == "unproven" else None)
        altered = (replace(one, lines=_altered(one.log, one.lines[kept], forgery)) for one in message.chunks)
        return encode(LinesReply(tuple(one for one in altered if one.lines)))
    if not isinstance(message, ChunksReply):
        return body
    chunks = tuple(_forged_chunk(one, dict(message.copies.shared), forgery) for one in message.copies.chunks)
    return encode(replace(message, copies=replace(message.copies, chunks=chunks)))


def forge_line(line: bytes) -> bytes:
    """Return a line that is well formed and linked like this one, but a millisecond later."""
    return _altered(b"", [line], "relinked")[0]


def _forged_chunk(chunk: ChunkCopy, shared: Mapping[bytes, bytes], forgery: Forgery) -> ChunkCopy:
    lines, pack = dict(chunk.lines), chunk.pack and _forged(chunk.pack)
    if pack and forgery != "flipped":
        start = chunk_start(chunk.last)
        packed = _LOGS.unpack(chunk.log, start, chunk.pack, shared.__getitem__)
        lines, pack = dict(enumerate(packed, start)) | lines, b""
    numbers = [number for number in sorted(lines) if number <= chunk.last - (forgery == "unproven")]
    altered = _altered(chunk.log, [lines[number] for number in numbers], forgery)
    return replace(chunk, pack=pack, lines=tuple(zip(numbers, altered, strict=True)))


def _altered(log: bytes, lines: Sequence[bytes], forgery: Forgery) -> tuple[bytes, ...]:
    """Return consecutive lines with a bit flipped in each, or each a millisecond later and linked to the one before."""
    if forgery == "flipped":
        return tuple(map(_forged, lines))
    if forgery == "older":
        return (*_altered(log, lines[:-1], "relinked"), *lines[-1:])
    altered: list[bytes] = []
    for line in lines:
        pid, number, previous, height, time_ms, *rest = msgpack.unpackb(line)
        previous = _LOGS.hash(log, altered[-1]) if altered else previous
        altered.append(msgpack.packb([pid, number, previous, height, time_ms + 1, *rest]))
    return tuple(altered)


def _forged(data: bytes) -> bytes:
    return _flipped(data, len(data) - 3)


def _flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

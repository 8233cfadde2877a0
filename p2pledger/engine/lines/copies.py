"""Copy lines from one line store to another, for peers and for imports. The receiver verifies every line.

A pack travels as it is stored, and the receiver keeps it if all of its lines are right. That takes a third of the
bandwidth of single lines, and a quarter of the CPU time of packing them again.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import TypeAlias

from msgspec.structs import replace

from p2pledger.engine.lines.gaps import Gap, Gaps
from p2pledger.engine.lines.packing import PACK_AFTER_MS
from p2pledger.engine.lines.store import LineSource, LineStore, chunk_start
from p2pledger.engine.messages import ChunkCopies, ChunkCopy, LineSpan
from p2pledger.execution.logs import LogFormat, line_key
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput

COPY_BYTES = 256 * 1024
"""A message ends with the chunk that reaches this size, unpacked."""

Vouched: TypeAlias = Callable[[int, bytes], bool]
"""Tells whether to trust a line that no known hash proves, given its number and its hash."""


def copy_chunks(store: LineStore, elsewhere: LineSource, wanted: Iterable[LineSpan]) -> tuple[ChunkCopies, int]:
    """Copy what a store has of the first spans, up to the size of one message. Also return the work, in lines."""
    chunks: list[ChunkCopy] = []
    shared: dict[bytes, bytes] = {}
    work = size = 0
    for log, first, last in wanted:
        start = chunk_start(last)
        used: dict[bytes, bytes] = {}
        pack, packed = store.pack_with_lines(log, start, used)
        is_sent = bool(packed) and start + len(packed) > first
        shared |= used if is_sent else {}
        rest = range(max(first, start + len(packed)), last + 1)
        keys = ((number, line_key(log, number)) for number in rest)
        loose = [(number, line) for number, key in keys if (line := store.read(key) or elsewhere(key))]
        chunks.append(ChunkCopy(log, last, pack if is_sent else b"", tuple(loose)))
        work += max(1, len(packed) + len(rest))
        size += sum(map(len, packed)) + sum(len(line) for _, line in loose)
        if work >= limits.LOG_COPY_LINES or size >= COPY_BYTES or len(chunks) == limits.LOG_CHUNKS_MAX:
            break
    return ChunkCopies(tuple(chunks), tuple(shared.items())), work


class GapFiller:
    """Verifies the chunks of one message, and stores those of their lines that fill gaps."""

    def __init__(self, logs: LogFormat, store: LineStore, copies: ChunkCopies, block_ms: int) -> None:
        self.taken = 0
        """The number of lines stored so far."""
        self._logs = logs
        self._store = store
        self._shared = dict(copies.shared)
        self._old_ms = block_ms - PACK_AFTER_MS
        self._unpacked_bytes = 0

    def fill(self, gaps: Gaps, chunk: ChunkCopy, vouched: Vouched) -> Gaps:
        """Return a log's gaps after taking lines from a chunk. Raises InvalidInput, and takes none, if one is wrong."""
        start = chunk_start(chunk.last)
        if not any(gap.first <= chunk.last and start <= gap.last for gap in gaps):
            return gaps
        used: dict[bytes, bytes] = {}
        packed = self._unpack(chunk, used)
        lines = dict(enumerate(packed, start)) | dict(chunk.lines)
        taken: dict[int, bytes] = {}
        left = tuple(rest for gap in gaps for rest in self._verify(gap, chunk, lines, vouched, taken))
        self.taken += len(taken)
        is_pack_right = bool(packed) and all(taken.get(at) is line for at, line in enumerate(packed, start))
        if is_pack_right and self._store.adopt_pack(chunk.log, start, chunk.pack, packed, used):
            taken = {number: line for number, line in taken.items() if number >= start + len(packed)}
        self._put(chunk.log, start, taken)
        return left

    def _unpack(self, chunk: ChunkCopy, used: dict[bytes, bytes]) -> list[bytes]:
        def shared(identifier: bytes) -> bytes:
            if identifier not in self._shared:
                raise InvalidInput("a pack refers to a value that was not sent")
            return used.setdefault(identifier, self._shared[identifier])

        if not chunk.pack:
            return []
        if self._unpacked_bytes >= COPY_BYTES:
            raise InvalidInput("the packs are larger than a message may be")
        lines = self._logs.unpack(chunk.log, chunk_start(chunk.last), chunk.pack, shared)
        self._unpacked_bytes += sum(map(len, lines))
        return lines

    def _verify(
        self, gap: Gap, chunk: ChunkCopy, lines: Mapping[int, bytes], vouched: Vouched, taken: dict[int, bytes]
    ) -> list[Gap]:
        """Add the verified lines within a gap to `taken`, and return what is left of the gap."""
        left, last, last_hash = [], gap.last, gap.hash
        for number in range(min(gap.last, chunk.last), max(gap.first, chunk_start(chunk.last)) - 1, -1):
            if (line := lines.get(number)) is None:
                continue
            hashed = self._logs.hash(chunk.log, line)
            if number == last and hashed != last_hash:
                raise InvalidInput(f"line {number} does not match its log's head")
            if number < last:
                if not vouched(number, hashed):
                    continue
                left.append(replace(gap, first=number + 1, last=last, hash=last_hash))
            taken[number], last, last_hash = line, number - 1, self._logs.previous(line)
        return [*left, replace(gap, last=last, hash=last_hash)] if last >= gap.first else left

    def _put(self, log: bytes, start: int, taken: Mapping[int, bytes]) -> None:
        """Pack old lines at once if they begin their chunk. Others stay loose until the next pass of packing."""
        lines = [taken[number] for number in range(start, start + len(taken)) if number in taken]
        is_old = bool(lines) and len(lines) == len(taken) and self._logs.time_ms(lines[-1]) <= self._old_ms
        if is_old and not self._store.has_pack(log, start):
            self._store.put_chunk(log, start, lines)
            return
        for number, line in taken.items():
            self._store.put(line_key(log, number), line)

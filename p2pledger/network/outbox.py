"""The send queue of one stream. Frames are added without waiting, and combined into few writes."""

import math
import sys
from collections import deque
from collections.abc import Callable

import trio

from p2pledger.network.frame import PING
from p2pledger.network.readers import OutboxGroup
from p2pledger.network.streams import FastTlsStream

WRITE_BYTES_MAX = 64 * 1024
"""The largest single write. TLS copies its input, and only a completed write shows that the peer is reading."""


class Outbox:
    """A stream's send queue. `push` and `send` never wait; `run` is the writer task.

    Until it is closed, its bytes count towards the shared limit of `among`, which may call `end` to close the
    connection.
    """

    def __init__(
        self, bytes_max: int, among: OutboxGroup | None = None, end: Callable[[], None] = lambda: None
    ) -> None:
        self.bytes_max = bytes_max
        self.size = 0
        """Bytes waiting or being written."""
        self.moved = 0
        """The `among.turn` at which it last wrote something, or last went from empty to non-empty."""
        self._among = among or OutboxGroup(sys.maxsize)  # no shared limit
        self._end = end
        self._frames: deque[bytes | memoryview] = deque()
        self._wake = trio.Event()
        self._is_closing = False
        self._is_closed = False
        self._written = trio.lowlevel.ParkingLot()
        self._idle: FastTlsStream | None = None
        """The stream, while the writer task is idle."""
        self._sent_at = 0.0
        self._among.enter(self)

    def push(self, frame: bytes) -> bool:
        """Queue a frame. Return False, and queue nothing, if it does not fit or the outbox is closed."""
        if self.size + len(frame) > self.bytes_max:
            return False
        if self._is_closed:
            return False
        if not self.size:
            self.moved = self._among.turn
        self._frames.append(frame)
        self.size += len(frame)
        self._among.queued(len(frame))
        self._wake.set()
        return not self._is_closed

    def send(self, frame: bytes) -> bool:
        """Write a frame immediately if nothing is queued, and otherwise `push` it. For latency-sensitive messages."""
        stream = self._idle
        if stream is None or self._frames or len(frame) > min(self.bytes_max, WRITE_BYTES_MAX) or self._is_closed:
            return self.push(frame)
        if not stream.send_now(frame):
            return self.push(frame)
        self._sent_at = trio.current_time()
        return not stream.is_behind or self.push(b"")

    async def room(self, bytes_max: int) -> None:
        """Wait until at most `bytes_max` bytes are queued."""
        while self.size > bytes_max:
            await self._written.park()

    def finish(self) -> None:
        """Let `run` return once everything pushed so far is written."""
        self._is_closing = True
        self._wake.set()

    def close(self) -> None:
        """Discard the queue and refuse further frames. Closing twice is harmless."""
        if self._is_closed:
            return
        self._among.leave(self)
        self._is_closed = True
        self._frames.clear()
        self.size = 0
        self._written.unpark_all()

    def give_up(self) -> None:
        """Close the outbox and end the connection, because the other side is not reading."""
        self.close()
        self._end()

    async def run(self, stream: trio.abc.SendStream, ping_s: float = math.inf) -> None:
        """Write until `finish` or `close`, with a ping after `ping_s` of idleness. Raises the stream's errors."""
        self._sent_at = trio.current_time()
        while not self._is_closed:
            if not self._frames:
                if self._is_closing:
                    return
                await self._rest(stream, ping_s)
                continue
            data = self._next()
            await stream.send_all(data)
            self._sent_at = trio.current_time()
            if not self._is_closed:
                self.size -= len(data)
                self.moved = self._among.taken(len(data))
                self._written.unpark_all()
            if self._frames:
                await trio.lowlevel.checkpoint()

    async def _rest(self, stream: trio.abc.SendStream, ping_s: float) -> None:
        """Wait for a frame to be pushed, or push a ping when one is due."""
        self._wake = trio.Event()
        self._idle = stream if isinstance(stream, FastTlsStream) else None
        try:
            if ping_s == math.inf:  # avoid a cancel scope, which costs as much as a frame
                await self._wake.wait()
                return
            with trio.move_on_at(self._sent_at + ping_s):
                await self._wake.wait()
        finally:
            self._idle = None
        if not self._frames and trio.current_time() >= self._sent_at + ping_s:
            self.push(PING)

    def _next(self) -> bytes | memoryview:
        """Take the queued data, up to `WRITE_BYTES_MAX`."""
        frames = self._frames
        if self.size <= WRITE_BYTES_MAX:
            data = frames[0] if len(frames) == 1 else b"".join(frames)
            frames.clear()
            return data
        parts: list[bytes | memoryview] = []
        room = WRITE_BYTES_MAX
        while frames and room:
            frame = frames.popleft()
            if len(frame) > room:
                whole = memoryview(frame)
                frame = whole[:room]
                frames.appendleft(whole[room:])
            parts.append(frame)
            room -= len(frame)
        return b"".join(parts)

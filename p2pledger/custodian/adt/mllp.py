"""The Minimal Lower Layer Protocol (MLLP), which frames HL7 v2 messages on a TCP connection."""

from dataclasses import dataclass

import trio

from p2pledger.primitives.errors import InvalidInput

_START, _END = b"\x0b", b"\x1c"
_BETWEEN_FRAMES = b"\r\n \t\x00"
"""The carriage return that follows the end byte, and what senders use to keep a connection alive."""
_HEAD_BYTES = 8 * 1024
_RECEIVE_BYTES = 64 * 1024
FRAME_S = 120.0
"""How long a message may take from its first byte to its last.

A connection may stay idle between messages for any time, because an interface engine keeps its connection open through
a quiet night. Idle connections cannot crowd out a sender: the listener keeps at most `CONNECTIONS_MAX` of them, and
closes the one that has waited longest to make room.
"""
PROBE = b"p2pledger doctor"
"""The content of the frame with which `doctor` tries the receiver, which sends it back."""


@dataclass(frozen=True, slots=True)
class Frame:
    """One message as it was received."""

    data: bytes
    is_too_large: bool = False
    """If true, `data` is only the beginning of the message, which is enough to address a rejection."""


def framed(message: bytes) -> bytes:
    """Return a message with its start and end bytes."""
    return _START + message + _END + b"\r"


class FrameReader:
    """Read one message after another from a connection, holding at most `bytes_max` of each."""

    def __init__(self, stream: trio.abc.ReceiveStream, bytes_max: int) -> None:
        self._stream = stream
        self._bytes_max = bytes_max
        self._unread = b""

    async def receive(self) -> Frame | None:
        """Return the next message, or None if the sender has closed the connection between two messages.

        Raises InvalidInput if the sender does not speak MLLP or breaks off, after which the connection is unusable.
        """
        while not (data := self._unread.lstrip(_BETWEEN_FRAMES)):
            self._unread = bytes(await self._stream.receive_some(_RECEIVE_BYTES))
            if not self._unread:
                return None
        if not data.startswith(_START):
            hint = "it looks like TLS, so set adt.certificate" if data[0] == 0x16 else "set the sender to MLLP"
            raise InvalidInput(f"the data does not begin with MLLP's start byte 0x0B; {hint}")
        with trio.move_on_after(FRAME_S):
            return await self._rest_of_frame(data[1:])
        raise InvalidInput(f"a message was not complete after {FRAME_S:.0f} s; check that the sender ends it with 0x1C")

    async def _rest_of_frame(self, data: bytes) -> Frame:
        kept, size = bytearray(), 0
        while True:
            part, end, self._unread = data.partition(_END)
            if _START in part:
                raise InvalidInput("a message began before the previous one had ended")
            size += len(part)
            kept += part
            if size > self._bytes_max:
                del kept[_HEAD_BYTES:]
            if end:
                return Frame(bytes(kept), size > self._bytes_max)
            data = bytes(await self._stream.receive_some(_RECEIVE_BYTES))
            if not data:
                raise InvalidInput("the sender closed the connection in the middle of a message")

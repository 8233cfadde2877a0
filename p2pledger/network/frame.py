"""Split a byte stream into frames, and encode frames. This module does no I/O.

A frame is a big-endian u32 length, a u8 tag and a body; the length counts the tag and the body. A length of zero or
above the limit is refused as soon as its four bytes arrive, before any memory is allocated for the frame.
"""

from enum import IntEnum

from p2pledger.primitives.errors import InvalidInput

HEAD_BYTES = 4


class Tag(IntEnum):
    """The type of a frame."""

    MESSAGE = 1
    """A message of the layer above. It is never empty."""
    PING = 2
    """A keep-alive, with no body and no reply."""
    HELLO = 3
    """A handshake message, allowed only at the start of a connection."""


def encode_frame(body: bytes, tag: Tag = Tag.MESSAGE) -> bytes:
    """Return the frame that carries `body`."""
    return (len(body) + 1).to_bytes(HEAD_BYTES, "big") + bytes([tag]) + body


PING = encode_frame(b"", Tag.PING)


def check_length(length: int, bytes_max: int) -> None:
    """Raise InvalidInput unless this is a valid frame length."""
    if length == 0:
        raise InvalidInput("frame of length 0, which leaves no room for a tag")
    if length > bytes_max:
        raise InvalidInput(f"frame of {length} bytes is longer than the limit of {bytes_max}")


class FrameDecoder:
    """An incremental decoder from stream data to message bodies. Pings are counted and skipped.

    It buffers at most one frame of `bytes_max` bytes, plus the data of one `feed`. After InvalidInput the framing is
    lost, so close the stream.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.frames = 0
        """The number of complete frames so far, including pings. Rate limits use this count."""
        self._rest = bytearray()
        self._wanted = HEAD_BYTES
        """The length that `_rest` must reach before it is worth parsing again."""

    @property
    def unfinished(self) -> int:
        """The bytes received so far of an incomplete frame."""
        return len(self._rest)

    def feed(self, data: bytes) -> list[bytes]:
        """Return the bodies of all messages that `data` completes. Raises InvalidInput for a bad length or tag."""
        if self._rest:
            self._rest += data
            if len(self._rest) < self._wanted:
                return []
            data = bytes(self._rest)
            self._rest.clear()
        bodies: list[bytes] = []
        start, end = 0, len(data)
        self._wanted = HEAD_BYTES
        while end - start >= HEAD_BYTES:
            length = int.from_bytes(data[start : start + HEAD_BYTES], "big")
            check_length(length, self.bytes_max)
            stop = start + HEAD_BYTES + length
            if stop > end:
                self._wanted = stop - start
                break
            tag = data[start + HEAD_BYTES]
            if tag == Tag.MESSAGE and length > 1:
                bodies.append(data[start + HEAD_BYTES + 1 : stop])
            elif tag != Tag.PING or length > 1:
                raise InvalidInput(f"frame of tag {tag} and length {length} is not allowed here")
            self.frames += 1
            start = stop
        self._rest += data[start:]
        return bodies

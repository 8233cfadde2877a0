"""Exchange requests and replies over an authenticated stream, one request at a time."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import trio

from p2pledger.network.connection import STREAM_ENDS
from p2pledger.network.frame import FrameDecoder, encode_frame
from p2pledger.network.tls import tls_reason
from p2pledger.primitives.errors import InvalidInput, PeerFault, Unavailable
from p2pledger.primitives.ids import NodeId

_RECEIVE_BYTES = 256 * 1024


@dataclass
class Conversation:
    """A request-reply channel, for use by one task at a time."""

    where: str
    """A description of the server, for error messages."""
    server: NodeId
    stream: trio.abc.Stream
    frame_bytes_max: int
    answer_s_max: float
    is_open: bool = True
    """Whether the stream can carry another request."""
    _decoder: FrameDecoder = field(init=False)

    def __post_init__(self) -> None:
        self._decoder = FrameDecoder(self.frame_bytes_max)

    async def ask(self, question: bytes) -> bytes:
        """Send a request and return the reply.

        Raises InvalidInput if the request is too long. Unavailable and PeerFault end the conversation.
        """
        frame = encode_frame(question)
        if len(frame) > self.frame_bytes_max:
            raise InvalidInput(f"request of {len(frame)} bytes, the limit is {self.frame_bytes_max}")
        self.is_open = False  # until the whole reply has arrived
        with self._as_unavailable(), trio.fail_after(self.answer_s_max):
            await self.stream.send_all(frame)
            answer = await self._receive()
        self.is_open = True
        return answer

    async def _receive(self) -> bytes:
        while data := await self.stream.receive_some(_RECEIVE_BYTES):
            try:
                bodies = self._decoder.feed(bytes(data))
            except InvalidInput as error:
                raise PeerFault(self.server, str(error)) from error
            if len(bodies) > 1:
                raise PeerFault(self.server, f"sent {len(bodies)} replies to one request")
            if bodies:
                return bodies[0]
        raise Unavailable(f"{self.where}: closed the connection")

    @contextmanager
    def _as_unavailable(self) -> Iterator[None]:
        try:
            yield
        except trio.TooSlowError as error:
            raise Unavailable(f"{self.where}: no answer within {self.answer_s_max:g} s") from error
        except STREAM_ENDS as error:
            raise Unavailable(f"{self.where}: {tls_reason(error)}") from error

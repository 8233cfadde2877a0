"""A client's authenticated connection to one node with a pinned key. It carries any number of concurrent calls."""

import itertools
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING

import msgspec
import trio

from p2pledger.network.connection import STREAM_ENDS, AccountMultiplexer, authenticated
from p2pledger.network.frame import FrameDecoder, encode_frame
from p2pledger.network.ledger_api import Failure, SubmitMany
from p2pledger.network.outbox import Outbox
from p2pledger.network.status_api import (
    ConditionReply,
    GetCondition,
    GetLineStatus,
    GetStatus,
    LineStatusReply,
    StatusReply,
)
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Question, Reply
    from p2pledger.health.wire.feed_api import Subscribe

_PING_S = 30.0
_OUT_BYTES_MAX = 16 * limits.CLIENT_FRAME_BYTES_MAX
_RECEIVE_BYTES = 256 * 1024


@asynccontextmanager
async def connect(
    host: str,
    port: int,
    server: NodeId,
    account: SigningKey,
    chain: ChainId,
    transport: Transport = TLS_OVER_TCP,
) -> "AsyncIterator[ClientConnection]":
    """Connect to the node with the key `server`, and authenticate as `account`.

    Raises Unavailable if the node is unreachable or full, PeerFault if a different key or chain answers, and Rejected
    if the node refuses the account's signature. Exceptions from the `async with` body propagate unwrapped.
    """
    where = f"node at {host}:{port}"
    async with authenticated(where, host, port, server, account, chain, transport) as (stream, role, speaker):
        connection = ClientConnection(server, role, speaker)
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connection._write, stream)
            nursery.start_soon(connection._read, stream)
            try:
                yield connection
            except Exception as error:  # a nursery would wrap it in an ExceptionGroup
                failure = error
            connection._end("this side has closed it")
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure


class ClientConnection:
    """An open connection to one node. Create it with `connect`."""

    def __init__(self, server: NodeId, role: str, speaker: AccountMultiplexer | None = None) -> None:
        self.server = server
        self.role = role
        """The role that the node has found for our account."""
        self.is_misunderstood = False
        """Whether the node ended the session because it did not understand a request."""
        self.default_account: SigningKey | None = None
        """The account on whose behalf requests are made by default, if it is not the one that has connected."""
        self._speaker = speaker
        self._outbox = Outbox(_OUT_BYTES_MAX)
        self._ids = itertools.count(1)
        self._waiting: dict[int, _Call] = {}
        self._streams: dict[int, trio.MemorySendChannel[Reply]] = {}
        self._ended: str | None = None
        self._shape = _status_shape

    @property
    def is_open(self) -> bool:
        """Whether the connection can still carry calls."""
        return self._ended is None

    async def call(self, request: "Question", account: SigningKey | None = None) -> "Reply":
        """Send a request and return its reply, which may be a Failure. Raises Unavailable or InvalidInput.

        The request's id is assigned here. With `account`, the request is made on behalf of that account, which nodes of
        release 0.1.0 do not support.
        """
        number = self._send(request, account)
        call = self._waiting[number] = _Call()
        try:
            await call.done.wait()
        finally:
            self._waiting.pop(number, None)
        if call.reply is None:
            raise Unavailable(f"the connection to the node broke: {self._ended}")
        return call.reply

    def _send(self, request: "Question | Subscribe | SubmitMany", account: SigningKey | None = None) -> int:
        """Assign the request an id, queue it, and return the id. Raises Unavailable or InvalidInput."""
        if self._ended is not None:
            raise Unavailable(f"no connection to the node: {self._ended}")
        if not isinstance(request, (GetStatus, GetCondition, GetLineStatus)):
            self._shape = _reply_shape
        number = next(self._ids)
        body = encode(msgspec.structs.replace(request, id=number))
        account = account or self.default_account
        if account is not None and self._speaker is not None:
            body = self._speaker.in_name_of(account, body)
        frame = encode_frame(body)
        if len(frame) > limits.CLIENT_FRAME_BYTES_MAX:
            raise InvalidInput(f"request of {len(frame)} bytes, the limit is {limits.CLIENT_FRAME_BYTES_MAX}")
        if not self._outbox.push(frame):
            raise Unavailable(
                f"{self._outbox.size} bytes are waiting to be sent to the node, and the limit is {_OUT_BYTES_MAX}"
            )
        return number

    @contextmanager
    def subscribe(
        self, request: "Subscribe | SubmitMany", account: SigningKey | None = None
    ) -> "Iterator[trio.MemoryReceiveChannel[Reply]]":
        """Send a request that has many replies, and yield a channel of them. Raises Unavailable or InvalidInput.

        The channel closes when the connection does, and `ended` then says why. A SubmitMany can be made on behalf of
        another `account`, as in `call`.

        Nothing more is read from the node until each reply has been received, so give a feed its own connection.
        """
        number = self._send(request, account)
        replies, received = trio.open_memory_channel["Reply"](0)
        self._streams[number] = replies
        try:
            yield received
        finally:
            self._streams.pop(number, None)
            replies.close()
            received.close()

    @property
    def ended(self) -> str | None:
        """Why the connection ended, or None while it is open."""
        return self._ended

    def _end(self, reason: str) -> None:
        if self._ended is None:
            self._ended = reason
        for stream in self._streams.values():
            stream.close()
        for call in self._waiting.values():
            call.done.set()

    async def _write(self, stream: trio.abc.Stream) -> None:
        try:
            await self._outbox.run(stream, _PING_S)
        except STREAM_ENDS as error:
            self._end(tls_reason(error))

    async def _read(self, stream: trio.abc.Stream) -> None:
        decoder = FrameDecoder(limits.CLIENT_REPLY_BYTES_MAX)
        try:
            while data := await stream.receive_some(_RECEIVE_BYTES):
                for body in decoder.feed(bytes(data)):
                    await self._deliver(decode(self._shape(), body, limits.CLIENT_REPLY_BYTES_MAX))
            self._end("closed by the node")
        except (*STREAM_ENDS, InvalidInput) as error:
            self._end(tls_reason(error))

    async def _deliver(self, reply: "Reply") -> None:
        if reply.id == 0:  # the node's reason for ending the session
            self.is_misunderstood = isinstance(reply, Failure) and reply.code == Code.E_FORMAT
            self._end(f"the node ended it: {reply.detail if isinstance(reply, Failure) else 'no reason given'}")
        stream = self._streams.get(reply.id)
        if stream is not None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):  # the subscriber has left
                await stream.send(reply)
        call = self._waiting.get(reply.id)
        if call is not None:  # its caller may have given up
            call.reply = reply
            call.done.set()


class _Call:
    """A request that is waiting for its reply."""

    __slots__ = ("done", "reply")

    def __init__(self) -> None:
        self.done = trio.Event()
        self.reply: Reply | None = None


@cache
def _status_shape() -> "Shape[Reply]":
    """Return the replies about a node's status. A connection that asks nothing else needs no health application."""
    return Shape(Failure | StatusReply | ConditionReply | LineStatusReply)


@cache
def _reply_shape() -> "Shape[Reply]":
    from p2pledger.health.wire.api import Reply

    return Shape(Reply)

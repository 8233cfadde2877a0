"""A client's authenticated connection to one node with a pinned key. It carries any number of concurrent calls."""

import itertools
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING

import msgspec
import trio

from p2pledger.moved import names_of
from p2pledger.network.accounts import ACCOUNTS_MAX
from p2pledger.network.authentication import make_hello
from p2pledger.network.client_version import declaring_nonce
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.ledger_api import Challenge, Failure, Hello, InNameOf, SubmitMany, Welcome
from p2pledger.network.outbox import Outbox
from p2pledger.network.pending_connections import MeteredStream, receive_first
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Shape, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

if TYPE_CHECKING:
    from p2pledger.network.api import Question, Reply
    from p2pledger.network.feed_api import Subscribe

CONNECT_S_MAX = 10.0
_PING_S = 30.0
_OUT_BYTES_MAX = 16 * limits.CLIENT_FRAME_BYTES_MAX
_RECEIVE_BYTES = 256 * 1024
STREAM_ENDS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
_ACCOUNT_FULL = re.compile(r"\baccount\b.* sessions\b")
"""Matches the refusal of an account's session over the limit. Released nodes give it no code of its own."""


class AccountSessionsFull(Unavailable):
    """The account already has as many sessions as the server allows."""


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

    def __init__(self, server: NodeId, role: str, speaker: "AccountMultiplexer | None" = None) -> None:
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
    ) -> Iterator[trio.MemoryReceiveChannel["Reply"]]:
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
                    await self._deliver(decode(_reply_shape(), body, limits.CLIENT_REPLY_BYTES_MAX))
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


@dataclass(slots=True)
class AccountMultiplexer:
    """Wraps requests so that one session can make them on behalf of other accounts whose keys we hold."""

    server: NodeId
    challenge: Challenge
    nonce: bytes
    """The client's nonce for this session."""
    _hellos: dict[bytes, Hello] = field(default_factory=dict)

    def in_name_of(self, account: SigningKey, question: bytes) -> bytes:
        """Return the encoded InNameOf that makes the encoded request `question` on behalf of `account`."""
        hello = self._hellos.get(account.public)
        if hello is None:
            if len(self._hellos) >= ACCOUNTS_MAX:
                self._hellos.clear()
            hello = self._hellos[account.public] = make_hello(self.challenge, self.server, account, self.nonce)
        return encode(InNameOf(hello, question))


@asynccontextmanager
async def authenticated(
    where: str, host: str, port: int, server: NodeId, account: SigningKey, chain: ChainId, transport: Transport
) -> AsyncIterator[tuple[trio.abc.Stream, str, AccountMultiplexer]]:
    """Connect to a client port and authenticate. Raises the same errors as `connect`.

    Yields the stream, the role that the server reports for `account`, and an `AccountMultiplexer` for further accounts.
    """
    with _translating_errors(server, where), trio.fail_after(CONNECT_S_MAX):
        metered = MeteredStream(await transport.connect(host, port))
    secured = transport.to_client_port(metered, server)
    try:
        with _translating_errors(server, where), trio.fail_after(CONNECT_S_MAX):
            await secured.handshake()
            nonce = declaring_nonce(transport.random_bytes(32))
            role, challenge = await _authenticate(where, secured.stream, server, account, chain, nonce)
        metered.trust()
        yield secured.stream, role, AccountMultiplexer(server, challenge, nonce)
    finally:
        await trio.aclose_forcefully(secured.stream)


@contextmanager
def _translating_errors(server: NodeId, where: str) -> Iterator[None]:
    """Translate errors: Unavailable if the server is unreachable, PeerFault if it violates the protocol."""
    try:
        yield
    except trio.TooSlowError as error:
        raise Unavailable(f"{where}: no answer within {CONNECT_S_MAX:g} s") from error
    except STREAM_ENDS as error:
        raise Unavailable(f"{where}: {tls_reason(error)}") from error
    except InvalidInput as error:
        if isinstance(error, Rejected):
            raise
        raise PeerFault(server, str(error)) from error


async def _authenticate(
    where: str, stream: trio.abc.Stream, server: NodeId, account: SigningKey, chain: ChainId, nonce: bytes
) -> tuple[str, Challenge]:
    challenge = decode(Challenge, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
    if challenge.chain != chain:
        raise PeerFault(server, f"belongs to chain {challenge.chain.hex()}, expected {chain.hex()}")
    hello = make_hello(challenge, server, account, nonce)
    await stream.send_all(encode_frame(encode(hello), Tag.HELLO))
    answer: Welcome | Failure = decode(
        Welcome | Failure,  # type: ignore[arg-type]
        await receive_first(stream, Tag.HELLO),
        limits.HANDSHAKE_BYTES_MAX,
    )
    if isinstance(answer, Failure):
        raise refusal(where, answer.code, answer.detail)
    return answer.role, challenge


def refusal(where: str, number: int, detail: str) -> Rejected | Unavailable:
    """Return the exception for a server's refusal: Unavailable if it is temporary, otherwise Rejected."""
    code = Code(number) if number in Code.__members__.values() else Code.E_INTERNAL
    if code is Code.E_BUSY and _ACCOUNT_FULL.search(detail):
        return AccountSessionsFull(f"{where}: {detail}")
    if code in (Code.E_BUSY, Code.E_UNAVAILABLE):
        return Unavailable(f"{where}: {detail}")
    return Rejected(code, detail)


__getattr__ = names_of(__name__)


@cache
def _reply_shape() -> Shape["Reply"]:
    """Return the type of all replies. It is imported late because nodes use this module, and not all load `health`."""
    from p2pledger.network.api import Reply

    return Shape(Reply)

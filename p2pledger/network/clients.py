"""Serve the client port of a node, vault or signer: TLS, a signed hello, then requests and replies.

This module authenticates clients and limits their load. A handler supplies the answers. A client's mistake ends only
that client's session.
"""

import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import structlog
import trio

from p2pledger.moved import names_of
from p2pledger.network.accounts import ACCOUNTS_MAX, STRANGERS_ACCOUNTS_MAX, SessionAccounts
from p2pledger.network.authentication import check_hello
from p2pledger.network.budget import TokenBucket
from p2pledger.network.client_version import ClientProgram, declared_version
from p2pledger.network.deadline import MovableDeadline
from p2pledger.network.fork import PROBE, Fork
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.ledger_api import (
    DETAIL_CHARS_MAX,
    Challenge,
    Failure,
    Hello,
    InNameOf,
    Outcomes,
    SubmitMany,
    Welcome,
)
from p2pledger.network.outbox import Outbox
from p2pledger.network.pending_connections import MeteredStream, PendingConnections, accept_forever, receive_first
from p2pledger.network.port import STRANGER, ClientCounters, ClientSettings, Dialect, Session
from p2pledger.network.readers import OutboxGroup
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import TLS_OVER_TCP, Secured, Transport
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import (
    Code,
    Divergence,
    InvalidInput,
    PeerFault,
    Refused,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.primitives.ids import AccountKey, ChainId, NodeId

__all__ = ["STRANGER", "ClientConnection", "ClientServer", "ClientSettings", "Session", "connect"]  # noqa: F822 -- two have moved

_log = structlog.get_logger(__name__)

_EXTRA_PAUSE_S = 1.0
"""An extra pause for a throttled unregistered client, so that we wake up once for several of its requests."""
_CLOSING_S = 2.0
"""Time allowed for writing the last replies when a session ends."""
_RECEIVE_BYTES = 64 * 1024

Handler = Callable[[Session, Any], Awaitable[Record]]
"""A function that answers one request in the port's protocol."""
Decided = Callable[[Record | Rejected], None]
Taker = Callable[[Session, Any, Decided], bool]
"""Handles high-volume requests without starting a task. It returns True and calls back once, now or later, if the
session still exists; for SubmitMany it calls back until the last Outcomes. It may instead return False, which leaves
the request to the handler, or raise as a handler does. In both of these cases it must not call back.
"""
Feeder = Callable[[Session, Any, Any], Awaitable[Record]]
"""A function that waits for a subscription's next reply from a given position: a page, or else `fork.PROBE`."""


@dataclass(slots=True)
class _Connection:
    """The state of one open session."""

    accounts: SessionAccounts
    is_stranger: bool
    stream: trio.abc.Stream
    outbox: Outbox
    budget: TokenBucket
    slots: trio.Semaphore
    unread_max: int
    feeds: int = 0
    silence: MovableDeadline = field(default_factory=MovableDeadline)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class ClientServer:
    """The server of a client port.

    `handler` answers one request, `feeder` produces the pages of a subscription, and `role_of` looks up an account's
    role. `taker` is offered each request first, and handles those that are too frequent to afford a task each.

    InvalidInput, Rejected, Refused and Unavailable from the handler become a Failure. StoreError, Divergence and failed
    assertions stop the node. Any other exception is a bug, but only fails that request and is logged, so that a client
    cannot stop a validator by finding one.
    """

    def __init__(
        self,
        key: SigningKey,
        certificate: bytes,
        chain: ChainId,
        handler: Handler,
        role_of: Callable[[AccountKey], str],
        *,
        dialect: Dialect,
        taker: Taker | None = None,
        feeder: Feeder | None = None,
        settings: ClientSettings | None = None,
        transport: Transport = TLS_OVER_TCP,
    ) -> None:
        self.node = NodeId(key.public)
        self.settings = settings or ClientSettings()
        self.counters = ClientCounters()
        self.refusals: deque[tuple[str, str]] = deque(maxlen=32)
        """(address, reason) for the most recent connections that were refused."""
        self.sessions: set[Session] = set()
        self._per_account: Counter[AccountKey] = Counter()
        self._chain = chain
        self._handler = handler
        self._taker = taker
        self._feeder = feeder
        self._role_of = role_of
        self._transport = transport
        self._dialect = dialect
        self._secured = transport.client_port(key, certificate)
        self._lobby = PendingConnections(self.settings.pre_auth_max)
        self.readers = OutboxGroup(self.settings.all_unread_max)
        """The unread replies of all registered clients. Those of unregistered clients are counted in `strangers`."""
        self.strangers = OutboxGroup(self.settings.strangers_unread_max)
        self._strangers_budget = TokenBucket(self.settings.strangers_rates, 0.0)

    async def serve(
        self, host: str, port: int, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled, and report the bound port once listening. Raises OSError if it cannot listen."""
        listeners, bound = await self._transport.listen(host, port)
        async with trio.open_nursery() as nursery:
            for listener in listeners:
                nursery.start_soon(accept_forever, listener, self._accept, nursery, self._on_full)
            nursery.start_soon(self._sweep)
            task_status.started(bound)

    async def _sweep(self) -> None:
        while True:
            await trio.sleep(self.settings.unread_s)
            self.readers.sweep()
            self.strangers.sweep()

    def _on_full(self) -> None:
        self.counters.accept_pauses += 1

    # From a connection to a session

    async def _accept(self, connection: trio.abc.Stream) -> None:
        address = self._transport.origin(connection)
        metered = MeteredStream(connection)
        secured = self._secured(metered)
        stream = secured.stream
        try:
            async with self._lobby.visit(address):
                accounts = await self._authenticate(secured, address)
            metered.trust()
            with self._seat(accounts.own):
                await stream.send_all(encode_frame(encode(Welcome(accounts.own.role)), Tag.HELLO))
                await self._run(stream, accounts)
        except Rejected as error:
            self._refuse(address, str(error))
            await self._send_refusal(stream, error)
        except (OSError, trio.BrokenResourceError, InvalidInput, PeerFault, Unavailable) as error:
            self._refuse(address, tls_reason(error))
        finally:
            await trio.aclose_forcefully(stream)

    async def _authenticate(self, secured: Secured[None], address: str) -> SessionAccounts:
        await secured.handshake()
        challenge = Challenge(self._chain, self._transport.random_bytes(32))
        await secured.stream.send_all(encode_frame(encode(challenge), Tag.HELLO))
        hello = await receive_first(secured.stream, Tag.HELLO)
        account = check_hello(hello, challenge, self.node)
        program = ClientProgram(declared_version(decode(Hello, hello, len(hello)).nonce))
        session = Session(account, self._role_of(account), address, program=program)
        most = STRANGERS_ACCOUNTS_MAX if session.role == self._dialect.stranger else ACCOUNTS_MAX
        return SessionAccounts(session, challenge, self.node, self._role_of, most)

    @contextmanager
    def _seat(self, session: Session) -> Iterator[None]:
        settings, dialect = self.settings, self._dialect
        if len(self.sessions) >= settings.sessions_max:
            raise Rejected(
                Code.E_BUSY,
                f"this {dialect.place} has reached its limit of {settings.sessions_max} sessions; try again later",
            )
        is_stranger = session.role == dialect.stranger
        most = settings.sessions_per_stranger_max if is_stranger else settings.sessions_per_account_max
        if self._per_account[session.account] >= most:
            raise Rejected(Code.E_BUSY, f"this account already has {most} sessions open; close one first")
        if is_stranger and self._strangers() >= settings.strangers_max:
            full = (
                f"this {dialect.place} has reached its limit of {settings.strangers_max} {dialect.strangers}; try "
                "again later"
            )
            raise Rejected(Code.E_BUSY, full)
        self.sessions.add(session)
        self._per_account[session.account] += 1
        self.counters.sessions += 1
        try:
            yield
        finally:
            self.sessions.remove(session)
            self._per_account.subtract([session.account])
            if not self._per_account[session.account]:
                del self._per_account[session.account]

    def _strangers(self) -> int:
        return sum(session.role == self._dialect.stranger for session in self.sessions)

    def _refuse(self, address: str, reason: str) -> None:
        self.counters.refused += 1
        self.refusals.append((address, reason))

    async def _send_refusal(self, stream: trio.abc.Stream, error: Rejected) -> None:
        failure = Failure(0, error.code, error.detail[:DETAIL_CHARS_MAX])  # the handshake is the same in every dialect
        with trio.move_on_after(_CLOSING_S):
            try:
                await stream.send_all(encode_frame(encode(failure), Tag.HELLO))
            except trio.BrokenResourceError, trio.ClosedResourceError:
                return  # the client has already gone

    # A session

    async def _run(self, stream: trio.abc.Stream, accounts: SessionAccounts) -> None:
        settings = self.settings
        is_stranger = accounts.own.role == self._dialect.stranger
        scope = trio.CancelScope()

        def end() -> None:
            self.counters.slow_readers += 1
            scope.cancel()

        connection = _Connection(
            accounts,
            is_stranger,
            stream,
            Outbox(settings.out_bytes_max, self.strangers if is_stranger else self.readers, end),
            TokenBucket(settings.stranger_rates if is_stranger else settings.member_rates, trio.current_time()),
            trio.Semaphore(min(settings.in_flight_max, settings.stranger_in_flight_max if is_stranger else 2**31)),
            settings.stranger_unread_max if is_stranger else settings.unread_max,
            scope=scope,
        )
        try:
            with scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write, connection)
                    async with trio.open_nursery() as requests:
                        requests.start_soon(self._end_when_silent, connection, requests.cancel_scope)
                        await self._read(connection, requests)
                        requests.cancel_scope.cancel()
                    scope.deadline = trio.current_time() + _CLOSING_S
                    connection.outbox.finish()
        finally:
            accounts.own.program.left_s = trio.current_time()
            connection.outbox.close()

    async def _write(self, connection: _Connection) -> None:
        try:
            await connection.outbox.run(connection.stream)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            connection.scope.cancel()

    async def _read(self, connection: _Connection, requests: trio.Nursery) -> None:
        """Read and dispatch requests until the session ends. For rate limits, each transaction counts as a frame."""
        dialect = self._dialect
        decoder = FrameDecoder(dialect.stranger_frame_bytes_max if connection.is_stranger else dialect.frame_bytes_max)
        heard = trio.current_time()
        try:
            await _acquire(connection.slots)
            while data := await self._receive(connection, decoder, heard):
                before, more = decoder.frames, 0
                for body in decoder.feed(data):
                    session, request = _decode_request(dialect, connection.accounts, body, decoder.bytes_max)
                    count = len(request.transactions) if isinstance(request, SubmitMany) else 1
                    more += count - 1
                    if connection.is_stranger and await self._pause(self._strangers_budget, len(body), count):
                        await trio.sleep(_EXTRA_PAUSE_S)
                    self.counters.requests += 1
                    if not self._is_taken(connection, session, request):
                        requests.start_soon(self._answer, connection, session, request)
                        # let its reply count as unread before we read the next request
                        await trio.lowlevel.checkpoint()
                    await self._turn(connection)
                if decoder.frames > before:
                    heard = trio.current_time()
                heard += await self._pause(connection.budget, len(data), decoder.frames - before + more)
        except InvalidInput as error:
            self.counters.malformed += 1
            self._reply(connection, None, dialect.failure(None, Code.E_FORMAT, str(error)[:DETAIL_CHARS_MAX]))
        except trio.BrokenResourceError, trio.ClosedResourceError:
            connection.scope.cancel()

    async def _turn(self, connection: _Connection) -> None:
        """Wait until another request may be read: a slot is free, and the client is reading its replies."""
        await _acquire(connection.slots)
        if connection.outbox.size > connection.unread_max:
            with trio.move_on_after(self._timeout_s(self.settings.unread_s, connection.outbox.size)) as scope:
                await connection.outbox.room(connection.unread_max)
            if scope.cancelled_caught:
                connection.outbox.give_up()

    async def _pause(self, budget: TokenBucket, size: int, frames: int) -> float:
        """Charge the budget for what was read, sleep if it is exceeded, and return the seconds slept."""
        pause_s = budget.spend(size, frames, trio.current_time())
        if pause_s:
            self.counters.throttled += 1
            await trio.sleep(pause_s)
        return pause_s

    async def _receive(self, connection: _Connection, decoder: FrameDecoder, heard: float) -> bytes:
        """Return the next bytes, or none at the end of the stream. `heard` is when the last frame was handled."""
        connection.silence.set(heard + self._timeout_s(self.settings.silence_s, decoder.unfinished))
        data = bytes(await connection.stream.receive_some(_RECEIVE_BYTES))
        connection.silence.set(math.inf)  # time in which we are not reading does not count as the client's silence
        self.counters.bytes_in += len(data)
        return data

    async def _end_when_silent(self, connection: _Connection, reading: trio.CancelScope) -> None:
        await connection.silence.wait()
        self.counters.silent += 1
        reading.cancel()

    def _timeout_s(self, seconds: float, size: int) -> float:
        return seconds + size / self.settings.line_bytes_per_s

    async def _answer(self, connection: _Connection, session: Session, request: Any) -> None:
        if isinstance(request, self._dialect.subscription or ()):
            await self._feed(connection, session, request)
        elif isinstance(request, SubmitMany):
            self._reply(
                connection, request, Failure(request.id, Code.E_BUSY, "this port does not accept bulk submissions")
            )
        else:
            handler = self._handler
            reply = await self._reply_or_failure(request, lambda: handler(session, request))
            if isinstance(reply, Fork):
                await connection.outbox.room(0)
            self._reply(connection, request, reply)
        connection.slots.release()

    def _is_taken(self, connection: _Connection, session: Session, request: Any) -> bool:
        if self._taker is None:
            return False

        def decided(reply: Record | Rejected) -> None:
            if not isinstance(reply, Outcomes) or reply.is_last:
                connection.slots.release()
            self._reply(connection, request, self._refusal(request, reply) if isinstance(reply, Rejected) else reply)

        try:
            return self._taker(session, request, decided)
        except Exception as error:
            connection.slots.release()
            self._reply(connection, request, self._failure(request, error))
            return True

    async def _feed(self, connection: _Connection, session: Session, request: Any) -> None:
        """Serve a subscription. Each reply is built only when the last is nearly read, so that none pile up."""
        feeder = self._feeder
        if feeder is None or connection.feeds >= self.settings.feeds_max:
            limit = self.settings.feeds_max if feeder else 0
            refusal = Failure(request.id, Code.E_BUSY, f"the limit here is {limit} subscriptions for each session")
            self._reply(connection, request, refusal)
            return
        connection.feeds += 1
        place = request.start
        while True:
            reply = await self._reply_or_failure(request, partial(feeder, session, request, place))
            following = self._dialect.next_place(reply)
            if following is not None:
                place = following
            self._reply(connection, request, reply)
            if following is None and reply is not PROBE:
                break
            if not await self._is_read(connection):
                self._end_slow(connection, request, place)
                break
        connection.feeds -= 1

    async def _is_read(self, connection: _Connection) -> bool:
        with trio.move_on_after(self.settings.feed_slow_s):
            await connection.outbox.room(self.settings.feed_bytes_max)
            return True
        return False

    def _end_slow(self, connection: _Connection, request: Any, place: Any) -> None:
        """End the session of a subscriber that is too slow. It knows where to resume even if it misses this reply."""
        self.counters.slow_readers += 1
        waited = f"{self.settings.feed_slow_s:g} s"
        detail = f"the feed was not read for {waited}; subscribe again from {place}"
        self._reply(connection, request, Failure(request.id, Code.E_BUSY, detail))
        connection.scope.deadline = trio.current_time() + _CLOSING_S
        connection.outbox.finish()

    async def _reply_or_failure(self, request: Any, answer: Callable[[], Awaitable[Record]]) -> Record:
        try:
            return await answer()
        except Exception as error:
            return self._failure(request, error)

    def _failure(self, request: Any, error: Exception) -> Record:
        """Turn an exception into the client's reply. Re-raise those that must stop the server."""
        self.counters.failures += 1
        failure = self._dialect.failure
        match error:
            case Rejected():
                return self._refusal(request, error)
            case Refused():
                return failure(request, error.code, error.code.name)
            case InvalidInput():
                return failure(request, Code.E_FORMAT, str(error)[:DETAIL_CHARS_MAX])
            case Unavailable():
                return failure(request, Code.E_BUSY, str(error)[:DETAIL_CHARS_MAX])
            case StoreError() | Divergence() | AssertionError():
                raise error
        # Log only types and locations, because the values could be patient data.
        self.counters.handler_errors += 1
        _log.error("request_failed", request=type(request).__name__, error=type(error).__name__, at=_place(error))
        return failure(
            request, Code.E_INTERNAL, f"internal error in this {self._dialect.place}; its log has the details"
        )

    def _refusal(self, request: Any, error: Rejected) -> Record:
        return self._dialect.failure(request, error.code, error.detail[:DETAIL_CHARS_MAX])

    def _reply(self, connection: _Connection, request: Any, reply: Record) -> None:
        frame = reply.frames() if isinstance(reply, Fork) else encode_frame(encode(reply))
        bytes_max = self._dialect.reply_bytes_max
        if len(frame) > bytes_max:
            if isinstance(reply, Outcomes) and len(reply.receipts) + len(reply.refusals) > 1:
                for half in _halves(reply):
                    self._reply(connection, request, half)
                return
            detail = f"the reply has {len(frame)} bytes, the limit is {bytes_max}"
            frame = encode_frame(encode(self._dialect.failure(request, Code.E_TOO_LARGE, detail)))
        self.counters.bytes_out += len(frame)
        if not connection.outbox.push(frame) and not connection.scope.cancel_called:
            connection.outbox.give_up()


def _halves(reply: Outcomes) -> tuple[Outcomes, Outcomes]:
    receipts, refusals = len(reply.receipts) // 2, (len(reply.refusals) + 1) // 2
    return (
        Outcomes(reply.id, reply.receipts[:receipts], reply.refusals[:refusals], False),
        Outcomes(reply.id, reply.receipts[receipts:], reply.refusals[refusals:], reply.is_last),
    )


def _decode_request(dialect: Dialect, accounts: SessionAccounts, body: bytes, bytes_max: int) -> tuple[Session, Any]:
    """Decode a request and return (session, request). Raises InvalidInput, also for an invalid hello in InNameOf."""
    request = _parse(dialect.requests, body, bytes_max)
    if not isinstance(request, InNameOf):
        return accounts.own, request
    return accounts.session_of(request.hello), _parse(dialect.questions, request.question, bytes_max)


def _parse(requests: Shape[Any], body: bytes, bytes_max: int) -> Any:
    try:
        return decode(requests, body, bytes_max)
    except InvalidInput as error:
        raise InvalidInput(f"not a request in canonical encoding: {error.__cause__}") from error


async def _acquire(slots: trio.Semaphore) -> None:
    try:
        slots.acquire_nowait()
    except trio.WouldBlock:
        await slots.acquire()  # nothing more is read in the meantime


def _place(error: BaseException) -> str:
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return f"{trace.tb_frame.f_code.co_name}:{trace.tb_lineno}" if trace is not None else "unknown"


__getattr__ = names_of(__name__)

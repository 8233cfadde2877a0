"""The port of a server for clients, a node's or a vault's: TLS, a signed hello, then requests and replies.

This part knows who asks and how much at once; what the answer is, is the handler's business. Whatever one session does
wrong ends that session only.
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

from p2pledger.network.accounts import ACCOUNTS_MAX, STRANGERS_ACCOUNTS_MAX, Accounts
from p2pledger.network.api import (
    DETAIL_CHARS_MAX,
    Challenge,
    Failure,
    InNameOf,
    Outcomes,
    Question,
    Reply,
    Request,
    SubmitMany,
    Welcome,
)
from p2pledger.network.authentication import check_hello
from p2pledger.network.budget import Budget
from p2pledger.network.connection import ClientConnection, connect
from p2pledger.network.deadline import Alarm
from p2pledger.network.feed_api import Cursor, FeedReply, Subscribe
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.outbox import Outbox
from p2pledger.network.pending_connections import Lobby, MeteredStream, accept_forever, receive_first
from p2pledger.network.port import STRANGER, ClientCounters, ClientSettings, Dialect, Session
from p2pledger.network.readers import Readers
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import TLS_OVER_TCP, Secured, Transport
from p2pledger.primitives import limits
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

__all__ = ["STRANGER", "ClientConnection", "ClientServer", "ClientSettings", "Session", "connect"]

_log = structlog.get_logger(__name__)

_REST_S = 1.0
"""More for a stranger that has to wait: it gets several answers then, for each of which we would have to wake up."""
_FAREWELL_S = 2.0
"""Time to write the last replies to a client whose session ends."""
_RECEIVE_BYTES = 64 * 1024
NODE = Dialect(
    requests=Shape(Request),
    questions=Shape(Question | SubmitMany),
    failure=lambda request, code, words: Failure(0 if request is None else request.id, code, words),
    frame_bytes_max=limits.CLIENT_FRAME_BYTES_MAX,
    stranger_frame_bytes_max=limits.CLIENT_FRAME_BYTES_MAX,
    reply_bytes_max=limits.CLIENT_REPLY_BYTES_MAX,
    place="node",
    stranger=STRANGER,
    strangers="unregistered keys",
)
"""The client port of a node (`network/api.py`)."""

Handler = Callable[[Session, Any], Awaitable[Record]]
"""The answer to one request of the port's dialect."""
Decided = Callable[[Reply | Rejected], None]
Taker = Callable[[Session, Request, Decided], bool]
"""Answers what comes with every transaction: calls back once, now or later, for as long as the session is there; for
SubmitMany until the last Outcomes. False leaves a request to the handler; may raise as a handler does. Neither calls
back."""
Feeder = Callable[[Session, Subscribe, Cursor], Awaitable[FeedReply]]
"""The next reply of a subscription from a place on; waits until there is one."""


@dataclass(slots=True)
class _Connection:
    """What belongs to one session while it lasts."""

    accounts: Accounts
    is_stranger: bool
    stream: trio.abc.Stream
    outbox: Outbox
    budget: Budget
    slots: trio.Semaphore
    unread_max: int
    feeds: int = 0
    silence: Alarm = field(default_factory=Alarm)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class ClientServer:
    """Serves clients. `handler` answers one request, `feeder` goes on with a subscription, `role_of` knows accounts.
    `taker` answers instead of the handler what there is so much of that a task for each would cost too much.

    The handler's InvalidInput, Rejected, Refused and Unavailable become a Failure; StoreError, Divergence and failed
    assertions stop the node; anything else is a bug that costs one reply and a line in the log, because no client may
    stop a validator by finding it.
    """

    def __init__(
        self,
        key: SigningKey,
        certificate: bytes,
        chain: ChainId,
        handler: Handler,
        role_of: Callable[[AccountKey], str],
        *,
        taker: Taker | None = None,
        feeder: Feeder | None = None,
        settings: ClientSettings | None = None,
        transport: Transport = TLS_OVER_TCP,
        dialect: Dialect = NODE,
    ) -> None:
        self.node = NodeId(key.public)
        self.settings = settings or ClientSettings()
        self.counters = ClientCounters()
        self.refusals: deque[tuple[str, str]] = deque(maxlen=32)
        """(address, reason) of the last connections that did not become a session."""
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
        self._lobby = Lobby(self.settings.pre_auth_max)
        self.readers = Readers(self.settings.all_unread_max)
        """Whom replies wait for; strangers are counted apart."""
        self.strangers = Readers(self.settings.strangers_unread_max)
        self._strangers_budget = Budget(self.settings.strangers_rates, 0.0)

    async def serve(
        self, host: str, port: int, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled; reports the bound port. Raises OSError if it cannot listen."""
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
            await self._say_why(stream, error)
        except (OSError, trio.BrokenResourceError, InvalidInput, PeerFault, Unavailable) as error:
            self._refuse(address, tls_reason(error))
        finally:
            await trio.aclose_forcefully(stream)

    async def _authenticate(self, secured: Secured[None], address: str) -> Accounts:
        await secured.handshake()
        challenge = Challenge(self._chain, self._transport.random_bytes(32))
        await secured.stream.send_all(encode_frame(encode(challenge), Tag.HELLO))
        account = check_hello(await receive_first(secured.stream, Tag.HELLO), challenge, self.node)
        session = Session(account, self._role_of(account), address)
        most = STRANGERS_ACCOUNTS_MAX if session.role == self._dialect.stranger else ACCOUNTS_MAX
        return Accounts(session, challenge, self.node, self._role_of, most)

    @contextmanager
    def _seat(self, session: Session) -> Iterator[None]:
        settings, dialect = self.settings, self._dialect
        if len(self.sessions) >= settings.sessions_max:
            raise Rejected(Code.E_BUSY, f"this {dialect.place} serves {settings.sessions_max} sessions already")
        is_stranger = session.role == dialect.stranger
        most = settings.sessions_per_stranger_max if is_stranger else settings.sessions_per_account_max
        if self._per_account[session.account] >= most:
            raise Rejected(Code.E_BUSY, f"this account has {most} sessions already")
        if is_stranger and self._strangers() >= settings.strangers_max:
            full = f"this {dialect.place} serves {settings.strangers_max} {dialect.strangers} already"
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

    async def _say_why(self, stream: trio.abc.Stream, error: Rejected) -> None:
        failure = Failure(0, error.code, error.detail[:DETAIL_CHARS_MAX])  # at every port
        with trio.move_on_after(_FAREWELL_S):
            try:
                await stream.send_all(encode_frame(encode(failure), Tag.HELLO))
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                return  # it is not there to hear it

    # A session

    async def _run(self, stream: trio.abc.Stream, accounts: Accounts) -> None:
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
            Budget(settings.stranger_rates if is_stranger else settings.member_rates, trio.current_time()),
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
                    scope.deadline = trio.current_time() + _FAREWELL_S
                    connection.outbox.finish()
        finally:
            connection.outbox.close()

    async def _write(self, connection: _Connection) -> None:
        try:
            await connection.outbox.run(connection.stream)
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            connection.scope.cancel()

    async def _read(self, connection: _Connection, requests: trio.Nursery) -> None:
        """Start an answer for every request until the session ends. Each transaction costs as much as a frame."""
        dialect = self._dialect
        decoder = FrameDecoder(dialect.stranger_frame_bytes_max if connection.is_stranger else dialect.frame_bytes_max)
        heard = trio.current_time()
        try:
            await _take(connection.slots)
            while data := await self._receive(connection, decoder, heard):
                before, more = decoder.frames, 0
                for body in decoder.feed(data):
                    session, request = _asked(dialect, connection.accounts, body, decoder.bytes_max)
                    count = len(request.transactions) if isinstance(request, SubmitMany) else 1
                    more += count - 1
                    if connection.is_stranger and await self._pause(self._strangers_budget, len(body), count):
                        await trio.sleep(_REST_S)
                    self.counters.requests += 1
                    if not self._is_taken(connection, session, request):
                        requests.start_soon(self._answer, connection, session, request)
                        await trio.lowlevel.checkpoint()  # its reply counts before the next question is looked at
                    await self._turn(connection)
                if decoder.frames > before:
                    heard = trio.current_time()
                heard += await self._pause(connection.budget, len(data), decoder.frames - before + more)
        except InvalidInput as error:
            self.counters.malformed += 1
            self._reply(connection, None, dialect.failure(None, Code.E_FORMAT, str(error)[:DETAIL_CHARS_MAX]))
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            connection.scope.cancel()

    async def _turn(self, connection: _Connection) -> None:
        """Return when the next request may be read: few are under way, and the replies so far are being read."""
        await _take(connection.slots)
        if connection.outbox.size > connection.unread_max:
            with trio.move_on_after(self._patience_s(self.settings.unread_s, connection.outbox.size)) as scope:
                await connection.outbox.room(connection.unread_max)
            if scope.cancelled_caught:
                connection.outbox.give_up()

    async def _pause(self, budget: Budget, size: int, frames: int) -> float:
        """Pay for what was read; the seconds that it took until the budget allows more."""
        pause_s = budget.spend(size, frames, trio.current_time())
        if pause_s:
            self.counters.throttled += 1
            await trio.sleep(pause_s)
        return pause_s

    async def _receive(self, connection: _Connection, decoder: FrameDecoder, heard: float) -> bytes:
        """The next bytes; none: the session is over. `heard`: when the last whole frame was dealt with."""
        connection.silence.set(heard + self._patience_s(self.settings.silence_s, decoder.unfinished))
        data = bytes(await connection.stream.receive_some(_RECEIVE_BYTES))
        connection.silence.set(math.inf)  # while we do not read, the silence is ours
        self.counters.bytes_in += len(data)
        return data

    async def _end_when_silent(self, connection: _Connection, reading: trio.CancelScope) -> None:
        await connection.silence.wait()
        self.counters.silent += 1
        reading.cancel()

    def _patience_s(self, seconds: float, size: int) -> float:
        return seconds + size / self.settings.line_bytes_per_s

    async def _answer(self, connection: _Connection, session: Session, request: Request) -> None:
        if isinstance(request, Subscribe):
            await self._feed(connection, session, request)
        elif isinstance(request, SubmitMany):
            self._reply(connection, request, Failure(request.id, Code.E_BUSY, "nothing is taken in in bulk here"))
        else:
            handler = self._handler
            reply = await self._tried(request, lambda: handler(session, request))
            self._reply(connection, request, reply)
        connection.slots.release()

    def _is_taken(self, connection: _Connection, session: Session, request: Request) -> bool:
        if self._taker is None:
            return False

        def decided(reply: Reply | Rejected) -> None:
            if not isinstance(reply, Outcomes) or reply.is_last:
                connection.slots.release()
            self._reply(connection, request, self._in_words(request, reply) if isinstance(reply, Rejected) else reply)

        try:
            return self._taker(session, request, decided)
        except Exception as error:
            connection.slots.release()
            self._reply(connection, request, self._failure(request, error))
            return True

    async def _feed(self, connection: _Connection, session: Session, request: Subscribe) -> None:
        """Reply after reply, each made when the one before has almost been read: nothing piles up here."""
        feeder = self._feeder
        if feeder is None or connection.feeds >= self.settings.feeds_max:
            limit = self.settings.feeds_max if feeder else 0
            refusal = Failure(request.id, Code.E_BUSY, f"{limit} subscriptions for each session here")
            self._reply(connection, request, refusal)
            return
        connection.feeds += 1
        place = request.start
        while True:
            reply = await self._tried(request, partial(feeder, session, request, place))
            if isinstance(reply, FeedReply):
                place = reply.next
            self._reply(connection, request, reply)
            if not isinstance(reply, FeedReply):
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

    def _end_slow(self, connection: _Connection, request: Subscribe, place: Cursor) -> None:
        """The last word of a session that does not keep up; whether or not it is read, the client knows its place."""
        self.counters.slow_readers += 1
        waited = f"{self.settings.feed_slow_s:g} s"
        detail = f"the feed was not read for {waited}; subscribe anew from {place} on"
        self._reply(connection, request, Failure(request.id, Code.E_BUSY, detail))
        connection.scope.deadline = trio.current_time() + _FAREWELL_S
        connection.outbox.finish()

    async def _tried(self, request: Any, answer: Callable[[], Awaitable[Record]]) -> Record:
        try:
            return await answer()
        except Exception as error:
            return self._failure(request, error)

    def _failure(self, request: Any, error: Exception) -> Record:
        """What the client is told; raises what stops the server."""
        self.counters.failures += 1
        failure = self._dialect.failure
        match error:
            case Rejected():
                return self._in_words(request, error)
            case Refused():
                return failure(request, error.code, error.code.name)
            case InvalidInput():
                return failure(request, Code.E_FORMAT, str(error)[:DETAIL_CHARS_MAX])
            case Unavailable():
                return failure(request, Code.E_BUSY, str(error)[:DETAIL_CHARS_MAX])
            case StoreError() | Divergence() | AssertionError():
                raise error
        # Only kinds and places: the values in it could be a patient's.
        self.counters.handler_errors += 1
        _log.error("request_failed", request=type(request).__name__, error=type(error).__name__, at=_place(error))
        return failure(request, Code.E_INTERNAL, f"this {self._dialect.place} made a mistake")

    def _in_words(self, request: Any, error: Rejected) -> Record:
        return self._dialect.failure(request, error.code, error.detail[:DETAIL_CHARS_MAX])

    def _reply(self, connection: _Connection, request: Any, reply: Record) -> None:
        frame, bytes_max = encode_frame(encode(reply)), self._dialect.reply_bytes_max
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


def _asked(dialect: Dialect, accounts: Accounts, body: bytes, bytes_max: int) -> tuple[Session, Any]:
    """(who asks, what); raises InvalidInput, also for a hello that does not answer this session's challenge."""
    request = _parse(dialect.requests, body, bytes_max)
    if not isinstance(request, InNameOf):
        return accounts.own, request
    return accounts.session_of(request.hello), _parse(dialect.questions, request.question, bytes_max)


def _parse(requests: Shape[Any], body: bytes, bytes_max: int) -> Any:
    try:
        return decode(requests, body, bytes_max)
    except InvalidInput as error:
        raise InvalidInput(f"not a request in its canonical spelling: {error.__cause__}") from error


async def _take(slots: trio.Semaphore) -> None:
    try:
        slots.acquire_nowait()
    except trio.WouldBlock:
        await slots.acquire()  # and meanwhile nothing more is read


def _place(error: BaseException) -> str:
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return f"{trace.tb_frame.f_code.co_name}:{trace.tb_lineno}" if trace is not None else "unknown"

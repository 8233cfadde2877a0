"""The sessions through which a load process sends transactions: to a node, or to the adapter of an external system.

A session takes places (indexes into the plan) and records each outcome in a TimingLog. It does very little per
transaction, because load processes share the machine with the system under test: everything that is due goes into one
request, and replies are read without building records.
"""

import base64
import heapq
import json
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress

import msgspec
import trio

from bench.load_plan import NEVER, TARGET_CODE, SessionPlan, TimingLog
from bench.population import KINDS
from bench.procfs import usage
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.consensus.anchor import Anchor, check_receipt
from p2pledger.health.wire.api import AwaitReceipt, Challenge, Failure, ReceiptReply, Reply, SubmitMany, Welcome
from p2pledger.network.authentication import make_hello
from p2pledger.network.frame import FrameDecoder, Tag, encode_frame
from p2pledger.network.pending_connections import receive_first
from p2pledger.network.transport import TLS_OVER_TCP
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Unavailable
from p2pledger.primitives.ids import AccountKey, NodeId, Nonce

IN_FLIGHT_MAX = 900
"""The most transactions in flight per session. It is below an account's nonce window and a node's session limit."""
WINDOW_LEAST, WINDOW_GROWTH = 16, 0.1
"""The smallest send window for a busy node, and how much the window grows with each reply."""
BUSY_FIRST_S, BUSY_MOST_S = 0.05, 2.0
"""The first and the longest wait before resending to a busy node. The wait doubles, as in the client library."""
AWAIT_MS = 60_000
REQUEST_BYTES_MAX = limits.CLIENT_FRAME_BYTES_MAX - 4_096
"""The size limit for the transactions in one request, counting five bytes of overhead for each."""
_OUTCOMES, _RECEIPT = 62, 32
_STREAM_ENDS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)


class LedgerSession:
    """One organisation's client session. If its node goes away, it resends the same bytes to the next node.

    Everything that becomes due in one turn of the event loop is sent as one request. The node replies once for each
    block that decides some of those transactions.
    """

    def __init__(
        self,
        plan: SessionPlan,
        founding: VerifiedGenesis,
        timings: TimingLog,
        clock: Callable[[], float],
        on_done: Callable[[], None],
        wants_proof: Callable[[int], bool],
    ) -> None:
        self.plan = plan
        self._key = SigningKey(plan.seed)
        self._founding = founding
        self._timings = timings
        self._clock = clock
        self._on_done = on_done
        self._wants_proof = wants_proof
        self._queue: deque[int] = deque()
        """Places to send at the end of this turn, or as soon as the send window has room."""
        self._in_flight: set[int] = set()
        """Places that were sent and have no reply yet."""
        self._undecided: dict[int, int] = {}
        """Places in flight or awaiting a retry, oldest first, each with the number of transactions sent before it."""
        self._sent_count = 0
        self._requests: dict[int, list[int]] = {}
        """The places of each request in this session that has not had its final reply."""
        self._request = 0
        self._proving: set[int] = set()
        """Places whose proofs are wanted and have not been verified yet."""
        self._proofs: list[int] = []
        """Places whose proofs will be requested at the end of this turn."""
        self._all_proven = trio.Event()
        self._retries: list[tuple[float, int]] = []
        self._has_retries = trio.Event()
        self._window: float = IN_FLIGHT_MAX
        """The send window. As in TCP, it shrinks to what a busy node accepted, and then grows again."""
        self._wake = trio.Event()
        self._node = 0
        self._anchors: deque[Anchor] = deque(maxlen=8)
        self.connected = trio.Event()
        """Set once the first session is established."""

    def prepare(self, place: int) -> None:
        """Do nothing: the transaction is already signed, and its request can only be built when it is due."""

    def put(self, place: int) -> None:
        """Queue a transaction, to be sent as soon as the send window has room."""
        if not self._queue:  # Otherwise the writer is awake already, or waits for a reply to make room.
            self._wake.set()
        self._queue.append(place)

    @property
    def is_backlogged(self) -> bool:
        """Whether a whole send window is queued, so that a new transaction could not be sent for a round trip."""
        return len(self._queue) >= self._window

    @property
    def missing_proofs(self) -> int:
        """The number of proofs that were requested and have not arrived."""
        return len(self._proving)

    async def wait_for_proofs(self) -> None:
        """Wait until every requested proof has been verified."""
        while self._proving:
            self._all_proven = trio.Event()
            await self._all_proven.wait()

    # The session

    async def run(self) -> None:
        """Keep a session open until cancelled. Raise P2PLedgerError if a node presents an invalid proof or the wrong
        key.
        """
        while True:
            host, port, key = self.plan.nodes[self._node]
            with suppress(Unavailable, *_STREAM_ENDS):
                await self._session(host, port, NodeId(key))
            self._node = (self._node + 1) % len(self.plan.nodes)
            await trio.sleep(BUSY_FIRST_S)

    async def _session(self, host: str, port: int, server: NodeId) -> None:
        with trio.move_on_after(5.0) as patience:
            secured = TLS_OVER_TCP.to_client_port(await TLS_OVER_TCP.connect(host, port), server)
            stream = secured.stream
            try:
                await secured.handshake()
                await self._say_hello(stream, server)
                patience.deadline = float("inf")
                again = {*self._in_flight, *(place for _, place in self._retries)}
                self._queue.extendleft(sorted(again, reverse=True))
                self._in_flight.clear()
                self._requests.clear()
                self._retries.clear()
                self._proofs = sorted(self._proving)
                self._wake.set()
                self.connected.set()
                await self.exchange(stream)
            finally:
                await trio.aclose_forcefully(stream)

    async def exchange(self, stream: trio.abc.Stream) -> None:
        """Send requests and read replies on an established session until it ends."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._writer, stream, nursery.cancel_scope)
            nursery.start_soon(self._retry_when_due)
            await self._reader(stream)
            nursery.cancel_scope.cancel()

    async def _say_hello(self, stream: trio.abc.Stream, server: NodeId) -> None:
        challenge = decode(Challenge, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
        hello = make_hello(challenge, server, self._key, os.urandom(32))
        await stream.send_all(encode_frame(encode(hello), Tag.HELLO))
        kinds = Welcome | Failure
        answer = decode(kinds, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)  # type: ignore
        if isinstance(answer, Failure):
            raise Unavailable(f"the node refused client session {self.plan.number}: {answer.detail}")

    async def _writer(self, stream: trio.abc.Stream, scope: trio.CancelScope) -> None:
        try:
            while True:
                while frames := self._due():
                    await stream.send_all(b"".join(frames))
                self._wake = trio.Event()
                await self._wake.wait()
        except _STREAM_ENDS:
            scope.cancel()

    def _due(self) -> list[bytes]:
        """Return the frames for all transactions and proof requests that are due."""
        frames = []
        while places := self._next_places():
            self._request += 1
            self._requests[self._request] = places
            items = self._timings.items
            request = SubmitMany(2 * self._request, tuple(items[place].data for place in places), AWAIT_MS)
            frames.append(encode_frame(encode(request)))
        for place in self._proofs:
            item = self._timings.items[place]
            question = AwaitReceipt(2 * place + 1, AccountKey(item.account), Nonce(item.nonce), True, AWAIT_MS)
            frames.append(encode_frame(encode(question)))
        self._proofs = []
        return frames

    def _next_places(self) -> list[int]:
        """Take as many queued places as fit into the send window and into one request.

        Never send a new transaction that could push the oldest undecided one out of its sender's nonce window.
        """
        timings, now_s = self._timings, self._clock()
        room = min(int(self._window) - len(self._in_flight), limits.BATCH_TRANSACTIONS_MAX)
        sent_count_max = next(iter(self._undecided.values()), self._sent_count) + limits.NONCE_WINDOW
        places: list[int] = []
        size = 0
        while self._queue and len(places) < room:
            place = self._queue[0]
            size += len(timings.items[place].data) + 5
            if size > REQUEST_BYTES_MAX:
                break
            if timings.sent[place] == NEVER:
                if self._sent_count >= sent_count_max:
                    break
                timings.sent[place] = now_s
                self._undecided[place] = self._sent_count
                self._sent_count += 1
            places.append(self._queue.popleft())
        self._in_flight.update(places)
        return places

    async def _reader(self, stream: trio.abc.Stream) -> None:
        decoder = FrameDecoder(limits.CLIENT_REPLY_BYTES_MAX)
        with suppress(*_STREAM_ENDS):
            while data := await stream.receive_some(256 * 1024):
                now_s = self._clock()
                for body in decoder.feed(bytes(data)):
                    self._on_reply(body, now_s)

    async def _retry_when_due(self) -> None:
        while True:
            if not self._retries:
                self._has_retries = trio.Event()
                await self._has_retries.wait()
            await trio.sleep(min(max(0.0, self._retries[0][0] - self._clock()), BUSY_FIRST_S))
            due = []
            while self._retries and self._retries[0][0] <= self._clock():
                due.append(heapq.heappop(self._retries)[1])
            if due:
                self._queue.extendleft(sorted(due, reverse=True))  # New transactions may be waiting for these.
                self._wake.set()

    # Replies: [tag, id, ...]

    def _on_reply(self, body: bytes, now_s: float) -> None:
        reply = msgspec.msgpack.decode(body)
        number, is_proof = divmod(reply[1], 2)
        if is_proof:
            self._on_proof(number, body, reply[0])
        elif number not in self._requests:
            return
        elif reply[0] == _OUTCOMES:  # receipts [place, [receipt, events]], refusals [place, code, text], is_last
            places = self._requests[number]
            for place, executed in reply[2]:
                self._finish(places[place], executed[0][3], now_s)
            for place, code, _ in reply[3]:
                self._on_refusal(places[place], code, now_s)
            if reply[4]:
                del self._requests[number]
        else:  # Failure: code, text
            for place in self._requests.pop(number):
                self._on_refusal(place, reply[2], now_s)

    def _on_refusal(self, place: int, code: int, now_s: float) -> None:
        if code == Code.E_BUSY:
            self._in_flight.remove(place)
            self._window = max(WINDOW_LEAST, min(self._window, len(self._in_flight)))
            tried = self._timings.retries[place] = self._timings.retries[place] + 1
            wait_s = min(BUSY_MOST_S, BUSY_FIRST_S * 2 ** min(tried - 1, 10))
            heapq.heappush(self._retries, (now_s + wait_s, place))
            self._has_retries.set()
        else:
            self._finish(place, code, now_s)

    def _finish(self, place: int, code: int, now_s: float) -> None:
        self._in_flight.remove(place)
        del self._undecided[place]
        self._window = min(self._window + WINDOW_GROWTH, IN_FLIGHT_MAX)
        if self._timings.finish(place, code, now_s):
            if code == 0 and self._wants_proof(place):
                self._proving.add(place)
                self._prove(place)
            self._on_done()
        if self._queue:
            self._wake.set()

    def _prove(self, place: int) -> None:
        self._proofs.append(place)
        self._wake.set()

    def _on_proof(self, place: int, body: bytes, tag: int) -> None:
        if tag != _RECEIPT:
            self._prove(place)
            return
        reply: Reply = decode(Reply, body, limits.CLIENT_REPLY_BYTES_MAX)  # type: ignore[arg-type]
        if not isinstance(reply, ReceiptReply) or reply.evidence is None:
            raise ProofError(f"the receipt for nonce {self._timings.items[place].nonce} came without a proof")
        anchor = reply.evidence.anchor
        known = anchor in self._anchors
        check_receipt(reply.evidence, EpochConfigs(self._founding), known)
        if not known:
            self._anchors.append(anchor)
        self._timings.proven[place] = self._clock()
        self._proving.discard(place)
        if not self._proving:
            self._all_proven.set()


class AdapterSession:
    """A session to an external system, through an adapter command that reads and writes JSON lines.

    The command receives {"id": 7, "kind": "record", "payload": "<base64>"}. It first prints {"ready": true}, and then
    {"id": 7, "ok": true} once that transaction is durable. Replies may come in any order.
    """

    def __init__(
        self, command: tuple[str, ...], timings: TimingLog, clock: Callable[[], float], on_done: Callable[[], None]
    ):
        self._command = command
        self._timings = timings
        self._clock = clock
        self._on_done = on_done
        self._lines: dict[int, bytes] = {}
        self._out: list[bytes] = []
        self._wake = trio.Event()
        self._pid: int | None = None
        self.connected = trio.Event()

    @property
    def is_backlogged(self) -> bool:
        """Always false, because the adapter has the queue."""
        return False

    def cpu_s(self) -> float:
        """Return the CPU time of the adapter's process, or 0 if it is not running."""
        seen = None if self._pid is None else usage(self._pid)
        return 0.0 if seen is None else seen.cpu_s

    def prepare(self, place: int) -> None:
        """Encode a transaction's line before the load starts."""
        item = self._timings.items[place]
        payload = base64.b64encode(item.data).decode()
        line = json.dumps({"id": place, "kind": KINDS[item.kind], "payload": payload})
        self._lines[place] = line.encode() + b"\n"

    def put(self, place: int) -> None:
        """Send a transaction."""
        self._timings.sent[place] = self._clock()
        self._out.append(self._lines.pop(place))
        self._wake.set()

    async def run(self) -> None:
        """Run the command until cancelled. Raise Unavailable if it exits by itself."""
        process = await trio.lowlevel.open_process(
            self._command, stdin=-1, stdout=-1, start_new_session=True, env={**os.environ, "PYTHONUNBUFFERED": "1"}
        )
        self._pid = process.pid
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._writer, process)
                await self._reader(process)
                nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True):
                await end(process)
        raise Unavailable(f"{self._command[0]} exited with status {process.returncode}")

    async def _writer(self, process: trio.Process) -> None:
        assert process.stdin is not None
        while True:
            while self._out:
                data, self._out = b"".join(self._out), []
                with suppress(*_STREAM_ENDS):
                    await process.stdin.send_all(data)
            self._wake = trio.Event()
            await self._wake.wait()

    async def _reader(self, process: trio.Process) -> None:
        assert process.stdout is not None
        rest = b""
        while data := await process.stdout.receive_some(256 * 1024):
            now_s = self._clock()
            *lines, rest = (rest + bytes(data)).split(b"\n")
            for line in lines:
                self._on_line(line, now_s)

    def _on_line(self, line: bytes, now_s: float) -> None:
        try:
            answer = msgspec.json.decode(line)
        except msgspec.DecodeError as error:
            raise InvalidInput(f"{self._command[0]} printed {line[:80]!r}, which is not JSON") from error
        if answer.get("ready"):
            self.connected.set()
        elif self._timings.finish(answer["id"], 0 if answer.get("ok") else TARGET_CODE, now_s):
            self._on_done()


async def end(process: trio.Process, patience_s: float = 5.0) -> None:
    """Stop a process with SIGTERM, or with SIGKILL if it does not exit in time."""
    if process.returncode is None:
        process.terminate()
        with trio.move_on_after(patience_s):
            await process.wait()
    if process.returncode is None:
        process.kill()
        await process.wait()


Session = LedgerSession | AdapterSession

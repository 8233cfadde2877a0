"""Read a contract's events from any cursor, with few subscriptions however many readers there are.

Each subscription takes one of the key's sessions at a node. So readers share *streams*: a stream is one subscription
with a buffer of its recent events. A reader joins the most advanced stream that covers its cursor, and starts a new one
only if there is none. Readers keep no state here: each read names its cursor.

Streams are limited, so the HTTP API names the application for which it reads. While there is room, any application may
have any number of streams. When there is none, an application takes a stream from one that has at least two more.
"""

import logging
import math
import re
from bisect import bisect_left
from collections import Counter
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

import trio

from p2pledger.client.contracts import EventDecoder
from p2pledger.client.feed import FeedTimeouts, Notice, open_feed
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.health.deployed.calls import ContractEmitted
from p2pledger.health.deployed.changes import ContractChanged
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.health.wire.feed_api import Cursor
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.ids import Height
from p2pledger.sdk.results import Event

NOW = "now"
CURSOR = "[0-9]{1,15}:[0-9]{1,9}(:[0-9]{1,9})?"
"""The pattern of a cursor: a height, a transaction's index in that block, and a number of its events to skip."""
STREAMS_MAX = 8
"""Half of the sessions that a node allows a key."""
_BUFFERED_MAX = 4_096
_AHEAD_MAX = 1_024
"""A stream pauses while it has this many events that no reader has asked for."""
_JOIN_HEIGHTS = 1_000
"""A reader joins a stream that is up to this many blocks behind its cursor. A quiet stream reports its place late."""
_IDLE_S = 30.0
_TROUBLE_S = FeedTimeouts().retry_most_s + 1.0
"""A stream that has not failed for this long has found a node."""
_log = logging.getLogger("p2pledger")


class NoFreeStream(Unavailable):
    """All streams are in use, and the reader already has its share of them."""


class Position(NamedTuple):
    """A parsed cursor."""

    height: int
    transaction: int
    event: int

    @staticmethod
    def parse(cursor: str) -> "Position":
        """Raises InvalidInput."""
        if not re.fullmatch(CURSOR, cursor):
            raise InvalidInput("a cursor is 'now', '1:0' for the beginning, or the cursor of an event or a call")
        return Position(*(*map(int, cursor.split(":")), 0)[:3])

    def __str__(self) -> str:
        return f"{self.height}:{self.transaction}" + (f":{self.event}" if self.event else "")


@dataclass(eq=False)
class _Stream:
    contract: str
    first: Position
    place: Position
    """The buffer has all events from `first` up to `place`."""
    wanted: Position
    """The furthest position that a reader has asked for."""
    events: list[tuple[Position, Event]] = field(default_factory=list)
    readers: list[str] = field(default_factory=list)
    """The application of each reader that is waiting."""
    failure: Exception | None = None
    trouble: str = ""
    trouble_s: float = -math.inf
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    _changed: trio.Event = field(default_factory=trio.Event)
    _asked: trio.Event = field(default_factory=trio.Event)

    def covers(self, position: Position) -> bool:
        return self.first <= position and position.height <= self.place.height + _JOIN_HEIGHTS

    def read(self, position: Position, limit: int) -> list[Event]:
        self.wanted = max(self.wanted, position)
        self._asked.set()
        if not self.readers:
            self.scope.deadline = trio.current_time() + _IDLE_S
        start = self._index(position)
        return [event for _, event in self.events[start : start + limit]]

    async def wait(self, application: str) -> None:
        self.readers.append(application)
        self.scope.deadline = math.inf
        try:
            await self._changed.wait()
        finally:
            self.readers.remove(application)
            if not self.readers:
                self.scope.deadline = trio.current_time() + _IDLE_S

    async def add(self, position: Position, event: Event) -> None:
        self.events.append((position, event))
        if len(self.events) > _BUFFERED_MAX:
            del self.events[:_AHEAD_MAX]
            self.first = max(self.first, self.events[0][0])
        self.advance(position._replace(event=position.event + 1))
        while len(self.events) - self._index(self.wanted) >= _AHEAD_MAX:
            self._asked = trio.Event()
            await self._asked.wait()

    def advance(self, place: Position) -> None:
        self.place, self.trouble_s = max(self.place, place), -math.inf
        self.wake()

    def wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    def note_trouble(self, text: str) -> None:
        self.trouble, self.trouble_s = text, trio.current_time()

    def _index(self, position: Position) -> int:
        return bisect_left(self.events, position, key=itemgetter(0))


class EventStreams:
    """The event streams of one account. They run in the given nursery."""

    def __init__(self, nursery: trio.Nursery, ledger: LedgerClient, account: SigningKey) -> None:
        self._nursery, self._ledger, self._account = nursery, ledger, account
        self._decoder = EventDecoder(ledger)
        self._streams: list[_Stream] = []

    async def position(self, cursor: str) -> Position:
        """Parse a cursor, or ask a node what `now` is. Raises InvalidInput or Unavailable."""
        return Position((await self._ledger.status()).executed + 1, 0, 0) if cursor == NOW else Position.parse(cursor)

    async def read(
        self, contract: str, start: Position, limit: int, wait_s: float, application: str = ""
    ) -> tuple[list[Event], Position]:
        """Return the events that are at hand from `start` on, or wait for one, and return where to continue.

        Raises Unavailable if there are none and the nodes are failing, and Rejected if they refuse the subscription.
        Raises NoFreeStream, also while waiting, if `application` would exceed its share of the streams.
        """
        stream = None
        with trio.move_on_after(wait_s):
            while True:
                stream = self._stream_for(contract, start, application)
                if events := stream.read(start, limit):
                    return events, Position.parse(events[-1].cursor)
                start = max(start, stream.place)
                stream.read(start, 0)
                await stream.wait(application)
                if stream.failure is not None and not stream.read(start, 1):
                    raise stream.failure
        if stream is not None and trio.current_time() - stream.trouble_s < _TROUBLE_S:
            raise Unavailable(f"no node delivers the events of {contract} at present; {stream.trouble}")
        return [], start

    async def next_events(self, contract: str, cursor: str, limit: int) -> list[Event]:
        """Return the next events after a cursor. Wait for them as long as it takes, also while no node answers."""
        start, is_reported = None, False
        while True:
            try:
                start = start or await self.position(cursor)
                events, start = await self.read(contract, start, limit, _TROUBLE_S)
            except Unavailable as error:
                if not is_reported:
                    _log.warning("waiting for the events of %s: %s", contract, error)
                is_reported = True
                await trio.sleep(0.5)
            else:
                is_reported = False
                if events:
                    return events

    def _stream_for(self, contract: str, position: Position, application: str) -> _Stream:
        self._streams = [one for one in self._streams if not one.scope.cancel_called]
        if fitting := [one for one in self._streams if one.contract == contract and one.covers(position)]:
            return max(fitting, key=lambda one: one.place)
        if len(self._streams) >= STREAMS_MAX:
            self._stream_to_end(application).scope.cancel()
        start = position._replace(event=0)
        self._streams.append(stream := _Stream(contract, start, start, position))
        self._nursery.start_soon(self._run, stream)
        return stream

    def _stream_to_end(self, application: str) -> _Stream:
        """Return an idle stream, or else one whose readers all have more than their share. Raises NoFreeStream."""
        if idle := [one for one in self._streams if not one.readers]:
            return min(idle, key=lambda one: one.scope.deadline)
        held = Counter(name for one in self._streams for name in dict.fromkeys(one.readers))

        def least_held(stream: _Stream) -> int:
            return min(held[name] for name in stream.readers)

        candidate = max(reversed(self._streams), key=least_held)
        if least_held(candidate) < held[application] + 2:  # With only one more, the two would take it in turns.
            raise NoFreeStream(
                f"all {STREAMS_MAX} event subscriptions are in use, and this application has its share of them "
                f"({held[application]}); follow fewer contracts or distant cursors at once, or try later"
            )
        return candidate

    async def _run(self, stream: _Stream) -> None:
        with stream.scope:
            try:
                await self._follow(stream)
            except Exception as error:  # It is the readers' to handle, and must not end the client's other work.
                stream.failure = error
        stream.scope.cancel()
        stream.wake()

    async def _follow(self, stream: _Stream) -> None:
        ledger = self._ledger
        if (await ledger.ask_unverified(GetAccount(0), AccountReply)).role == "patient":
            # A node would accept the subscription, and send only events about the patient, which these never are.
            raise Rejected(Code.E_ROLE, "patients cannot follow a contract's events")
        feed = open_feed(
            ledger.founding,
            ledger.nodes,
            self._account,
            ["contract"],
            Cursor(Height(stream.first.height), stream.first.transaction),
            contract=stream.contract,
            told=stream.note_trouble,
            epochs=ledger.epochs,
            reached=lambda cursor: stream.advance(Position(cursor.height, cursor.index, 0)),
        )
        async with feed as notices:
            async for notice in notices:
                if isinstance(notice.event, ContractEmitted | ContractChanged) and notice.event.name == stream.contract:
                    position = max(stream.place, Position(notice.place.height, notice.place.index, 0))
                    await stream.add(position, await self._event(stream, notice, position))

    async def _event(self, stream: _Stream, notice: Notice, position: Position) -> Event:
        event, cursor = notice.event, str(position._replace(event=position.event + 1))
        if isinstance(event, ContractChanged):
            fields = {"version": event.version, "status": event.status}
            return Event("contract-changed", fields, cursor, notice.transaction, position.height)
        assert isinstance(event, ContractEmitted)
        while True:
            try:
                return Event(event.row, await self._decoder.fields(event), cursor, notice.transaction, position.height)
            except FAULTS as error:  # The decoder has to fetch each version's program once.
                stream.note_trouble(str(error))
                await trio.sleep(1.0)

"""Sign and submit a reader's access requests in waves, so that their nonces stay within the window that a node admits.

A request gets its nonce only when there is room for it, and gets another if that one is rejected.
"""

from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import TypeAlias
from weakref import WeakValueDictionary

import trio

from p2pledger.client.bulk import UnprovenResult
from p2pledger.client.concurrency import gather
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.client.links import Node
from p2pledger.client.nonces import LANES
from p2pledger.gateway.disclosure.nonces import NONCE_SPAN, ReaderNonces
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import Nonce
from p2pledger.service.http.errors import RequestError

_IN_FLIGHT_MAX = NONCE_SPAN // LANES
"""How many of one reader's transactions a process has in flight."""
_TRIES = 4
"""How many nonces a request gets. Other gateways and the journal's sender may be using the reader's key too."""
_SIGNING_S = 2.0
"""How long a wave keeps its room while it waits for a cosigner. One that hangs must not hold up the reader's others."""


@dataclass(slots=True, eq=False)
class AccessSubmission:
    """One task's requests, and what has become of them. A request without an outcome cannot execute."""

    signers: Sequence[Callable[[Nonce], Awaitable[bytes]]]
    signed: dict[int, bytes] = field(default_factory=dict)
    """The transactions that have an outcome, by the place of their request."""
    outcomes: dict[int, Outcome] = field(default_factory=dict)
    failure: Exception | None = None
    """Why the requests could not be signed."""

    @property
    def is_decided(self) -> bool:
        """Whether a node has answered for every request."""
        return sum(not isinstance(one, Unavailable) for one in self.outcomes.values()) == len(self.signers)


_Item: TypeAlias = tuple[AccessSubmission, int]
"""A request, by its place in a submission."""
_Sent: TypeAlias = tuple[_Item, bytes, Outcome]


@dataclass(slots=True, eq=False)
class _Room:
    """The part of a reader's window that one wave has."""

    count: int
    until_s: float = inf


@dataclass
class _Window:
    """One reader's transactions in flight."""

    rooms: set[_Room] = field(default_factory=set)
    restarts: int = 0
    """How often the reader's nonces have started again from the chain's last one."""
    timeouts: int = 0
    """How many waves the chain has left undecided."""
    queue: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)
    changed: trio.Event = field(default_factory=trio.Event)

    @asynccontextmanager
    async def room_for(self, count: int) -> AsyncIterator[_Room]:
        async with self.queue:
            while True:
                taken = [one for one in self.rooms if trio.current_time() < one.until_s]
                if sum(one.count for one in taken) + count <= _IN_FLIGHT_MAX:
                    break
                with trio.move_on_at(min(one.until_s for one in taken)):
                    await self.changed.wait()
            self.rooms.add(room := _Room(count))
        try:
            yield room
        finally:
            self.rooms.remove(room)
            self._wake()

    @contextmanager
    def signing(self, room: _Room) -> Iterator[None]:
        """Let other waves have this room if signing takes too long. The nonces may then have to be replaced."""
        room.until_s = trio.current_time() + _SIGNING_S
        self._wake()
        try:
            yield
        finally:
            room.until_s = inf

    def _wake(self) -> None:
        self.changed.set()
        self.changed = trio.Event()


class Submitter:
    """Submits the requests that somebody is waiting for."""

    def __init__(self, nonces: ReaderNonces, own: Node | None) -> None:
        """Trust the results from `own`, the organisation's node. If it is None, every result needs a proof."""
        self._nonces, self._own = nonces, own
        self._windows = WeakValueDictionary[bytes, _Window]()

    async def submit(self, ledger: LedgerClient, submissions: Sequence[AccessSubmission]) -> None:
        """Fill in one reader's submissions. Stop once the chain fails to decide any of the reader's transactions."""
        window = self._windows.setdefault(ledger.account, _Window())
        left = deque((one, place) for one in submissions for place in range(len(one.signers)))
        timeouts, tries = window.timeouts, defaultdict[_Item, int](int)
        while wave := [left.popleft() for _ in range(min(len(left), _IN_FLIGHT_MAX))]:
            async with window.room_for(len(wave)) as room:
                restarts = window.restarts
                if window.timeouts != timeouts:
                    return
                try:
                    sent = await self._send_wave(ledger, [item for item in wave if item[0].failure is None], room)
                except RequestError as failure:
                    for one, _ in (*wave, *left):
                        one.failure = failure
                    return
                if sent is None or any(isinstance(outcome, Unavailable) for _, _, outcome in sent):
                    window.timeouts += 1
                for (one, place), data, outcome in sent or ():
                    tries[one, place] += 1
                    is_misnumbered = not isinstance(outcome, Unavailable) and outcome.code == Code.E_NONCE
                    if is_misnumbered and window.restarts == restarts:  # Once is enough for all that were in flight.
                        window.restarts += 1
                        self._nonces.collided(ledger)
                    if is_misnumbered and tries[one, place] < _TRIES:
                        left.append((one, place))
                    else:
                        one.signed[place], one.outcomes[place] = data, outcome
            if window.timeouts != timeouts:
                return

    async def _send_wave(self, ledger: LedgerClient, wave: Sequence[_Item], room: _Room) -> list[_Sent] | None:
        """Return the transactions with their outcomes, or None if no node gives a nonce. Raise NOT_RECORDED."""
        if (nonces := await self._nonces.take(ledger, len(wave), may_overtake=True)) is None:
            return None
        shares, signed = defaultdict[AccessSubmission, dict[int, Nonce]](dict), dict[_Item, bytes]()
        for (one, place), nonce in zip(wave, nonces, strict=True):
            shares[one][place] = nonce

        async def sign(one: AccessSubmission) -> None:
            try:
                signed.update({(one, place): await one.signers[place](nonce) for place, nonce in shares[one].items()})
            except (P2PLedgerError, RequestError) as failure:  # One patient of a list must not fail the others.
                one.failure = failure

        with self._windows[ledger.account].signing(room):
            await gather([partial(sign, one) for one in shares], len(shares))
        items = [item for item in wave if item in signed]
        data = [signed[item] for item in items]
        return [*zip(items, data, await self._send(ledger, data) if data else (), strict=True)]

    async def _send(self, ledger: LedgerClient, signed: Sequence[bytes]) -> list[Outcome]:
        """Submit transactions, and return outcomes that either come from our own node or are proven."""
        outcomes = await ledger.send_all(signed, prove=ledger.nodes[0] != self._own)
        for place, outcome in enumerate(outcomes):
            if isinstance(outcome, UnprovenResult) and outcome.node != self._own:  # Our node failed during this call.
                try:
                    outcomes[place] = await ledger.send(signed[place])
                except (Rejected, Unavailable) as error:
                    outcomes[place] = Unavailable(str(error))
        return outcomes

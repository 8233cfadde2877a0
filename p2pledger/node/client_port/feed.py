"""Serve the event feed: what has happened to a patient's data, starting from any position in the chain.

The feed is read from stored receipts, height by height, rather than from live traffic. A subscriber can therefore
resume after a restart, at any node, without a gap, and the node keeps no state per subscriber. The events of a recent
height are decoded once for all subscribers.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Protocol

import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.receipt import Executed, ReceiptProof
from p2pledger.consensus.anchor import Anchor
from p2pledger.execution.governance import ProposalMade, Voted
from p2pledger.health import queries
from p2pledger.health.deployed import readers
from p2pledger.health.deployed.calls import ContractEmitted
from p2pledger.health.deployed.changes import ContractChanged
from p2pledger.health.event_topics import Topic, person_of, topics_of
from p2pledger.health.event_versions import event_for, events_for
from p2pledger.health.registry import decode_event
from p2pledger.health.wire.contract_api import FollowContract
from p2pledger.health.wire.feed_api import START_AHEAD_MAX, Cursor, FeedItem, FeedReply, Subscribe
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Height
from p2pledger.state.view import StateView

QUIET_S = 15.0
"""The longest interval between two replies to a subscriber. An empty reply tells the subscriber which height the node
has reached.
"""
HEIGHTS_PER_REPLY_MAX = 1_000
"""Heights without matching events after which an empty reply is sent, so that the subscriber's cursor advances."""
ITEM_BYTES_MAX = 1024 * 1024
_DIGESTS_MAX = 64
"""How many of the newest heights are cached. Pruning stays 99 blocks below the tip, so it never affects them."""
_SLICE = 64
"""Receipts scanned before yielding to other tasks."""


@dataclass(frozen=True, slots=True)
class _FeedEvent:
    """An event that the feed reports."""

    data: bytes
    topics: frozenset[Topic]
    person: Bytes16 | None
    contract: str | None


@dataclass(frozen=True, slots=True)
class _Entry:
    """A transaction with at least one event that the feed reports."""

    executed: Executed
    told: tuple[_FeedEvent, ...]
    persons: frozenset[Bytes16 | None]
    """Everybody that the transaction's events are about, including events that the feed does not report."""
    is_only_about_contracts: bool
    """Whether a reader may see it whole. A call is alone in its transaction, and every deployment is public."""


@dataclass(frozen=True, slots=True)
class _Reader:
    """What a subscriber asks for, may see and can decode."""

    topics: frozenset[Topic]
    person: Bytes16 | None
    version: int
    contract: str | None = None
    may_read: Callable[[str | None], bool] | None = None
    """For a reader of contracts, who may see nothing else: tells whether it may read the one with this name."""

    def wants(self, entry: _Entry) -> bool:
        """Tell whether a transaction has an event for this subscriber."""
        asked = filter(self._wants, entry.told)
        return any(self.may_read is None or self.may_read(told.contract) for told in asked)

    def _wants(self, told: _FeedEvent) -> bool:
        is_asked = not told.topics.isdisjoint(self.topics) and self.person in (None, told.person)
        return is_asked and self.contract in (None, told.contract) and event_for(self.version, told.data) is not None


class History(Protocol):
    """The part of a node's executor that the feed reads."""

    @property
    def executed(self) -> Height:
        """The last executed height."""

    @property
    def state(self) -> StateView:
        """The state at the last executed height."""

    def receipts_at(self, height: Height) -> list[Executed]:
        """Return all receipts of an executed height, in order."""


@dataclass(eq=False)
class Feed:
    """Builds the pages of the event feed. It runs on the driver's thread and never blocks it for long."""

    history: History
    tip: Callable[[], Height]
    """Returns the last height that this node has made durable."""
    sealed: Callable[[Height], Anchor | None]
    """Returns the certified chain of headers that proves a height's receipts, or None if no committed header covers the
    receipts yet.
    """
    proof: Callable[[Executed], ReceiptProof]
    next_block: Callable[[], Awaitable[None]]
    """Returns when the next block has been executed."""
    first: Height = Height(1)  # noqa: RUF009 - a NewType of int
    """The first height of this chain. Lower heights belong to the chain it was recovered from."""
    demand: Callable[[Height], None] = lambda _: None
    """Raises Rejected for a block whose receipts this node no longer has."""
    quiet_s: float = QUIET_S
    now_ms: Callable[[], int] = lambda: 0
    """Returns the time at which a reader's credentials must be valid."""
    _digests: dict[Height, Sequence[_Entry]] = field(default_factory=dict)
    _digesting: trio.Lock = field(default_factory=trio.Lock)

    async def next_page(
        self, account: AccountKey, request: Subscribe, place: Cursor, version: int = PROTOCOL_VERSION
    ) -> FeedReply:
        """Return the matching events of the first height at or after `place` that has any, waiting if necessary.

        Events that are newer than protocol `version` are left out. After `quiet_s` without a match, return an empty
        page with the updated cursor. Raises Rejected with E_ROLE (permission is checked again for each page), E_FORMAT
        for a position far beyond the tip, or E_NOT_FOUND for a position that has been archived.
        """
        if place.height > self._tip() + START_AHEAD_MAX:
            raise Rejected(
                Code.E_FORMAT, f"position {place} is far above the tip {self._tip()}; subscribe from the tip or earlier"
            )
        place = max(place, Cursor(self.first, 0), key=lambda one: (one.height, one.index))
        deadline, looked_through = trio.current_time() + self.quiet_s, 0
        while True:
            reader = self._reader(account, request, version)
            if place.height > self._tip():
                if not await self._wait_for_block(deadline):
                    return FeedReply(request.id, (), None, place)
                continue
            self.demand(place.height)
            entries = _matching(await self._digest(place.height), place.index, reader)
            if entries:
                anchor = self.sealed(place.height)
                if anchor is not None:
                    return self._page(request, entries, reader, anchor)
                if not await self._wait_for_block(deadline):
                    return FeedReply(request.id, (), None, place)
                continue
            place, looked_through = Cursor(Height(place.height + 1), 0), looked_through + 1
            if looked_through >= HEIGHTS_PER_REPLY_MAX:
                return FeedReply(request.id, (), None, place)
            await trio.lowlevel.checkpoint()

    async def _wait_for_block(self, deadline: float) -> bool:
        with trio.move_on_at(deadline):
            await self.next_block()
            return True
        return False

    def _tip(self) -> Height:
        """Return the last height that is both executed and durable here."""
        return min(self.history.executed, self.tip())

    def _reader(self, account: AccountKey, request: Subscribe, version: int) -> _Reader:
        """Return what to send to a subscriber. Raises Rejected with E_ROLE, or E_FORMAT if nothing could match."""
        state, topics = self.history.state, frozenset(request.topics)
        contract = request.contract if isinstance(request, FollowContract) else None
        if contract is not None and ("contract" not in topics or request.pid is not None):
            raise Rejected(Code.E_FORMAT, "to follow a contract, ask for the topic `contract` and name no patient")
        is_for_contracts = contract is not None or (topics == {"contract"} and request.pid is None)
        if not is_for_contracts or queries.role_of(account, state) == "organisation":
            return _Reader(topics, self._about(account, request), version, contract)
        may_read = cache(partial(readers.may_read, account, time_ms=self.now_ms(), state=state))
        if not may_read(contract):
            raise Rejected(Code.E_ROLE, readers.ADVICE)
        return _Reader(topics, None, version, contract, may_read)

    def _about(self, account: AccountKey, request: Subscribe) -> Bytes16 | None:
        """Return the person whose events to report, or None for everybody. Raises Rejected(E_ROLE)."""
        state = self.history.state
        role, own = queries.identity_of(account, state)
        pid = own if request.pid is None and role == "patient" else request.pid
        if pid is None and role == "organisation" and queries.may_see_all(account, state):
            return None
        if pid is None or not queries.may_see_patient(account, pid, state):
            whom = "everybody" if pid is None else f"pid {pid.hex()}"
            raise Rejected(Code.E_ROLE, f"key {account.hex()} may not see information about {whom}")
        return pid

    async def _digest(self, height: Height) -> Sequence[_Entry]:
        """Return the transactions of a height that have events for the feed.

        Only the newest heights are cached. Older ones are read again each time, so that data which has been pruned in
        the meantime is never served from memory.
        """
        async with self._digesting:
            oldest = self._tip() - _DIGESTS_MAX
            for known in [known for known in self._digests if known <= oldest]:
                del self._digests[known]
            if height in self._digests:
                return self._digests[height]
            began, found = trio.current_time(), list[_Entry]()
            receipts = self.history.receipts_at(height) if height else []
            for start in range(0, len(receipts), _SLICE):
                found += filter(None, map(_entry, receipts[start : start + _SLICE]))
                await trio.lowlevel.checkpoint()
            if height > oldest:
                self._digests[height] = found
            await trio.sleep(trio.current_time() - began)  # limit all replays together to half of the thread's time
            return found

    def _page(self, request: Subscribe, entries: Sequence[_Entry], reader: _Reader, anchor: Anchor) -> FeedReply:
        """Build a reply from as many of these transactions, all of one height, as fit."""
        items: list[FeedItem] = []
        room = ITEM_BYTES_MAX
        for entry in entries:
            if reader.may_read is not None and not entry.is_only_about_contracts:
                if items:
                    break
                raise _unprovable_change(entry)
            item = self._item(entry, reader)
            room -= sum(map(len, item.executed.known)) + 32 * len(item.proof.path) + 128
            if items and room < 0:
                break
            items.append(item)
        receipt = items[-1].executed.receipt
        is_last = len(items) == len(entries)
        after = Cursor(Height(receipt.height + 1), 0) if is_last else Cursor(receipt.height, receipt.index + 1)
        return FeedReply(request.id, tuple(items), anchor, after)

    def _item(self, entry: _Entry, reader: _Reader) -> FeedItem:
        executed = entry.executed
        events = executed.known
        if reader.person is not None and entry.persons != {reader.person}:  # leave out events about other people
            events = tuple(told.data for told in entry.told if told.person == reader.person)
        events = events_for(reader.version, events)
        return FeedItem(Executed(executed.receipt, events), events == executed.known, self.proof(executed))


def _unprovable_change(entry: _Entry) -> Rejected:
    """Return the refusal for a contract's change whose proof would show a reader the transaction's other events."""
    height, index = entry.executed.receipt.height, entry.executed.receipt.index
    return Rejected(
        Code.E_ROLE,
        f"a contract has changed at position {Cursor(height, index)}, in a transaction that only members may see; "
        f"open the contract again, and resume from {Cursor(height, index + 1)}",
    )


def _matching(entries: Sequence[_Entry], index: int, reader: _Reader) -> list[_Entry]:
    return [entry for entry in entries if entry.executed.receipt.index >= index and reader.wants(entry)]


def _entry(executed: Executed) -> _Entry | None:
    if not executed.events or sha256(encode(executed.events)) != executed.receipt.events_hash:
        return None  # its personal data was pruned
    told: list[_FeedEvent] = []
    persons: set[Bytes16 | None] = set()
    about_contracts = 0
    for data in executed.events:
        try:
            event = decode_event(data)
        except InvalidInput:  # an event of an application that the feed does not know
            persons.add(None)
            continue
        person, topics = person_of(event), topics_of(event)
        persons.add(person)
        about_contracts += isinstance(event, ContractEmitted | ContractChanged | ProposalMade | Voted)
        if topics:
            contract = event.name if isinstance(event, ContractEmitted | ContractChanged) else None
            told.append(_FeedEvent(data, topics, person, contract))
    return _Entry(executed, tuple(told), frozenset(persons), about_contracts == len(executed.events)) if told else None

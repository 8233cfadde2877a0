"""Detect validators that are waiting alone in the next view, and decide when to join them (P10b).

A validator that has left a view cannot return to it, because a NEW-VIEW may quote the claim in its VIEW-CHANGE. So the
others follow it: after one view change it can vote again. A waiting validator shows this in its Status and its
VIEW-CHANGE. Each validator has an allowance, so a Byzantine one can cause a dozen view changes in the first hour and
six in each later hour.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from p2pledger.consensus.events import Event, ValidatorWaits
from p2pledger.consensus.messages import Message, ViewChange
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import Status
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import Epoch, Height, NodeId, ValidatorId, View

PATIENCE_TIMEOUTS = 3
"""How many base timeouts a validator must wait in the next view before we first join it. A view change may be in
progress.
"""
FORGIVEN_MS = 600_000
"""A validator's wait doubles each time that we follow it into a new view, and halves after this long without that."""
DOUBLINGS_MAX = 12
WISH_MS = 3_000
"""How long a validator's offer to change views counts. It repeats the offer every second, between ordinary statuses."""
NEAR_HEIGHTS = 64
"""We follow a validator into the next view only if it is at most this far behind. Otherwise it could not vote yet."""


@dataclass(slots=True)
class _Seat:
    """How often, and when last, we have joined one validator."""

    joined: int = 0
    at_ms: int = 0


@dataclass(slots=True)
class ViewFollower:
    """Tracks how long each validator has been waiting in the view after ours."""

    replica: Replica
    router: Router
    timers: Timers
    tell: Callable[[Event], Iterator[EngineEffect]]
    _since_ms: dict[ValidatorId, int] = field(default_factory=dict)
    _wished_ms: dict[ValidatorId, int] = field(default_factory=dict)
    """When each validator last offered to move to the next view."""
    _seats: dict[ValidatorId, _Seat] = field(default_factory=dict)

    # Incoming messages

    def reset_waiting(self) -> None:
        """Forget which validators were waiting in the next view, because the view changed or this node was paused."""
        self._since_ms.clear()
        self._wished_ms.clear()

    def loses(self, node: NodeId) -> None:
        """Stop tracking a validator whose link is down."""
        author = self.replica.validators.of_node(node)
        if author is not None:
            self._since_ms.pop(author, None)

    def on_peer_status(self, author: ValidatorId, status: Status) -> None:
        """Update how long a validator has been waiting in the next view, from its status message."""
        self._hears(author, status.epoch, None if status.is_active else status.view, status.committed)

    def on_peer_message(self, message: Message) -> None:
        """Update how long a validator has been waiting in the next view, from its VIEW-CHANGE.

        Ignore other messages.
        """
        if isinstance(message, ViewChange):
            committed = Height(0) if message.committed is None else message.committed.height
            self._hears(message.author, message.epoch, message.view, committed)

    def _hears(self, author: ValidatorId, epoch: Epoch, changing_to: View | None, committed: Height) -> None:
        replica = self.replica
        waits = (epoch, changing_to) == (replica.epoch, replica.view + 1)
        if waits and committed + NEAR_HEIGHTS >= replica.committed:
            self._wished_ms[author] = self.timers.monotonic_ms
            self._since_ms.setdefault(author, self.timers.monotonic_ms)
        else:
            self._since_ms.pop(author, None)

    # Deciding to join

    def act(self) -> Iterator[EngineEffect]:
        """Follow a validator that has waited long enough into the next view, or tell our peers that we are willing to.

        Call this every second.
        """
        replica, now = self.replica, self.timers.monotonic_ms
        if not (self._since_ms and replica.is_active and replica.may_sign):
            return
        ripe = {author: since for author, since in self._since_ms.items() if now - since >= self._patience_ms(author)}
        if not ripe:
            return
        author = min(ripe, key=lambda one: (ripe[one], one))
        if self._has_company(author):
            self._charge(author)
            yield Note("validator_joined", (("validator", author.hex()), ("view", replica.view + 1)))
            yield from self.tell(ValidatorWaits(replica.view, author))
        elif now - ripe[author] < 2 * self._patience_ms(author):
            wish = Status(replica.epoch, View(replica.view + 1), False, replica.committed)
            yield from transmit(self.router.broadcast(wish))
        else:  # The others do not implement this rule, or do not see the validator waiting.
            self._charge(author)
            self._since_ms[author] = now

    def _has_company(self, author: ValidatorId) -> bool:
        """Tell whether enough validators would leave for all to follow (P10). Otherwise we would be stranded too."""
        signed = self.replica.view_changes.authors_above(self.replica.view)
        latest = self.timers.monotonic_ms - WISH_MS
        company = signed | {one for one, at in self._wished_ms.items() if at > latest} | {self.replica.me}
        if author not in signed:
            company.discard(author)  # P20 may forbid it to sign, and then it does not count for P10
        return len(company) > self.replica.validators.f

    def _patience_ms(self, author: ValidatorId) -> int:
        return PATIENCE_TIMEOUTS * self.replica.parameters.timeout_ms * int(2 ** self._joined_lately(author))

    def _joined_lately(self, author: ValidatorId) -> int:
        seat = self._seats.get(author)
        if seat is None:
            return 0
        return max(0, seat.joined - (self.timers.monotonic_ms - seat.at_ms) // FORGIVEN_MS)

    def _charge(self, author: ValidatorId) -> None:
        joined = min(self._joined_lately(author) + 1, DOUBLINGS_MAX)
        self._seats[author] = _Seat(joined, self.timers.monotonic_ms)

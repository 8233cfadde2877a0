"""Which validators wait in the next view, and when it is time to join them there (P10b).

A validator that left a view alone cannot come back to it, because a NEW-VIEW may quote the claim of its VIEW-CHANGE. So
the others come: one view change, and it votes again. Who waits says so in its Status and its VIEW-CHANGE. Each seat has
an allowance, so that a liar buys a dozen view changes in the first hour and six in each later one.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from p2pledger.consensus.events import Event, ValidatorWaits
from p2pledger.consensus.messages import Message, ViewChange
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.timers import Timers
from p2pledger.gossip import Router
from p2pledger.messages import Status
from p2pledger.primitives.ids import Epoch, Height, NodeId, ValidatorId, View

PATIENCE_TIMEOUTS = 3
"""For so many base timeouts a validator waits before it is joined the first time: a view change may be under way."""
FORGIVEN_MS = 600_000
"""Each time that a validator was joined doubles its next wait; after so long without another one, that halves again."""
DOUBLINGS_MAX = 12
WISH_MS = 3_000
"""A wish is said again every second, and counts for so long; between two of them its author says where it stands."""
NEAR_HEIGHTS = 64
"""Who is further behind could not vote yet; it is joined once it has caught up."""


@dataclass(slots=True)
class _Seat:
    """What joining this validator has cost so far."""

    joined: int = 0
    at_ms: int = 0


@dataclass(slots=True)
class Following:
    """Since when each validator waits in the view after ours."""

    replica: Replica
    router: Router
    timers: Timers
    tell: Callable[[Event], Iterator[EngineEffect]]
    _since_ms: dict[ValidatorId, int] = field(default_factory=dict)
    _wished_ms: dict[ValidatorId, int] = field(default_factory=dict)
    """When each validator last said that it would be in the next view."""
    _seats: dict[ValidatorId, _Seat] = field(default_factory=dict)

    # What is heard

    def start_anew(self) -> None:
        """The view changed, or this node stood still: whoever waited may be here now."""
        self._since_ms.clear()
        self._wished_ms.clear()

    def loses(self, node: NodeId) -> None:
        """The link to it is down."""
        author = self.replica.validators.of_node(node)
        if author is not None:
            self._since_ms.pop(author, None)

    def hears_status(self, author: ValidatorId, status: Status) -> None:
        """A validator says where it stands."""
        self._hears(author, status.epoch, None if status.is_active else status.view, status.committed)

    def hears(self, message: Message) -> None:
        """A VIEW-CHANGE says it, too."""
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

    # What follows

    def act(self) -> Iterator[EngineEffect]:
        """Join whoever has waited long enough, or tell all that this validator would; to be called every second."""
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
        else:  # the others do not know this rule, or do not see it
            self._charge(author)
            self._since_ms[author] = now

    def _has_company(self, author: ValidatorId) -> bool:
        """Whether enough would leave for P10 to bring everybody: else those who leave only fall silent, too."""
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

"""What the members let a node hear: who is there, who votes, whose clock says what, and since when the chain stands.

A certificate holds q votes, so it does not tell who else voted. This counts every vote that its author brings, also one
that comes too late to be needed. Signatures are not checked for it: the link or the relay proves who brought the vote,
and a member can only lie about itself. Nothing here takes part in the agreement.
"""

from dataclasses import dataclass

from p2pledger.consensus.messages import Commit, Message, Prepare
from p2pledger.consensus.replica import Replica
from p2pledger.engine.timers import Timers
from p2pledger.messages import AWAITED, CLOCK, GONE, PROMISED, Agreement, HeaderRequest, PeerMessage, Status
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId, ValidatorId

SILENCE_MS_LEAST = 30_000
"""A member without a link is heard through others; it repeats its status at least once in the longest timeout (P16)."""


@dataclass(slots=True)
class Signs:
    """What came from one validator."""

    id: ValidatorId
    heard_ms: int | None = None
    """When it last said anything; None: nothing since the link to it was lost."""
    committed: Height | None = None
    """What it says that it has committed."""
    voted: int = 0
    """The highest height that it voted for; 0: for none since this node started."""
    missed_since_ms: int | None = None
    """When the first of the latest heights was committed that lack its vote; None: none does."""
    clock_ms: int | None = None
    """Its wall clock, when this node's monotonic clock said 0."""
    awaited: int = 0
    """Up to this height it needs blocks before it votes again (P20)."""
    promised: int | None = None
    """Which rules it has promised to vote by (A2); None: its program does not say."""
    gone: int = 0
    """Of the blocks up to this height it has only headers."""


class Pulse:
    """Told by the engine as things happen."""

    def __init__(self, replica: Replica, timers: Timers) -> None:
        self._replica = replica
        self._timers = timers
        self._silence_ms = max(SILENCE_MS_LEAST, 3 * replica.parameters.timeout_cap_ms)
        self.members = {member.node: Signs(member.id) for member in replica.validators.members}
        self._has_work = False
        self._moved_ms = timers.monotonic_ms
        """When the last block came, or work after a time without any."""

    def hears(self, origin: NodeId, message: PeerMessage) -> None:
        """A message came, over a link or relayed; or this node itself speaks."""
        signs = self.members.get(origin)
        if signs is None:
            return
        signs.heard_ms = self._timers.monotonic_ms
        match message:
            case Agreement():
                self._count(signs, message.signed.message)
            case Status():
                signs.committed = message.committed
            case HeaderRequest() if message.block_hash == CLOCK:
                signs.clock_ms = message.height - self._timers.monotonic_ms
            case HeaderRequest() if message.block_hash == AWAITED:
                signs.awaited = message.height
            case HeaderRequest() if message.block_hash == PROMISED:
                signs.promised = message.height
            case HeaderRequest() if message.block_hash == GONE:
                signs.gone = message.height
            case _:
                pass

    def _count(self, signs: Signs, vote: Message) -> None:
        if not isinstance(vote, Prepare | Commit) or vote.author != signs.id:
            return
        committed = self._replica.committed
        if signs.voted < vote.height <= committed + limits.WINDOW_MAX:  # nobody votes further ahead
            signs.voted = vote.height
            signs.missed_since_ms = None if vote.height >= committed else self._timers.monotonic_ms

    def loses(self, node: NodeId) -> None:
        """The link is down: from now on the member is heard through others, or not at all."""
        signs = self.members.get(node)
        if signs is not None:
            signs.heard_ms = signs.committed = signs.clock_ms = signs.promised = None

    def block_came(self, height: Height) -> None:
        """A block was committed; for one that came in a range (P21) nobody's votes were to be heard here."""
        self._moved_ms = self._timers.monotonic_ms
        is_fetched = height > self._replica.committed
        for signs in self.members.values():
            if is_fetched:
                signs.missed_since_ms = None
            elif signs.missed_since_ms is None and signs.voted < height:
                signs.missed_since_ms = self._moved_ms

    def work_is(self, has_work: bool) -> bool:
        """Whether anything waits for the next block now; tells whether that is news."""
        if has_work == self._has_work:
            return False
        if has_work:
            self._moved_ms = self._timers.monotonic_ms
        self._has_work = has_work
        return True

    # Questions

    def waiting_for(self, height: Height) -> list[NodeId]:
        """Who needs this height before it votes again."""
        return [node for node, signs in self.members.items() if signs.awaited >= height]

    def keepers_of(self, height: Height) -> list[NodeId]:
        """Who can be reached and says nothing of having let this block go."""
        now_ms = self._timers.monotonic_ms
        return [node for node, signs in self.members.items() if signs.gone < height and self.hears_from(node, now_ms)]

    def heights(self) -> list[Height]:
        """What the others say that they have committed, each for itself."""
        return [signs.committed for signs in self.members.values() if signs.committed is not None]

    def hears_from(self, node: NodeId, now_ms: int) -> bool:
        """Whether it said anything lately, over whatever way."""
        heard_ms = self.members[node].heard_ms
        return heard_ms is not None and now_ms - heard_ms < self._silence_ms

    def missed_ms(self, node: NodeId) -> int:
        """For how long all heights were committed without this validator's vote; 0 where a single one was."""
        since_ms = self.members[node].missed_since_ms
        return 0 if since_ms is None else max(0, self._moved_ms - since_ms)

    def still_ms(self, now_ms: int) -> int:
        """For how long no block has come although work waits; 0 while nothing does."""
        return max(0, now_ms - self._moved_ms) if self._has_work else 0

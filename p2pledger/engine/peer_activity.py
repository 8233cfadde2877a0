"""Monitor the other validators: who is reachable, who votes, what their clocks say, and whether the chain has stalled.

A certificate holds only q votes, so it does not show who else voted. This module counts every vote received from its
author, even one that arrives too late to be needed. It does not verify signatures: the link or relay authenticates the
sender, so a member can only lie about itself. Nothing here affects the safety of consensus.
"""

from dataclasses import dataclass

from p2pledger.consensus.messages import Commit, Message, Prepare
from p2pledger.consensus.replica import Replica
from p2pledger.engine.messages import AWAITED, CLOCK, GONE, PROMISED, Agreement, HeaderRequest, PeerMessage, Status
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId, ValidatorId

SILENCE_MS_LEAST = 30_000
"""The shortest silence after which a member counts as unreachable. Members resend their status once per longest timeout
(P16).
"""


@dataclass(slots=True)
class ValidatorActivity:
    """What we have heard from one validator."""

    id: ValidatorId
    heard_ms: int | None = None
    """When we last received a message from the validator, or None if there has been none since its link went down."""
    committed: Height | None = None
    """The committed height that the validator reports."""
    voted: int = 0
    """The highest height at which the validator has voted, or 0 if it has not voted since this node started."""
    missed_since_ms: int | None = None
    """When the current run of blocks without the validator's vote began, or None if it voted for the latest block."""
    clock_ms: int | None = None
    """The validator's wall clock minus this node's monotonic clock."""
    awaited: int = 0
    """The height that the chain must reach before the validator can vote again after losing its vote journal (P20)."""
    promised: int | None = None
    """The protocol version that the validator has promised to vote by (A2), or None if its release does not say."""
    gone: int = 0
    """The height up to which the validator has dropped old blocks and keeps only their headers."""


class PeerActivity:
    """The activity of all validators, which the engine updates as events happen."""

    def __init__(self, replica: Replica, timers: Timers) -> None:
        self._replica = replica
        self._timers = timers
        self._silence_ms = max(SILENCE_MS_LEAST, 3 * replica.parameters.timeout_cap_ms)
        self.members = {member.node: ValidatorActivity(member.id) for member in replica.validators.members}
        self._has_work = False
        self._moved_ms = timers.monotonic_ms
        """When the last block was committed, or work arrived after an idle period."""

    def on_peer_message(self, origin: NodeId, message: PeerMessage) -> None:
        """Record a message from a validator, whether direct, relayed or this node's own."""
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

    def _count(self, signs: ValidatorActivity, vote: Message) -> None:
        if not isinstance(vote, Prepare | Commit) or vote.author != signs.id:
            return
        committed = self._replica.committed
        if signs.voted < vote.height <= committed + limits.WINDOW_MAX:  # nobody votes further ahead
            signs.voted = vote.height
            signs.missed_since_ms = None if vote.height >= committed else self._timers.monotonic_ms

    def loses(self, node: NodeId) -> None:
        """Record that a member's link is down. Until a relayed message arrives, the member counts as unreachable."""
        signs = self.members.get(node)
        if signs is not None:
            signs.heard_ms = signs.committed = signs.clock_ms = signs.promised = None

    def on_block(self, height: Height) -> None:
        """Record a committed block. One from block sync does not count as a missed vote for anybody (P21)."""
        self._moved_ms = self._timers.monotonic_ms
        is_fetched = height > self._replica.committed
        for signs in self.members.values():
            if is_fetched:
                signs.missed_since_ms = None
            elif signs.missed_since_ms is None and signs.voted < height:
                signs.missed_since_ms = self._moved_ms

    def set_has_work(self, has_work: bool) -> bool:
        """Record whether anything is waiting for a block, and return whether that has changed."""
        if has_work == self._has_work:
            return False
        if has_work:
            self._moved_ms = self._timers.monotonic_ms
        self._has_work = has_work
        return True

    # Queries

    def waiting_for(self, height: Height) -> list[NodeId]:
        """Return the nodes that need this height to be committed before they can vote again."""
        return [node for node, signs in self.members.items() if signs.awaited >= height]

    def keepers_of(self, height: Height) -> list[NodeId]:
        """Return the reachable nodes that have not reported dropping the block at this height."""
        now_ms = self._timers.monotonic_ms
        return [
            node for node, signs in self.members.items() if signs.gone < height and self.is_peer_active(node, now_ms)
        ]

    def heights(self) -> list[Height]:
        """Return the committed height that each of the other validators reports."""
        return [signs.committed for signs in self.members.values() if signs.committed is not None]

    def is_peer_active(self, node: NodeId, now_ms: int) -> bool:
        """Tell whether a node has sent anything recently, directly or by relay."""
        heard_ms = self.members[node].heard_ms
        return heard_ms is not None and now_ms - heard_ms < self._silence_ms

    def missed_ms(self, node: NodeId) -> int:
        """Return how long blocks have been committed without a validator's vote. Missing a single block gives 0."""
        since_ms = self.members[node].missed_since_ms
        return 0 if since_ms is None else max(0, self._moved_ms - since_ms)

    def still_ms(self, now_ms: int) -> int:
        """Return how long work has been waiting without a new block, or 0 if there is no work."""
        return max(0, now_ms - self._moved_ms) if self._has_work else 0

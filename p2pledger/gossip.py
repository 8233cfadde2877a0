"""How messages and batches reach every node over whatever links are up.

In a full mesh each message crosses each link once. Where a link is missing, a message travels inside a `Relay`, signed
by its origin's node key, and each receiver carries it on to those of its peers that have no live link to the origin.

Serials keep relays from going round in circles, so those of a later life must lie above those of an earlier one. A node
reserves them on its disk: no clock orders its lives, and old relays could be replayed if a lower serial reset what
receivers remember. If that disk was put back to an older copy, its peers hand the node its own highest relay, and it
goes on above.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from p2pledger.chain.batch import Batch
from p2pledger.chain.epoch_config import Charter
from p2pledger.chain.transaction import Transaction
from p2pledger.messages import LiveLinks, PeerMessage, Relay
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Value, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BatchId, ChainId, Height, NodeId

SEEN_PER_ORIGIN = 8192
"""Serials of relayed messages remembered per origin, against carrying one round in circles."""
SERIALS_EACH = 1 << 16
"""Reserved at once: one write for minutes of votes. Whoever is shown a relay of its own goes on so far above it."""
KEPT_BYTES_MAX = 4 * 1024
"""The longest relay that is kept for its origin: votes are shorter, so fewer than SERIALS_EACH come after the last."""
REMINDED_EACH = 16
"""Serials for which a node is told once that it uses them again."""


class Transmission(Value, frozen=True):
    """Send these bytes to each of these nodes, over direct links."""

    nodes: tuple[NodeId, ...]
    body: bytes


class Router:
    """Knows the live links, ours and those that others tell us of."""

    def __init__(self, chain: ChainId, key: SigningKey, members: Iterable[NodeId], serial: int) -> None:
        """`serial`: the highest that an earlier life may have used."""
        self._chain = chain
        self._key = key
        self.me = NodeId(key.public)
        self.members = frozenset(members) - {self.me}
        self.links: set[NodeId] = set()
        self.served: dict[NodeId, Height] = {}
        """Observers that are linked to this node, and how far they say they are: they get answers, and nothing else."""
        self._is_carried = True
        """Whether others carry this node's words on: they do so for members only."""
        self._links_of: dict[NodeId, frozenset[NodeId]] = {}
        self._serial = self._reserved = serial
        self._seen: dict[NodeId, dict[int, int]] = {}
        """Of each origin: serial -> a mark that tells one relay from another with the same serial."""
        self._forgotten: dict[NodeId, int] = {}
        """The highest serial of each origin that is no longer remembered; up to it nothing is carried again."""
        self._newest: dict[NodeId, Relay] = {}
        """The highest relay of each origin, long ones aside."""
        self._reminded: dict[NodeId, int] = {}
        """Where each origin was when it was last told that it uses serials again."""
        self.remembered_max = SEEN_PER_ORIGIN

    def follow(self, charter: Charter) -> None:
        """Its epoch begins."""
        nodes = frozenset(member.node for member in charter.validators.members)
        self.members, self._is_carried = nodes - {self.me}, self.me in nodes

    def link_up(self, node: NodeId) -> list[Transmission]:
        self.links.add(node)
        return [*self._tell_links(), *self._remind(node)]

    def link_down(self, node: NodeId) -> list[Transmission]:
        self.links.discard(node)
        self._links_of.pop(node, None)
        return self._tell_links()

    def learn_links(self, node: NodeId, links: LiveLinks) -> None:
        """A direct peer says with whom it has live links."""
        self._links_of[node] = frozenset(links.nodes)

    def _tell_links(self) -> list[Transmission]:
        nodes = tuple(sorted(self.links))
        return [Transmission(nodes, encode(LiveLinks(nodes)))] if nodes else []

    @property
    def reaches_all(self) -> bool:
        """Whether there is a link to each member, so that nothing is relayed: a relay's serial is durable first."""
        return bool(self.links) and self.members <= self.links

    def broadcast(self, message: PeerMessage) -> list[Transmission]:
        """To all members, relayed where a link is missing."""
        if not self.links:
            return []
        body = encode(message)
        if self._is_carried and not self.members <= self.links:
            body = encode(self._relay(None, body))
        return [Transmission(tuple(sorted(self.links)), body)]

    def send(self, node: NodeId, message: PeerMessage) -> list[Transmission]:
        """To one member."""
        body = encode(message)
        if node in self.links or node in self.served:
            return [Transmission((node,), body)]
        if not self.links or node == self.me or not self._is_carried:
            return []
        return [Transmission(tuple(sorted(self.links)), encode(self._relay(node, body)))]

    def reserve(self) -> int | None:
        """What must be reserved before the relays made so far leave; None if that was done."""
        if self._serial <= self._reserved:
            return None
        self._reserved = self._serial + SERIALS_EACH
        return self._reserved

    def _relay(self, destination: NodeId | None, body: bytes) -> Relay:
        self._serial += 1
        signature = self._key.sign(_relay_bytes(self._chain, self.me, destination, self._serial, body))
        return Relay(self.me, destination, self._serial, body, signature)

    def on_relay(self, sender: NodeId, relay: Relay) -> tuple[bytes | None, list[Transmission]]:
        """(the message inside if it is for us and new, what to send). Raises InvalidInput for a forged one."""
        if relay.origin == self.me:
            self._recall(relay)
            return None, []
        if relay.origin not in self.members:  # whoever carries it may be in another epoch
            return None, []
        seen, mark = self._seen.setdefault(relay.origin, {}), int.from_bytes(relay.signature[:7], "big")
        if relay.serial in seen or relay.serial <= self._forgotten.get(relay.origin, -1):
            return None, [] if seen.get(relay.serial) == mark else self._on_reused(relay)
        self._check(relay)
        seen[relay.serial] = mark
        self._keep(relay)
        if len(seen) > self.remembered_max:
            oldest = next(iter(seen))
            del seen[oldest]
            self._forgotten[relay.origin] = max(oldest, self._forgotten.get(relay.origin, -1))
        onward = self._onward(sender, relay)
        carried = [Transmission(onward, encode(relay))] if onward else []
        return (relay.body if relay.destination in {None, self.me} else None), carried

    def _check(self, relay: Relay) -> None:
        said = _relay_bytes(self._chain, relay.origin, relay.destination, relay.serial, relay.body)
        if not verify(relay.origin, said, relay.signature):
            raise InvalidInput(f"relayed message is not signed by its origin {relay.origin.hex()}")

    # Serials of an earlier life

    def _recall(self, relay: Relay) -> None:
        """One of our own. If we know of none so high, go on above it. Raises InvalidInput for a forged one."""
        if relay.serial > self._serial:
            self._check(relay)
            self._serial = relay.serial + SERIALS_EACH

    def _keep(self, relay: Relay) -> None:
        newest = self._newest.get(relay.origin)
        if len(relay.body) <= KEPT_BYTES_MAX and (newest is None or relay.serial > newest.serial):
            self._newest[relay.origin] = relay

    def _on_reused(self, relay: Relay) -> list[Transmission]:
        """An old relay goes round, or its origin has forgotten which serials it used: tell it now and then."""
        place = relay.serial // REMINDED_EACH
        if self._reminded.get(relay.origin) == place:
            return []
        self._check(relay)
        self._reminded[relay.origin] = place
        return self._remind(relay.origin)

    def _remind(self, origin: NodeId) -> list[Transmission]:
        """Hand a node its own highest relay."""
        newest = self._newest.get(origin)
        return [] if newest is None else self.send(origin, newest)

    def _onward(self, sender: NodeId, relay: Relay) -> tuple[NodeId, ...]:
        if relay.destination == self.me:
            return ()
        if relay.destination in self.links:
            return (relay.destination,)
        return tuple(
            sorted(
                node
                for node in self.links
                if node not in {sender, relay.origin} and relay.origin not in self._links_of.get(node, frozenset())
            )
        )


def _relay_bytes(chain: ChainId, origin: NodeId, destination: NodeId | None, serial: int, body: bytes) -> bytes:
    return signed_bytes(Domain.RELAY, chain, encode((origin, destination, serial, body)))


@dataclass(slots=True)
class PooledBatch:
    """A verified batch that waits to be ordered."""

    id: BatchId
    batch: Batch
    transactions: list[Transaction]
    data: bytes
    held_since_ms: int
    came_ms: int | None = None
    """When it came, by the wall clock; None where it was taken up from disk."""
    is_own: bool = False


@dataclass(slots=True)
class BatchPool:
    """Verified batches not yet in a committed block, in the order in which they came."""

    bytes_max: int = limits.POOL_BATCH_BYTES_MAX
    origins: int = 1
    """How many nodes may fill it; each has an equal share, so that none keeps the others' batches out."""
    batches: dict[BatchId, PooledBatch] = field(default_factory=dict)
    bytes_held: int = 0
    transactions: int = 0
    bytes_of: dict[NodeId, int] = field(default_factory=dict)
    halvings: dict[NodeId, int] = field(default_factory=dict)
    """How many times an origin's share is halved, for junk (P23)."""
    changes: int = 0
    """Counts what came and went: equal counts mean equal content."""

    def is_full(self, origin: NodeId, coming: int = 0) -> bool:
        """Whether another batch of the largest size would not fit beside this origin's, and `coming` bytes of it."""
        return self.bytes_of.get(origin, 0) + coming + limits.BATCH_BYTES_MAX > self.share(origin)

    def share(self, origin: NodeId) -> int:
        """The bytes that this origin may fill: an equal part, halved for junk, never less than one batch."""
        equal = max(self.bytes_max // self.origins, 2 * limits.BATCH_BYTES_MAX)
        return max(equal >> self.halvings.get(origin, 0), limits.BATCH_BYTES_MAX)

    def halve(self, origin: NodeId) -> None:
        """Give an origin half as much room; at one batch it stays."""
        if self.share(origin) > limits.BATCH_BYTES_MAX:
            self.halvings[origin] = self.halvings.get(origin, 0) + 1

    def double(self, origin: NodeId) -> None:
        """Take one halving back."""
        left = self.halvings.pop(origin, 0) - 1
        if left > 0:
            self.halvings[origin] = left

    def add(self, pooled: PooledBatch, is_wanted: bool = False) -> bool:
        """Hold a batch; False if it is here already, or if there is no room and no open block wants it."""
        if pooled.id in self.batches or (self.is_full(pooled.batch.origin) and not is_wanted):
            return False
        self.batches[pooled.id] = pooled
        self.changes += 1
        self.bytes_held += len(pooled.data)
        origin = pooled.batch.origin
        self.bytes_of[origin] = self.bytes_of.get(origin, 0) + len(pooled.data)
        self.transactions += len(pooled.transactions)
        return True

    def remove(self, batch: BatchId) -> PooledBatch | None:
        """It is ordered, or never will be."""
        pooled = self.batches.pop(batch, None)
        if pooled is not None:
            self.changes += 1
            self.bytes_held -= len(pooled.data)
            self.bytes_of[pooled.batch.origin] -= len(pooled.data)
            self.transactions -= len(pooled.transactions)
        return pooled

    def get(self, batch: BatchId) -> PooledBatch | None:
        return self.batches.get(batch)

    def oldest_ms(self) -> int | None:
        """Since when the longest waiting batch is held."""
        first = next(iter(self.batches.values()), None)
        return None if first is None else first.held_since_ms

    def __contains__(self, batch: object) -> bool:
        return batch in self.batches

    def __len__(self) -> int:
        return len(self.batches)

"""Route messages to every node over whichever links are up, and pool the batches that wait to be ordered.

In a full mesh, each message crosses each link once. If a link is missing, the message is wrapped in a `Relay` signed
with the origin's node key, and each receiver forwards it to those of its peers that have no link to the origin.

Relaying doubles the signatures on a vote, and is useless when the missing node has crashed. So votes and batches go
unwrapped while no peer reports a link to a node that we lack. Statuses are relayed even then: if a report was lost,
the relayed status of the missing node shows that there is a way to it.

Serial numbers stop relays from looping, so they must keep increasing across restarts. A node therefore reserves them on
disk. Clocks cannot order its runs reliably, and if a lower serial reset what receivers remember, old relays could be
replayed. If the node's disk is restored from a backup, its peers send it its own highest relay, and it continues above
that.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field

from p2pledger.chain.batch import Batch
from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.transaction import Transaction
from p2pledger.engine.messages import Agreement, BatchPush, LiveLinks, PeerMessage, Relay
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Value, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BatchId, ChainId, Height, NodeId

SEEN_PER_ORIGIN = 8192
"""The number of relay serials remembered for each origin, to stop relays from looping."""
SERIALS_EACH = 1 << 16
"""How many relay serial numbers one write reserves, enough for minutes of votes. If a peer shows a node a relayed
message that the node has forgotten sending, the node skips this far past that message's serial.
"""
KEPT_BYTES_MAX = 4 * 1024
"""The largest relayed message that we keep in order to show its origin which serial it had reached. Votes are smaller,
so an origin sends fewer than SERIALS_EACH messages after the last one that we kept.
"""
REMINDED_EACH = 16
"""If a node reuses relay serial numbers, we send it its highest relayed message once per this many reused serials."""
UNWRAPPED_FROM_VERSION = 3
"""Earlier protocol versions relay whenever a link is missing, so that their simulations can be repeated from a seed."""


class Transmission(Value, frozen=True):
    """Bytes to send to each of these nodes over direct links."""

    nodes: tuple[NodeId, ...]
    body: bytes


class Router:
    """Chooses direct or relayed routes, from our own live links and those that our peers report."""

    def __init__(self, chain: ChainId, key: SigningKey, members: Iterable[NodeId], serial: int) -> None:
        """`serial` is the highest relay serial that this node may have used before it started."""
        self._chain = chain
        self._key = key
        self.me = NodeId(key.public)
        self.members = frozenset(members) - {self.me}
        self.links: set[NodeId] = set()
        self.served: dict[NodeId, Height] = {}
        """The connected observers, with the heights that they report. They get replies, but no broadcasts."""
        self._carriers: set[NodeId] = set()
        """The peers that, since they last reported their links, relayed a message from a node that we do not reach."""
        self._skips_useless_relays = False
        self._is_carried = True
        """Whether other nodes relay this node's messages, which they do only for members."""
        self._links_of: dict[NodeId, frozenset[NodeId]] = {}
        self._serial = self._reserved = serial
        self._seen: dict[NodeId, dict[int, int]] = {}
        """For each origin, the serials seen, each with a fingerprint that tells two relays with one serial apart."""
        self._forgotten: dict[NodeId, int] = {}
        """The highest serial of each origin that is no longer remembered. Nothing up to it is forwarded."""
        self._newest: dict[NodeId, Relay] = {}
        """The relay with the highest serial from each origin, apart from large ones."""
        self._reminded: dict[NodeId, int] = {}
        """The run of serials for which each origin was last told that it is reusing them."""
        self.remembered_max = SEEN_PER_ORIGIN

    def follow(self, charter: EpochConfig) -> None:
        """Switch to a new epoch's members."""
        nodes = frozenset(member.node for member in charter.validators.members)
        self.members, self._is_carried = nodes - {self.me}, self.me in nodes
        self._skips_useless_relays = charter.rules >= UNWRAPPED_FROM_VERSION

    def link_up(self, node: NodeId) -> list[Transmission]:
        """Add a link, and announce our links to all peers.

        Also send the new peer its own relayed message with the highest serial, in case it was restored from a backup.
        """
        self.links.add(node)
        return [*self._tell_links(), *self._remind(node)]

    def link_down(self, node: NodeId) -> list[Transmission]:
        """Remove a link, and tell the remaining peers our links."""
        self.links.discard(node)
        self._links_of.pop(node, None)
        self._carriers.discard(node)
        return self._tell_links()

    def learn_links(self, node: NodeId, links: LiveLinks) -> None:
        """Record which live links a direct peer has."""
        self._links_of[node] = frozenset(links.nodes)
        self._carriers.discard(node)

    def _tell_links(self) -> list[Transmission]:
        nodes = tuple(sorted(self.links))
        return [Transmission(nodes, encode(LiveLinks(nodes)))] if nodes else []

    @property
    def reaches_all(self) -> bool:
        """Whether we have a link to every member that a relay could reach.

        Votes and batches then need no relaying, and so no serial number reserved on disk.
        """
        return bool(self.links) and (self.members <= self.links or self._is_relaying_useless())

    def _is_relaying_useless(self) -> bool:
        if not self._skips_useless_relays or self._carriers:
            return False
        reached = self.links | {self.me}
        return all(peer in self._links_of and self._links_of[peer] <= reached for peer in self.links)

    def broadcast(self, message: PeerMessage) -> list[Transmission]:
        """Return the transmissions that send a message to all members, as a relay if a link is missing."""
        if not self.links:
            return []
        body = encode(message)
        is_direct = self.reaches_all if isinstance(message, Agreement | BatchPush) else self.members <= self.links
        if self._is_carried and not is_direct:
            body = encode(self._relay(None, body))
        return [Transmission(tuple(sorted(self.links)), body)]

    def send(self, node: NodeId, message: PeerMessage) -> list[Transmission]:
        """Return the transmissions that send a message to one node, as a relay if there is no link to it."""
        body = encode(message)
        if node in self.links or node in self.served:
            return [Transmission((node,), body)]
        if not self.links or node == self.me or not self._is_carried:
            return []
        return [Transmission(tuple(sorted(self.links)), encode(self._relay(node, body)))]

    def reserve(self) -> int | None:
        """Return the serial number to reserve on disk before pending relayed messages are sent, or None if
        not needed.
        """
        if self._serial <= self._reserved:
            return None
        self._reserved = self._serial + SERIALS_EACH
        return self._reserved

    def _relay(self, destination: NodeId | None, body: bytes) -> Relay:
        self._serial += 1
        signature = self._key.sign(_relay_bytes(self._chain, self.me, destination, self._serial, body))
        return Relay(self.me, destination, self._serial, body, signature)

    def on_relay(self, sender: NodeId, relay: Relay) -> tuple[bytes | None, list[Transmission]]:
        """Handle a relayed message.

        Return its content, if that is new and meant for us, and the transmissions that forward it. Raise InvalidInput
        if the origin's signature is invalid.
        """
        if relay.origin == self.me:
            self._recall(relay)
            return None, []
        if relay.origin not in self.members:  # The relaying node may be in a different epoch.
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
        if sender in self.links and relay.origin not in self.links:
            self._carriers.add(sender)
        onward = self._onward(sender, relay)
        carried = [Transmission(onward, encode(relay))] if onward else []
        return (relay.body if relay.destination in {None, self.me} else None), carried

    def _check(self, relay: Relay) -> None:
        said = _relay_bytes(self._chain, relay.origin, relay.destination, relay.serial, relay.body)
        if not verify(relay.origin, said, relay.signature):
            raise InvalidInput(f"relayed message is not signed by its origin {relay.origin.hex()}")

    # Serials used before a restart

    def _recall(self, relay: Relay) -> None:
        """Skip past one of our own relays if its serial is higher than we remember. Raise InvalidInput if forged."""
        if relay.serial > self._serial:
            self._check(relay)
            self._serial = relay.serial + SERIALS_EACH

    def _keep(self, relay: Relay) -> None:
        newest = self._newest.get(relay.origin)
        if len(relay.body) <= KEPT_BYTES_MAX and (newest is None or relay.serial > newest.serial):
            self._newest[relay.origin] = relay

    def _on_reused(self, relay: Relay) -> list[Transmission]:
        """Occasionally remind an origin of its highest serial. It has forgotten it, or an old relay is circulating."""
        place = relay.serial // REMINDED_EACH
        if self._reminded.get(relay.origin) == place:
            return []
        self._check(relay)
        self._reminded[relay.origin] = place
        return self._remind(relay.origin)

    def _remind(self, origin: NodeId) -> list[Transmission]:
        """Send a node its own highest relay."""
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
    arrived_ms: int | None = None
    """The wall-clock time at which the batch arrived, or None if it is our own or was loaded from disk."""
    is_own: bool = False
    steps: int = 0
    """The steps that count against its origin's share of the pool. The mempool limits those of our own batches."""
    subjects: set[Hashable] | None = None
    """What the batch depends on, once it is known to be urgent. `priority.py` fills this and the next two fields."""
    classified_at: int | None = None
    """The height at which we last asked whether it is urgent."""
    changes: set[Hashable] | None = None
    """The subjects that its transactions may change."""


@dataclass(slots=True)
class BatchPool:
    """The verified batches that are not yet in a committed block, in order of arrival."""

    bytes_max: int = limits.POOL_BATCH_BYTES_MAX
    origins: int = 1
    """The number of nodes that may fill the pool. Each has an equal share, so none can crowd out the others."""
    batches: dict[BatchId, PooledBatch] = field(default_factory=dict)
    bytes_held: int = 0
    transactions: int = 0
    bytes_of: dict[NodeId, int] = field(default_factory=dict)
    steps_of: dict[NodeId, int] = field(default_factory=dict)
    halvings: dict[NodeId, int] = field(default_factory=dict)
    """How many times each origin's share of the pool has been halved as a penalty for sending junk batches (P23)."""
    changes: int = 0
    """A counter of additions and removals. If it is unchanged, so is the pool."""

    def is_full(self, origin: NodeId, coming: int = 0) -> bool:
        """Tell whether an origin's share of the pool lacks room for a maximum-size batch, after `coming` more bytes."""
        if self.steps_of.get(origin, 0) >= limits.POOL_STEPS_MAX:
            return True
        return self.bytes_of.get(origin, 0) + coming + limits.BATCH_BYTES_MAX > self.share(origin)

    def share(self, origin: NodeId) -> int:
        """Return how many bytes of the pool an origin may use.

        That is an equal share, halved for each penalty, but never less than one batch of the maximum size.
        """
        equal = max(self.bytes_max // self.origins, 2 * limits.BATCH_BYTES_MAX)
        return max(equal >> self.halvings.get(origin, 0), limits.BATCH_BYTES_MAX)

    def halve(self, origin: NodeId) -> None:
        """Halve an origin's share of the pool as a penalty, unless the share is already down to one batch."""
        if self.share(origin) > limits.BATCH_BYTES_MAX:
            self.halvings[origin] = self.halvings.get(origin, 0) + 1

    def double(self, origin: NodeId) -> None:
        """Undo one halving of an origin's share of the pool."""
        left = self.halvings.pop(origin, 0) - 1
        if left > 0:
            self.halvings[origin] = left

    def add(self, pooled: PooledBatch, is_wanted: bool = False) -> bool:
        """Add a batch.

        Return False if it is already in the pool, or if there is no room and no pending block needs it.
        """
        if pooled.id in self.batches or (self.is_full(pooled.batch.origin) and not is_wanted):
            return False
        self.batches[pooled.id] = pooled
        self.changes += 1
        self.bytes_held += len(pooled.data)
        origin = pooled.batch.origin
        self.bytes_of[origin] = self.bytes_of.get(origin, 0) + len(pooled.data)
        self.steps_of[origin] = self.steps_of.get(origin, 0) + pooled.steps
        self.transactions += len(pooled.transactions)
        return True

    def remove(self, batch: BatchId) -> PooledBatch | None:
        """Remove and return a batch that has been ordered or never will be."""
        pooled = self.batches.pop(batch, None)
        if pooled is not None:
            self.changes += 1
            self.bytes_held -= len(pooled.data)
            self.bytes_of[pooled.batch.origin] -= len(pooled.data)
            self.steps_of[pooled.batch.origin] -= pooled.steps
            self.transactions -= len(pooled.transactions)
        return pooled

    def get(self, batch: BatchId) -> PooledBatch | None:
        return self.batches.get(batch)

    def oldest_ms(self) -> int | None:
        """Return when the longest-waiting batch was added, or None if the pool is empty."""
        first = next(iter(self.batches.values()), None)
        return None if first is None else first.held_since_ms

    def __contains__(self, batch: object) -> bool:
        return batch in self.batches

    def __len__(self) -> int:
        return len(self.batches)

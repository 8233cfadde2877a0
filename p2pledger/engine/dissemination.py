"""Batch dissemination: create our own batches and push them to peers, and hold everybody's until they are ordered.

A batch is pushed once. After that it is announced by id, and peers that lack it request it.
"""

from collections.abc import Iterable, Iterator

from p2pledger.chain.batch import Batch, batch_id, parse_batch, seal
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.messages import Commit, Message
from p2pledger.engine.events import BatchVerified, EngineEffect, Transmit, VerifyBatch, Write
from p2pledger.engine.executor import Executor, parse_bodies
from p2pledger.engine.gossip import BatchPool, PooledBatch, Router, Transmission
from p2pledger.engine.mempool import Mempool
from p2pledger.engine.messages import BatchAnnounce, BatchPush, BatchRequest
from p2pledger.engine.origin_quota import OriginQuota
from p2pledger.engine.overload import OverloadAllowance
from p2pledger.engine.pacing import batch_pace
from p2pledger.engine.ports import LedgerStore, PutBody
from p2pledger.engine.priority import Priority
from p2pledger.engine.round_time import ADAPTIVE_FROM_VERSION, RoundTime
from p2pledger.engine.timers import Timers
from p2pledger.execution import keys, validator_set
from p2pledger.execution.execute import BlockEffects
from p2pledger.execution.steps import count_fitting, steps_of
from p2pledger.execution.windows import UsedNumbers
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import BatchId, NodeId

FETCH_RETRY_MS = 300
REQUESTED_MAX = 4 * limits.BLOCK_BATCHES_MAX
"""The number of requests remembered to avoid asking twice for one batch. Beyond it, old ones are forgotten."""
BATCHES_IN_FLIGHT_IDLE = 0
"""If at most this many of our transaction batches wait to be ordered, the next batch is created without delay."""

BATCHES_PER_ROUND = 8
"""The most small batches that a node sends during one round across regions."""

URGENT_SPACING_MS = 50
"""The least time between a node's urgent batches, unless an ordinary batch is due. Each has a fixed cost."""

Bodies = list[tuple[Batch, list[Transaction]]]


def transmit(transmissions: Iterable[Transmission]) -> Iterator[EngineEffect]:
    """Wrap the router's outgoing messages in `Transmit` effects."""
    return (Transmit(transmission) for transmission in transmissions)


ANSWER_BYTES_MAX = 2 * limits.BLOCK_BYTES_MAX
"""The most that is sent in reply to one request: two blocks' worth of batches."""


class Dissemination:
    """The batches that one node holds while they wait to be ordered, both its own and other nodes'."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        node_key: SigningKey,
        router: Router,
        ledger: LedgerStore,
        executor: Executor,
        mempool: Mempool,
        timers: Timers,
    ) -> None:
        self._seated = self._voters = self.origins = frozenset(card.node for card in founding.genesis.cards)
        self.pool = BatchPool(origins=len(self.origins))
        self.quota = OriginQuota(self.pool, NodeId(node_key.public), founding.parameters.drift_ms)
        self._chain = founding.chain
        self._key = node_key
        self._me = NodeId(node_key.public)
        self._router = router
        self._ledger = ledger
        self._executor = executor
        self._mempool = mempool
        self._timers = timers
        self._sequence = 0
        self._own_unordered: set[BatchId] = set()
        self._is_cued = False
        self._requested: dict[BatchId, int] = {}
        self._needed: dict[BatchId, None] = {}
        """The requested batches that a block names. They are accepted even if the pool is full."""
        self._verifying: dict[BatchId, tuple[NodeId, int]] = {}
        """The origin and size of each batch that is being verified."""
        self._overtaken: dict[BatchId, int] = {}
        """Since when each waiting batch counts as passed over."""
        self.priority = Priority(executor)
        self._sealed_ms = self._urgent_due_ms = 0
        self._timeout_ms = founding.parameters.timeout_ms
        self.overload = OverloadAllowance(timers, self._timeout_ms)
        self.rounds = RoundTime()
        """How long our own batches take to be ordered."""
        self.ordered_ms = 0
        """When a block with batches was last committed."""
        self.waited_ms = 0
        """How long that block's oldest batch had waited, which is the latency that clients currently see."""
        self.was_alone = False
        """Whether that block had a single transaction, which did not come right after another block's."""
        self._ordered_height: int | None = None

    def follow(self, charter: EpochConfig) -> None:
        """Start a new epoch, and drop the batches of nodes that left the validator set. Their clients will go
        elsewhere.
        """
        self._voters = self.origins = frozenset(member.node for member in charter.validators.members)
        self._seated |= self._voters
        self.rounds = RoundTime(charter.rules >= ADAPTIVE_FROM_VERSION)
        self._timeout_ms = charter.parameters.timeout_ms
        self.overload.follow(self._timeout_ms)
        self._mempool.share_with(len(self._voters))
        self.pool.origins = len(self.origins)
        self.quota.follow(charter.parameters.drift_ms)
        for key, pooled in list(self.pool.batches.items()):
            if pooled.batch.origin not in self.origins:
                self.pool.remove(key)
                self._own_unordered.discard(key)
        self._may_send()

    def refresh_origins(self) -> bool:
        """Update the nodes whose batches we accept, and return whether this node may send batches itself.

        Candidate validators are included, so that they can report ready for a proposal. A validator that has just left
        is in the state until the new epoch's first block. It makes no batches then, because that block would strand
        them, but we accept its batches because nodes of release 0.3.0 do make them.
        """
        state = self._executor.state
        self.origins = self._voters | validator_set.candidates(state) | (validator_set.speakers(state) - {self._me})
        self.pool.origins = len(self.origins)
        return self._may_send()

    def _may_send(self) -> bool:
        """Tell whether peers accept our batches. If not, empty the mempool, or it would look like neglected work."""
        may_send = self._me in self.origins
        if not may_send:
            self._mempool.forget()
        return may_send

    def resume(self, is_new_chain: bool, open_headers: Iterable[Header]) -> None:
        """After a restart, skip batch sequence numbers that may be in flight, and reload uncommitted
        blocks' batches.
        """
        self._sequence = 0 if is_new_chain else self.window_of(self._me).highest + limits.ORIGIN_WINDOW // 2
        for header in open_headers:
            for key in header.batches:
                data = self._ledger.body(key)
                if data is not None and key not in self.pool:
                    ((batch, transactions),) = parse_bodies([data])
                    pooled = PooledBatch(key, batch, transactions, data, self._timers.monotonic_ms)
                    self.pool.add(pooled, is_wanted=True)

    def window_of(self, origin: NodeId) -> UsedNumbers:
        """Return which batch sequence numbers an origin node has used, as of the last executed block."""
        return keys.window_at(keys.origin(origin), self._executor.state)

    # Creating our own batches

    def note_own(self, message: Message) -> None:
        """Batch the waiting transactions when we send a COMMIT and are not the primary.

        The batch then reaches the primary in time for the next block.
        """
        self._is_cued |= isinstance(message, Commit)

    def seal_due(self) -> Iterator[EngineEffect]:
        """Turn waiting transactions into batches and push them, if it is time to.

        A batch is closed at once if none of ours is in flight. Otherwise it is closed once per block, or at the size or
        delay of `batch_pace`, because a small batch costs almost as much as a large one and would wait for the next
        block anyway.
        """
        mempool, is_cued, self._is_cued = self._mempool, self._is_cued, False
        while len(mempool) and self._me in self.origins and not self.pool.is_full(self._me):
            size, delay_ms = batch_pace(mempool.batched, self.rounds, self._timeout_ms)
            due_ms = mempool.oldest_ms + delay_ms
            if self.rounds.is_network_bound:  # The next block does not wait for the one in flight, so neither do we.
                due_ms = min(due_ms, self._sealed_ms + self.rounds.latest_ms // BATCHES_PER_ROUND)
            is_idle = len(self._own_unordered) <= BATCHES_IN_FLIGHT_IDLE
            is_ripe = len(mempool) >= size or due_ms <= self._timers.monotonic_ms
            is_urgent = bool(mempool.newly_urgent) and self._has_backlog()
            if is_urgent:
                due_ms = min(due_ms, self._urgent_due_ms)
            if not (is_idle or is_cued or is_ripe or due_ms <= self._timers.monotonic_ms):
                self._timers.at("seal", due_ms)
                return
            if len(self._own_unordered) >= limits.ORIGIN_WINDOW // 2:
                return
            if is_urgent:
                yield from self._seal_urgent()
                is_cued |= is_idle
                continue
            mempool.newly_urgent.clear()
            taken = mempool.take(
                min(limits.BATCH_TRANSACTIONS_MAX, self.overload.transactions_within(self._timeout_ms // 4))
            )
            fitting = count_fitting(self._executor.application, taken, self._executor.state)
            mempool.put_back(taken[fitting:])
            yield from self._seal(taken[:fitting])
            mempool.oldest_ms = self._sealed_ms = self._timers.monotonic_ms
        self._timers.cancel("seal")

    def _has_backlog(self) -> bool:
        return self.pool.transactions + len(self._mempool) >= limits.BACKLOG_TRANSACTIONS

    def _seal_urgent(self) -> Iterator[EngineEffect]:
        """Put the urgent transactions that may overtake the backlog into a batch. The others keep their places."""
        mempool, now, batches = self._mempool, self._timers.now, self.pool.batches.values()
        ahead = list(self.priority.transactions_ahead(mempool, mempool.newly_urgent, batches, now.wall_ms))
        fitting = count_fitting(self._executor.application, ahead, self._executor.state)
        taken = mempool.take_ahead(ahead[:fitting])
        mempool.newly_urgent = {one.id for one in ahead[len(taken) :]}
        self._urgent_due_ms = now.monotonic_ms + URGENT_SPACING_MS
        if taken:
            yield from self._seal(taken)

    def _seal(self, transactions: list[Transaction]) -> Iterator[EngineEffect]:
        self._sequence = max(self._sequence, self.window_of(self._me).highest) + 1
        data = seal(self._chain, self._key, self._sequence, [item.data for item in transactions])
        key = batch_id(data)
        self._own_unordered.add(key)
        now = self._timers.monotonic_ms
        self.pool.add(PooledBatch(key, parse_batch(data), transactions, data, now, is_own=True), is_wanted=True)
        for transmission in self._router.broadcast(BatchPush(data)):
            yield Transmit(transmission, is_ahead=self._router.reaches_all)

    # Receiving batches

    @property
    def is_verifying(self) -> bool:
        """Whether any batches have arrived but are still being verified."""
        return bool(self._verifying)

    def _lacks(self, key: BatchId) -> bool:
        return key not in self.pool and key not in self._verifying and self._ledger.body(key) is None

    def on_push(self, link: NodeId, data: bytes) -> Iterator[EngineEffect]:
        """Request verification of a batch from a peer, if the batch is new and useful.

        It is useful if a block needs it, or if it can still be ordered and fits in the pool. Raise InvalidInput if the
        bytes are not a batch.
        """
        key = batch_id(data)
        if not self._lacks(key):
            return
        if self.quota.is_known_invalid(key):
            return
        batch = parse_batch(data)
        if batch.origin not in self.origins and not (key in self._needed and self._is_known(batch.origin)):
            return  # Not the sender's fault: nodes learn of a membership change at different times.
        is_open = self.window_of(batch.origin).use(batch.sequence) is not None
        if key in self._needed or (is_open and self._has_room(batch.origin)):
            self._verifying[key] = (batch.origin, len(data))
            yield VerifyBatch(link, data, key)

    def _is_known(self, origin: NodeId) -> bool:
        """Tell whether a node is or ever was a validator or a candidate, so that a block may name its batches.

        This must never revert to false, or a lagging node could not fetch batches that the others have voted for.
        """
        state = self._executor.state
        return origin in self._seated or any(state.get(key(origin)) for key in (keys.node_pass, keys.origin))

    def _has_room(self, origin: NodeId) -> bool:
        """Tell whether another batch fits in an origin's share of the pool, counting those being verified."""
        return not self.pool.is_full(origin, sum(size for by, size in self._verifying.values() if by == origin))

    def on_bad(self, key: BatchId | None, faulty_origin: NodeId | None = None) -> None:
        """Forget a batch that failed or skipped verification.

        Peers may resend it, unless its origin signed invalid content.
        """
        if key is not None:
            self._verifying.pop(key, None)
            if faulty_origin is not None:
                self.quota.convict(faulty_origin, key)

    def on_verified(self, event: BatchVerified, wanted: Iterable[Header]) -> None:
        """Add a verified batch to the pool if a pending block names it or it can still be ordered."""
        self._verifying.pop(event.id, None)
        self._requested.pop(event.id, None)
        self._needed.pop(event.id, None)
        if not self._lacks(event.id):
            return
        origin, is_wanted = event.batch.origin, any(event.id in header.batches for header in wanted)
        is_open = origin in self.origins and self.window_of(origin).use(event.batch.sequence) is not None
        if is_wanted or is_open:
            now = self._timers.now
            pooled = PooledBatch(
                event.id, event.batch, event.transactions, event.data, now.monotonic_ms, arrived_ms=now.wall_ms
            )
            pooled.steps = steps_of(self._executor.application, event.transactions)
            self.pool.add(pooled, is_wanted)

    def announce(self, nodes: Iterable[NodeId]) -> Iterator[EngineEffect]:
        """Send peers the ids of the waiting batches, so that they can request any that they lack."""
        ids = tuple(self.pool.batches)[: limits.BLOCK_BATCHES_MAX]
        if ids:
            for node in nodes:
                yield from transmit(self._router.send(node, BatchAnnounce(ids)))

    def on_announce(self, node: NodeId, announced: BatchAnnounce) -> Iterator[EngineEffect]:
        """Request the announced batches that we lack. A slower peer announces committed ones, which need no hashing."""
        unknown = [key for key in announced.ids if key not in self.pool and not self._ledger.has_body(key)]
        return self.ask_for(unknown, [node])

    def ask_for(self, ids: Iterable[BatchId], nodes: Iterable[NodeId]) -> Iterator[EngineEffect]:
        """Request the given batches, except any that we already have or have just requested."""
        now = self._timers.monotonic_ms
        if len(self._requested) > REQUESTED_MAX:
            self._requested = {key: at for key, at in self._requested.items() if now - at < FETCH_RETRY_MS}
        lacking = [key for key in ids if self._lacks(key)]
        wanted = [key for key in lacking if now - self._requested.get(key, -FETCH_RETRY_MS) >= FETCH_RETRY_MS]
        if wanted:
            self._requested.update(dict.fromkeys(wanted, now))
            for node in nodes:
                yield from transmit(self._router.send(node, BatchRequest(tuple(wanted))))
        if lacking:
            self._timers.after("fetch", FETCH_RETRY_MS)

    def ask_missing(self, header: Header) -> Iterator[EngineEffect]:
        """Request a block's missing batch bodies from all peers, since any peer may have them."""
        if len(self._needed) > REQUESTED_MAX:
            self._needed.clear()  # Any batch that is still needed will be requested again.
        self._needed.update(dict.fromkeys(key for key in header.batches if self._lacks(key)))
        return self.ask_for(header.batches, sorted(self._router.links))

    def on_request(self, node: NodeId, request: BatchRequest) -> Iterator[EngineEffect]:
        """Send each requested batch once, up to `ANSWER_BYTES_MAX`. The peer will ask again for the rest."""
        room = ANSWER_BYTES_MAX
        for key in dict.fromkeys(request.ids):
            data = self.body(key)
            if data is not None and len(data) <= room:
                room -= len(data)
                yield from transmit(self._router.send(node, BatchPush(data)))

    # Batches that we hold

    def body(self, key: BatchId) -> bytes | None:
        """Return a batch's bytes from the pool or the ledger, or None."""
        pooled = self.pool.get(key)
        return pooled.data if pooled is not None else self._ledger.body(key)

    def bodies(self, header: Header) -> Bodies | None:
        """Return all of a block's batch bodies, or None if any is missing. The caller requests the missing bodies."""
        bodies: Bodies = []
        for key in header.batches:
            pooled = self.pool.get(key)
            if pooled is not None:
                bodies.append((pooled.batch, pooled.transactions))
                continue
            data = self._ledger.body(key)
            if data is None:
                return None
            bodies += parse_bodies([data])
        return bodies

    def keep(self, header: Header) -> Iterator[EngineEffect]:
        """Store a block's batch bodies in the same write as its vote journal record, until it is committed (P16b)."""
        for key in header.batches:
            data = self.body(key)
            assert data is not None, "a block is journalled or committed with all its bodies at hand"
            yield Write(PutBody(key, data))

    def judge(self, header: Header, bodies: Bodies, effects: BlockEffects) -> None:
        """Score a committed block's batches as good or junk, which adjusts each origin's share of the batch pool.

        Call this before `ordered` removes the batches from the pool.
        """
        waited = [self.pool.get(key) for key in header.batches]
        came = [None if pooled is None else pooled.arrived_ms for pooled in waited]
        self.quota.judge(header.time_ms, bodies, came, effects)

    def ordered(self, header: Header, bodies: Bodies) -> None:
        """Remove a committed block's batches from the pool, and any batches that can no longer be ordered."""
        ordered = [pooled for key in header.batches if (pooled := self.pool.remove(key)) is not None]
        self._own_unordered.difference_update(header.batches)
        if header.batches:
            before_ms, self.ordered_ms = self.ordered_ms, self._timers.monotonic_ms
            self.waited_ms = max((self.ordered_ms - pooled.held_since_ms for pooled in ordered), default=0)
            pause_ms = self.ordered_ms - self.waited_ms - before_ms
            is_stream = self._ordered_height == header.height - 1 and pause_ms < limits.QUIET_MS
            self.was_alone = not is_stream and sum(len(transactions) for _, transactions in bodies) == 1
            self._ordered_height = header.height
        if own_ms := [pooled.held_since_ms for pooled in ordered if pooled.is_own]:
            self.rounds.record(self.ordered_ms - max(own_ms))
        self._note_overtaken(ordered)
        self.overload.on_block(sum(len(transactions) for _, transactions in bodies))
        for _, transactions in bodies:
            self._mempool.all_decided(transactions)
        self._mempool.block_decided(self._timers.monotonic_ms)
        self._drop_dead()

    def _note_overtaken(self, ordered: list[PooledBatch]) -> None:
        """Record which waiting batches arrived before one that has just been ordered without a right to overtake (P24).

        Urgent batches have that right, except the block's oldest: a correct primary works off some backlog in every
        block. Nodes receive batches in slightly different orders, so time spent in a backlog until now does not count.
        """
        if not ordered:
            return
        oldest, *others = sorted(ordered, key=lambda pooled: pooled.held_since_ms)
        ordinary = (one for one in reversed(others) if not self.priority.is_urgent(one, self._timers.now.wall_ms))
        latest_ms = next(ordinary, oldest).held_since_ms
        queued_ms = self.ordered_ms - latest_ms if self._has_backlog() else 0
        self._overtaken = {key: since_ms for key, since_ms in self._overtaken.items() if key in self.pool}
        for pooled in self.pool.batches.values():
            if pooled.held_since_ms >= latest_ms:
                break
            self._overtaken.setdefault(pooled.id, pooled.held_since_ms + queued_ms)

    def oldest_neglected_ms(self) -> int | None:
        """Return since when the primary has neglected a batch, or None if no batch is waiting (P24).

        A batch is neglected if a later one has overtaken it, or while nothing is ordered at all. A backlog that is
        processed in order is not the primary's fault.
        """
        overtaken = [pooled for key in self._overtaken if (pooled := self.pool.get(key)) is not None]
        # An origin that sends junk may have less room at the primary than here, which is not the primary's fault.
        passed_over = [self._overtaken[one.id] for one in overtaken if not self.pool.halvings.get(one.batch.origin)]
        oldest = self.pool.oldest_ms()
        if oldest is not None:
            passed_over.append(max(oldest, self.ordered_ms))
        return min(passed_over, default=None)

    def _drop_dead(self) -> None:
        """Drop the batches whose sequence number has been used by another batch or has left the window."""
        windows: dict[NodeId, UsedNumbers] = {}
        for pooled in list(self.pool.batches.values()):
            origin = pooled.batch.origin
            if origin not in windows:
                windows[origin] = self.window_of(origin)
            is_ahead = pooled.batch.sequence > windows[origin].highest  # an open block may be about to reach it
            if not is_ahead and windows[origin].use(pooled.batch.sequence) is None:
                self.pool.remove(pooled.id)
                self._own_unordered.discard(pooled.id)
                if pooled.is_own:  # We reused a sequence number, perhaps after a restart, so batch these again.
                    self._mempool.put_back(pooled.transactions)

"""Block sync: serve headers and ranges of committed blocks to peers, and request them when we are behind (P21)."""

from collections.abc import Iterator, Sequence

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.pruned import NOTHING_LEFT
from p2pledger.consensus.epoch_change import EpochChangeProof
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.replica import Replica
from p2pledger.engine.certificates import CertificateBackfill
from p2pledger.engine.dissemination import FETCH_RETRY_MS, Bodies, transmit
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.executor import Executor, parse_bodies
from p2pledger.engine.forks import check_range_for_fork
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import STATE_WANTED, HeaderReply, HeaderRequest, RangeReply, RangeRequest, SyncBlock
from p2pledger.engine.observer_feed import ObserverFeed
from p2pledger.engine.ports import LedgerStore
from p2pledger.engine.rate_limit import ASK_MS
from p2pledger.engine.statesync.transfers import Transfers
from p2pledger.engine.sync import RETRY_MS, HeaderBackfill, PrunedRange, Syncer, Unproven, check_range
from p2pledger.engine.timers import Timers
from p2pledger.engine.uncertified_ranges import UncertifiedRanges
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import BatchId, BlockHash, Height, NodeId

Synced = tuple[CommittedRecord, Bodies, tuple[bytes, ...]]
"""A block received through block sync, with its batch bodies both parsed and as bytes."""


def range_reply(ledger: LedgerStore, start: Height, bare: UncertifiedRanges | None = None) -> RangeReply | None:
    """Build a reply with the blocks from `start` and their certificate, or return None if there is nothing to send.

    The range ends at the last block that has its own certificate, so that the receiver can serve it in turn. If no
    block has one, the reply includes the headers up to the next certified block, provided that they are few.
    """
    blocks: list[SyncBlock] = []
    certified: CommittedRecord | None = None
    size = 0
    for height in range(start, ledger.tip() + 1):
        record = ledger.block(Height(height))
        if record is None or len(blocks) == limits.SYNC_RANGE_BLOCKS_MAX:
            break
        if blocks and record.header.epoch != blocks[0].header.epoch:
            break
        block = SyncBlock(record.header, tuple(_kept(ledger, key, record.header) for key in record.header.batches))
        size += len(encode(block))
        if blocks and size > limits.SYNC_RANGE_BYTES_MAX:
            break
        blocks.append(block)
        if record.certificate is not None:
            certified = record
    if certified is None and blocks:
        certified = (bare or ledger).certified_from(blocks[-1].header.height)
    if certified is None or certified.certificate is None or certified.header.epoch != blocks[0].header.epoch:
        return None
    last, end = blocks[-1].header.height, certified.header.height
    between = range(last + 1, end + 1) if end <= last + limits.WINDOW_MAX else ()
    tail = [record.header for height in between if (record := ledger.block(Height(height))) is not None]
    known = tuple(block for block in blocks if block.header.height <= end)
    return RangeReply(known, tuple(tail), certified.certificate)


def passages(ledger: LedgerStore, first: int = 0) -> Iterator[EpochChangeProof]:
    """Yield the epoch change proofs from epoch `first` on, for as long as the ledger has their certificates.

    The last certificate may be missing after a crash.
    """
    for charter in ledger.charters()[first:]:
        last = ledger.block(Height(charter.first - 1))
        if last is None or last.certificate is None:
            return
        yield EpochChangeProof(last.header, last.certificate, charter)


def _kept(ledger: LedgerStore, key: BatchId, header: Header) -> bytes:
    """Return a batch body or its pruned form. A pruned batch cannot be executed, but it tells the peer why not."""
    if (body := ledger.body(key)) is not None:
        return body
    if (left := ledger.pruned(key)) is not None:
        return encode(left)
    if header.height <= ledger.gone():
        return encode(NOTHING_LEFT)
    raise UnusableStore(f"ledger lacks the body of committed batch {key.hex()}")


class Catchup:
    """Answers peers' requests for headers and blocks, and tracks this node's own outstanding requests."""

    def __init__(
        self,
        charters: EpochConfigs,
        replica: Replica,
        router: Router,
        executor: Executor,
        ledger: LedgerStore,
        timers: Timers,
        transfers: Transfers,
        serving: ObserverFeed,
    ) -> None:
        self.syncer = Syncer()
        self.certificates = CertificateBackfill(charters, router, ledger, timers, lambda: self.syncer.is_active)
        self._descent = HeaderBackfill()
        self._header_turn = self._header_retry_ms = 0
        self._header_asked: Height | None = None
        self._charters = charters
        self._replica = replica
        self._router = router
        self._executor = executor
        self._ledger = ledger
        self._timers = timers
        self._transfers = transfers
        self._serving = serving
        self._headers: dict[BlockHash, Height] = {}
        self._next_ask_ms = 0

    # Serving peers' requests

    def known_header(self, height: Height, block_hash: BlockHash) -> Header | None:
        """Return the header of an uncommitted or committed block, or None if it is not known."""
        header = self._replica.window.headers.get(block_hash)
        if header is not None:
            return header
        if height == self._charters.founding.header.height:
            return self._charters.founding.header
        if block_hash == self._executor.last.hash:
            return self._executor.last
        record = self._ledger.block(height) if height <= self._ledger.tip() else None
        return record.header if record is not None and record.header.hash == block_hash else None

    def answer_header(self, node: NodeId, request: HeaderRequest) -> Iterator[EngineEffect]:
        """Send a peer the header that it requested, if we have it.

        Pass a request for state sync on to the state sync code.
        """
        if request.block_hash == STATE_WANTED:
            yield from self._transfers.hear(node, request)
            return
        header = self.known_header(request.height, request.block_hash)
        if header is not None:
            yield from transmit(self._router.send(node, HeaderReply(header)))

    def answer_range(self, node: NodeId, request: RangeRequest) -> Iterator[EngineEffect]:
        """Send the requested blocks. If there are none yet, an observer gets them when they are committed."""
        reply = self.range_from(request.start)
        if reply is None:
            self._serving.wait(node, request.start)
            return
        if _is_distant(reply):
            self.certificates.missed(request.start)
        yield from transmit(self._router.send(node, reply))

    def range_from(self, start: Height) -> RangeReply | None:
        """Build a block sync reply like `range_reply`, using the cache of height ranges that have no certificates."""
        return range_reply(self._ledger, start, self.certificates.bare)

    # Our own requests

    def aim(self, certificate: Certificate) -> Iterator[EngineEffect]:
        """Start or extend block sync towards a certified block that is far ahead."""
        if not self.syncer.is_active and self.syncer.follows:
            # An observer asks before the block exists, so the timeout for the reply starts only now.
            self.syncer.asked_at_ms = self._timers.monotonic_ms
            self._timers.after("sync", RETRY_MS)
        elif not self.syncer.is_active:
            yield Note("sync_started", (("height", certificate.height),))
        self.syncer.aim(certificate)

    def fetch_header(self, height: Height, block_hash: BlockHash) -> Iterator[EngineEffect]:
        """Ask all peers for an unknown header that a certificate names."""
        self._headers[block_hash] = height
        self._timers.after("fetch", FETCH_RETRY_MS)
        return transmit(self._router.broadcast(HeaderRequest(height, block_hash)))

    def fetch_headers_again(self, committed: Height) -> Iterator[EngineEffect]:
        """Request again the headers above the committed height that have not arrived."""
        self._headers = {key: height for key, height in self._headers.items() if height > committed}
        for block_hash, height in list(self._headers.items()):
            yield from self.fetch_header(height, block_hash)

    def learn(self, header: Header) -> bool:
        """Process a received header, and return whether the replica is waiting for it.

        The header may instead be one that block sync requested while following parent hashes back from a distant
        certificate.
        """
        self._descend(header)
        return self._headers.pop(header.hash, None) is not None

    def _descend(self, header: Header) -> None:
        if self._descent.take(header, self._executor.executed):
            self._header_retry_ms = 0
            if self._descent.wanted(self._executor.executed) is None:
                self._next_ask_ms = 0  # The blocks are proven now, so request them at once.

    def _ask_header(self) -> Iterator[EngineEffect]:
        """Request the next header on the walk back from a distant certificate, using one peer until it fails."""
        wanted = self._descent.wanted(self._executor.executed)
        links = sorted(self._router.links)
        now = self._timers.monotonic_ms
        if wanted is None or not links or now < self._header_retry_ms:
            return
        if self._header_asked == wanted[0]:
            self._header_turn += 1
        self._header_asked, self._header_retry_ms = wanted[0], now + FETCH_RETRY_MS
        self._timers.after("header", FETCH_RETRY_MS)
        yield from transmit(self._router.send(links[self._header_turn % len(links)], HeaderRequest(*wanted)))

    def ask_range(self) -> Iterator[EngineEffect]:
        """Request the next blocks, with one request at a time, rotating peers and keeping to their rate limit (P23).

        Also run state sync if more than f peers have pruned the blocks that we need.
        """
        yield from self._transfers.due(self._is_stuck())
        if self.syncer.is_active:
            yield from self._ask_header()
        if not self.syncer.wants_blocks:
            return
        if self.syncer.asked is None and self._timers.monotonic_ms < self._next_ask_ms:
            self._timers.at("sync", self._next_ask_ms)
            return
        links = sorted(self._router.links)
        node = self.syncer.next_peer(links, self._timers.monotonic_ms)
        if node is None and links and self.syncer.asked is None:
            self._timers.at("sync", self.syncer.resumes_ms(links))
        if node is not None:
            yield from transmit(self._router.send(node, RangeRequest(Height(self._executor.executed + 1))))
            self._next_ask_ms = self._timers.monotonic_ms + ASK_MS
            self._timers.after("sync", RETRY_MS)

    def _is_stuck(self) -> bool:
        """Tell whether the next blocks are pruned, according to more than f members or all of an observer's sources."""
        f, pruned_by = self._replica.validators.f, self.syncer.pruned_by
        return len(pruned_by) > f or (self.syncer.follows and bool(pruned_by) and pruned_by >= self._router.links)

    def check(self, node: NodeId, reply: RangeReply) -> Sequence[Synced] | Note:
        """Return the certified blocks in a reply that extend our tip, or a log note if the reply is unusable.

        A peer that sends an unusable reply is asked later than the others. Raise ForkError if it proves a fork.
        """
        tip = self._executor.last
        if not self.syncer.is_answered_by(node) or not self.syncer.wants_blocks:
            return ()
        if reply.blocks[0].header.height > tip.height + 1:
            return ()
        fresh = tuple(block for block in reply.blocks if block.header.height > tip.height)
        if not fresh:
            return ()
        continued = RangeReply(fresh, reply.tail, reply.certificate)
        try:
            check_range_for_fork(continued, tip, self._charters, self._ledger)
            blocks = check_range(continued, tip, self._charters, self._descent.hashes)
            parsed = [parse_bodies(block.bodies) for block in blocks]
        except Unproven as error:
            return self._go_down_from(error.certificate, node)
        except PrunedRange as error:  # Not the peer's fault: the members approved the pruning.
            self.syncer.pruned_by.add(node)
            self.syncer.refuse(node, self._timers.monotonic_ms, str(error))
            return Note("range_pruned", (("node", node.hex()), ("reason", str(error))))
        except InvalidInput as error:
            self.syncer.refuse(node, self._timers.monotonic_ms, str(error))
            return Note("sync_refused", (("node", node.hex()), ("reason", str(error))))
        last = reply.certificate.height
        self.syncer.shows(node, last)
        self.certificates.expect(reply.certificate)
        return [
            (CommittedRecord(block.header, reply.certificate if block.header.height == last else None), bodies, raw)
            for block, bodies, raw in zip(blocks, parsed, [block.bodies for block in blocks], strict=True)
        ]

    def _go_down_from(self, certificate: Certificate, node: NodeId) -> Note:
        """Walk back from a distant certificate. The peer simply has no nearer one, so we also ask others."""
        self.syncer.fault(node)
        self._descent.begin(certificate, self._executor.executed)
        self._next_ask_ms = self._timers.monotonic_ms + RETRY_MS
        return Note("range_unproven", (("node", node.hex()), ("certified", certificate.height)))


def _is_distant(reply: RangeReply) -> bool:
    """Tell whether the reply's certificate is for a block above all of its headers."""
    return reply.certificate.height > reply.blocks[-1].header.height + len(reply.tail)

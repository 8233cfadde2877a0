"""Block sync: verify ranges of committed blocks, and choose which peer to ask next (P21).

A peer is never trusted. Its blocks must link by hash to our own tip, the bodies must match their hashes, and the
epoch's validators must have certified the last block of the range or a descendant of it. `engine/catchup.py` sends the
requests.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from p2pledger.chain.batch import batch_id
from p2pledger.chain.block import Block, Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.pruned import decode_pruned
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.messages import RangeReply, SyncBlock
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Height, NodeId

RETRY_MS = 1_000
"""If a peer has not answered within this time, the next peer is asked."""
PAUSE_MS_MAX = 60_000
"""The longest backoff for a peer whose block sync replies keep being rejected."""
DESCENT_HEIGHTS_MAX = 100_000
"""The most headers fetched backwards from a distant certificate. Their hashes take 20 MB, and no real gap
is this long.
"""


class PrunedRange(InvalidInput):
    """The sender has pruned these blocks, so they cannot be executed."""


class Unproven(Exception):
    """A block sync reply has a valid certificate of a later block, but not the headers that lead up to that block.

    The sender has no nearer certificate.
    """

    def __init__(self, certificate: Certificate) -> None:
        super().__init__(f"the nearest certificate is that of block {certificate.height}")
        self.certificate = certificate


def check_range(
    reply: RangeReply,
    tip: Header,
    charters: EpochConfigs,
    proven: Mapping[Height, BlockHash] | None = None,
) -> list[Block]:
    """Verify a range that continues from `tip`, and return its blocks. Raise InvalidInput if it is invalid.

    If the range's certificate is far away, the blocks are checked against `proven`, the hashes of committed blocks that
    a `HeaderBackfill` has found. Raise Unproven if those do not reach the range.
    """
    parent = tip
    blocks = []
    for block in reply.blocks:
        header = block.header
        if header.height != parent.height + 1 or header.parent != parent.hash:
            raise InvalidInput(f"synced block {header.height} does not follow block {parent.height}")
        if tuple(batch_id(body) for body in block.bodies) != header.batches:
            raise _why_not(block)
        blocks.append(Block(header, block.bodies))
        parent = header
    for header in reply.tail:
        if header.height != parent.height + 1 or header.parent != parent.hash:
            raise InvalidInput(f"header {header.height} after a synced range does not follow header {parent.height}")
        parent = header
    epoch = reply.blocks[0].header.epoch
    if any(header.epoch != epoch for header in (*(block.header for block in reply.blocks), *reply.tail)):
        raise InvalidInput(f"a synced range goes beyond the end of epoch {epoch}")
    certificate = reply.certificate
    is_near = certificate.height <= parent.height
    if certificate.kind != "commit" or (
        is_near and (certificate.height, certificate.block_hash) != (parent.height, parent.hash)
    ):
        raise InvalidInput(f"the certificate of a synced range does not commit its last header {parent.height}")
    if certificate.epoch != parent.epoch:
        raise InvalidInput(f"certificate of epoch {certificate.epoch} for a block of epoch {parent.epoch}")
    check_certificate(certificate, charters.chain, charters.of(certificate.epoch).validators)
    return blocks if is_near else _up_to_proven(blocks, certificate, proven or {})


def _up_to_proven(blocks: list[Block], certificate: Certificate, proven: Mapping[Height, BlockHash]) -> list[Block]:
    """Return the blocks up to the last proven one. They are linked by hash, so it proves those before it."""
    for count in range(len(blocks), 0, -1):
        header = blocks[count - 1].header
        if proven.get(header.height) == header.hash:
            return blocks[:count]
    raise Unproven(certificate)


def _why_not(block: SyncBlock) -> InvalidInput:
    for body in block.bodies:
        try:
            decode_pruned(body)
        except InvalidInput:
            continue
        return PrunedRange(
            f"block {block.header.height} was pruned by its sender, so it cannot be executed: this node will "
            "download the state "
            "from members that support state sync, or you can install a snapshot ('p2pledger node snapshot install')"
        )
    return InvalidInput(f"bodies of synced block {block.header.height} do not hash to its batches")


@dataclass(slots=True)
class HeaderBackfill:
    """Proves blocks by fetching headers backwards from a distant certificate, when no peer has a nearer certificate."""

    hashes: dict[Height, BlockHash] = field(default_factory=dict)
    """The hashes of committed blocks, each proven by the header above it."""
    _top: int = 0
    _lowest: int = 0

    def begin(self, certificate: Certificate, tip: Height) -> None:
        """Start fetching headers backwards from a verified certificate.

        A backfill that is in progress is replaced only if the new one starts at a lower height.
        """
        is_used_up = self._top <= tip
        if not tip < certificate.height <= tip + DESCENT_HEIGHTS_MAX or not (
            is_used_up or certificate.height < self._lowest
        ):
            return
        self._top = self._lowest = certificate.height
        self.hashes = {certificate.height: certificate.block_hash}

    def wanted(self, tip: Height) -> tuple[Height, BlockHash] | None:
        """Return the height and hash of the next header to fetch, or None once the walk has reached our tip."""
        lowest = Height(self._lowest)
        return (lowest, self.hashes[lowest]) if lowest > tip + 1 else None

    def take(self, header: Header, tip: Height) -> bool:
        """Accept a header if it is the next one needed, which proves its parent's hash.

        Return whether it was accepted.
        """
        if self.wanted(tip) != (header.height, header.hash):
            return False
        self._lowest = header.height - 1
        self.hashes[Height(self._lowest)] = header.parent
        return True


@dataclass(slots=True)
class Syncer:
    """Chooses the peer to ask for blocks next, with one request at a time."""

    target: Certificate | None = None
    asked_at_ms: int = 0
    asked: NodeId | None = None
    refusal: str = ""
    """Why the last range of blocks from a peer was rejected. It is cleared when a valid range arrives."""
    follows: bool = False
    """True for an observer, which receives no votes and so asks for the next blocks before they exist."""
    shown: dict[NodeId, Height] = field(default_factory=dict)
    """The highest height that each peer has proven."""
    _turn: int = 0
    faults: dict[NodeId, int] = field(default_factory=dict)
    pruned_by: set[NodeId] = field(default_factory=set)
    """The peers that have pruned the blocks that we need next."""
    _pauses: dict[NodeId, tuple[int, int]] = field(default_factory=dict)
    """For each peer whose last range was rejected, the end and the length of its backoff."""
    _owed: Counter[NodeId] = field(default_factory=Counter)
    """The unanswered requests to each peer. On a slow link, a reply can arrive after the next request."""

    @property
    def is_active(self) -> bool:
        """Whether we are syncing towards a target."""
        return self.target is not None

    @property
    def wants_blocks(self) -> bool:
        """Whether we should be asking peers for blocks."""
        return self.is_active or self.follows

    def aim(self, certificate: Certificate) -> None:
        """Raise the sync target to a certified block."""
        if self.target is None or certificate.height > self.target.height:
            self.target = certificate

    def shows(self, node: NodeId, height: Height) -> None:
        """Record that a peer has proven this height."""
        self.shown[node] = max(height, self.shown.get(node, height))

    def reached(self, height: Height) -> None:
        """Record that we have committed this height, and stop syncing if it is at or above the target."""
        self.asked, self.refusal = None, ""
        self.pruned_by.clear()
        if self.target is not None and height >= self.target.height:
            self.target = None
            self._pauses.clear()

    def next_peer(self, links: Sequence[NodeId], now_ms: int) -> NodeId | None:
        """Choose the peer to ask now. Return None while a reply is pending or all peers are backing off."""
        if not self.wants_blocks or not links:
            return None
        if self.asked is not None:
            if self.asked in links and (self.target is None or now_ms - self.asked_at_ms < RETRY_MS):
                return None
            self.fault(self.asked)  # Otherwise one silent peer could hold us back for ever.
        links = [node for node in links if self._resumes_ms(node) <= now_ms]
        if not links:
            return None
        self._turn += 1
        fewest = min(self.faults.get(node, 0) for node in links)
        best = [node for node in sorted(links) if self.faults.get(node, 0) == fewest]
        self.asked = best[self._turn % len(best)]
        self.asked_at_ms = now_ms
        self._owed[self.asked] += 1
        return self.asked

    def is_answered_by(self, node: NodeId) -> bool:
        """Tell whether a peer's range of blocks answers an open request, and close that request.

        Unsolicited ranges are ignored.
        """
        if not self._owed[node]:
            return False
        self._owed[node] -= 1
        return True

    def resumes_ms(self, links: Sequence[NodeId]) -> int:
        """Return the earliest time at which one of these peers may be asked again."""
        return min(map(self._resumes_ms, links))

    def _resumes_ms(self, node: NodeId) -> int:
        return self._pauses.get(node, (0, 0))[0]

    def refuse(self, node: NodeId, now_ms: int, why: str = "") -> None:
        """Back off from a peer whose range is invalid or pruned, for twice as long each time."""
        pause_ms = min(max(RETRY_MS, 2 * self._pauses.get(node, (0, 0))[1]), PAUSE_MS_MAX)
        self._pauses[node] = (now_ms + pause_ms, pause_ms)
        self.refusal = why
        self.fault(node)

    def fault(self, node: NodeId) -> None:
        """Count an invalid or missing reply against a peer, so that others are asked first."""
        self.faults[node] = self.faults.get(node, 0) + 1
        self.asked = None


__getattr__ = names_of(__name__)

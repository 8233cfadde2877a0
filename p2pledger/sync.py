"""Catching up (P21): ranges of committed blocks from one peer after another, each checked against a certificate.

What a peer sends is believed only for what it proves: links by hash from our own tip, bodies by their hashes, and
a commit certificate of the epoch's validators on the last block of the range, or on a descendant of it.
`engine/catchup.py` sends the questions.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from p2pledger.chain.batch import batch_id
from p2pledger.chain.block import Block, Header
from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.pruned import decode_pruned
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.messages import Certificate
from p2pledger.messages import RangeReply, SyncBlock
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Height, NodeId

RETRY_MS = 1_000
"""A peer that has not answered by then is asked again later; the next one is asked now."""
PAUSE_MS_MAX = 60_000
"""A peer whose ranges are refused again and again is asked this often. Where all were pruned, only a person helps."""
DESCENT_HEIGHTS_MAX = 100_000
"""The longest way down from a certificate: 20 MB of hashes, and far more than any ledger lacks certificates for."""


class PrunedRange(InvalidInput):
    """Its sender has pruned these blocks: nobody can execute them."""


class Unproven(Exception):
    """A good certificate of a later block, without the headers between: who sent it has none that is nearer."""

    def __init__(self, certificate: Certificate) -> None:
        super().__init__(f"the nearest certificate is that of block {certificate.height}")
        self.certificate = certificate


def check_range(
    reply: RangeReply,
    tip: Header,
    charters: Charters,
    proven: Mapping[Height, BlockHash] | None = None,
) -> list[Block]:
    """The blocks of a range that continues at `tip`; raises InvalidInput naming what does not hold.

    `proven`: hashes of committed blocks, for ranges whose certificate is far away (`Descent`). Raises Unproven where
    they do not reach.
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
            raise InvalidInput(f"header {header.height} behind a synced range does not follow header {parent.height}")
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
    """A certified block commits all its ancestors, and these blocks are linked: the last proven one proves the rest."""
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
            f"block {block.header.height} was pruned by its sender, so nobody can execute it: the node takes the state "
            "from newer members, or from a file ('p2pledger node snapshot install')"
        )
    return InvalidInput(f"bodies of synced block {block.header.height} do not hash to its batches")


@dataclass(slots=True)
class Descent:
    """The way down from a distant certificate, where no ledger has one nearby: each header names its parent."""

    hashes: dict[Height, BlockHash] = field(default_factory=dict)
    """Of committed blocks, each proven by the one above it."""
    _top: int = 0
    _lowest: int = 0

    def begin(self, certificate: Certificate, tip: Height) -> None:
        """Go down from this certificate, whose signatures were checked; a lower one takes the place of a higher."""
        is_used_up = self._top <= tip
        if not tip < certificate.height <= tip + DESCENT_HEIGHTS_MAX or not (
            is_used_up or certificate.height < self._lowest
        ):
            return
        self._top = self._lowest = certificate.height
        self.hashes = {certificate.height: certificate.block_hash}

    def wanted(self, tip: Height) -> tuple[Height, BlockHash] | None:
        """The block whose header is needed next, or None once the way has come down to our tip."""
        lowest = Height(self._lowest)
        return (lowest, self.hashes[lowest]) if lowest > tip + 1 else None

    def take(self, header: Header, tip: Height) -> bool:
        """Whether this is the header that was wanted: then its parent is proven, too."""
        if self.wanted(tip) != (header.height, header.hash):
            return False
        self._lowest = header.height - 1
        self.hashes[Height(self._lowest)] = header.parent
        return True


@dataclass(slots=True)
class Syncer:
    """Whom to ask next, one request at a time."""

    target: Certificate | None = None
    asked_at_ms: int = 0
    asked: NodeId | None = None
    refusal: str = ""
    """What was wrong with the last refused range, while nothing better has come."""
    follows: bool = False
    """Of an observer, which hears no votes: it asks for the next blocks before they are there."""
    shown: dict[NodeId, Height] = field(default_factory=dict)
    """The greatest height that each peer has proven."""
    _turn: int = 0
    faults: dict[NodeId, int] = field(default_factory=dict)
    pruned_by: set[NodeId] = field(default_factory=set)
    """Who has only what is left of the blocks that are needed next."""
    _pauses: dict[NodeId, tuple[int, int]] = field(default_factory=dict)
    """Whose last range was refused: until when it is not asked, and how long that is."""
    _owed: Counter[NodeId] = field(default_factory=Counter)
    """Questions to each peer that it has not answered yet; on a slow line answers come after the next question."""

    @property
    def is_active(self) -> bool:
        return self.target is not None

    @property
    def wants_blocks(self) -> bool:
        """Whether somebody is to be asked."""
        return self.is_active or self.follows

    def aim(self, certificate: Certificate) -> None:
        """There is a committed block far ahead."""
        if self.target is None or certificate.height > self.target.height:
            self.target = certificate

    def shows(self, node: NodeId, height: Height) -> None:
        """It has proven this height."""
        self.shown[node] = max(height, self.shown.get(node, height))

    def reached(self, height: Height) -> None:
        """We are there, or beyond."""
        self.asked, self.refusal = None, ""
        self.pruned_by.clear()
        if self.target is not None and height >= self.target.height:
            self.target = None
            self._pauses.clear()

    def next_peer(self, links: Sequence[NodeId], now_ms: int) -> NodeId | None:
        """The peer to ask now, or None while an answer may still come or all of them pause (`resumes_ms`)."""
        if not self.wants_blocks or not links:
            return None
        if self.asked is not None:
            if self.asked in links and (self.target is None or now_ms - self.asked_at_ms < RETRY_MS):
                return None
            self.fault(self.asked)  # silence costs it its turn, or one silent peer could keep us back for ever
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
        """Whether a range from this peer answers a question; what nobody asked for must keep no other peer's turn."""
        if not self._owed[node]:
            return False
        self._owed[node] -= 1
        return True

    def resumes_ms(self, links: Sequence[NodeId]) -> int:
        """When one of these peers may be asked again."""
        return min(map(self._resumes_ms, links))

    def _resumes_ms(self, node: NodeId) -> int:
        return self._pauses.get(node, (0, 0))[0]

    def refuse(self, node: NodeId, now_ms: int, why: str = "") -> None:
        """Its range does not verify, or nobody can execute it: asked again later, each time twice as late."""
        pause_ms = min(max(RETRY_MS, 2 * self._pauses.get(node, (0, 0))[1]), PAUSE_MS_MAX)
        self._pauses[node] = (now_ms + pause_ms, pause_ms)
        self.refusal = why
        self.fault(node)

    def fault(self, node: NodeId) -> None:
        """It sent what does not verify, or nothing: the others first."""
        self.faults[node] = self.faults.get(node, 0) + 1
        self.asked = None

"""Check that a node still has what it stored of each block, apart from what its retention policy may drop (I17).

A block's batches and receipts may move into an archive once the block is old enough. Thinning may drop certificates,
as long as every block stays provable to a node that catches up, and every epoch change to a client.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from p2pledger.sim.checker.encoding import leaf
from p2pledger.sim.checker.ledgers import Chain, CheckedNode
from p2pledger.sim.checker.outcomes import Outcomes
from p2pledger.sim.checker.reader import Reader
from p2pledger.sim.checker.violations import InvariantBroken


class StoredBlock(NamedTuple):
    """What a node's stores, or one of its archives, have of a block."""

    header: bytes
    certificate: bytes | None
    has_batches: bool
    receipts: Sequence[bytes] | None
    """The receipts without their events, or None if the state store has not reached this height."""


class Policy(NamedTuple):
    """What a node may drop."""

    age_ms: int | None
    """The age, in block time, above which a block may be archived. None if the node keeps everything."""
    recent_blocks: int
    """The number of newest blocks that stay whole, however old they are."""
    span_blocks: int
    """The most blocks that thinning may leave from one certificate to the next."""


class RetentionChecker:
    """Compares a node's blocks with the chain, and with what the node has written."""

    def __init__(self, chain: Chain, outcomes: Outcomes, reader: Reader) -> None:
        self._chain, self._outcomes, self._reader = chain, outcomes, reader
        self._valid: set[tuple[int, bytes]] = set()

    def check(
        self, life: CheckedNode, stored: Sequence[StoredBlock], archived: Mapping[int, StoredBlock], policy: Policy
    ) -> None:
        """Check a node's blocks, from height 1 to its tip, and its archives. Raises InvariantBroken."""
        self._chain.check_kept(life, [block.header for block in stored])
        for height, block in enumerate(stored, 1):
            if block.certificate is not None and (height, block.certificate) not in self._valid:
                self._chain.check_certificate(
                    self._reader.read_certificate(block.certificate), self._chain.header(height)
                )
                self._valid.add((height, block.certificate))
            if height in life.whole and not self._is_whole(height, block):
                self._check_dropped(life, height, archived.get(height), policy)
        kept = [height for height, block in enumerate(stored, 1) if block.certificate is not None]
        self._check_thinned(life, kept, policy)

    def _is_whole(self, height: int, block: StoredBlock) -> bool:
        wanted = self._outcomes.receipts_of(height)
        if wanted is None or block.receipts is None:
            return block.has_batches
        return block.has_batches and [leaf(b"r" + data) for data in block.receipts] == [one.leaf for one in wanted]

    def _check_dropped(self, life: CheckedNode, height: int, archived: StoredBlock | None, policy: Policy) -> None:
        header, what = self._chain.header(height), f"node {life.index} lacks batches or receipts of block {height}"
        if policy.age_ms is None:
            raise InvariantBroken(f"I17: {what}, although it has no retention limit")
        if height > life.tip - policy.recent_blocks or header.time_ms >= life.time_ms - policy.age_ms:
            raise InvariantBroken(f"I17: {what}, which is too recent to be dropped at height {life.tip}")
        if archived is None or self._chain.read(archived.header) != header or not self._is_whole(height, archived):
            raise InvariantBroken(f"I17: {what}, and its archives do not have them")

    def _check_thinned(self, life: CheckedNode, kept: Sequence[int], policy: Policy) -> None:
        for before, after in pairwise([0, *kept, None]):
            assert before is not None
            lost = [height for height in range(before + 1, after or life.tip + 1) if height in life.certified]
            if not lost:
                continue
            what = f"node {life.index} has dropped the certificate of block"
            if policy.age_ms is None or after is None or lost[-1] > life.tip - policy.recent_blocks:
                raise InvariantBroken(f"I17: {what} {lost[-1]}, which it may not thin at height {life.tip}")
            if after - before > policy.span_blocks:
                raise InvariantBroken(f"I17: {what} {lost[0]}, and has none between blocks {before} and {after}")
            for height in lost:
                if self._chain.header(height).next_charter is not None:
                    raise InvariantBroken(f"I17: {what} {height}, which proves the end of an epoch")

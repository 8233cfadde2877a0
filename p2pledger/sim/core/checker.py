"""Check the core simulation's invariants, using only what replicas signed and what they stored.

This checker shares no decision logic with the replicas. It compares signed bytes, counts distinct signers itself, and
knows every block that was built. The invariant numbers are those of `p2pledger.sim.checker`.
"""

from collections import Counter

from p2pledger.chain.block import Header
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.messages import Commit, Message, Prepare, slot
from p2pledger.primitives import limits
from p2pledger.primitives.ids import BlockHash, Height, ValidatorId
from p2pledger.sim.checker import InvariantBroken

Place = tuple[int, int, BlockHash]
"""A block as votes identify it: (view, height, hash)."""


class CoreChecker:
    """The checker for one core run. Its methods raise InvariantBroken, starting with the invariant's number."""

    def __init__(self, validators: ValidatorSet, genesis: Header, liars: frozenset[ValidatorId], window: int) -> None:
        self._n = validators.n
        self._q = (self._n + (self._n - 1) // 3 + 2) // 2
        """⌈(n+f+1)/2⌉, computed here and not by the code under test."""
        self._window = window
        self._liars = liars
        self._said: dict[tuple[ValidatorId, tuple[int, int, int, int]], bytes] = {}
        self._votes: dict[tuple[type, int, int, BlockHash], set[ValidatorId]] = {}
        self._prepared: dict[int, Place] = {}
        """The highest block with a quorum of PREPAREs in each view."""
        self._decided: dict[int, Place] = {}
        """The highest block with a quorum of COMMITs in each view."""
        self._certified: set[BlockHash] = set()
        self.blocks: dict[BlockHash, Header] = {genesis.hash: genesis}
        """Every block that anybody ever built."""
        self.bad: set[BlockHash] = set()
        """The invalid blocks, which no honest validator may accept (P3)."""
        self.chain: dict[int, BlockHash] = {0: genesis.hash}
        """The first block that a correct validator committed at each height."""
        self.reached: Counter[str] = Counter()

    @property
    def height(self) -> int:
        """The highest height that a correct validator committed."""
        return len(self.chain) - 1

    # The wire

    def said(self, message: Message, signed_bytes: bytes) -> None:
        """Check a signed message for equivocation (invariant 3), and count it towards a quorum."""
        author = message.author
        place = (author, slot(message))
        if author not in self._liars and self._said.setdefault(place, signed_bytes) != signed_bytes:
            raise InvariantBroken(f"3: an honest validator signed two conflicting messages for step {place[1]}")
        if isinstance(message, Prepare | Commit):
            kind = type(message)
            voters = self._votes.setdefault((kind, message.view, message.height, message.block_hash), set())
            voters.add(author)
            if len(voters) == self._q:
                here = (message.view, message.height, message.block_hash)
                if kind is Prepare:
                    self._on_prepared(here)
                else:
                    self._on_decided(here)

    def _on_prepared(self, here: Place) -> None:
        """Check that a prepared block is on one chain with the others of its view, and with all decided up to that
        view.
        """
        for view, decided in self._decided.items():
            if view <= here[0]:
                self._lie_on_one_chain(decided, here)
        top = self._prepared.setdefault(here[0], here)
        self._lie_on_one_chain(top, here)
        self._prepared[here[0]] = max(top, here)

    def _on_decided(self, here: Place) -> None:
        """Check that no block prepared in this view or a later one conflicts with a decided block."""
        self._certified.add(here[2])
        for view, prepared in self._prepared.items():
            if view >= here[0]:
                self._lie_on_one_chain(here, prepared)
        self._decided[here[0]] = max(self._decided.get(here[0], here), here)

    def _lie_on_one_chain(self, first: Place, second: Place) -> None:
        """Check the lemma behind invariant 1, which fails long before two blocks are committed at one height."""
        low, high = (first, second) if first[1] <= second[1] else (second, first)
        if self._ancestor(high[2], low[1]) != low[2]:
            raise InvariantBroken(
                f"1: view {second[0]} prepared {second[2].hex()[:8]} at height {second[1]}, which conflicts "
                f"with {first[2].hex()[:8]} at height {first[1]} of view {first[0]}"
            )

    def _ancestor(self, block_hash: BlockHash, height: int) -> BlockHash | None:
        """Return the block's ancestor (or itself) at a height, or None if its chain leads to an unknown block."""
        if self.chain.get(height) is not None and self._is_on_chain(block_hash):
            return self.chain[height]
        header = self.blocks.get(block_hash)
        while header is not None and header.height > height:
            block_hash = header.parent
            header = self.blocks.get(block_hash)
        return block_hash if header is not None else None

    def _is_on_chain(self, block_hash: BlockHash) -> bool:
        header = self.blocks.get(block_hash)
        return header is not None and self.chain.get(header.height) == block_hash

    # The stores

    def committed(self, header: Header, is_certified: bool) -> None:
        """Check a block that an honest validator appended: it must be unique (1), linked (2), certified (I3), valid
        (P3).
        """
        block_hash = header.hash
        if self.chain.setdefault(header.height, block_hash) != block_hash:
            other = self.chain[header.height].hex()[:8]
            raise InvariantBroken(f"1: two blocks at height {header.height}: {other} and {block_hash.hex()[:8]}")
        if self.chain.get(header.height - 1) != header.parent:
            raise InvariantBroken(
                f"2: the parent of block {header.height} is not the committed block {header.height - 1}"
            )
        if is_certified and block_hash not in self._certified:
            raise InvariantBroken(f"I3: block {block_hash.hex()[:8]} was committed before a quorum had sent COMMITs")
        if block_hash in self.bad:
            raise InvariantBroken(f"P3: an invalid block was committed at height {header.height}")

    def store_is_sound(self, hashes: list[BlockHash]) -> None:
        """Check that a restarted validator's blocks, from height 1, are a prefix of the chain (invariant 9)."""
        for height, found in enumerate(hashes, start=1):
            if found != self.chain.get(height):
                raise InvariantBroken(f"9: the ledger of a restarted node does not hold block {height} of the chain")

    def is_bounded(self, kept: int) -> None:
        """Check that a replica holds no more messages from its peers than P23 allows (invariant 8)."""
        views = 2 * limits.VIEWS_AHEAD_MAX + 1
        bound = 4 * self._n * self._window * views + self._window * (limits.VIEWS_AHEAD_MAX + 1) + self._n
        if kept > bound:
            raise InvariantBroken(f"8: a replica holds {kept} messages in memory; the limit is {bound}")

    def header_at(self, height: int) -> Header:
        """Return the header committed at a height."""
        return self.blocks[self.chain[Height(height)]]

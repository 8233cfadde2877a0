"""The blocks above the committed height: which headers we know, whose bodies we hold, and how they are linked."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from p2pledger.chain.block import Header
from p2pledger.consensus import effects as do
from p2pledger.consensus.effects import Effect
from p2pledger.primitives.ids import BlockHash, Height


@dataclass(frozen=True, slots=True)
class Missing:
    """The next thing to fetch to complete a chain of blocks: a header, or the batch bodies of a known header."""

    height: Height
    block_hash: BlockHash
    header: Header | None
    """The header whose bodies are missing, or None if the header itself is missing."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """A chain that does not extend the committed block. The caller decides whether that proves a fork."""

    committed: Header
    found: BlockHash
    """The hash that the other chain has at the committed height."""
    chain: tuple[Header, ...]
    """The other chain's headers, from above the committed height up to the certified block."""

    def __str__(self) -> str:
        return (
            f"a certified chain has {self.found.hex()} at the committed height {self.committed.height}, "
            f"we {self.committed.hash.hex()}"
        )


@dataclass(slots=True)
class Window:
    """The committed header, and the known headers above it by hash."""

    committed: Header
    headers: dict[BlockHash, Header] = field(default_factory=dict)
    held: set[BlockHash] = field(default_factory=set)
    """The blocks whose batch bodies we hold, and that this node has validated or a quorum has certified."""
    _asked: set[tuple[bool, BlockHash]] = field(default_factory=set)

    def add(self, header: Header) -> None:
        """Remember a header above the committed height."""
        if header.height > self.committed.height:
            self.headers[header.hash] = header

    def hold(self, header: Header) -> None:
        """Remember that we hold a block's batch bodies, and that the block has been validated or certified."""
        if header.height > self.committed.height:
            self.headers[header.hash] = header
            self.held.add(header.hash)

    def is_valid_parent(self, header: Header) -> bool:
        """Tell whether a block is committed, or is valid and complete, so that its children may be validated (P3)."""
        return header.hash == self.committed.hash or header.hash in self.held

    def chain_to(self, block_hash: BlockHash, height: Height) -> list[Header] | Missing | Conflict:
        """Return the uncommitted headers up to a block, oldest first.

        Return `Missing` if something must be fetched first, or `Conflict` if the block does not extend the committed
        chain.
        """
        chain: list[Header] = []
        while height > self.committed.height:
            header = self.headers.get(block_hash)
            if header is None:
                return Missing(height, block_hash, None)
            chain.append(header)
            block_hash, height = header.parent, Height(height - 1)
        if block_hash != self.committed.hash:
            return Conflict(self.committed, block_hash, tuple(reversed(chain)))
        chain.reverse()
        for header in chain:
            if header.hash not in self.held:
                return Missing(header.height, header.hash, header)
        return chain

    def ask(self, missing: Missing) -> Iterator[Effect]:
        """Request a missing header or missing batch bodies, unless they have been requested already."""
        key = (missing.header is None, missing.block_hash)
        if key in self._asked:
            return
        self._asked.add(key)
        if missing.header is None:
            yield do.FetchHeader(missing.height, missing.block_hash)
        else:
            yield do.FetchBodies(missing.header)

    def ask_again(self) -> None:
        """Allow the requests for headers and batch bodies to be repeated, because their replies may have been lost."""
        self._asked.clear()

    def advance(self, committed: Header) -> None:
        """Move up to a new committed block, and drop everything at or below its height."""
        self.committed = committed
        self.headers = {key: header for key, header in self.headers.items() if header.height > committed.height}
        self.held &= self.headers.keys()
        self._asked.clear()

"""Blocks: a header that commits to the whole block, and the bodies of its batches.

The header contains neither the view nor the proposer, so the same block can be prepared again in a later view.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Annotated

from msgspec import Meta

from p2pledger.primitives import limits, merkle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.ids import (
    U64,
    BatchId,
    BlockHash,
    Bytes32,
    ChainId,
    Epoch,
    Height,
    Millis,
    TransactionId,
)

PROTOCOL_VERSION = 4
"""The newest protocol version that this release supports. The demo and the simulator use it."""
FINAL_VERSION = 4
"""The newest protocol version that will never change. A new chain starts with it unless its founders choose another."""


class StateRoot(Record, frozen=True):
    """The root of the authenticated state tree after a checkpoint height was executed."""

    height: Height
    root: Bytes32


class Header(Record, frozen=True, dict=True, gc=True):
    """Everything in a block except its batch bodies. The header's hash commits to the whole block.

    `dict=True` lets the immutable header cache its hash, which is not part of its value.
    """

    version: int
    chain: ChainId
    epoch: Epoch
    height: Height
    parent: BlockHash
    time_ms: Millis
    validators_hash: Bytes32
    next_validators_hash: Bytes32 | None
    """The hash of the next epoch's configuration. Only an epoch's last block has it."""
    parameters_hash: Bytes32
    batches: Annotated[tuple[BatchId, ...], Meta(max_length=limits.BLOCK_BATCHES_MAX)]
    transaction_root: Bytes32
    """RFC 9162 root over the transaction ids of all batches in order."""
    unsettled: U64
    """The number of transactions since the last checkpoint, including this block's. With it, the headers alone show
    which blocks are checkpoints.
    """
    executed_height: Height
    effects_roots: Annotated[tuple[Bytes32, ...], Meta(max_length=limits.WINDOW_MAX)]
    """The effects root of each height above the parent's executed height, up to `executed_height`."""
    state_roots: Annotated[tuple[StateRoot, ...], Meta(max_length=limits.WINDOW_MAX)]
    """The state roots of the checkpoints among the heights that `effects_roots` covers."""

    @cached_property
    def hash(self) -> BlockHash:
        """The SHA-256 of the purpose tag and the canonical header."""
        return BlockHash(tagged_hash(Domain.BLOCK, encode(self)))

    @property
    def is_empty(self) -> bool:
        return not self.batches


def transaction_root(ids: Sequence[TransactionId]) -> bytes:
    """Return the RFC 9162 Merkle root of the transaction ids, in block order."""
    return merkle.root(ids)


def is_checkpoint(header: Header, parent_is_empty: bool, interval: int) -> bool:
    """Tell whether a block is a checkpoint, whose state root must appear in a later header.

    There is a checkpoint every `interval` heights, whenever enough transactions have built up that a larger flush would
    need too much memory, and at the first empty block after a block with transactions, when the chain goes idle.
    """
    return _is_full(header, interval) or (header.is_empty and not parent_is_empty)


def unsettled_after(parent: Header, interval: int) -> int:
    """Return the count of transactions since the last checkpoint from which the child of `parent` starts.

    After an empty block the count is 0, because that block is a checkpoint or only empty blocks separate it from one.
    """
    return 0 if parent.is_empty or _is_full(parent, interval) else parent.unsettled


def _is_full(header: Header, interval: int) -> bool:
    return header.height % interval == 0 or header.unsettled >= limits.CHECKPOINT_TRANSACTIONS


@dataclass(frozen=True, slots=True)
class Block:
    """A block: its header, and the bytes of its transaction batches in the order in which the header lists them."""

    header: Header
    bodies: tuple[bytes, ...]

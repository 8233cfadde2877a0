"""Receipts: the outcome of each transaction, and the proof with which a light client checks it against a header.

A receipt contains only the hash of its events. The events are stored beside it, so that they can be pruned later.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import count, repeat
from operator import attrgetter, itemgetter
from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, sha256, tagged_hash
from p2pledger.primitives.errors import Code, ProofError
from p2pledger.primitives.ids import U64, Bytes32, Height, TransactionId
from p2pledger.primitives.native import native_or


class ChainReceipt(Record, frozen=True):
    """The outcome of one transaction at its position in the chain."""

    height: Height
    index: U64
    """The receipt's position in its block."""
    transaction: TransactionId
    code: int
    """A `Code`: OK, or why the transaction failed. A denied access is OK, with the denial in the events."""
    events_hash: Bytes32


class Executed(Record, frozen=True):
    """A receipt with its events, as it is stored and returned to clients."""

    receipt: ChainReceipt
    events: tuple[bytes, ...] | None
    """The canonical bytes of the contracts' events, in order, or None if they were pruned or withheld."""

    @property
    def is_whole(self) -> bool:
        """Whether the events, if present, match the hash in the receipt."""
        return self.events is None or sha256(encode(self.events)) == self.receipt.events_hash

    @property
    def known(self) -> tuple[bytes, ...]:
        """The receipt's events, or an empty tuple if they were pruned."""
        return self.events or ()

    def pruned(self) -> "Executed":
        """Return the receipt without its events."""
        return Executed(self.receipt, None)


position_of: Callable[[Executed], tuple[Height, int]] = attrgetter("receipt.height", "receipt.index")
"""Return a receipt's height and its index in the block."""
_RECEIPT = merkle.LEAF + b"r"
Outcomes: TypeAlias = Sequence[tuple[TransactionId, int, tuple[bytes, ...]]]
"""The id, code and events of each transaction that gets a receipt."""
_Results: TypeAlias = tuple[list[Executed], list[bytes]]


def executed(height: Height, index: int, transaction: TransactionId, code: Code, events: Sequence[bytes]) -> Executed:
    """Build the receipt of one transaction, computing the hash of its events."""
    return all_executed(height, [(transaction, int(code), tuple(events))], index)[0]


def all_executed(height: Height, outcomes: Outcomes, first: int = 0) -> list[Executed]:
    """Build a block's receipts from each (transaction, code, events), numbering them from `first`."""
    if not outcomes:
        return []
    transactions, codes, events = zip(*outcomes, strict=True)
    hashes = merkle.hash_each(b"", [*map(encode, events)])
    receipts = map(ChainReceipt, repeat(height), count(first), transactions, codes, hashes)
    return [*map(Executed, receipts, events, strict=True)]


def effects_leaves(receipts: Sequence[ChainReceipt], writes: Mapping[bytes, bytes | None]) -> list[bytes]:
    """Return the leaf hashes of a height's effects tree: one per receipt, then one for all writes, sorted by key.

    The writes share one leaf because nobody needs to prove a single write; the state tree proves values.
    """
    leaves = merkle.hash_each(_RECEIPT, [*map(encode, receipts)])
    if writes:
        leaves.append(merkle.leaf_hash(b"w" + encode(sorted(writes.items(), key=itemgetter(0)))))
    return leaves


def block_results(height: Height, outcomes: Outcomes, writes: dict[bytes, bytes | None]) -> _Results:
    """Return a block's receipts and the leaf hashes of its effects tree.

    The extension returns None if a contract has produced anything but plain bytes.
    """
    return _fastest_results(height, outcomes, writes, _CLASSES) or _block_results(height, outcomes, writes)


def _block_results(height: Height, outcomes: Outcomes, writes: Mapping[bytes, bytes | None], *_: object) -> _Results:
    receipts = all_executed(height, outcomes)
    return receipts, effects_leaves([done.receipt for done in receipts], writes)


_CLASSES = (Executed, ChainReceipt)
_SAMPLE = 300, [(bytes(32), 7, (b"event",))], {b"b": None, b"a": b"value"}
_fastest_results: Callable[..., _Results | None] = native_or(_block_results, "block_results", *_SAMPLE, _CLASSES)


def effects_root(header: Header, leaves: Sequence[bytes]) -> bytes:
    """Return the effects root that later headers list for a block with these leaves.

    Release 0.1.0 ignores `next_validators_hash`. So for the last block of protocol version 1, the root also covers that
    hash. A 0.1.0 node then computes a different root, and halts before it executes a block of the next epoch (A3).
    """
    root = merkle.root_of_hashes(leaves)
    if header.version > 1 or header.next_validators_hash is None:
        return root
    return tagged_hash(Domain.LAST_BLOCK, root + header.next_validators_hash)


class ReceiptProof(Record, frozen=True):
    """A Merkle proof that a receipt is in the effects tree of its height."""

    size: U64
    """The number of leaves in that effects tree."""
    path: tuple[Bytes32, ...]


def effects_root_of(receipt: ChainReceipt, proof: ReceiptProof) -> bytes:
    """Compute the effects root from a receipt and its proof. Raise ProofError if the proof has the wrong shape."""
    if receipt.index >= proof.size:
        raise ProofError(
            f"the proof places receipt {receipt.index} beyond the end of an effects tree with {proof.size} leaves"
        )
    leaf = merkle.leaf_hash(b"r" + encode(receipt))
    return merkle.root_from_path(leaf, receipt.index, proof.size, proof.path)

"""Pruned batches: what remains when operations are removed, namely signed bodies, signatures and hashes.

A pruned batch no longer hashes to the id in its block. Its transactions tie it to the block instead: their ids hash to
the header's transaction root, each body contains the hash of its operations, and every signature covers a body. A chain
with pruned blocks can therefore be verified from the genesis, although it cannot be executed again.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from typing import TypeAlias

from p2pledger.chain.batch import is_by_origin, parse_batch, transactions_hash
from p2pledger.chain.block import Header, transaction_root
from p2pledger.chain.transaction import Body, parse
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import U64, Bytes32, ChainId, NodeId, Signature, TransactionId
from p2pledger.primitives.signatures import SignatureRule, signature_rule_of


class PrunedTransaction(Record, frozen=True):
    """A transaction whose operations may have been removed."""

    signatures: tuple[Signature, ...]
    body: bytes
    operations: bytes | None
    """None if the operations were pruned. The body still contains their hash."""

    @property
    def id(self) -> TransactionId:
        """The transaction id: the hash of the signed body, which pruning does not change."""
        return TransactionId(sha256(self.body))


class PrunedBatch(Record, frozen=True):
    """A batch in which some transactions have had their operations removed."""

    origin: NodeId
    sequence: U64
    transactions_hash: Bytes32
    """The hash of the original transactions, which the origin signed."""
    signature: Signature
    transactions: tuple[PrunedTransaction, ...]

    def without(self, gone: AbstractSet[int]) -> "PrunedBatch":
        """Return a copy of the batch with the operations also removed from the transactions at these indexes."""
        kept = tuple(
            PrunedTransaction(one.signatures, one.body, None) if index in gone else one
            for index, one in enumerate(self.transactions)
        )
        return PrunedBatch(self.origin, self.sequence, self.transactions_hash, self.signature, kept)


NOTHING_LEFT = PrunedBatch(NodeId(bytes(32)), 0, bytes(32), Signature(bytes(64)), ())
"""The placeholder for a batch dropped by the retention policy. 0.1.0 nodes treat it as pruned and ask elsewhere."""

AnyBatch: TypeAlias = bytes | PrunedBatch
"""A batch as the ledger stores it: either its wire bytes or its pruned form."""


def prunable(data: bytes) -> PrunedBatch:
    """Convert a batch's wire bytes to a PrunedBatch with nothing removed yet. Raise InvalidInput if it is malformed."""
    batch = parse_batch(data)
    envelopes = [parse(item).envelope for item in batch.transactions]
    left = tuple(PrunedTransaction(one.signatures, one.body, one.operations) for one in envelopes)
    return PrunedBatch(batch.origin, batch.sequence, transactions_hash(batch.transactions), batch.signature, left)


def decode_pruned(data: bytes) -> PrunedBatch:
    """Decode a pruned batch. Raise InvalidInput if it is malformed."""
    return decode(PrunedBatch, data, 2 * limits.BATCH_BYTES_MAX)


def check_batches(chain: ChainId, header: Header, batches: Sequence[AnyBatch]) -> list[PrunedTransaction]:
    """Verify a block's batches against its header and return their transactions, or raise InvalidInput.

    Unpruned batches must have the ids in the header, all signatures must verify, and the transaction ids must hash to
    the header's transaction root.
    """
    if len(batches) != len(header.batches):
        raise InvalidInput(
            f"received {len(batches)} batches for block {header.height}, which names {len(header.batches)} in its "
            "header"
        )
    found: list[PrunedTransaction] = []
    for named, batch in zip(header.batches, batches, strict=True):
        if isinstance(batch, bytes) and sha256(batch) != named:
            raise InvalidInput(f"a body of block {header.height} does not hash to its batch {named.hex()}")
        left = prunable(batch) if isinstance(batch, bytes) else batch
        if not is_by_origin(chain, left.origin, left.sequence, left.transactions_hash, left.signature):
            raise InvalidInput(f"batch {left.sequence} is not signed by its origin {left.origin.hex()}")
        for transaction in left.transactions:
            _check(transaction, signature_rule_of(header.version))
        found += left.transactions
    root = transaction_root([transaction.id for transaction in found])
    if root != header.transaction_root:
        raise InvalidInput(
            f"the transactions of block {header.height} have root {root.hex()}, not {header.transaction_root.hex()}"
        )
    for pruned in (batch for batch in batches if isinstance(batch, PrunedBatch)):
        if all(one.operations is not None for one in pruned.transactions):  # The ledger would refuse to store it.
            raise InvalidInput(f"a batch of block {header.height} comes in pruned form, but nothing of it was pruned")
    return found


def _check(transaction: PrunedTransaction, judge: SignatureRule) -> None:
    body = decode(Body, transaction.body, limits.TRANSACTION_BYTES_MAX)
    if transaction.operations is not None and sha256(transaction.operations) != body.operations_hash:
        raise Rejected(
            Code.E_FORMAT, f"operations of {transaction.id.hex()} do not hash to {body.operations_hash.hex()}"
        )
    signers = (body.sender, *body.cosigners)
    if len(signers) != len(transaction.signatures):
        raise Rejected(
            Code.E_COSIGNERS,
            f"the transaction has {len(transaction.signatures)} signatures for {len(signers)} signers, but needs "
            "exactly one from each",
        )
    checks = [
        (signer, transaction.body, signature) for signer, signature in zip(signers, transaction.signatures, strict=True)
    ]
    for signer, holds in zip(signers, judge(checks), strict=True):
        if not holds:
            raise Rejected(Code.E_SIG, f"signature of key {signer.hex()} does not verify")

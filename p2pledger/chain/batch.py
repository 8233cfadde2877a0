"""Transaction batches, the unit in which transactions are sent, stored, verified and ordered.

A batch is signed by its origin, the node that accepted its transactions from clients, and carries that node's sequence
number. The chain contains each (origin, sequence) at most once.
"""

from collections.abc import Callable, Iterable, Sequence

from p2pledger.chain.transaction import Transaction, parse_all, refusals
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, sha256, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.primitives.ids import U64, BatchId, ChainId, NodeId, Signature


class InvalidBatch(InvalidInput):
    """A signed batch contains malformed or badly signed transactions. Its origin is at fault, whoever delivered it."""

    def __init__(self, origin: NodeId, reason: str) -> None:
        super().__init__(f"batch of {origin.hex()}: {reason}")
        self.origin = origin


class Batch(Record, frozen=True):
    """A transaction batch: between 1 and 500 transactions, grouped and signed by one node, the batch's origin."""

    origin: NodeId
    sequence: U64
    transactions: tuple[bytes, ...]
    signature: Signature
    """The origin's node key signature over (origin, sequence, hash of the transactions)."""


def batch_id(data: bytes) -> BatchId:
    """Return a batch's id: the SHA-256 of its wire bytes."""
    return BatchId(sha256(data))


def transactions_hash(transactions: Sequence[bytes]) -> bytes:
    """Return the hash of a batch's transactions, which the origin's signature covers."""
    return sha256(encode(tuple(transactions)))


def _statement(chain: ChainId, origin: NodeId, sequence: int, hashed: bytes) -> bytes:
    return signed_bytes(Domain.BATCH, chain, encode((origin, sequence, hashed)))


def is_by_origin(chain: ChainId, origin: NodeId, sequence: int, hashed: bytes, signature: Signature) -> bool:
    """Tell whether the origin node signed a transaction batch with this sequence number and transactions hash."""
    return verify(origin, _statement(chain, origin, sequence, hashed), signature)


def seal(chain: ChainId, origin: SigningKey, sequence: int, transactions: Sequence[bytes]) -> bytes:
    """Build and sign a new transaction batch, and return its wire bytes."""
    assert 0 < len(transactions) <= limits.BATCH_TRANSACTIONS_MAX
    node = NodeId(origin.public)
    signature = origin.sign(_statement(chain, node, sequence, transactions_hash(transactions)))
    return encode(Batch(node, sequence, tuple(transactions), signature))


def parse_batch(data: bytes) -> Batch:
    """Decode a batch without verifying its signatures. Raise InvalidInput if it is malformed or exceeds a limit."""
    batch = decode(Batch, data, limits.BATCH_BYTES_MAX)
    if not 0 < len(batch.transactions) <= limits.BATCH_TRANSACTIONS_MAX:
        raise InvalidInput(
            f"batch of {len(batch.transactions)} transactions; the allowed range is 1 to "
            f"{limits.BATCH_TRANSACTIONS_MAX}"
        )
    return batch


def check_batch(
    chain: ChainId,
    batch: Batch,
    refused: Callable[[Sequence[Transaction]], Iterable[Rejected | None]] = refusals,
) -> list[Transaction]:
    """Verify every signature in a batch and return its transactions. Each node takes this costly step once per batch.

    Raise InvalidInput if the origin did not sign the batch, and InvalidBatch at the first invalid transaction.
    """
    statement = _statement(chain, batch.origin, batch.sequence, transactions_hash(batch.transactions))
    if not verify(batch.origin, statement, batch.signature):
        raise InvalidInput(f"batch {batch.sequence} is not signed by its origin {batch.origin.hex()}")
    try:
        transactions = parse_all(batch.transactions)
        for transaction in transactions:
            if transaction.body.chain != chain:
                raise InvalidInput(
                    f"transaction {transaction.id.hex()} is for chain {transaction.body.chain.hex()}, not {chain.hex()}"
                )
        for refusal in refused(transactions):
            if refusal is not None:
                raise refusal
    except InvalidInput as error:
        raise InvalidBatch(batch.origin, str(error)) from error
    return transactions


__getattr__ = names_of(__name__)

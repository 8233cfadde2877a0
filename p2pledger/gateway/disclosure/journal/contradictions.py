"""Keep the accesses that showed what the chain then did not allow, until the privacy officer has reviewed them."""

from collections.abc import Iterable

from p2pledger.chain.transaction import Transaction
from p2pledger.gateway.disclosure.journal.signed_access import operation_of, signed_ms
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

_TABLE = "contradicted accesses"


class Contradiction(Record, frozen=True):
    """A journalled access that the chain denied or never decided, or a lease that was used after a revocation."""

    access_id: bytes
    pid: bytes | None
    """None for a lease of release 0.3.0, which did not record its patient."""
    shown_ms: int
    """When the access was signed, or when the lease was last used."""
    revoked_ms: int | None = None
    """When the lease's consent was revoked."""
    transaction: bytes | None = None
    """The journalled access."""

    @staticmethod
    def of(transaction: Transaction) -> "Contradiction":
        """Describe a journalled access whose records were shown."""
        operation = operation_of(transaction)
        return Contradiction(operation.access_id, operation.pid, signed_ms(transaction), transaction=transaction.data)


def add(rows: Rows, contradictions: Iterable[Contradiction]) -> None:
    """Store contradictions. Each access counts once."""
    rows.put(_TABLE, {one.access_id: encode(one) for one in contradictions})


def load_all(store: Store) -> list[Contradiction]:
    """Return those that wait for a review, oldest first."""
    found = [decode(Contradiction, data, len(data)) for _, data in store.all(_TABLE)]
    return sorted(found, key=lambda one: (one.shown_ms, one.access_id))


def remove(rows: Rows, access_ids: Iterable[bytes]) -> None:
    """Forget the contradictions of these accesses."""
    rows.delete(_TABLE, access_ids)


def count(store: Store) -> int:
    """Return how many wait for a review."""
    return store.count(_TABLE)

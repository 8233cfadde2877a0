"""Read what a gateway's signed access says."""

from p2pledger.chain.transaction import Transaction
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.registry import decode_operations
from p2pledger.primitives.ids import Nonce

SIGNED_FOR_S = 23 * 3600.0
"""How long a signed access stays valid. The chain allows a day, but clocks differ."""
NO_NONCE = Nonce(0)
"""The nonce of an access that was journalled while no node answered. No node accepts it, so it is signed again."""


def signed_ms(transaction: Transaction) -> int:
    """Return when the gateway signed a journalled transaction."""
    return transaction.body.expires_ms - int(SIGNED_FOR_S * 1000)


def operation_of(transaction: Transaction) -> AccessRequest:
    """Return the request in a journalled transaction."""
    (operation,) = decode_operations(transaction.envelope.operations)
    assert isinstance(operation, AccessRequest), "the journal holds accesses only"
    return operation

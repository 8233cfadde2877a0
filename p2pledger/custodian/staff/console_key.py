"""The key by which vault services know an organisation's staff consoles."""

from hashlib import blake2b

from p2pledger.primitives.crypto import SigningKey
from p2pledger.wallet.keyring import Custodian


def console_key(custodian: Custodian) -> SigningKey:
    """Derive the consoles' key. Rotating the account key keeps it."""
    return SigningKey(blake2b(b"consoles", key=custodian.handle_key, digest_size=32, person=b"p2pl/console/1").digest())

"""Hide a store's contents from its database: names become keyed hashes, and values are encrypted.

The database still sees the names of tables and queues, the number and size of their rows, and when a row expires.
"""

import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import blake2b

from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt, crypto_aead_xchacha20poly1305_ietf_encrypt
from nacl.exceptions import CryptoError

from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import StoreError

ROW_BYTES_MAX = 128 * 1024 * 1024
"""The largest row or queue item, with its name."""
_NONCE_BYTES = 24


@dataclass(frozen=True, slots=True)
class StoreKeys:
    """The keys of a store's owner."""

    hashed: Callable[[str, bytes], bytes] = field(repr=False)
    """Returns the keyed hash of a name in a table."""
    cipher_key: bytes = field(repr=False)

    @staticmethod
    def derive(secret: bytes, owner: str) -> "StoreKeys":
        """Derive the keys of `owner`, such as "notices", from a secret of 32 bytes."""
        naming, cipher = (_mac(secret, encode((owner, use)), 32) for use in ("names", "values"))
        return StoreKeys(lambda table, name: _mac(naming, encode((table, name)), 16), cipher)

    @property
    def fingerprint(self) -> bytes:
        """A value that tells these keys from others, and reveals nothing about them."""
        return _mac(self.cipher_key, b"fingerprint", 16)

    def seal(self, name: bytes, value: bytes, place: bytes) -> bytes:
        """Encrypt a name and its value, so that they can only be opened at `place`. Raises StoreError."""
        data, nonce = encode((name, value)), secrets.token_bytes(_NONCE_BYTES)
        if len(data) > ROW_BYTES_MAX:
            raise StoreError(f"a value of {len(value)} bytes cannot be stored; the limit is {ROW_BYTES_MAX}")
        sealed: bytes = crypto_aead_xchacha20poly1305_ietf_encrypt(data, place, nonce, self.cipher_key)
        return nonce + sealed

    def open(self, sealed: bytes, place: bytes, store: object) -> tuple[bytes, bytes]:
        """Decrypt a name and its value. Raises a StoreError that names `store`."""
        nonce, ciphertext = sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:]
        try:
            data = crypto_aead_xchacha20poly1305_ietf_decrypt(ciphertext, place, nonce, self.cipher_key)
        except (CryptoError, ValueError, TypeError) as error:
            raise StoreError(f"{store} was changed, or was encrypted with another organisation's key") from error
        return decode(tuple[bytes, bytes], data, ROW_BYTES_MAX)


def _mac(key: bytes, data: bytes, size: int) -> bytes:
    return blake2b(data, key=key, digest_size=size, person=b"p2pl/store/1").digest()

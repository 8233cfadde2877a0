"""Encrypt ("seal") data to an X25519 key, bound to a context so that it cannot be decrypted in any other context.

This is for shares and keys; `client/encryption.py` encrypts the content of records.

1. Generate an ephemeral key pair (e, E), and compute S = X25519(e, reader).
2. key = BLAKE2b(E ‖ reader ‖ context, keyed by S), 32 bytes.
3. sealed = E ‖ XChaCha20-Poly1305(key, nonce 0, data). Each key is used once. The result is 48 bytes longer than the
   data.

To encrypt many items to one reader, a `Sealer` does step 1 only once. The contexts differ, so the keys do too.

libsodium's sealed box is the same construction without the context, and takes its randomness from the system. Here the
caller supplies the randomness.
"""

from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
    crypto_scalarmult,
    crypto_scalarmult_base,
)
from nacl.exceptions import CryptoError
from nacl.exceptions import RuntimeError as SodiumError

from p2pledger.health.threshold.group import Random
from p2pledger.primitives.crypto import Domain, wide_hash
from p2pledger.primitives.errors import InvalidInput

SEALING_BYTES = 48
_NONCE = bytes(24)
_FIELD = 2**255 - 19
_SENDERS_MAX = 64
"""How many shared secrets a key caches. This is more than the maximum number of validators."""
_ANY_SECRET = b"\x01" * 32


class BoxSecret:
    """An X25519 key pair. Its `repr` never shows the secret."""

    __slots__ = ("_secret", "_shared", "public")

    def __init__(self, secret: bytes) -> None:
        assert len(secret) == 32, "an X25519 secret has 32 bytes"
        self._secret = secret
        self._shared: dict[bytes, bytes] = {}
        self.public: bytes = crypto_scalarmult_base(secret)

    def __repr__(self) -> str:
        return f"BoxSecret(public={self.public.hex()})"

    def open(self, sealed: bytes, context: bytes) -> bytes:
        """Decrypt data that was encrypted to this key in this context. Raises InvalidInput for anything else."""
        if len(sealed) < SEALING_BYTES:
            raise InvalidInput(f"the ciphertext is too short: {len(sealed)} bytes, the minimum is {SEALING_BYTES}")
        ephemeral = sealed[:32]
        return decrypt_once(_key(self._shared_with(ephemeral), ephemeral, self.public, context), sealed[32:], b"")

    def _shared_with(self, ephemeral: bytes) -> bytes:
        """Return the shared secret S. It is cached, because a sender uses one E for many items."""
        if ephemeral not in self._shared:
            if len(self._shared) == _SENDERS_MAX:
                self._shared.clear()
            self._shared[ephemeral] = _product(self._secret, ephemeral)
        return self._shared[ephemeral]


class Sealer:
    """Encrypts several items to one X25519 key, each in a different context. Its `repr` never shows the secret."""

    __slots__ = ("_ephemeral", "_shared", "_used", "reader")

    def __init__(self, reader: bytes, random: Random) -> None:
        """Derive the shared secret. Raises InvalidInput if `reader` is not a usable X25519 key."""
        secret = random(32)
        self.reader = reader
        self._ephemeral: bytes = crypto_scalarmult_base(secret)
        self._shared = _product(secret, reader)
        self._used: set[bytes] = set()

    def __repr__(self) -> str:
        return f"Sealer(reader={self.reader.hex()})"

    def seal(self, data: bytes, context: bytes) -> bytes:
        """Encrypt `data` to the reader in this context, which must not have been used before."""
        key = _key(self._shared, self._ephemeral, self.reader, context)
        assert key not in self._used, "reusing a context would use its key twice"
        self._used.add(key)
        return self._ephemeral + encrypt_once(key, data, b"")


def seal(reader: bytes, data: bytes, context: bytes, random: Random) -> bytes:
    """Encrypt `data` to the X25519 key `reader`. Raises InvalidInput if the key is not usable."""
    return Sealer(reader, random).seal(data, context)


def is_box_key(public: bytes) -> bool:
    """Return whether this X25519 key is usable: not one of the small-order points, which give a fixed shared secret."""
    try:
        crypto_scalarmult(_ANY_SECRET, public)
    except SodiumError, TypeError, ValueError:
        return False
    return True


def is_canonical(public: bytes) -> bool:
    """Return whether this X25519 key is canonically encoded, so that two encodings cannot pass for two keys."""
    return len(public) == 32 and int.from_bytes(public, "little") < _FIELD


def _product(secret: bytes, other: bytes) -> bytes:
    try:
        return bytes(crypto_scalarmult(secret, other))
    except (SodiumError, TypeError, ValueError) as error:  # A point of small order gives an all-zero result.
        raise InvalidInput(f"{other.hex()} is not an X25519 key that can be used for encryption") from error


def _key(shared: bytes, ephemeral: bytes, reader: bytes, context: bytes) -> bytes:
    return wide_hash(Domain.SEALED, ephemeral + reader + context, key=shared)[:32]


def encrypt_once(key: bytes, data: bytes, context: bytes) -> bytes:
    """Encrypt with a single-use key, which therefore needs no nonce. The result is 16 bytes longer than `data`."""
    return bytes(crypto_aead_xchacha20poly1305_ietf_encrypt(data, context, _NONCE, key))


def decrypt_once(key: bytes, data: bytes, context: bytes) -> bytes:
    """Decrypt the output of `encrypt_once`. Raises InvalidInput if the key, context or ciphertext is wrong."""
    try:
        return bytes(crypto_aead_xchacha20poly1305_ietf_decrypt(data, context, _NONCE, key))
    except (CryptoError, TypeError, ValueError) as error:
        raise InvalidInput(f"cannot decrypt {len(data)} bytes: wrong key, wrong context or altered data") from error

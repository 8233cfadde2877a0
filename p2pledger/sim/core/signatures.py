"""Signature schemes for simulated validators: real Ed25519, or a faster lookup table.

The table is for simulations only. It has exactly the property that the protocol relies on: a signature is valid if and
only if the key's owner signed exactly these bytes.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Protocol

from p2pledger.primitives import crypto
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Signature


class Signatures(Protocol):
    """A signature scheme that signs by validator index and verifies like `crypto.verify`."""

    def sign(self, seat: int, message: bytes) -> Signature:
        """Return the deterministic 64-byte signature of the validator with this index."""

    def verify(self, public: bytes, message: bytes, signature: bytes) -> bool:
        """Return whether the owner of `public` signed exactly `message`."""


class Ed25519:
    """Real Ed25519 signatures, which cost about 20 times as much as the simulated ones of `Oracle`."""

    def __init__(self, keys: Sequence[SigningKey]) -> None:
        """Use these keys, given in validator order."""
        self._keys = keys

    def sign(self, seat: int, message: bytes) -> Signature:
        """Sign with libsodium."""
        return self._keys[seat].sign(message)

    def verify(self, public: bytes, message: bytes, signature: bytes) -> bool:
        """Verify with libsodium."""
        return crypto.verify(public, message, signature)


class Oracle:
    """A fast simulated signature scheme: a table of everything that was signed.

    Signatures cannot be forged, because only the table's entries are accepted.
    """

    def __init__(self, keys: Sequence[SigningKey]) -> None:
        """Use these keys, given in validator order. Only their public halves are needed."""
        self._publics = [key.public for key in keys]
        self._signed: dict[tuple[bytes, bytes], Signature] = {}

    def sign(self, seat: int, message: bytes) -> Signature:
        """Add a digest of the key and message to the table, and return it as the signature."""
        key = (self._publics[seat], message)
        signature = self._signed.get(key)
        if signature is None:
            signature = self._signed[key] = Signature(blake2b(key[0] + message).digest())
        return signature

    def verify(self, public: bytes, message: bytes, signature: bytes) -> bool:
        """Return whether the signature is in the table of issued signatures. Computing the right digest is
        not enough.
        """
        if public not in self._publics:  # A liar can make up a key of its own.
            return crypto.verify(public, message, signature)
        return self._signed.get((public, message)) == signature

"""Encrypt data for one reader: X25519 sealed boxes for keys, and an authenticated cipher for content.

The cipher is XChaCha20-Poly1305, or AES-256-GCM for custodians that must use approved algorithms. AES-GCM's random
nonces are short, so one key may only encrypt a few messages. Each record therefore has its own key.
"""

import secrets
from enum import IntEnum
from typing import assert_never

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
    crypto_box_seal,
)
from nacl.exceptions import CryptoError

from p2pledger.primitives.errors import InvalidInput

KEY_BYTES = 32


class Algorithm(IntEnum):
    """A cipher for record content. The algorithm's number is stored in front of the ciphertext."""

    XCHACHA20_POLY1305 = 1
    AES_256_GCM = 2


_NONCE_BYTES = {Algorithm.XCHACHA20_POLY1305: 24, Algorithm.AES_256_GCM: 12}


def seal_to(public: bytes, data: bytes) -> bytes:
    """Encrypt `data` to an X25519 public key. Raises InvalidInput if the key is invalid."""
    try:
        sealed: bytes = crypto_box_seal(data, public)
    except (CryptoError, ValueError, TypeError) as error:
        raise InvalidInput(f"{public.hex()} is not a valid X25519 public key") from error
    return sealed


def new_key() -> bytes:
    """Generate a random content key."""
    return secrets.token_bytes(KEY_BYTES)


def encrypt(
    key: bytes, data: bytes, context: bytes, algorithm: Algorithm = Algorithm.XCHACHA20_POLY1305
) -> tuple[bytes, bytes]:
    """Encrypt `data`, authenticating `context` too, and return (nonce, ciphertext).

    With AES-256-GCM, use each key for only a few messages.
    """
    nonce = secrets.token_bytes(_NONCE_BYTES[algorithm])
    match algorithm:
        case Algorithm.XCHACHA20_POLY1305:
            return nonce, crypto_aead_xchacha20poly1305_ietf_encrypt(data, context, nonce, key)
        case Algorithm.AES_256_GCM:
            return nonce, AESGCM(key).encrypt(nonce, data, context)
    assert_never(algorithm)


def decrypt(
    key: bytes,
    nonce: bytes,
    ciphertext: bytes,
    context: bytes,
    algorithm: Algorithm = Algorithm.XCHACHA20_POLY1305,
) -> bytes:
    """Decrypt and authenticate. Raises InvalidInput if the key, nonce, context, algorithm or ciphertext is wrong."""
    if len(nonce) != _NONCE_BYTES[algorithm]:
        raise InvalidInput(
            f"cannot decrypt with a nonce of {len(nonce)} bytes; {algorithm.name} needs {_NONCE_BYTES[algorithm]}"
        )
    try:
        match algorithm:
            case Algorithm.XCHACHA20_POLY1305:
                opened: bytes = crypto_aead_xchacha20poly1305_ietf_decrypt(ciphertext, context, nonce, key)
                return opened
            case Algorithm.AES_256_GCM:
                return AESGCM(key).decrypt(nonce, ciphertext, context)
    except (CryptoError, InvalidTag, ValueError, TypeError) as error:
        raise InvalidInput(f"{len(ciphertext)} encrypted bytes cannot be decrypted with this key") from error
    assert_never(algorithm)

"""The checker's own implementation of key shares, capsules and sealed boxes, written from docs/records.md.

Secrets are plain Python integers, because timing side channels do not matter in a checker.
"""

from collections.abc import Mapping
from hashlib import blake2b, sha256, sha512
from typing import Any

from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_core_ed25519_add,
    crypto_scalarmult,
    crypto_scalarmult_base,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_scalarmult_ed25519_noclamp,
)
from nacl.exceptions import CryptoError

from p2pledger.sim.checker.encoding import Unreadable, array, pack, sized, unpack

FIELD = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
"""The order of the group that the base point B generates."""
NOTHING = bytes([1]) + bytes(31)
Label = tuple[str, bytes, bytes, bytes, bytes, int, int]
"""The values that bind an encrypted key to its record: (purpose, chain, custodian, patient id, record batch, index, key
epoch).
"""


def _wide(purpose: bytes, data: bytes, key: bytes) -> bytes:
    """Return a keyed BLAKE2b-512 hash with a purpose tag."""
    return blake2b(bytes([len(purpose)]) + purpose + data, digest_size=64, key=key).digest()


def _decrypt(key: bytes, data: bytes, context: bytes) -> bytes | None:
    try:
        return bytes(crypto_aead_xchacha20poly1305_ietf_decrypt(data, context, bytes(24), key))
    except CryptoError, ValueError, TypeError:
        return None


def unseal(secret: bytes, sealed: bytes, context: bytes) -> bytes | None:
    """Decrypt a sealed box with an X25519 secret key and a context. Return None if that fails."""
    public, ephemeral = crypto_scalarmult_base(secret), sealed[:32]
    try:
        shared = crypto_scalarmult(secret, ephemeral)
    except CryptoError, ValueError, TypeError:
        return None
    return _decrypt(_wide(b"p2pl/sealed/1", ephemeral + public + context, shared)[:32], sealed[32:], b"")


def share_context(label: Label, capsule: bytes, access: tuple[bytes, bytes], index: int, share_epoch: int) -> bytes:
    """Return the context bytes with which validator `index` encrypts its decryption share to a reader.

    `access` is (access id, the reader's key).
    """
    return pack((label, sha256(capsule).digest(), access, index, share_epoch))


def image_in(share: bytes) -> bytes:
    """Return the curve point D_j, a validator's partial decryption, from a decrypted share. Raises Unreadable."""
    image, proof = array(unpack(share), 2)
    array(proof, 2)
    return sized(image)


def parts_of(capsule: bytes) -> tuple[Any, ...]:
    """Parse a capsule (a record key encrypted to the validators) into (U, Ū, e, z, wrapped key).

    Raises Unreadable.
    """
    return array(unpack(capsule), 5)


def times(scalar: int, point: bytes) -> bytes:
    """Multiply a curve point by a scalar."""
    return bytes(crypto_scalarmult_ed25519_noclamp((scalar % ORDER).to_bytes(32, "little"), point))


def plus(point: bytes, other: bytes) -> bytes:
    """Add two curve points."""
    return bytes(crypto_core_ed25519_add(point, other))


def base_times(scalar: int) -> bytes:
    """Multiply the curve's base point B by a scalar."""
    return bytes(crypto_scalarmult_ed25519_base_noclamp((scalar % ORDER).to_bytes(32, "little")))


def eightfold(point: bytes) -> bytes:
    """Multiply a curve point by the cofactor, 8."""
    for _ in range(3):
        point = plus(point, point)
    return point


def holds_eightfold(key: bytes, message: bytes, signature: bytes) -> bool:
    """Verify a signature with the cofactored equation 8·S·B = 8·R + h·8·A, as protocol version 2 does for transactions.

    R and A must be canonical and not of small order.
    """
    r, s = signature[:32], int.from_bytes(signature[32:], "little")
    if s >= ORDER or any(int.from_bytes(point, "little") % 2**255 >= FIELD for point in (r, key)):
        return False
    h = int.from_bytes(sha512(r + key + message).digest(), "little")
    try:
        of_key, of_point = eightfold(key), eightfold(r)
        is_equal = base_times(8 * s) == plus(of_point, times(h, of_key))
    except CryptoError:
        return False
    return is_equal and NOTHING not in (of_key, of_point)


def coefficients(indices: tuple[int, ...]) -> dict[int, int]:
    """Return the Lagrange coefficients λ_i for interpolating a polynomial at 0 from these share indices."""
    found = {}
    for index in indices:
        top = bottom = 1
        for other in indices:
            if other != index:
                top, bottom = top * other % ORDER, bottom * (other - index) % ORDER
        found[index] = top * pow(bottom, -1, ORDER) % ORDER
    return found


def interpolated(shares: Mapping[int, bytes]) -> int:
    """Interpolate p(0) from shares of the polynomial p. The result is right only if there are enough shares."""
    weights = coefficients(tuple(shares))
    return sum(weights[index] * int.from_bytes(share, "little") for index, share in shares.items()) % ORDER


def combined(images: Mapping[int, bytes]) -> bytes:
    """Combine the validators' partial decryptions D_j into Σ λ_j · D_j, using the Lagrange coefficients λ_j."""
    weights = coefficients(tuple(images))
    first, *rest = (times(weights[index], image) for index, image in images.items())
    for point in rest:
        first = plus(first, point)
    return first


def content_of(capsule: bytes, label: Label, secret: bytes) -> bytes | None:
    """Decrypt the record key in a capsule, given the combined partial decryptions x·U. Return None if that fails."""
    try:
        wrapped = parts_of(capsule)[4]
    except Unreadable:
        return None
    return unwrapped(secret, label, wrapped, pack(label))


def unwrapped(secret: bytes, label: Label, wrapped: bytes, context: bytes) -> bytes | None:
    """Decrypt a wrapped content key with a secret and a context. Return None if that fails."""
    return _decrypt(_wide(b"p2pl/capsule-key/1", pack(label), secret)[:32], wrapped, context)

"""Linkable ring signatures, which prove that one of several keys signed without revealing which.

This is the scheme of Liu, Wei and Wong 2004, in the group of Ed25519. The keys are P_0 … P_n-1 with P_i = x_i·B, and
the signer's is P_s. A *context* is hashed to a point H whose logarithm nobody knows, and the signer publishes the tag T
= x_s·H. A key has exactly one tag per context, so a second signature in that context is detected. Tags from different
contexts cannot be linked.

1. Choose a secret nonce w, and compute c_s+1 = H(message, w·B, w·H).
2. Go round the ring from s + 1 back to s: z_i is random, and c_i+1 = H(message, z_i·B + c_i·P_i, z_i·H + c_i·T).
3. z_s = w − c_s·x_s closes the ring. The signature is (T, c_0, z_0 … z_n-1).

A signature is valid if step 2, applied to all keys starting from c_0, arrives at c_0 again.
"""

from collections.abc import Sequence
from hashlib import sha512
from typing import Annotated

from msgspec import Meta

from p2pledger.health.threshold.group import (
    Point,
    Random,
    Scalar,
    as_point,
    as_scalar,
    base_times,
    challenge,
    hashed_point,
    multiply,
    plus,
    random_scalar,
    scalar_from,
    secret_nonce,
    subtract,
    times,
)
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, SigningKey
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Bytes32

KEYS_MAX = 16
"""The largest ring. Each key adds about a quarter of a millisecond to verification."""


class RingSignature(Record, frozen=True):
    """A signature by one key of a ring. The verifier must know the keys and their order."""

    tag: Bytes32
    start: Bytes32
    answers: Annotated[tuple[Bytes32, ...], Meta(min_length=2, max_length=KEYS_MAX)]


def ring_sign(key: SigningKey, keys: Sequence[bytes], context: bytes, message: bytes, random: Random) -> RingSignature:
    """Sign as one of `keys`. Raises InvalidInput if `key` is not among them, or if one of them is not a valid point."""
    if key.public not in keys:
        raise InvalidInput(f"key {key.public.hex()} is not one of the {len(keys)} keys that may sign")
    ring, place, secret = [as_point(one) for one in keys], list(keys).index(key.public), secret_scalar(key)
    base = hashed_point(Domain.RING_TAG, context)
    tag = times(secret, base)
    statement = encode((message, tuple(ring), base, tag))
    nonce = secret_nonce(secret, statement, random)
    answers = [random_scalar(random) for _ in ring]
    start = current = _next(statement, base_times(nonce), times(nonce, base))
    for step in range(1, len(ring)):
        i = (place + step) % len(ring)
        start = current if i == 0 else start
        current = _around(statement, answers[i], current, ring[i], base, tag)
    if place == 0:
        start = current
    answers[place] = subtract(nonce, multiply(current, secret))
    return RingSignature(tag, start, tuple(answers))


def check_ring(signature: RingSignature, keys: Sequence[bytes], context: bytes, message: bytes) -> None:
    """Verify that one of `keys` signed. Raises ProofError, or InvalidInput for an invalid point or scalar."""
    if len(signature.answers) != len(keys):
        raise ProofError(
            f"the ring signature has {len(signature.answers)} answers for {len(keys)} keys; it needs one per key"
        )
    ring, tag = [as_point(one) for one in keys], as_point(signature.tag)
    base = hashed_point(Domain.RING_TAG, context)
    statement = encode((message, tuple(ring), base, tag))
    start = current = as_scalar(signature.start)
    for answer, public in zip(signature.answers, ring, strict=True):
        current = _around(statement, as_scalar(answer), current, public, base, tag)
    if current != start:
        raise ProofError(f"the ring signature was not made by any of the {len(keys)} keys")


def secret_scalar(key: SigningKey) -> Scalar:
    """Return the scalar x of an Ed25519 key pair whose public key is x·B (RFC 8032, 5.1.5)."""
    digest = bytearray(sha512(key.seed).digest()[:32])
    digest[0] &= 0xF8
    digest[31] = digest[31] & 0x7F | 0x40
    return scalar_from(bytes(digest) + bytes(32))


def _around(statement: bytes, answer: Scalar, current: Scalar, public: Point, base: Point, tag: Point) -> Scalar:
    first = plus(base_times(answer), times(current, public))
    return _next(statement, first, plus(times(answer, base), times(current, tag)))


def _next(statement: bytes, first: Point, second: Point) -> Scalar:
    return challenge(Domain.RING, encode((statement, first, second)))

"""Zero-knowledge proofs that two discrete logarithms are equal (Chaum and Pedersen 1992; Fiat and Shamir 1986).

To prove, non-interactively and in a given context, that log_B(X) = log_U(D) = x:

1. Choose a secret nonce w, and compute e = H(context, X, U, D, w·B, w·U) and z = w + e·x. The proof is (e, z).
2. The proof is valid if e = H(context, X, U, D, z·B − e·X, z·U − e·D).

The context is part of the hash, so a proof made for one access cannot be reused for another.
"""

from p2pledger.health.threshold.group import (
    Point,
    Random,
    Scalar,
    add,
    as_scalar,
    base_times,
    challenge,
    minus,
    multiply,
    secret_nonce,
    times,
)
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import Bytes32


class EqualLogs(Record, frozen=True):
    """A Chaum-Pedersen proof that two discrete logarithms are equal: a challenge and a response."""

    e: Bytes32
    z: Bytes32


def prove_equal_logs(
    secret: Scalar, public: Point, base: Point, image: Point, context: bytes, random: Random
) -> EqualLogs:
    """Prove that `public` = secret·B and `image` = secret·base."""
    w = secret_nonce(secret, encode((context, public, base, image)), random)
    e = _challenge(context, public, base, image, base_times(w), times(w, base))
    return EqualLogs(e, add(w, multiply(e, secret)))


def check_equal_logs(proof: EqualLogs, public: Point, base: Point, image: Point, context: bytes) -> None:
    """Verify a proof. Raises ProofError if it is wrong, and InvalidInput if its numbers are not scalars."""
    e, z = as_scalar(proof.e), as_scalar(proof.z)
    first = minus(base_times(z), times(e, public))
    second = minus(times(z, base), times(e, image))
    if _challenge(context, public, base, image, first, second) != e:
        raise ProofError(f"the proof that {image.hex()} belongs to key {public.hex()} is invalid")


def _challenge(context: bytes, public: Point, base: Point, image: Point, first: Point, second: Point) -> Scalar:
    return challenge(Domain.DLEQ, encode((context, public, base, image, first, second)))

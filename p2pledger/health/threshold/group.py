"""Arithmetic in the prime-order group of Ed25519. This is the only module that calls libsodium's point arithmetic.

Every input is validated once, by `as_point`, `as_point_times` or `as_scalar`: it must be canonical, in the prime-order
group, and neither the identity nor zero. Any later failure, such as a sum that cancels out, was caused by whoever chose
the values, so it raises ProofError and never libsodium's own RuntimeError.

Secret scalars are always kept as bytes, because Python's integer arithmetic is not constant-time. (Python cannot wipe
memory, so anybody who can read the process's memory can read its secrets.) Only the `_noclamp` multiplications are
used, because clamping would change the scalar.
"""

from collections.abc import Callable, Iterable
from functools import reduce
from typing import NewType, TypeAlias

from nacl.bindings import (
    crypto_core_ed25519_add,
    crypto_core_ed25519_from_uniform,
    crypto_core_ed25519_is_valid_point,
    crypto_core_ed25519_scalar_add,
    crypto_core_ed25519_scalar_invert,
    crypto_core_ed25519_scalar_mul,
    crypto_core_ed25519_scalar_reduce,
    crypto_core_ed25519_scalar_sub,
    crypto_core_ed25519_sub,
    crypto_scalarmult_ed25519_base_noclamp,
    crypto_scalarmult_ed25519_noclamp,
)
from nacl.exceptions import RuntimeError as SodiumError

from p2pledger.primitives.crypto import Domain, tagged_hash, wide_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Bytes32

Point = NewType("Point", Bytes32)
"""A validated element of the prime-order group, other than the identity."""
Scalar = NewType("Scalar", Bytes32)
"""A canonical little-endian integer from 1 to the group order minus one."""
Random: TypeAlias = Callable[[int], bytes]
"""A function that returns the given number of random bytes: the system's generator, or a seeded one in tests."""
Summation: TypeAlias = Callable[[Iterable[Point]], Point]
"""`total` or `point_sum`. They give the same sum, but `total` refuses more inputs."""

_ZERO = bytes(32)
_ONE = b"\x01" + bytes(31)


def as_point(data: bytes) -> Point:
    """Validate an encoded point. Raises InvalidInput unless it is a canonical point of the group.

    The identity, points of small order, and their sums with valid points are all refused.
    """
    if len(data) != 32 or not crypto_core_ed25519_is_valid_point(data):
        raise InvalidInput(f"{data.hex()} is not a point of the prime-order group")
    return Point(data)


def as_point_times(data: bytes, scalar: Scalar) -> tuple[Point, Point]:
    """Validate an encoded point like `as_point`, and return it together with scalar · point.

    Use this for untrusted points that are multiplied at once. libsodium's `crypto_scalarmult_ed25519_noclamp` already
    makes the four checks of `crypto_core_ed25519_is_valid_point` (canonical, on the curve, not of small order, in the
    prime-order group), and making them twice would cost as much as the multiplication.
    """
    point = Point(data) if len(data) == 32 else as_point(data)
    try:
        return point, times(scalar, point)
    except ProofError:
        as_point(data)  # Raises the more specific InvalidInput if the point is at fault.
        raise


def as_scalar(data: bytes) -> Scalar:
    """Validate an encoded scalar. Raises InvalidInput unless it is canonical and not zero."""
    if len(data) != 32 or data == _ZERO or crypto_core_ed25519_scalar_reduce(data + bytes(32)) != data:
        raise InvalidInput(f"{len(data)} bytes are not a scalar between 1 and the group order")
    return Scalar(data)


def scalar_from(uniform: bytes) -> Scalar:
    """Reduce 64 uniform bytes to a scalar. Raises InvalidInput if it is zero, which never happens by chance."""
    if len(uniform) != 64:
        raise InvalidInput(f"{len(uniform)} bytes cannot be reduced to a uniform scalar; 64 are needed")
    reduced = crypto_core_ed25519_scalar_reduce(uniform)
    if reduced == _ZERO:
        raise InvalidInput("the 64 bytes reduce to the scalar zero")
    return Scalar(reduced)


def random_scalar(random: Random) -> Scalar:
    """Generate a secret scalar."""
    return scalar_from(random(64))


def public_scalar(index: int) -> Scalar:
    """Convert a small public number, such as a share index, to a scalar. Raises InvalidInput if it is below 1."""
    if not 0 < index < 2**32:
        raise InvalidInput(f"index {index} is not between 1 and 2**32 - 1")
    return Scalar(index.to_bytes(32, "little"))


def challenge(domain: Domain, data: bytes) -> Scalar:
    """Hash the data to a proof's challenge, a scalar that the prover cannot choose."""
    return scalar_from(wide_hash(domain, data))


def hashed_point(domain: Domain, data: bytes) -> Point:
    """Hash the data to a point whose logarithm nobody knows. It is the sum of two mapped points, as in RFC 9380."""
    halves = wide_hash(domain, data)
    return plus(*(Point(crypto_core_ed25519_from_uniform(half)) for half in (halves[:32], halves[32:])))


def secret_nonce(secret: bytes, statement: bytes, random: Random) -> Scalar:
    """Derive the secret nonce for one proof from the secret, the statement and fresh randomness.

    Even if the randomness repeats, different statements get different nonces, so the secret does not leak.
    """
    return scalar_from(wide_hash(Domain.SECRET_NONCE, random(32) + statement, key=secret))


def add(a: Scalar, b: Scalar) -> Scalar:
    """Return a + b. Raises ProofError if the sum is zero."""
    return _not_zero(crypto_core_ed25519_scalar_add(a, b))


def subtract(a: Scalar, b: Scalar) -> Scalar:
    """Return a − b. Raises ProofError if they are equal."""
    return _not_zero(crypto_core_ed25519_scalar_sub(a, b))


def multiply(a: Scalar, b: Scalar) -> Scalar:
    """Return a · b."""
    return _not_zero(crypto_core_ed25519_scalar_mul(a, b))


def divide(a: Scalar, b: Scalar) -> Scalar:
    """Return a / b."""
    return multiply(a, Scalar(crypto_core_ed25519_scalar_invert(b)))


def scalar_sum(scalars: Iterable[Scalar]) -> Scalar:
    """Return the sum of one or more scalars. Raises ProofError if it is zero. A partial sum may be zero."""
    terms: Iterable[bytes] = scalars
    return _not_zero(reduce(crypto_core_ed25519_scalar_add, terms))


def _not_zero(scalar: bytes) -> Scalar:
    if scalar == _ZERO:
        raise ProofError("the scalars cancel each other out, and zero is not a valid result")
    return Scalar(scalar)


def base_times(scalar: Scalar) -> Point:
    """Return scalar · B, where B is the base point."""
    return Point(crypto_scalarmult_ed25519_base_noclamp(scalar))


def times(scalar: Scalar, point: Point) -> Point:
    """Return scalar · point. Raises ProofError if libsodium rejects either of them."""
    try:
        return Point(crypto_scalarmult_ed25519_noclamp(scalar, point))
    except SodiumError as error:
        raise ProofError(f"the product with {point.hex()} is not in the group") from error


def plus(a: Point, b: Point) -> Point:
    """Return a + b. Raises ProofError if the sum is the identity."""
    return _not_identity(crypto_core_ed25519_add(a, b))


def minus(a: Point, b: Point) -> Point:
    """Return a − b. Raises ProofError if they are equal."""
    return _not_identity(crypto_core_ed25519_sub(a, b))


def total(points: Iterable[Point]) -> Point:
    """Return the sum of one or more points. Raises ProofError if any partial sum is the identity."""
    return reduce(plus, points)


def point_sum(points: Iterable[Point]) -> Point:
    """Return the sum of one or more points. Raises ProofError if it is the identity. A partial sum may be."""
    terms: Iterable[bytes] = points
    return _not_identity(reduce(crypto_core_ed25519_add, terms))


def _not_identity(point: bytes) -> Point:
    if point == _ONE:  # These bytes are also the encoding of the identity point.
        raise ProofError("the points cancel each other out, and the identity is not a valid result")
    return Point(point)


SECOND_GENERATOR = Point(crypto_core_ed25519_from_uniform(tagged_hash(Domain.GENERATOR, b"capsule")))
"""A point whose logarithm to the base B nobody knows: hashed to the curve, cofactor cleared."""

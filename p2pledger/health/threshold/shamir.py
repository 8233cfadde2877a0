"""Shamir's secret sharing with Feldman's commitments.

1. The dealer chooses a polynomial p of degree t − 1 with p(0) the secret, and publishes C_k = p_k·B (Feldman 1987).
2. The share with index i, counted from 1, is p(i).
3. Each holder checks p(i)·B = Σ i^k·C_k, which shows that all shares lie on the same polynomial.
4. Any t shares give p(0) = Σ λ_i·p(i) (Lagrange). The same coefficients work on the points p(i)·U (Shamir 1979).

Fewer than t shares reveal nothing about the secret, because for every possible secret some polynomial passes through
them.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache

from p2pledger.health.threshold.group import (
    Point,
    Random,
    Scalar,
    add,
    as_point,
    as_point_times,
    base_times,
    divide,
    multiply,
    plus,
    public_scalar,
    random_scalar,
    subtract,
    times,
    total,
)
from p2pledger.primitives.errors import InvalidInput, ProofError

_ONE = public_scalar(1)


class Polynomial:
    """A secret polynomial. Its `repr` never shows the coefficients."""

    __slots__ = ("_coefficients",)

    def __init__(self, coefficients: Sequence[Scalar]) -> None:
        assert coefficients, "a polynomial has at least one coefficient"
        self._coefficients = tuple(coefficients)

    def __repr__(self) -> str:
        return f"Polynomial(degree={len(self._coefficients) - 1})"

    @staticmethod
    def through(secret: Scalar, threshold: int, random: Random) -> "Polynomial":
        """Generate a random polynomial with p(0) = `secret`, such that `threshold` shares recover the secret."""
        return Polynomial((secret, *(random_scalar(random) for _ in range(threshold - 1))))

    def at(self, index: int) -> Scalar:
        """Return the share for an index, which must be at least 1."""
        x = public_scalar(index)
        *rest, value = self._coefficients
        for coefficient in reversed(rest):
            value = add(multiply(value, x), coefficient)
        return value

    def commitments(self) -> tuple[Point, ...]:
        """Return the public commitments C_0 … C_(t−1)."""
        return tuple(base_times(coefficient) for coefficient in self._coefficients)


def check_commitments(data: Sequence[bytes], threshold: int) -> tuple[Point, ...]:
    """Validate encoded commitments. Raises InvalidInput unless they are `threshold` points of the group."""
    if len(data) != threshold:
        raise InvalidInput(f"got {len(data)} commitments, but a threshold of {threshold} needs exactly {threshold}")
    return tuple(as_point(point) for point in data)


def public_share(commitments: Sequence[Point], index: int) -> Point:
    """Compute p(index)·B from the commitments. Raises ProofError if it is the identity."""
    x = public_scalar(index)
    *rest, value = commitments
    for commitment in reversed(rest):
        value = plus(times(x, value), commitment)
    return value


def check_share(share: Scalar, commitments: Sequence[Point], index: int) -> None:
    """Verify that `share` is the committed polynomial's value at `index`. Raises ProofError."""
    if base_times(share) != public_share(commitments, index):
        raise ProofError(f"share {index} is not on the committed polynomial")


def lagrange(indices: Sequence[int]) -> dict[int, Scalar]:
    """Return the λ_i for each index, such that p(0) = Σ λ_i·p(i). Raises InvalidInput for a duplicate index."""
    if len(set(indices)) != len(indices):
        raise InvalidInput(f"the share indices {sorted(indices)} are not distinct")
    return dict(_coefficients(tuple(indices)))


@lru_cache(maxsize=64)
def _coefficients(indices: tuple[int, ...]) -> tuple[tuple[int, Scalar], ...]:
    """Compute the Lagrange coefficients. They are public, and cached because the same holders open many records."""
    return tuple((index, _coefficient(index, indices)) for index in indices)


def _coefficient(index: int, indices: Sequence[int]) -> Scalar:
    """Return Π j/(j − i) over the other indices j. All values are public."""
    numerator, denominator = _ONE, _ONE
    own = public_scalar(index)
    for other in indices:
        if other != index:
            x = public_scalar(other)
            numerator, denominator = multiply(numerator, x), multiply(denominator, subtract(x, own))
    return divide(numerator, denominator)


def combine(shares: Mapping[int, Scalar]) -> Scalar:
    """Recover the secret p(0) from exactly t shares, keyed by index. Wrong shares give a wrong result, not an error."""
    value: Scalar | None = None
    for index, coefficient in lagrange(tuple(shares)).items():
        part = multiply(coefficient, shares[index])
        value = part if value is None else add(value, part)
    if value is None:
        raise InvalidInput("no shares to combine")
    return value


def combine_points(shares: Mapping[int, bytes]) -> Point:
    """Recover p(0)·U from exactly t points p(i)·U, keyed by index. Raises InvalidInput for an invalid point."""
    if not shares:
        raise InvalidInput("no shares to combine")
    coefficients = lagrange(tuple(shares))
    return total(as_point_times(shares[index], coefficient)[1] for index, coefficient in coefficients.items())

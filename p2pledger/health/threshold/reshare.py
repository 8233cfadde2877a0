"""Reshare a secret without changing it: for a new set of holders, or periodically for the same set (proactive refresh).

1. Old holder i deals a polynomial f_i with f_i(0) = x_i. Everybody checks C_i0 = X_i, so nobody can deal another
   secret.
2. S is the set of the t qualified old holders with the lowest indices, so it is the same for everybody.
3. The new share of j is x'_j = Σ_{i∈S} λ_i·f_i(j), and the new joint commitments are A_k = Σ_{i∈S} λ_i·C_ik.

Then A_0 = Σ λ_i·X_i = X, so existing capsules stay valid. The new shares lie on a different polynomial and cannot be
combined with old ones: an attacker who steals t − 1 shares before a refresh and t − 1 after it learns nothing (Herzberg
et al. 1995; Desmedt and Jajodia 1997). This holds only if old shares are deleted, which no protocol can prove.
"""

from collections.abc import Collection, Mapping, Sequence

from p2pledger.health.threshold.group import Point, Scalar, Summation, multiply, point_sum, scalar_sum, times
from p2pledger.health.threshold.long_term import LongTerm
from p2pledger.health.threshold.shamir import lagrange
from p2pledger.primitives.errors import ProofError


def check_origin(source: LongTerm, dealer: int, commitments: Sequence[Point]) -> None:
    """Verify that the dealer is dealing its own share of the source key. Raises ProofError."""
    if commitments[0] != source.public_share(dealer):
        raise ProofError(f"dealer {dealer} dealt a secret other than its share of key epoch {source.key.key_epoch}")


def selected(qualified: Collection[int], threshold: int) -> tuple[int, ...]:
    """Return the dealers whose deals a resharing uses: the `threshold` qualified dealers with the lowest indices."""
    return tuple(sorted(qualified)[:threshold])


def new_commitments(dealt: Mapping[int, Sequence[Point]], summation: Summation = point_sum) -> tuple[Point, ...]:
    """Compute the commitments to the reshared key's polynomial from the commitments of the selected dealers.

    Raises ProofError if a resulting commitment is the identity.
    """
    coefficients = lagrange(tuple(dealt))
    parts = [[times(coefficients[dealer], point) for point in points] for dealer, points in dealt.items()]
    return added(parts, summation)


def new_share(dealt: Mapping[int, Scalar]) -> Scalar:
    """Compute a receiver's new key share from the sub-shares that the selected dealers gave it."""
    coefficients = lagrange(tuple(dealt))
    return added_scalars([multiply(coefficients[dealer], share) for dealer, share in dealt.items()])


def added(vectors: Sequence[Sequence[Point]], summation: Summation = point_sum) -> tuple[Point, ...]:
    """Add vectors of points element by element. Raises ProofError if a sum is the identity."""
    return tuple(summation(points) for points in zip(*vectors, strict=True))


def added_scalars(scalars: Sequence[Scalar]) -> Scalar:
    """Return the sum of one or more scalars."""
    return scalar_sum(scalars)

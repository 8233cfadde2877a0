"""Compute one validator's part in a DKG ceremony from a single secret seed.

All of the validator's messages follow from the seed and the chain. So only the seed has to be durable before the first
message: after a crash the same messages are produced again, and the validator never makes two different deals. When the
ceremony is over, the caller deletes the seed and keeps only the share.
"""

from collections.abc import Mapping
from itertools import count

from p2pledger.health.threshold.dkg import Ceremony, CeremonyId, Deal, SealedShare, outcome
from p2pledger.health.threshold.encryption import BoxSecret, seal
from p2pledger.health.threshold.group import Random, Scalar, as_scalar, random_scalar
from p2pledger.health.threshold.long_term import LongTerm, LongTermHolder
from p2pledger.health.threshold.reshare import added_scalars, new_share
from p2pledger.health.threshold.shamir import Polynomial, check_commitments, check_share
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, wide_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import ChainId

Justifications = Mapping[tuple[int, int], bytes]
"""The sub-shares that dealers revealed in answer to complaints, by (dealer, receiver)."""


class Participant:
    """A validator's secrets in one ceremony. Its `repr` never shows them."""

    __slots__ = ("_seed", "_share")

    def __init__(self, chain: ChainId, identifier: CeremonyId, seed: bytes, share: bytes | None = None) -> None:
        """Derive the ceremony's secrets from `seed`. `share` is the old share to deal in a resharing.

        Raises InvalidInput if `share` is not a scalar.
        """
        assert len(seed) == 32, "a seed has 32 bytes"
        self._seed = wide_hash(Domain.CEREMONY_SEED, encode((chain, identifier)), key=seed)
        self._share = None if share is None else as_scalar(share)

    def __repr__(self) -> str:
        return "Participant()"

    def can_deal(self, ceremony: Ceremony) -> bool:
        """Return whether we can deal. A resharing needs the old share; without it we still receive a new one."""
        return ceremony.source is None or self._share is not None

    @property
    def box(self) -> BoxSecret:
        """The key pair to which our sub-shares are encrypted. We join the ceremony with its public key."""
        return BoxSecret(self._random("box")(32))

    def deal(self, ceremony: Ceremony, validator: bytes) -> Deal:
        """Compute this validator's deal. The same ceremony always gives the same deal."""
        dealer, polynomial = ceremony.dealer(validator), self._polynomial(ceremony)
        boxes = tuple(
            None if box is None else self._sealed(ceremony, polynomial, dealer, receiver, box)
            for receiver, box in enumerate(ceremony.boxes, start=1)
        )
        return Deal(polynomial.commitments(), boxes)

    def _sealed(
        self, ceremony: Ceremony, polynomial: Polynomial, dealer: int, receiver: int, box: bytes
    ) -> SealedShare:
        random = self._random("seal", encode((receiver, box)))
        return SealedShare.of(seal(box, polynomial.at(receiver), ceremony.box_context(dealer, receiver), random))

    def cheats(self, ceremony: Ceremony, validator: bytes, deals: Mapping[int, Deal]) -> tuple[int, ...]:
        """Return the dealers whose sub-share for us cannot be decrypted or is not on their polynomial."""
        return tuple(
            dealer for dealer in ceremony.dealt if self._opened(ceremony, validator, dealer, deals[dealer]) is None
        )

    def justification(self, ceremony: Ceremony, receiver: int) -> bytes:
        """Return the sub-share that we dealt to an accusing receiver, for publication."""
        return self._polynomial(ceremony).at(receiver)

    def holder(
        self, ceremony: Ceremony, validator: bytes, deals: Mapping[int, Deal], shown: Justifications
    ) -> tuple[LongTermHolder, bytes]:
        """Return this validator's `ShareHolder` for the new key, and its secret share.

        The share must be stored durably before the validator confirms the key. Raises ProofError if the sub-shares do
        not add up to the share that the chain's commitments give this validator.
        """
        receiver = ceremony.receiver(validator)
        parts: dict[int, Scalar] = {}
        for dealer in ceremony.contributors:
            opened = self._opened(ceremony, validator, dealer, deals[dealer])
            if opened is None and (dealer, receiver) in shown:
                opened = as_scalar(shown[dealer, receiver])
            if opened is None:
                raise ProofError(
                    f"dealer {dealer} neither dealt nor revealed a valid sub-share for receiver {receiver}"
                )
            parts[dealer] = opened
        share = added_scalars(list(parts.values())) if ceremony.source is None else new_share(parts)
        return LongTermHolder(LongTerm(outcome(ceremony, deals)), receiver, share), share

    def _opened(self, ceremony: Ceremony, validator: bytes, dealer: int, dealt: Deal) -> Scalar | None:
        """Decrypt and verify one dealer's sub-share for us. Return None if it is invalid."""
        receiver = ceremony.receiver(validator)
        sealed = dealt.boxes[receiver - 1]
        try:
            if sealed is None:
                return None
            share = as_scalar(self.box.open(sealed.sealed, ceremony.box_context(dealer, receiver)))
            check_share(share, check_commitments(dealt.commitments, ceremony.threshold), receiver)
        except InvalidInput, ProofError:
            return None
        return share

    def _polynomial(self, ceremony: Ceremony) -> Polynomial:
        random = self._random("polynomial")
        secret = random_scalar(random) if ceremony.source is None else self._share
        if secret is None:
            raise InvalidInput(f"cannot reshare: this validator has no share of key epoch {ceremony.id.key_epoch}")
        return Polynomial.through(secret, ceremony.threshold, random)

    def _random(self, use: str, detail: bytes = b"") -> Random:
        return seeded(wide_hash(Domain.CEREMONY_SEED, encode((use, detail)), key=self._seed))


def seeded(seed: bytes) -> Random:
    """Return a deterministic random generator for a secret seed of up to 64 bytes."""
    numbers = count()

    def take(size: int) -> bytes:
        data = b""
        while len(data) < size:
            data += wide_hash(Domain.CEREMONY_SEED, next(numbers).to_bytes(8, "big"), key=seed)
        return data[:size]

    return take

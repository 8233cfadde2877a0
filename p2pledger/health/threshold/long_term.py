"""Long-term secrets (after CALYPSO's LTS): one threshold key for all records of a key epoch.

The private key x never exists in one place.

1. A ceremony (dkg.py) leaves X = x·B and each holder's X_i = x_i·B on the chain. Only holder i knows x_i.
2. A writer encrypts content keys to X (capsule.py).
3. Holder i checks the capsule, computes D_i = x_i·U, proves log_B X_i = log_U D_i for this access, and encrypts both to
   the reader's key. The reader's key is not added to U, so a maliciously chosen key cannot cancel anything. (CALYPSO's
   published code releases x_i·(U + Xc). With Xc = U₂ - U₁, permission to read one record decrypts another.)
4. The reader decrypts with x·U = Σ λ_i·D_i from any t shares. If that fails, it verifies the proofs, notes the invalid
   shares, and uses others.

Two alternatives were rejected. One proof for all shares of a request would need as many multiplications, and if its
coefficients were the capsules' challenges, a cheater would know them in advance. And if proofs were made only on
demand, an unreported release could not be traced to its validator.
"""

from collections.abc import Callable, Mapping
from typing import Annotated

from msgspec import Meta

from p2pledger.health.threshold.capsule import Label, check_capsule, open_capsule, seal_capsule
from p2pledger.health.threshold.encryption import BoxSecret, Sealer
from p2pledger.health.threshold.group import Point, Random, Scalar, as_point, as_scalar, base_times, times
from p2pledger.health.threshold.key_release import AccessContext, OpenedKey, open_with, sealer_of, share_context
from p2pledger.health.threshold.proofs import EqualLogs, check_equal_logs, prove_equal_logs
from p2pledger.health.threshold.shamir import check_commitments, combine_points, public_share
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import U64, Bytes32

_SHARE_BYTES_MAX = 128
_BASE = base_times(as_scalar((1).to_bytes(32, "little")))


class ThresholdKey(Record, frozen=True):
    """The public data of a threshold key, as stored on the chain."""

    key_epoch: U64
    """The number of this threshold key. It increases with each newly generated key."""
    share_epoch: U64
    """The number of this set of shares. It increases with each resharing of the same key."""
    holders: Annotated[int, Meta(ge=1, le=limits.VALIDATORS_MAX)]
    """The number of holders, n. Their indices are 1 to n."""
    commitments: Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.VALIDATORS_MAX)]
    """The t commitments to the joint polynomial. The first is X."""

    @property
    def threshold(self) -> int:
        return len(self.commitments)

    @property
    def public(self) -> bytes:
        """The public key X, to which capsules are encrypted."""
        return self.commitments[0]

    @property
    def digest(self) -> bytes:
        """The hash that validators confirm when they activate the key."""
        return tagged_hash(Domain.JOINT_KEY, encode(self))


class ReleasedShare(Record, frozen=True):
    """The decryption share and proof that a holder encrypts to the reader."""

    image: Bytes32
    """The decryption share D_i = x_i·U: the capsule's point U multiplied by the holder's secret share x_i."""
    proof: EqualLogs


class LongTerm:
    """The `KeyRelease` scheme that uses a threshold key."""

    def __init__(self, key: ThresholdKey) -> None:
        """Validate the key. Raises InvalidInput for an invalid commitment or a threshold above the holder count."""
        if key.threshold > key.holders:
            raise InvalidInput(f"the threshold {key.threshold} exceeds the number of holders, {key.holders}")
        self.key = key
        self._commitments = check_commitments(key.commitments, key.threshold)
        self._public_shares: dict[int, Point] = {}

    @property
    def threshold(self) -> int:
        return self.key.threshold

    @property
    def holders(self) -> tuple[int, ...]:
        return tuple(range(1, self.key.holders + 1))

    def public_share(self, index: int) -> Point:
        """Return holder i's public share X_i = x_i·B. It is cached, because it takes t point multiplications."""
        if index not in self._public_shares:
            self._public_shares[index] = public_share(self._commitments, index)
        return self._public_shares[index]

    def check_possession(self, index: int, proof: EqualLogs, context: bytes) -> None:
        """Verify a proof of possession of share `index`. Raises InvalidInput or ProofError."""
        if index not in self.holders:
            raise InvalidInput(f"there is no share {index}; the shares are 1 to {self.key.holders}")
        public = self.public_share(index)
        check_equal_logs(proof, public, _BASE, public, context)

    def wrap(self, content_key: bytes, label: Label, random: Random) -> bytes:
        """Encrypt a content key into a capsule. Raises InvalidInput if the label has another key epoch."""
        _check_epoch(label, self.key)
        return seal_capsule(content_key, label, self._commitments[0], random)

    def check(self, capsule: bytes, label: Label) -> None:
        """Verify that the capsule was made for this label and key epoch. Raises InvalidInput or ProofError."""
        _check_epoch(label, self.key)
        check_capsule(capsule, label)

    def open(
        self, capsule: bytes, label: Label, access: AccessContext, reader: BoxSecret, shares: Mapping[int, bytes]
    ) -> OpenedKey:
        """Decrypt the content key from the shares. Raises TooFewShares, InvalidInput or ProofError."""
        _check_epoch(label, self.key)

        def context(index: int) -> bytes:
            return share_context(capsule, label, access, index, self.key.share_epoch)

        def read(index: int, sealed: bytes) -> ReleasedShare:
            return decode(ReleasedShare, reader.open(sealed, context(index)), _SHARE_BYTES_MAX)

        def verifier() -> Callable[[int, ReleasedShare], None]:
            u = check_capsule(capsule, label)

            def verify(index: int, share: ReleasedShare) -> None:
                check_equal_logs(share.proof, self.public_share(index), u, as_point(share.image), context(index))

            return verify

        def unwrap(good: dict[int, ReleasedShare]) -> bytes:
            secret = combine_points({index: share.image for index, share in good.items()})
            return open_capsule(capsule, label, secret)

        return open_with(self, shares, read, verifier, unwrap)


class LongTermHolder:
    """The `ShareHolder` with one share of a threshold key. Its `repr` never shows the share."""

    __slots__ = ("_index", "_public", "_release", "_secret")

    def __init__(self, release: LongTerm, index: int, secret: bytes) -> None:
        """Validate the share. Raises InvalidInput if it is not a scalar, ProofError if it is not this index's."""
        self._secret: Scalar = as_scalar(secret)
        self._release, self._index = release, index
        self._public = base_times(self._secret)
        if index not in release.holders or self._public != release.public_share(index):
            raise ProofError(f"this is not the secret of share {index} of key epoch {release.key.key_epoch}")

    def __repr__(self) -> str:
        return f"LongTermHolder(index={self._index})"

    @property
    def index(self) -> int:
        return self._index

    @property
    def key(self) -> ThresholdKey:
        """The threshold key that the share belongs to."""
        return self._release.key

    def prove_possession(self, context: bytes, random: Random) -> EqualLogs:
        """Prove that we know this share, without revealing anything about it. The proof is valid only in `context`.

        With B as both bases, the proof of equal logarithms is Schnorr's proof of knowledge.
        """
        return prove_equal_logs(self._secret, self._public, _BASE, self._public, context, random)

    def check(self, capsule: bytes, label: Label) -> None:
        """Verify the capsule, exactly as `LongTerm.check` does. Raises InvalidInput or ProofError."""
        self._release.check(capsule, label)

    def release(
        self, capsule: bytes, label: Label, access: AccessContext, random: Random, sealer: Sealer | None = None
    ) -> bytes:
        """Return this holder's decryption share for a capsule, with its proof, encrypted to the reader's key.

        Raises InvalidInput or ProofError.
        """
        _check_epoch(label, self._release.key)
        u = check_capsule(capsule, label)
        context = share_context(capsule, label, access, self._index, self._release.key.share_epoch)
        image = times(self._secret, u)
        proof = prove_equal_logs(self._secret, self._public, u, image, context, random)
        return sealer_of(access, random, sealer).seal(encode(ReleasedShare(image, proof)), context)


def _check_epoch(label: Label, key: ThresholdKey) -> None:
    if label.key_epoch != key.key_epoch:
        raise InvalidInput(f"the label is for key epoch {label.key_epoch}, but this key has epoch {key.key_epoch}")


__getattr__ = names_of(__name__)

"""One-time secrets (after CALYPSO's OTS): each record's key is shared separately, among holders chosen by the writer.

1. The writer chooses a polynomial p of degree t − 1. K = H(p(0), label) and wrapped = AEAD(K, content key, label).
2. The capsule contains the table's number, the commitments C_k = p_k·B, wrapped, and for each holder i a "box": the
   share p(i), encrypted to the holder's X25519 key and bound to this label and table.
3. Deposit: holder i decrypts its box and checks p(i)·B = Σ i^k·C_k. A record is deposited once t holders confirm this.
4. Release: holder i checks again, and encrypts p(i) to the reader's key.
5. The reader interpolates p(0) from any t shares. If decryption fails, it checks each share in the same way to find the
   invalid ones.

No ceremony is needed and anybody can be a holder, so the scheme works before there is a threshold key, in emergencies,
and for patients who choose their own trustees. No holder can decrypt its share of a capsule that was moved to another
label or table. A capsule names its table, because holder 3 of one table may be holder 2 of another.

Publicly verifiable shares (PVSS, Schoenmakers 1999) would cost 64 bytes per record and holder, and each would take a
millisecond to verify.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated

from msgspec import Meta

from p2pledger.health.threshold.capsule import CONTENT_KEY_BYTES, WRAPPED_BYTES, Label
from p2pledger.health.threshold.encryption import SEALING_BYTES, BoxSecret, Sealer, decrypt_once, encrypt_once, seal
from p2pledger.health.threshold.group import Point, Random, Scalar, as_scalar, random_scalar
from p2pledger.health.threshold.key_release import AccessContext, OpenedKey, open_with, sealer_of, share_context
from p2pledger.health.threshold.shamir import Polynomial, check_commitments, check_share, combine
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, wide_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import U64, Bytes32

_BOX_BYTES = 32 + SEALING_BYTES
ONE_TIME_BYTES_MAX = 128 + limits.VALIDATORS_MAX * (34 + _BOX_BYTES + 2)
ONE_TIME_EPOCH = 0
"""The key epoch in the labels of one-time secrets. Threshold keys start at epoch 1."""


class OneTimeCapsule(Record, frozen=True):
    """An encrypted content key with its own encrypted shares."""

    table: U64
    """The number of the deposit table whose validators the shares are encrypted to."""
    commitments: Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.VALIDATORS_MAX)]
    boxes: Annotated[
        tuple[Annotated[bytes, Meta(min_length=_BOX_BYTES, max_length=_BOX_BYTES)], ...],
        Meta(min_length=1, max_length=limits.VALIDATORS_MAX),
    ]
    """The encrypted shares, in the order of the holders."""
    wrapped: Annotated[bytes, Meta(min_length=WRAPPED_BYTES, max_length=WRAPPED_BYTES)]


class OneTime:
    """The `KeyRelease` scheme in which any `threshold` owners of the given X25519 keys can open a capsule."""

    def __init__(self, boxes: Sequence[bytes], threshold: int, table: int = 0) -> None:
        """Validate the holders. `table` is the public number of this list, or 0 if the writer chose the holders.

        Raises InvalidInput unless 1 ≤ threshold ≤ number of holders ≤ 50 and all keys are distinct.
        """
        if not 1 <= threshold <= len(boxes) <= limits.VALIDATORS_MAX:
            raise InvalidInput(
                f"cannot share a key among {threshold} of {len(boxes)} holders: the threshold must be between 1 and "
                f"the number of holders, which is at most {limits.VALIDATORS_MAX}"
            )
        if len(set(boxes)) != len(boxes):
            raise InvalidInput("the same key appears twice among the holders")
        self.boxes = tuple(boxes)
        self.table = table
        self._threshold = threshold

    @property
    def threshold(self) -> int:
        return self._threshold

    @property
    def holders(self) -> tuple[int, ...]:
        return tuple(range(1, len(self.boxes) + 1))

    def wrap(self, content_key: bytes, label: Label, random: Random) -> bytes:
        """Encrypt a content key into a capsule. Raises InvalidInput if a holder's key is not usable."""
        assert len(content_key) == CONTENT_KEY_BYTES, f"a content key of {len(content_key)} bytes"
        secret = random_scalar(random)
        polynomial = Polynomial.through(secret, self._threshold, random)
        boxes = tuple(
            seal(box, polynomial.at(index), _box_context(label, self.table, index), random)
            for index, box in enumerate(self.boxes, start=1)
        )
        wrapped = encrypt_once(_key(secret, label), content_key, self._wrapping(label))
        return encode(OneTimeCapsule(self.table, polynomial.commitments(), boxes, wrapped))

    def check(self, capsule: bytes, label: Label) -> None:
        """Verify the capsule's format. Only a holder can check that its share matches the label and commitments."""
        self.parse(capsule)

    def open(
        self, capsule: bytes, label: Label, access: AccessContext, reader: BoxSecret, shares: Mapping[int, bytes]
    ) -> OpenedKey:
        """Decrypt the content key from the shares. Raises TooFewShares, InvalidInput or ProofError."""
        parts, commitments = self.parse(capsule)

        def read(index: int, sealed: bytes) -> Scalar:
            return as_scalar(reader.open(sealed, share_context(capsule, label, access, index, self.table)))

        def unwrap(good: dict[int, Scalar]) -> bytes:
            return decrypt_once(_key(combine(good), label), parts.wrapped, self._wrapping(label))

        def verify(index: int, share: Scalar) -> None:
            check_share(share, commitments, index)

        return open_with(self, shares, read, lambda: verify, unwrap)

    def parse(self, capsule: bytes) -> tuple[OneTimeCapsule, tuple[Point, ...]]:
        """Decode the capsule and its commitments. Raises InvalidInput if it was not made for these holders."""
        parts = read_capsule(capsule)
        if parts.table != self.table:
            raise InvalidInput(f"the capsule was made for deposit table {parts.table}, not deposit table {self.table}")
        if len(parts.boxes) != len(self.boxes):
            raise InvalidInput(f"the capsule is for {len(parts.boxes)} holders, but the table has {len(self.boxes)}")
        return parts, check_commitments(parts.commitments, self._threshold)

    def _wrapping(self, label: Label) -> bytes:
        return encode((label, self.table))


class OneTimeHolder:
    """The `ShareHolder` that has one holder's private X25519 key."""

    __slots__ = ("_box", "_index", "_release")

    def __init__(self, release: OneTime, box: BoxSecret) -> None:
        """Find the holder's index. Raises InvalidInput if the key is not a holder's."""
        if box.public not in release.boxes:
            raise InvalidInput(f"key {box.public.hex()} does not belong to any holder")
        self._release, self._box = release, box
        self._index = release.boxes.index(box.public) + 1

    def __repr__(self) -> str:
        return f"OneTimeHolder(index={self._index})"

    @property
    def index(self) -> int:
        return self._index

    @property
    def table(self) -> int:
        """The number of the deposit table that this share holder belongs to."""
        return self._release.table

    def check(self, capsule: bytes, label: Label) -> None:
        """Decrypt this holder's share and verify it against the commitments. Raises InvalidInput or ProofError."""
        self._share(capsule, label)

    def release(
        self, capsule: bytes, label: Label, access: AccessContext, random: Random, sealer: Sealer | None = None
    ) -> bytes:
        """Return this holder's share, encrypted to the reader's key. Raises InvalidInput or ProofError."""
        share = self._share(capsule, label)
        context = share_context(capsule, label, access, self._index, self.table)
        return sealer_of(access, random, sealer).seal(share, context)

    def _share(self, capsule: bytes, label: Label) -> Scalar:
        parts, commitments = self._release.parse(capsule)
        try:
            opened = self._box.open(parts.boxes[self._index - 1], _box_context(label, self.table, self._index))
        except InvalidInput as error:
            raise ProofError(
                f"share {self._index} was not encrypted for record {label.batch_id.hex()}/{label.index}"
            ) from error
        share = as_scalar(opened)
        check_share(share, commitments, self._index)
        return share


def read_capsule(capsule: bytes) -> OneTimeCapsule:
    """Decode a one-time capsule without checking it against any holders. Raises InvalidInput."""
    return decode(OneTimeCapsule, capsule, ONE_TIME_BYTES_MAX)


def _box_context(label: Label, table: int, index: int) -> bytes:
    return encode(("one-time", label, table, index))


def _key(secret: Scalar, label: Label) -> bytes:
    return wide_hash(Domain.CAPSULE_KEY, encode(label), key=secret)[:32]

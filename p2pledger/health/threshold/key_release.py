"""The common interface of the schemes that share a content key among n holders, used by vaults, nodes and readers.

`KeyRelease` is the public side: a writer wraps a key, anybody checks a capsule, and a reader opens it with the shares
of any t holders. `ShareHolder` is one holder with its secret. There are two implementations, which pass the same tests:
`long_term.LongTerm` (one threshold key for all records) and `one_time.OneTime` (a separate sharing for each record).

    key = secrets.token_bytes(32)                                          # the writer
    capsule = release.wrap(key, label, secrets.token_bytes)
    sealed = holder.release(capsule, label, access, secrets.token_bytes)   # each holder, if the chain allows it
    opened = release.open(capsule, label, access, BoxSecret(ephemeral), {index: sealed, ...})   # the reader
    opened.content_key, opened.wrong                                       # wrong: who sent an invalid share

A capsule is bound to a `Label` and a share to an `AccessContext`, so neither can be reused elsewhere. Whether a share
may be released is decided in `health/key_release/policy.py`, from the holder's own final state.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol, TypeVar

from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.encryption import BoxSecret, Sealer
from p2pledger.health.threshold.group import Random
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, ProofError, Unavailable
from p2pledger.primitives.ids import Bytes16, Bytes32

P = TypeVar("P")
"""The type of a decrypted key share, which depends on the key release scheme."""


class AccessContext(Record, frozen=True):
    """The access for which a share is released, and the only key to which it may be encrypted."""

    access_id: Bytes16
    reader: Bytes32
    """The ephemeral X25519 key that the access request on the chain has bound to the reader."""


@dataclass(frozen=True, slots=True)
class OpenedKey:
    """A decrypted content key, and the holders that were caught sending invalid shares."""

    content_key: bytes
    wrong: tuple[int, ...]
    """The indices of the holders that sent invalid shares, in ascending order."""


class TooFewShares(Unavailable):
    """Too few of the key shares received are valid to decrypt. Replies from more holders may still be enough."""

    def __init__(self, threshold: int, good: Iterable[int], missing: Iterable[int], wrong: Iterable[int]) -> None:
        self.good, self.missing, self.wrong = tuple(good), tuple(missing), tuple(wrong)
        super().__init__(
            f"too few valid key shares: {len(self.good)} of the {threshold} needed "
            f"(holders that sent no share: {_listed(self.missing)}; an invalid share: {_listed(self.wrong)})"
        )


class KeyRelease(Protocol):
    """The public side of a key release scheme. It holds no secrets."""

    @property
    def threshold(self) -> int:
        """The number of holders needed to open a capsule."""

    @property
    def holders(self) -> tuple[int, ...]:
        """The indices of all holders, ascending from 1."""

    def wrap(self, content_key: bytes, label: Label, random: Random) -> bytes:
        """Encrypt a 32-byte content key into a capsule."""

    def check(self, capsule: bytes, label: Label) -> None:
        """Verify the capsule as far as is possible without a secret. Raises InvalidInput or ProofError."""

    def open(
        self, capsule: bytes, label: Label, access: AccessContext, reader: BoxSecret, shares: Mapping[int, bytes]
    ) -> OpenedKey:
        """Decrypt the content key from the shares received, which are keyed by holder index.

        Only as many shares as needed are examined. Raises TooFewShares, which lists the missing and the invalid shares,
        or InvalidInput or ProofError if the capsule is not valid for this label.
        """


class ShareHolder(Protocol):
    """One of the n holders of key shares, with its secret."""

    @property
    def index(self) -> int:
        """The index of this holder, counted from 1."""

    def check(self, capsule: bytes, label: Label) -> None:
        """Verify that this holder could release its share of the capsule. Raises InvalidInput or ProofError."""

    def release(
        self, capsule: bytes, label: Label, access: AccessContext, random: Random, sealer: Sealer | None = None
    ) -> bytes:
        """Check the capsule, and return this holder's verifiable share, encrypted to the reader's key.

        To release several shares for one access, pass the same `sealer` each time. Raises like `check`.
        """


def sealer_of(access: AccessContext, random: Random, sealer: Sealer | None) -> Sealer:
    """Return `sealer`, or a new one if it is None. Raises InvalidInput if the reader's key is not usable."""
    if sealer is None:
        return Sealer(access.reader, random)
    assert sealer.reader == access.reader, "a share may be encrypted only to the reader's key (I-5)"
    return sealer


def share_context(capsule: bytes, label: Label, access: AccessContext, index: int, share_epoch: int) -> bytes:
    """Return the encryption context that binds a released key share to its capsule, label, access and holder.

    It also binds the share to the particular sharing of the secret.
    """
    return encode((label, sha256(capsule), access, index, share_epoch))


def open_with(
    release: KeyRelease,
    shares: Mapping[int, bytes],
    read: Callable[[int, bytes], P],
    verifier: Callable[[], Callable[[int, P], None]],
    unwrap: Callable[[dict[int, P]], bytes],
) -> OpenedKey:
    """Decrypt the content key with the first t usable shares in index order. Raises TooFewShares.

    The first attempt verifies nothing, because decryption is authenticated and covers the label. Only if it fails is
    the capsule checked (`verifier` raises like `check`), and then each share. A reader thus pays for verification only
    when somebody has cheated, and can then tell who it was.
    """
    readable: dict[int, P] = {}
    wrong: list[int] = []
    for index in sorted(shares):
        try:
            readable[index] = read(_known(index, release), shares[index])
        except InvalidInput, ProofError:
            wrong.append(index)
        if len(readable) == release.threshold:
            try:
                return OpenedKey(unwrap(readable), tuple(wrong))
            except InvalidInput, ProofError:
                break  # One of the shares is invalid, or the capsule is.
    good, invalid = _verified(release, shares, read, verifier())
    if len(good) < release.threshold:
        missing = [index for index in release.holders if index not in shares]
        raise TooFewShares(release.threshold, good, missing, invalid)
    return OpenedKey(unwrap(good), tuple(invalid))


def _verified(
    release: KeyRelease,
    shares: Mapping[int, bytes],
    read: Callable[[int, bytes], P],
    verify: Callable[[int, P], None],
) -> tuple[dict[int, P], list[int]]:
    """Return the first t valid shares, and the indices of the invalid ones found on the way."""
    good: dict[int, P] = {}
    invalid: list[int] = []
    for index in sorted(shares):
        if len(good) == release.threshold:
            break
        try:
            share = read(_known(index, release), shares[index])
            verify(index, share)
            good[index] = share
        except InvalidInput, ProofError:
            invalid.append(index)
    return good, invalid


def _known(index: int, release: KeyRelease) -> int:
    if index not in release.holders:
        raise InvalidInput(f"there is no holder {index}; the holders are 1 to {len(release.holders)}")
    return index


def _listed(indices: tuple[int, ...]) -> str:
    return ", ".join(map(str, indices)) or "none"

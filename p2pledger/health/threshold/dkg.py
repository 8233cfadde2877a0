"""Distributed key generation (DKG): the ceremony that creates or reshares a threshold key, with the chain as broadcast.

The ceremony is a function of the ordered messages and of block time, so every node computes the same result. It follows
Pedersen 1991, with complaints as in Gennaro, Jarecki, Krawczyk and Rabin 2007:

1. Join: each receiver publishes a fresh X25519 key. It deletes the private key at the end, because the encrypted
   sub-shares stay on the chain for ever.
2. Deal: each dealer commits to a polynomial f and encrypts f(j) to every receiver j that has joined. For a new key the
   secret is random; for a resharing it is the dealer's old share (reshare.py).
3. Report: each receiver decrypts its sub-shares, checks them against the commitments, and accuses the dealers that
   cheated.
4. Justify: an accused dealer publishes f(j). A dealer that does not, or has more than n − t accusers, is excluded.
5. Confirm: the remaining dealers, QUAL, determine the joint commitments. Each receiver stores its share and then
   confirms their digest. With t confirmations the key is active.

A phase ends when everybody has sent their message, or after `phase_ms` of block time if enough have. With t = n − f,
the f Byzantine validators can neither learn the secret nor stop the ceremony. A false accusation reveals only the
accuser's own sub-share. The last dealer can bias some bits of X (Gennaro et al.). That is harmless, because capsules
need only that nobody knows x, not that X is uniform, and nobody does as long as one dealer in QUAL is honest.

Each message is accepted once from each validator. Everything else raises Refused.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health.threshold.encryption import SEALING_BYTES, is_box_key
from p2pledger.health.threshold.group import Summation, as_scalar, point_sum
from p2pledger.health.threshold.long_term import LongTerm, ThresholdKey
from p2pledger.health.threshold.reshare import added, check_origin, new_commitments, selected
from p2pledger.health.threshold.shamir import check_commitments, check_share
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused
from p2pledger.primitives.ids import U64, Bytes32, ChainId, Millis

Index = Annotated[int, Meta(ge=1, le=limits.VALIDATORS_MAX)]
Indices = Annotated[tuple[Index, ...], Meta(max_length=limits.VALIDATORS_MAX)]
KeyList = Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.VALIDATORS_MAX)]


class Phase(IntEnum):
    """The phase of a ceremony."""

    JOIN = 1
    DEAL = 2
    REPORT = 3
    JUSTIFY = 4
    CONFIRM = 5
    ACTIVE = 6
    FAILED = 7


class CeremonyId(Record, frozen=True):
    """Identifies a ceremony. Every message carries this id, and every encrypted sub-share is bound to it."""

    key_epoch: U64
    share_epoch: U64
    """The share epoch that a resharing produces, or 0 if the ceremony generates a new key."""
    attempt: U64
    """The number of this attempt at the ceremony, counted from 0 and increased after each failure."""


class SealedShare(Record, frozen=True):
    """A sub-share encrypted with `encryption.seal`, split into fixed-size fields so that it cannot carry free text."""

    ephemeral: Bytes32
    body: Annotated[bytes, Meta(min_length=SEALING_BYTES, max_length=SEALING_BYTES)]

    @property
    def sealed(self) -> bytes:
        return self.ephemeral + self.body

    @staticmethod
    def of(sealed: bytes) -> "SealedShare":
        """Split the output of `encryption.seal` into the ephemeral public key and the ciphertext."""
        return SealedShare(sealed[:32], sealed[32:])


class Deal(Record, frozen=True):
    """What one dealer publishes on the chain."""

    commitments: Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.VALIDATORS_MAX)]
    boxes: Annotated[tuple[SealedShare | None, ...], Meta(min_length=1, max_length=limits.VALIDATORS_MAX)]
    """The encrypted sub-share for each receiver; None for receivers that have not joined."""


class Ceremony(Record, frozen=True):
    """The progress of a DKG or resharing. The deals are large, and so are stored separately."""

    chain: ChainId
    id: CeremonyId
    receivers: KeyList
    """The validators that get a share. The one at position i has index i + 1."""
    dealers: KeyList
    """The validators that deal. In a resharing these are the holders of `source`."""
    threshold: Index
    """How many shares of the resulting key will be needed to decrypt."""
    source: ThresholdKey | None
    """The key that is being reshared; None for a new key."""
    phase_ms: U64
    since_ms: Millis
    """Block time at which the phase began."""
    phase: Phase = Phase.JOIN
    boxes: tuple[Bytes32 | None, ...] = ()
    """Each receiver's X25519 key, in order; None until it joins."""
    dealt: Indices = ()
    reported: Indices = ()
    complaints: tuple[tuple[Index, Index], ...] = ()
    """Pairs of accused dealer and accusing receiver, in ascending order."""
    justified: tuple[tuple[Index, Index], ...] = ()
    confirmed: Indices = ()

    @property
    def joined(self) -> tuple[int, ...]:
        """The indices of the receivers that have joined."""
        return tuple(index for index, box in enumerate(self.boxes, start=1) if box is not None)

    @property
    def dealers_needed(self) -> int:
        """The minimum number of dealers: t for a new key, so that one is honest, or the old key's threshold."""
        return self.threshold if self.source is None else self.source.threshold

    @property
    def excluded(self) -> tuple[int, ...]:
        """The dealers with an unanswered accusation, or with more accusers than there can be Byzantine validators."""
        return tuple(dealer for dealer in self.dealt if self._is_guilty(dealer))

    def _is_guilty(self, dealer: int) -> bool:
        accusations = [pair for pair in self.complaints if pair[0] == dealer]
        faulty_max = len(self.receivers) - self.threshold
        return len(accusations) > faulty_max or any(pair not in self.justified for pair in accusations)

    @property
    def qualified(self) -> tuple[int, ...]:
        """The set QUAL of dealers that are not excluded. It is final once the justify phase is over."""
        return tuple(dealer for dealer in self.dealt if dealer not in self.excluded)

    @property
    def contributors(self) -> tuple[int, ...]:
        """The dealers whose deals form the key.

        For a new key these are all qualified dealers. For a resharing they are those that `reshare.selected` picks.
        """
        return self.qualified if self.source is None else selected(self.qualified, self.source.threshold)

    def receiver(self, validator: bytes) -> int:
        """Return a validator's index as a receiver. Raises Refused(E_ROLE) if it has no such role."""
        return _index(self.receivers, validator)

    def dealer(self, validator: bytes) -> int:
        """Return a validator's index as a dealer. Raises Refused(E_ROLE) if it has no such role."""
        return _index(self.dealers, validator)

    def at(self, time_ms: int) -> "Ceremony":
        """Return the ceremony as of this block time, after closing every phase that is complete or has timed out."""
        ceremony = self
        while (closed := _closed(ceremony, time_ms)) is not None:
            ceremony = closed
        return ceremony

    def box_context(self, dealer: int, receiver: int) -> bytes:
        """Return the encryption context that binds a sub-share to this chain, ceremony, dealer and receiver."""
        return tagged_hash(Domain.CEREMONY, encode((self.chain, self.id, dealer, receiver)))


def _index(validators: KeyList, validator: bytes) -> int:
    if validator not in validators:
        raise Refused(Code.E_ROLE)
    return validators.index(validator) + 1


def begin(
    chain: ChainId,
    identifier: CeremonyId,
    receivers: KeyList,
    threshold: int,
    time_ms: Millis,
    source: tuple[ThresholdKey, KeyList] | None = None,
    phase_ms: int = limits.CEREMONY_PHASE_MS,
) -> Ceremony:
    """Create a ceremony that nobody has joined yet. For a resharing, `source` is the key with its current holders."""
    key, dealers = (None, receivers) if source is None else source
    assert 1 <= threshold <= len(receivers), f"{threshold} of {len(receivers)}"
    assert (key is None) == (identifier.share_epoch == 0), "share epoch 0 is for a new key, later ones for resharing"
    return Ceremony(
        chain, identifier, receivers, dealers, threshold, key, phase_ms, time_ms, boxes=(None,) * len(receivers)
    )


def join(ceremony: Ceremony, validator: bytes, box: bytes) -> Ceremony:
    """Add a receiver's X25519 key.

    Raises Refused with E_STATE, E_ROLE, E_FORMAT (a key of small order) or E_DUP (already joined, or another receiver's
    key).
    """
    _require(ceremony, Phase.JOIN)
    place = ceremony.receiver(validator) - 1
    if not is_box_key(box):
        raise Refused(Code.E_FORMAT)
    if ceremony.boxes[place] is not None or box in ceremony.boxes:
        raise Refused(Code.E_DUP)
    return replace(ceremony, boxes=(*ceremony.boxes[:place], box, *ceremony.boxes[place + 1 :]))


def deal(ceremony: Ceremony, validator: bytes, dealt: Deal) -> Ceremony:
    """Add a dealer's deal. Raises Refused with E_STATE, E_ROLE, E_DUP or E_DEAL (the deal is visibly invalid)."""
    _require(ceremony, Phase.DEAL)
    dealer = ceremony.dealer(validator)
    if dealer in ceremony.dealt:
        raise Refused(Code.E_DUP)
    if dealer not in _expected_dealers(ceremony):
        raise Refused(Code.E_ROLE)
    _check_deal(ceremony, dealer, dealt)
    return replace(ceremony, dealt=tuple(sorted((*ceremony.dealt, dealer))))


def _check_deal(ceremony: Ceremony, dealer: int, dealt: Deal) -> None:
    sealed = tuple(index for index, box in enumerate(dealt.boxes, start=1) if box is not None)
    if len(dealt.boxes) != len(ceremony.receivers) or sealed != ceremony.joined:
        raise Refused(Code.E_DEAL)
    try:
        commitments = check_commitments(dealt.commitments, ceremony.threshold)
        if ceremony.source is not None:
            check_origin(LongTerm(ceremony.source), dealer, commitments)
    except (InvalidInput, ProofError) as error:
        raise Refused(Code.E_DEAL) from error


def report(ceremony: Ceremony, validator: bytes, cheats: Indices) -> Ceremony:
    """Add a receiver's list of cheating dealers. Raises Refused with E_STATE, E_ROLE, E_DUP or E_FORMAT (a
    bad list).
    """
    _require(ceremony, Phase.REPORT)
    receiver = ceremony.receiver(validator)
    if receiver not in ceremony.joined:
        raise Refused(Code.E_ROLE)
    if receiver in ceremony.reported:
        raise Refused(Code.E_DUP)
    if tuple(sorted(set(cheats))) != cheats or not set(cheats) <= set(ceremony.dealt):
        raise Refused(Code.E_FORMAT)
    return replace(
        ceremony,
        reported=tuple(sorted((*ceremony.reported, receiver))),
        complaints=tuple(sorted((*ceremony.complaints, *((dealer, receiver) for dealer in cheats)))),
    )


def justify(ceremony: Ceremony, validator: bytes, receiver: int, share: bytes, dealt: Deal) -> Ceremony:
    """Accept the sub-share that an accused dealer reveals. `dealt` is that dealer's deal.

    Raises Refused with E_STATE, E_ROLE, E_NOT_FOUND (no such accusation), E_DUP or E_DEAL (not on the dealer's
    polynomial).
    """
    _require(ceremony, Phase.JUSTIFY)
    pair = (ceremony.dealer(validator), receiver)
    if pair not in ceremony.complaints:
        raise Refused(Code.E_NOT_FOUND)
    if pair in ceremony.justified:
        raise Refused(Code.E_DUP)
    try:
        check_share(as_scalar(share), check_commitments(dealt.commitments, ceremony.threshold), receiver)
    except (InvalidInput, ProofError) as error:
        raise Refused(Code.E_DEAL) from error
    return replace(ceremony, justified=tuple(sorted((*ceremony.justified, pair))))


def confirm(ceremony: Ceremony, validator: bytes, digest: bytes, key: ThresholdKey) -> Ceremony:
    """Add a receiver's confirmation that it has stored its share of `key`, the ceremony's outcome.

    Raises Refused with E_STATE, E_ROLE, E_DUP or E_DEAL (the digest is not that of `key`).
    """
    _require(ceremony, Phase.CONFIRM)
    receiver = ceremony.receiver(validator)
    if receiver not in ceremony.joined:
        raise Refused(Code.E_ROLE)
    if receiver in ceremony.confirmed:
        raise Refused(Code.E_DUP)
    if digest != key.digest:
        raise Refused(Code.E_DEAL)
    confirmed = tuple(sorted((*ceremony.confirmed, receiver)))
    is_active = len(confirmed) >= ceremony.threshold
    return replace(ceremony, confirmed=confirmed, phase=Phase.ACTIVE if is_active else Phase.CONFIRM)


def outcome(ceremony: Ceremony, deals: Mapping[int, Deal], summation: Summation = point_sum) -> ThresholdKey:
    """Compute the threshold key from the deals of the contributing dealers.

    Raises ProofError if all the deals together cancel each other out, which they do not if one is honest. Two dealers
    can always make their own two deals cancel out, so a partial sum must not matter.
    """
    dealt = {
        dealer: check_commitments(deals[dealer].commitments, ceremony.threshold) for dealer in ceremony.contributors
    }
    joint = added(list(dealt.values()), summation) if ceremony.source is None else new_commitments(dealt, summation)
    if ceremony.source is not None and joint[0] != ceremony.source.public:
        raise ProofError("the resharing would change the threshold key")
    return ThresholdKey(ceremony.id.key_epoch, ceremony.id.share_epoch, len(ceremony.receivers), joint)


def _require(ceremony: Ceremony, phase: Phase) -> None:
    if ceremony.phase != phase:
        raise Refused(Code.E_STATE)


def _expected_dealers(ceremony: Ceremony) -> tuple[int, ...]:
    """Return who may deal: the receivers that have joined for a new key, or all holders for a resharing."""
    return ceremony.joined if ceremony.source is None else tuple(range(1, len(ceremony.dealers) + 1))


def _closed(ceremony: Ceremony, time_ms: int) -> Ceremony | None:
    """Return the ceremony in its next phase if the current one is over, else None.

    The next phase starts at the block time of the message that finds the current one over, not at the deadline. On an
    idle chain, nobody may have had a chance to send anything in between.
    """
    is_late = time_ms >= ceremony.since_ms + ceremony.phase_ms
    match ceremony.phase:
        case Phase.JOIN:
            is_over, following = len(ceremony.joined) == len(ceremony.receivers), Phase.DEAL
            has_enough = len(ceremony.joined) >= ceremony.threshold
        case Phase.DEAL:
            is_over, following = ceremony.dealt == _expected_dealers(ceremony), Phase.REPORT
            has_enough = len(ceremony.dealt) >= ceremony.dealers_needed
        case Phase.REPORT:
            is_over, has_enough = ceremony.reported == ceremony.joined, True
            following = Phase.JUSTIFY if ceremony.complaints else _after_justification(ceremony)
        case Phase.JUSTIFY:
            is_over, has_enough = ceremony.justified == ceremony.complaints, True
            following = _after_justification(ceremony)
        case Phase.CONFIRM:
            is_over, has_enough, following = False, False, Phase.FAILED
        case _:
            return None
    if not (is_over or is_late):
        return None
    return replace(ceremony, phase=following if has_enough else Phase.FAILED, since_ms=Millis(time_ms))


def _after_justification(ceremony: Ceremony) -> Phase:
    return Phase.CONFIRM if len(ceremony.qualified) >= ceremony.dealers_needed else Phase.FAILED


__getattr__ = names_of(__name__)

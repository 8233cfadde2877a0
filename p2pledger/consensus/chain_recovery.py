"""Check a recovered chain's genesis against the old chain (docs/protocol.md, L5).

The old chain's proofs show who its last validators were, and whether it went further than the new genesis claims.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from p2pledger.chain.continuation import Continuation
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof, follow
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height, ValidatorId


@dataclass(frozen=True, slots=True)
class RivalTip:
    """A committed block of the old chain that the recovered chain omits.

    The new genesis must be remade from this block.
    """

    height: Height
    liars: tuple[ValidatorId, ...]
    """The validators that voted for this block, but concealed it in their closing statements."""


def check_history(continued: Continuation, old: EpochConfigs) -> None:
    """Raise ProofError unless the old chain's epoch change proofs lead to the validators that the new genesis names.

    `old` holds the known epochs of the old chain, at least its genesis. The epochs proven here are added to it.
    """
    tip = continued.tip
    if old.newest.epoch > tip.epoch + (continued.following is not None):
        raise ProofError(
            f"the old chain has reached epoch {old.newest.epoch}, but the new genesis continues from epoch {tip.epoch}"
        )
    try:
        history = decode(tuple[EpochChangeProof, ...], continued.history, GENESIS_BYTES_MAX)
        follow(history, old)
        voters = old.of(tip.epoch).validators.members
    except InvalidInput as error:
        raise ProofError(f"cannot verify who the old chain's last members were: {error}") from error
    if voters != continued.voters:
        raise ProofError(f"the validators of epoch {tip.epoch} were not those that the new genesis names")


def history_of(passages: Iterable[EpochChangeProof]) -> bytes:
    """Encode the old chain's epoch change proofs for a new genesis, where `check_history` verifies them.

    If the proofs would not fit in a genesis, encode none. Anybody who kept the old chain does not need them.
    """
    found = encode(tuple(passages))
    return found if len(found) < GENESIS_BYTES_MAX // 2 else encode(())


def rival_tip(continued: Continuation, certificate: Certificate, voters: ValidatorSet) -> RivalTip | None:
    """Return a `RivalTip` if a commit certificate of the old chain contradicts the new genesis, or else None.

    Raise InvalidInput if `voters` did not sign the certificate.
    """
    tip = continued.tip
    check_certificate(certificate, continued.chain, voters)
    if certificate.kind != "commit" or certificate.block_hash == tip.hash:
        return None
    rank, reached = _rank(certificate), (tip.epoch, continued.proof.view, tip.height)
    if certificate.height < tip.height and rank <= reached:
        return None
    voted = {voters.members[vote.seat].id for vote in certificate.votes}  # Each voter held a certificate (P6).
    liars = tuple(one.validator for one in continued.closings if one.validator in voted and one.rank < rank)
    return RivalTip(certificate.height, liars)


def voters_of(continued: Continuation, epoch: Epoch) -> ValidatorSet:
    """Return the validators of an epoch of the old chain. Raise InvalidInput if the new genesis does not name them."""
    if epoch == continued.tip.epoch:
        return ValidatorSet.of(continued.voters)
    if continued.following is not None and epoch == continued.following.epoch:
        return continued.last_set
    raise InvalidInput(
        f"the new genesis does not name the validators of epoch {epoch}; provide an exported log instead"
    )


def _rank(certificate: Certificate) -> tuple[int, int, int]:
    return (certificate.epoch, *certificate.rank)

"""What the old chain itself says of a new one that goes on from it: who its last members were, and whether it has gone
further (docs/protocol.md, L5).
"""

from collections.abc import Iterable
from dataclasses import dataclass

from p2pledger.chain.continuation import Continuation
from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.genesis import GENESIS_BYTES_MAX
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.epoch_change import Passage, follow
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height, ValidatorId


@dataclass(frozen=True, slots=True)
class RivalTip:
    """A committed block that the new chain leaves out. It is void, and to be made again from here."""

    height: Height
    liars: tuple[ValidatorId, ...]
    """Who has closed, and has voted for this block all the same, or had before without saying so."""


def check_history(continued: Continuation, old: Charters) -> None:
    """Raises ProofError unless the last voters are those to whom the old chain's own members have led.

    `old`: what is known of the old chain, its genesis at least. It knows more afterwards.
    """
    tip = continued.tip
    if old.newest.epoch > tip.epoch + (continued.following is not None):
        raise ProofError(f"the old chain has reached epoch {old.newest.epoch}, this goes on from epoch {tip.epoch}")
    try:
        history = decode(tuple[Passage, ...], continued.history, GENESIS_BYTES_MAX)
        follow(history, old)
        voters = old.of(tip.epoch).validators.members
    except InvalidInput as error:
        raise ProofError(f"nothing shows who the old chain's last members were: {error}") from error
    if voters != continued.voters:
        raise ProofError(f"the validators of epoch {tip.epoch} were others than the new genesis says")


def history_of(passages: Iterable[Passage]) -> bytes:
    """What `check_history` reads; nothing where it would not fit into a genesis. Those who kept it need none."""
    found = encode(tuple(passages))
    return found if len(found) < GENESIS_BYTES_MAX // 2 else encode(())


def rival_tip(continued: Continuation, certificate: Certificate, voters: ValidatorSet) -> RivalTip | None:
    """What this commit certificate of the old chain, by `voters`, shows against the new one; None: nothing.

    Raises InvalidInput for one that they have not signed.
    """
    tip = continued.tip
    check_certificate(certificate, continued.chain, voters)
    if certificate.kind != "commit" or certificate.block_hash == tip.hash:
        return None
    rank, reached = _rank(certificate), (tip.epoch, continued.proof.view, tip.height)
    if certificate.height < tip.height and rank <= reached:
        return None
    voted = {voters.members[vote.seat].id for vote in certificate.votes}  # each has held a certificate before (P6)
    liars = tuple(one.validator for one in continued.closings if one.validator in voted and one.rank < rank)
    return RivalTip(certificate.height, liars)


def voters_of(continued: Continuation, epoch: Epoch) -> ValidatorSet:
    """Who has voted in an epoch of the old chain, as far as the new genesis knows; raises InvalidInput."""
    if epoch == continued.tip.epoch:
        return ValidatorSet.of(continued.voters)
    if continued.following is not None and epoch == continued.following.epoch:
        return continued.last_set
    raise InvalidInput(f"nothing here says who voted in epoch {epoch}: bring an exported log")


def _rank(certificate: Certificate) -> tuple[int, int, int]:
    return (certificate.epoch, *certificate.rank)

"""How one epoch hands over to the next: proof enough for whoever knows the charter of the one before (P18)."""

from collections.abc import Iterable

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import Charter, Charters, NextCharter
from p2pledger.consensus.anchor import Anchor, check_signed
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, ProofError


class Passage(Record, frozen=True):
    """Whoever committed an epoch's last block has one, and gives it to whoever still speaks in that epoch."""

    last: Header
    certificate: Certificate
    """Of this very block: none above it is ever certified in its epoch."""
    charter: NextCharter


class RivalPassage(ProofError):
    """One epoch has two good ends: more than f of its validators have lied, or their old keys were stolen. Stop."""


def check_passage(passage: Passage, charters: Charters) -> Charter:
    """The charter that it leads to; raises ProofError naming what does not hold."""
    try:
        charters.of(passage.last.epoch)
        check_signed(Anchor((passage.last,), passage.certificate), charters)
        return passage.charter.after(passage.last)
    except InvalidInput as error:
        raise ProofError(f"no passage: {error}") from error


def follow(passages: Iterable[Passage], charters: Charters) -> None:
    """Learn the charters that these lead to, one after the other; raises ProofError, and keeps those before it.

    Nobody is led back behind a charter that is known: those who signed there may have left, and lost their keys.
    """
    for passage in passages:
        charter = check_passage(passage, charters)
        known = charters.upto(charter.epoch)
        if known.epoch < charter.epoch:
            charters.add(charter)
        elif known != charter:
            raise RivalPassage(f"blocks {known.boundary.hash.hex()} and {passage.last.hash.hex()} both end one epoch")

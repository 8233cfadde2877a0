"""Epoch change proofs, which take anybody who knows one epoch's configuration to the next one (P18)."""

from collections.abc import Iterable

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs, NextEpochConfig
from p2pledger.consensus.anchor import Anchor, check_signed
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, ProofError


class EpochChangeProof(Record, frozen=True):
    """An epoch change proof: the epoch's last header, its commit certificate and the next configuration.

    Every node that committed the last block has one, and can give it to peers that are still in that epoch.
    """

    last: Header
    certificate: Certificate
    """The commit certificate of the epoch's last block. No later block is ever certified in that epoch."""
    charter: NextEpochConfig


class RivalPassage(ProofError):
    """Two blocks are proven to end one epoch: more than f validators were Byzantine, or their old keys were stolen."""


def check_epoch_change(passage: EpochChangeProof, charters: EpochConfigs) -> EpochConfig:
    """Verify an epoch change proof and return the next epoch's configuration. Raise ProofError if it is invalid."""
    try:
        charters.of(passage.last.epoch)
        check_signed(Anchor((passage.last,), passage.certificate), charters)
        return passage.charter.after(passage.last)
    except InvalidInput as error:
        raise ProofError(f"invalid epoch change proof: {error}") from error


def follow(passages: Iterable[EpochChangeProof], charters: EpochConfigs) -> None:
    """Verify epoch change proofs in order, and add the configurations that they prove to `charters`.

    Raise ProofError at the first invalid proof; the configurations before it are kept. A known configuration is never
    replaced, because the validators of earlier epochs may have left and lost control of their keys.
    """
    for passage in passages:
        charter = check_epoch_change(passage, charters)
        known = charters.upto(charter.epoch)
        if known.epoch < charter.epoch:
            charters.add(charter)
        elif known != charter:
            raise RivalPassage(f"blocks {known.boundary.hash.hex()} and {passage.last.hash.hex()} both end one epoch")

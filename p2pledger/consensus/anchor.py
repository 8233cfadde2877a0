"""How somebody who holds only the genesis believes a header: a chain of headers that ends in a commit certificate."""

from itertools import pairwise
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.receipt import Executed, ReceiptProof, effects_root_of
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height

ANCHOR_HEADERS_MAX = 8_192
"""A root reaches a header within W heights, and a certificate follows. In a ledger that was taken in by ranges it may
be 64 headers away, which is all that clients of 0.1.0 read, and further only where no member has one nearer."""
ANCHOR_BYTES_MAX = 3 * 1024 * 1024
"""Of the headers in a proof; it fits a reply beside a page of a log."""


class Anchor(Record, frozen=True):
    """Headers linked by hash, the last one committed by `certificate`."""

    headers: Annotated[tuple[Header, ...], Meta(min_length=1, max_length=ANCHOR_HEADERS_MAX)]
    certificate: Certificate


class UnknownValidators(ProofError):
    """A later epoch's proof whose validators are not known here. If it is a good one, passages tell who they are."""

    def __init__(self, epoch: Epoch, reason: str) -> None:
        super().__init__(reason)
        self.epoch = epoch


def check_anchor(anchor: Anchor, charters: Charters) -> Header:
    """The first header, now known to be final; raises ProofError naming what does not hold.

    A later epoch's headers are believed as well, as long as its validators are those of the newest charter known. Those
    of an earlier one decide nothing beyond its end: they may have left, and lost their keys.
    """
    first, last = check_signed(anchor, charters), anchor.headers[-1]
    end = charters.end_of(last.epoch)
    if end is not None and last.height >= end.height and last != end:
        there, here = (f"{header.height} {header.hash[:4].hex()}" for header in (end, last))
        raise ProofError(f"epoch {last.epoch} ended with block {there}, the proof's last header is {here}")
    return first


def check_signed(anchor: Anchor, charters: Charters) -> Header:
    """As `check_anchor`, wherever its epoch may have ended."""
    headers, chain = anchor.headers, charters.chain
    for parent, child in pairwise(headers):
        if child.parent != parent.hash or child.height != parent.height + 1:
            raise ProofError(f"header {child.height} does not follow header {parent.height} of the proof")
    last = headers[-1]
    if any(header.chain != chain for header in headers):
        raise ProofError(f"a header of the proof is of another chain than {chain.hex()}")
    charter = charters.upto(last.epoch)
    if last.validators_hash != charter.validators.hash:
        known = f"epoch {charter.epoch}" if charter.epoch else "the genesis"
        reason = f"the proof's validators are not those of {known}"
        raise UnknownValidators(last.epoch, reason) if last.epoch else ProofError(reason)
    certificate = anchor.certificate
    if certificate.kind != "commit":
        raise ProofError("the proof's certificate is not a commit certificate")
    if (certificate.height, certificate.block_hash, certificate.epoch) != (last.height, last.hash, last.epoch):
        raise ProofError(f"the certificate commits height {certificate.height}, not the proof's last header")
    try:
        check_certificate(certificate, chain, charter.validators)
    except InvalidInput as error:
        raise ProofError(str(error)) from error
    return headers[0]


def effects_root_in(header: Header, parent_executed: Height, height: Height) -> bytes:
    """The effects root of `height` that this header carries; raises ProofError if it carries none."""
    index = height - parent_executed - 1
    if not 0 <= index < len(header.effects_roots):
        raise ProofError(f"header {header.height} carries no effects root of height {height}")
    return header.effects_roots[index]


class ReceiptEvidence(Record, frozen=True):
    """All that a client needs to believe a receipt with nothing but the genesis."""

    executed: Executed
    proof: ReceiptProof
    anchor: Anchor
    """Its first header is the one whose `effects_roots` end at `executed_height`."""


def check_receipt(evidence: ReceiptEvidence, charters: Charters, is_anchored: bool = False) -> Executed:
    """The receipt with its events, now known to be final; raises ProofError.

    `is_anchored`: the caller has checked this very anchor before.
    """
    header = evidence.anchor.headers[0] if is_anchored else check_anchor(evidence.anchor, charters)
    executed = evidence.executed
    if not executed.is_whole:
        raise ProofError("the receipt's events do not hash to what the receipt says")
    first = Height(header.executed_height - len(header.effects_roots))
    wanted = effects_root_in(header, first, executed.receipt.height)
    if effects_root_of(executed.receipt, evidence.proof) != wanted:
        raise ProofError(f"the receipt is not in the effects tree of height {executed.receipt.height}")
    return executed

"""Finality proofs for light clients: a chain of headers that ends in a commit certificate.

With such an anchor, a client that holds only the genesis can trust a header, and the receipts and state under its
roots.
"""

from itertools import pairwise
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.receipt import Executed, ReceiptProof, effects_root_of
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height

ANCHOR_HEADERS_MAX = 8_192
"""The most headers in a proof. A root appears in a header within W heights, and a certificate usually follows at once.

In a ledger filled by block sync, the certificate may be 64 headers away, which is the most that 0.1.0 clients read. It
is further away only if no member has a nearer one.
"""
ANCHOR_BYTES_MAX = 3 * 1024 * 1024
"""The total size of a proof's headers, chosen to fit in a reply together with a page of an access log."""


class Anchor(Record, frozen=True):
    """A finality proof: headers linked by hash, and a commit certificate for the last of them."""

    headers: Annotated[tuple[Header, ...], Meta(min_length=1, max_length=ANCHOR_HEADERS_MAX)]
    certificate: Certificate


class UnknownValidators(ProofError):
    """The proof is from a later epoch whose validators we do not know. Fetch the epoch change proofs and retry."""

    def __init__(self, epoch: Epoch, reason: str) -> None:
        super().__init__(reason)
        self.epoch = epoch


def check_anchor(anchor: Anchor, charters: EpochConfigs) -> Header:
    """Verify a finality proof (anchor) and return its first header, which is then known to be final.

    Raise ProofError if the proof is invalid. Headers of a later epoch are accepted too, if that epoch has the same
    validators as the newest known epoch. The validators of an earlier epoch cannot prove anything past its end, because
    they may have left and lost control of their keys.
    """
    first, last = check_signed(anchor, charters), anchor.headers[-1]
    end = charters.end_of(last.epoch)
    if end is not None and last.height >= end.height and last != end:
        there, here = (f"{header.height} {header.hash[:4].hex()}" for header in (end, last))
        raise ProofError(f"epoch {last.epoch} ended with block {there}, but the proof's last header is {here}")
    return first


def check_signed(anchor: Anchor, charters: EpochConfigs) -> Header:
    """Verify a finality proof like `check_anchor`, but without checking that it stays within its epoch's last block."""
    headers, chain = anchor.headers, charters.chain
    for parent, child in pairwise(headers):
        if child.parent != parent.hash or child.height != parent.height + 1:
            raise ProofError(f"header {child.height} does not follow header {parent.height} of the proof")
    last = headers[-1]
    if any(header.chain != chain for header in headers):
        raise ProofError(f"a header of the proof belongs to another chain, not to {chain.hex()}")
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
    """Return the effects root that a header lists for `height`. Raise ProofError if it lists none."""
    index = height - parent_executed - 1
    if not 0 <= index < len(header.effects_roots):
        raise ProofError(f"header {header.height} carries no effects root of height {height}")
    return header.effects_roots[index]


class ReceiptEvidence(Record, frozen=True):
    """Everything that a client holding only the genesis needs to verify a receipt."""

    executed: Executed
    proof: ReceiptProof
    anchor: Anchor
    """The finality proof of the header that lists the effects root of the receipt's height."""


def check_receipt(evidence: ReceiptEvidence, charters: EpochConfigs, is_anchored: bool = False) -> Executed:
    """Verify that a receipt is final, and return it with its events. Raise ProofError otherwise.

    Pass `is_anchored` if the caller has already verified the finality proof of the header, to skip that step.
    """
    header = evidence.anchor.headers[0] if is_anchored else check_anchor(evidence.anchor, charters)
    executed = evidence.executed
    if not executed.is_whole:
        raise ProofError("the receipt's events do not match the hash in the receipt")
    first = Height(header.executed_height - len(header.effects_roots))
    wanted = effects_root_in(header, first, executed.receipt.height)
    if effects_root_of(executed.receipt, evidence.proof) != wanted:
        raise ProofError(f"the receipt is not in the effects tree of height {executed.receipt.height}")
    return executed

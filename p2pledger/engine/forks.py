"""Notice when a peer proves a committed block that contradicts our ledger (P7).

The replica finds forks among the blocks that it is voting on. This module covers the rest: the ranges of block sync,
and certificates of heights that we have already committed. Only a commit certificate of the current epoch counts, and
only after it has been verified. So a lying peer cannot stop a node, and neither can validators that it knows have left.
"""

from itertools import pairwise

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.forks import ForkError
from p2pledger.consensus.journal import ForkRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.messages import RangeReply
from p2pledger.engine.ports import LedgerStore
from p2pledger.primitives.ids import Height


def check_range_for_fork(reply: RangeReply, tip: Header, charters: EpochConfigs, ledger: LedgerStore) -> None:
    """Raise ForkError if a certified range starts just above our last block, but builds on a different block.

    Raise InvalidInput if its certificate is forged. Any other faulty range is left for `check_range` to reject.
    """
    headers = (*(block.header for block in reply.blocks), *reply.tail)
    first, last, certificate = headers[0], headers[-1], reply.certificate
    if first.height != tip.height + 1 or first.parent == tip.hash:
        return
    if any((child.height, child.parent) != (parent.height + 1, parent.hash) for parent, child in pairwise(headers)):
        return
    if (certificate.height, certificate.block_hash) != (last.height, last.hash):
        return
    if _is_committed(certificate, charters):
        reason = f"certified block {last.height} does not build on this node's committed block {tip.height}"
        raise ForkError(reason, ForkRecord(_own_certificate(ledger, tip.height), certificate, headers, None))


def check_certificate_for_fork(certificate: Certificate, charters: EpochConfigs, ledger: LedgerStore) -> None:
    """Raise ForkError if a certificate commits a different block than our ledger has at that height.

    Raise InvalidInput if such a certificate is forged.
    """
    height = certificate.height
    own = ledger.block(height)
    if own is None or own.header.hash == certificate.block_hash or own.header.epoch != certificate.epoch:
        return
    if _is_committed(certificate, charters):
        reason = f"certified block {height} differs from this node's committed block {height}"
        raise ForkError(reason, ForkRecord(_own_certificate(ledger, height), certificate, (), None))


def _is_committed(certificate: Certificate, charters: EpochConfigs) -> bool:
    """Tell whether this is a commit certificate of the current epoch. Raise InvalidInput if it is, but is forged."""
    charter = charters.newest
    if (certificate.kind, certificate.epoch) != ("commit", charter.epoch):
        return False
    check_certificate(certificate, charters.chain, charter.validators)
    return True


def _own_certificate(ledger: LedgerStore, height: Height) -> Certificate | None:
    record = ledger.certified_from(height)
    return None if record is None else record.certificate

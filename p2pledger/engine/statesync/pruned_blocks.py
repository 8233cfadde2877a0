"""Send and verify committed blocks with their receipts, for a node that cannot execute them because of pruning (P21).

Each reply can be verified by anybody who has the block before it. The headers link up to a certified one, unpruned
batches match their ids, pruned batches are signed and match the transaction root, and the receipts hash to the effects
roots that the headers list.
"""

from collections.abc import Iterator, Sequence
from typing import Protocol

from p2pledger.chain.batch import batch_id
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.pruned import PrunedBatch, check_batches, prunable
from p2pledger.chain.receipt import Executed, effects_leaves, effects_root
from p2pledger.chain.transaction import Body
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof, follow
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.messages import PastBlock, PastReply, PastRequest
from p2pledger.engine.ports import LedgerStore
from p2pledger.execution import keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import Height, TransactionId
from p2pledger.state.view import StateView, Values

PAST_BYTES_MAX = 256 * 1024
"""The size limit of a reply with several blocks. Building or verifying such a reply takes about ten milliseconds."""
_WRAPPING = 64
_REACH = limits.SYNC_RANGE_BLOCKS_MAX + limits.WINDOW_MAX
_TAIL_MAX = 2 * limits.SYNC_RANGE_BLOCKS_MAX

# Building replies


class BlockOutcomes(Protocol):
    """A source of execution results: an executor, or the state store alone."""

    @property
    def genesis(self) -> Height:
        """The height of the genesis block."""

    @property
    def gone(self) -> Height:
        """The height up to which receipts may have been dropped."""

    @property
    def state(self) -> StateView:
        """The state after these blocks."""

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """Return the receipt of a committed transaction, or None."""

    def receipts_at(self, height: Height) -> Sequence[Executed]:
        """Return all receipts of a height, in order."""

    def effects_leaves(self, height: Height) -> Sequence[bytes]:
        """Return the leaf hashes of a height's effects tree."""


def past_reply(ledger: LedgerStore, outcomes: BlockOutcomes, request: PastRequest) -> PastReply | None:
    """Build the reply to a request for blocks and receipts. Return None if we cannot prove them within one message."""
    reply = build_past_reply(ledger, outcomes, request.start)
    return None if reply is None or len(encode(reply)) >= limits.FRAME_BYTES_MAX - _WRAPPING else reply


def build_past_reply(
    ledger: LedgerStore, outcomes: BlockOutcomes, start: Height, last: Height | None = None
) -> PastReply | None:
    """Build a reply with at least one block from `start`, up to `last` at most, even if it exceeds the message size.

    Return None if the ledger has no certificate that proves those blocks.
    """
    proof = _proof(ledger, outcomes, start)
    if proof is None:
        return None
    end = min(proof.header.executed_height, start + limits.SYNC_RANGE_BLOCKS_MAX - 1, last or proof.header.height)
    blocks = _together(_told(ledger, outcomes, Height(height)) for height in range(start, end + 1))
    if not blocks[0].is_whole:
        limit = min(ledger.tip(), start + limits.PAST_BLOCKS_MAX - 1)
        blocks = _together(_told(ledger, outcomes, Height(height)) for height in range(start, limit + 1))
        proof = ledger.certified_from(blocks[-1].header.height)
    if proof is None or proof.certificate is None or proof.header.height > blocks[-1].header.height + _TAIL_MAX:
        return None
    tail = tuple(_record(ledger, height).header for height in range(start + len(blocks), proof.header.height + 1))
    try:
        passages = tuple(_passages(ledger, start, proof.header.height))
    except InvalidInput:
        return None
    return PastReply(PastRequest(start), tuple(blocks), tail, proof.certificate, passages)


def _together(blocks: Iterator[PastBlock]) -> list[PastBlock]:
    """Take the blocks for one reply: at least one, and either all complete or all header-only."""
    found = [next(blocks)]
    size = len(encode(found[0]))
    for block in blocks:
        size += len(encode(block))
        if size > PAST_BYTES_MAX or block.is_whole != found[0].is_whole:
            break
        found.append(block)
    return found


def _proof(ledger: LedgerStore, outcomes: BlockOutcomes, start: Height) -> CommittedRecord | None:
    """Find the highest nearby certified block by which the effects root of block `start` has been listed."""
    if start <= outcomes.genesis:
        return None
    for height in range(min(ledger.tip(), start + _REACH), start, -1):
        record = _record(ledger, height)
        if record.header.executed_height < start:
            return None
        if record.certificate is not None:
            return record
    return None


def _passages(ledger: LedgerStore, first: int, last: int) -> Iterator[EpochChangeProof]:
    """Yield the epoch change proofs in a range. Raise InvalidInput if an epoch's last block lacks its certificate."""
    for charter in ledger.charters():
        if first < charter.first <= last + 1:
            end = _record(ledger, charter.first - 1)
            if end.certificate is None:
                raise InvalidInput(f"block {charter.first - 1} ends an epoch without a certificate")
            yield EpochChangeProof(end.header, end.certificate, charter)


def _record(ledger: LedgerStore, height: int) -> CommittedRecord:
    record = ledger.block(Height(height))
    if record is None:
        raise UnusableStore(f"ledger has no block {height} below its tip {ledger.tip()}")
    return record


def _told(ledger: LedgerStore, outcomes: BlockOutcomes, height: Height) -> PastBlock:
    header = _record(ledger, height).header
    found = [ledger.body(key) or ledger.pruned(key) for key in header.batches]
    batches = tuple(batch for batch in found if batch is not None)
    if height <= max(ledger.gone(), outcomes.gone) and not (batches and outcomes.effects_leaves(height)):
        return PastBlock(header, batches, (), (), b"", is_whole=False)
    if len(batches) < len(found):
        raise UnusableStore(f"ledger lacks a batch of block {height}")
    receipts = tuple(outcomes.receipts_at(height))
    failed = {executed.receipt.transaction: place for place, executed in enumerate(receipts) if executed.receipt.code}
    unindexed = [
        failed[one]
        for one, body in (bodies_of(batches) if failed else ())
        if one in failed and not _is_indexed(outcomes, body, one)
    ]
    leaves = b"".join(outcomes.effects_leaves(height))
    return PastBlock(header, batches, receipts, tuple(sorted(unindexed)), leaves)


def _is_indexed(outcomes: BlockOutcomes, body: Body, transaction: TransactionId) -> bool:
    number = keys.account_number(body.sender, outcomes.state)
    executed = None if number is None else outcomes.receipt(number, body.nonce)
    return executed is not None and executed.receipt.transaction == transaction


def receipt_keys(block: PastBlock, state: Values) -> Iterator[tuple[int, int]]:
    """Yield the (account number, nonce) under which each receipt is indexed, or (0, 0) if it used no nonce."""
    bodies = dict(bodies_of(block.batches)) if block.receipts else {}
    for place, executed in enumerate(block.receipts):
        body = bodies[executed.receipt.transaction]
        number = None if place in block.unindexed else keys.account_number(body.sender, state)
        yield (0, 0) if number is None else (number, body.nonce)


def bodies_of(batches: Sequence[bytes | PrunedBatch]) -> Iterator[tuple[TransactionId, Body]]:
    """Yield the id and signed body of every transaction in these batches."""
    for batch in batches:
        left = prunable(batch) if isinstance(batch, bytes) else batch
        for one in left.transactions:
            yield one.id, decode(Body, one.body, limits.TRANSACTION_BYTES_MAX)


# Checking


def check_past(reply: PastReply, parent: Header, charters: EpochConfigs) -> list[Header]:
    """Verify a reply that continues from `parent`, and return all its headers. Raise InvalidInput if it is invalid.

    The epochs that the reply proves are added to `charters`.
    """
    follow(reply.passages, charters)
    headers = [*(block.header for block in reply.blocks), *reply.tail]
    roots: dict[int, bytes] = {}
    before = parent
    for header in headers:
        if header.height != before.height + 1 or header.parent != before.hash:
            raise InvalidInput(f"block {header.height} does not follow block {before.height}")
        roots |= dict(enumerate(header.effects_roots, before.executed_height + 1))
        before = header
    certificate, last = reply.certificate, headers[-1]
    if (certificate.kind, certificate.epoch, certificate.height, certificate.block_hash) != (
        "commit",
        last.epoch,
        last.height,
        last.hash,
    ):
        raise InvalidInput(f"the certificate of these blocks does not commit their last header {last.height}")
    check_certificate(certificate, charters.chain, charters.of(last.epoch).validators)
    for block in reply.blocks:
        if block.is_whole != reply.blocks[0].is_whole:  # The receiver goes by the first and the last block.
            raise InvalidInput(f"only some of the blocks up to {block.header.height} come with their results")
        if block.header.next_validators_hash is not None and block.header.epoch == charters.newest.epoch:
            raise InvalidInput(f"block {block.header.height} ends an epoch, but comes without the epoch change proof")
        if block.is_whole or block.batches:
            _check_bodies(block, charters)
        if block.is_whole:
            _check_outcome(block, roots.get(block.header.height))
        elif block.receipts or block.leaves:
            raise InvalidInput(f"block {block.header.height} is marked as having no results, but includes some")
    return headers


def _check_bodies(block: PastBlock, charters: EpochConfigs) -> None:
    header = block.header
    if any(isinstance(batch, PrunedBatch) for batch in block.batches):
        check_batches(charters.chain, header, block.batches)
    elif tuple(batch_id(batch) for batch in block.batches if isinstance(batch, bytes)) != header.batches:
        raise InvalidInput(f"bodies of block {header.height} do not hash to its batches")


def _check_outcome(block: PastBlock, root: bytes | None) -> None:
    """Check a block's receipts against its effects root. A block with batches has one more leaf, for its writes."""
    height, receipts = block.header.height, [executed.receipt for executed in block.receipts]
    leaves = [block.leaves[start : start + 32] for start in range(0, len(block.leaves), 32)]
    beside = len(leaves) - len(receipts)
    if effects_leaves(receipts, {}) != leaves[: len(receipts)] or beside not in (
        (0, 1) if block.header.is_empty else (1,)
    ):
        raise InvalidInput(f"the receipts of height {height} do not match the leaves of its effects tree")
    if root is None or effects_root(block.header, leaves) != root:
        raise InvalidInput(f"the results of height {height} do not match the effects root in any header")
    for place, executed in enumerate(block.receipts):
        if (executed.receipt.height, executed.receipt.index) != (height, place) or not executed.is_whole:
            raise InvalidInput(f"receipt {place} of height {height} has the wrong position or the wrong events")
    if any(place >= len(receipts) or not receipts[place].code for place in block.unindexed):
        raise InvalidInput(
            f"height {height} is said to have successful transactions without a nonce, but only a failed transaction "
            "can leave its nonce unused"
        )

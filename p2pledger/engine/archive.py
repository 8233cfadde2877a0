"""The archive format for old blocks with their batches and receipts. Verifying one needs only the chain id.

An archive starts with the genesis, the epoch change proofs, and the header before its first block. The remaining parts
are the same replies that state sync uses for old blocks (`engine/statesync/pruned_blocks.py`). Each part can be
verified against the parts before it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis, parse_claimed_genesis
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.epoch_change import EpochChangeProof, follow
from p2pledger.engine.messages import PastBlock, PastReply
from p2pledger.engine.ports import LedgerStore, StateSnapshot
from p2pledger.engine.statesync.pruned_blocks import build_past_reply, check_past, receipt_keys
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Height
from p2pledger.state.view import StateView

FORMAT = 1
STEP_BYTES = 16 * 1024 * 1024
"""The size at which an archive file is closed, because each store drops an archive's blocks in a single write."""


class ArchiveHead(Record, frozen=True, tag=1):
    """The first part of an archive, against which the rest is verified."""

    format: int
    genesis: bytes
    """The signed genesis, as stored in every node's home directory."""
    passages: tuple[EpochChangeProof, ...]
    """The epoch change proofs of all epochs that ended before the first block."""
    before: Header


ArchivePart: TypeAlias = ArchiveHead | PastReply


@dataclass(frozen=True, slots=True)
class StoredOutcomes:
    """Execution results read from a state snapshot, for threads that cannot use the executor."""

    genesis: Height
    state: StateSnapshot

    @property
    def gone(self) -> Height:
        """The height up to which receipts have been dropped."""
        return self.state.gone()

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """Return the receipt of a committed transaction, if it is stored."""
        return self.state.receipt(account, nonce)

    def receipts_at(self, height: Height) -> Sequence[Executed]:
        """Return all receipts of a height, in order."""
        return list(self.state.receipts_at(height))

    def effects_leaves(self, height: Height) -> Sequence[bytes]:
        """Return the leaf hashes of a height's effects tree."""
        return self.state.effects_leaves(height)


# Writing


def archive_head(founding: VerifiedGenesis, ledger: LedgerStore, first: Height) -> ArchiveHead | None:
    """Build the head of an archive that starts at `first`. Return None if an epoch's last block lacks a certificate."""
    before = ledger.block(Height(first - 1))
    passages = []
    for charter in ledger.charters():
        end = ledger.block(Height(charter.first - 1))
        if charter.first > first:
            break
        if end is None or end.certificate is None:
            return None
        passages.append(EpochChangeProof(end.header, end.certificate, charter))
    header = founding.header if before is None else before.header
    return ArchiveHead(FORMAT, encode(founding.signed), tuple(passages), header)


def archived(ledger: LedgerStore, outcomes: StoredOutcomes, first: Height, last: Height) -> Iterator[PastReply]:
    """Yield an archive's parts from `first` up to `last`, stopping early at the size limit or if a proof is missing."""
    size = 0
    while first <= last and size < STEP_BYTES:
        reply = build_past_reply(ledger, outcomes, first, last)
        if reply is None:
            return
        yield reply
        size += len(encode(reply))
        first = Height(reply.blocks[-1].header.height + 1)


def keys_of(part: PastReply, state: StateView) -> list[tuple[int, int]]:
    """Return the (account number, nonce) keys under which these blocks' receipts are indexed."""
    return [key for block in part.blocks for key in receipt_keys(block, state) if key != (0, 0)]


# Checking


class ArchiveReader:
    """Reads and verifies the blocks of one archive. Raises ProofError if any part is invalid."""

    def __init__(self, parts: Iterable[ArchivePart]) -> None:
        self._parts = iter(parts)
        head = next(self._parts, None)
        if not isinstance(head, ArchiveHead) or head.format != FORMAT:
            raise ProofError("this is not an archive of blocks, or it was written by a newer release")
        try:
            self.founding = VerifiedGenesis(parse_claimed_genesis(head.genesis))
            self._charters = EpochConfigs(self.founding)
            follow(head.passages, self._charters)
        except InvalidInput as error:
            raise ProofError(f"the archive is invalid: {error}") from error
        self.first = Height(head.before.height + 1)
        self._before = head.before

    def replies(self) -> Iterator[PastReply]:
        """Verify and yield each part of the archive, as a state sync reply with blocks and receipts."""
        for part in self._parts:
            if not isinstance(part, PastReply):
                raise ProofError("the archive is invalid: it has a second head")
            try:
                check_past(part, self._before, self._charters)
            except InvalidInput as error:
                raise ProofError(f"the archive is invalid: {error}") from error
            self._before = part.blocks[-1].header
            yield part

    def blocks(self) -> Iterator[PastBlock]:
        """Verify and yield each block, in order."""
        for part in self.replies():
            yield from part.blocks

"""Old blocks with all that belongs to them, as an archive keeps them: whoever knows the chain's id can check it alone.

It begins with the genesis, the epochs since, and the header before its first block. What follows is what a node tells
another one that takes the past from it (`engine/statesync/pruned_blocks.py`), and each part proves itself to who
has read those before it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.genesis import Founding, parse_genesis
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.epoch_change import Passage, follow
from p2pledger.engine.ports import LedgerStore, StateSnapshot
from p2pledger.engine.statesync.pruned_blocks import check_past, receipt_keys, told_from
from p2pledger.messages import PastBlock, PastReply
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Height
from p2pledger.state.view import StateView

FORMAT = 1
STEP_BYTES = 16 * 1024 * 1024
"""After so much an archive ends, though more could go: the stores let go what it has in one write each."""


class ArchiveHead(Record, frozen=True, tag=1):
    """From what everything else is proven."""

    format: int
    genesis: bytes
    """As every home has it."""
    passages: tuple[Passage, ...]
    """Out of all epochs that ended before the first block."""
    before: Header


ArchivePart: TypeAlias = ArchiveHead | PastReply


@dataclass(frozen=True, slots=True)
class StoredOutcomes:
    """What blocks came to, as the state store has it; for threads that the executor is not in."""

    genesis: Height
    state: StateSnapshot

    @property
    def gone(self) -> Height:
        """Up to this height there are no receipts any more."""
        return self.state.gone()

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """That of a decided transaction."""
        return self.state.receipt(account, nonce)

    def receipts_at(self, height: Height) -> Sequence[Executed]:
        """All of a height, in order."""
        return list(self.state.receipts_at(height))

    def effects_leaves(self, height: Height) -> Sequence[bytes]:
        """Of its effects tree."""
        return self.state.effects_leaves(height)


# Writing


def archive_head(founding: Founding, ledger: LedgerStore, first: Height) -> ArchiveHead | None:
    """That of an archive which begins with this block; None where an epoch's end is not proven yet."""
    before = ledger.block(Height(first - 1))
    passages = []
    for charter in ledger.charters():
        end = ledger.block(Height(charter.first - 1))
        if charter.first > first:
            break
        if end is None or end.certificate is None:
            return None
        passages.append(Passage(end.header, end.certificate, charter))
    header = founding.header if before is None else before.header
    return ArchiveHead(FORMAT, encode(founding.signed), tuple(passages), header)


def archived(ledger: LedgerStore, outcomes: StoredOutcomes, first: Height, last: Height) -> Iterator[PastReply]:
    """The blocks from `first` on, up to `last` or as far as they are proven here and make one archive."""
    size = 0
    while first <= last and size < STEP_BYTES:
        reply = told_from(ledger, outcomes, first, last)
        if reply is None:
            return
        yield reply
        size += len(encode(reply))
        first = Height(reply.blocks[-1].header.height + 1)


def keys_of(part: PastReply, state: StateView) -> list[tuple[int, int]]:
    """(account number, nonce) by which the receipts of these blocks are looked up."""
    return [key for block in part.blocks for key in receipt_keys(block, state) if key != (0, 0)]


# Checking


class ArchiveReader:
    """The blocks of one archive, each proven; raises ProofError naming what does not hold."""

    def __init__(self, parts: Iterable[ArchivePart]) -> None:
        self._parts = iter(parts)
        head = next(self._parts, None)
        if not isinstance(head, ArchiveHead) or head.format != FORMAT:
            raise ProofError("this is no archive of blocks, or one of a later version")
        try:
            self.founding = Founding(parse_genesis(head.genesis))
            self._charters = Charters(self.founding)
            follow(head.passages, self._charters)
        except InvalidInput as error:
            raise ProofError(f"the archive does not hold: {error}") from error
        self.first = Height(head.before.height + 1)
        self._before = head.before

    def replies(self) -> Iterator[PastReply]:
        """Each part, after it was checked."""
        for part in self._parts:
            if not isinstance(part, PastReply):
                raise ProofError("the archive does not hold: it has a second head")
            try:
                check_past(part, self._before, self._charters)
            except InvalidInput as error:
                raise ProofError(f"the archive does not hold: {error}") from error
            self._before = part.blocks[-1].header
            yield part

    def blocks(self) -> Iterator[PastBlock]:
        """One after the other."""
        for part in self.replies():
            yield from part.blocks

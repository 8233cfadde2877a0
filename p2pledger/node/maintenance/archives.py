"""Verify archive files, read blocks from them, and restore them into a stopped node's stores."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from p2pledger.engine.archive import ArchivePart, ArchiveReader
from p2pledger.engine.messages import PastBlock, PastReply
from p2pledger.engine.ports import LedgerStore, LedgerWrite, TakeBack
from p2pledger.engine.statesync.install import block_writes
from p2pledger.engine.statesync.pruned_blocks import receipt_keys
from p2pledger.home.home import Home
from p2pledger.node.home.damage import require_sound_state
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.maintenance.part_files import read_parts
from p2pledger.node.storage.archives import reading_archive
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.codec import Shape
from p2pledger.primitives.errors import InvalidInput, ProofError, UnusableStore
from p2pledger.primitives.ids import ChainId, Height, Millis

_PART: Shape[ArchivePart] = Shape(ArchivePart)


@dataclass(frozen=True, slots=True)
class ArchiveSummary:
    """The contents of a verified archive."""

    chain: ChainId
    first: Height
    last: Height
    since_ms: Millis
    until_ms: Millis
    transactions: int


@contextmanager
def opened_archive(path: Path) -> Iterator[ArchiveReader]:
    """Open an archive whose blocks are verified as they are read.

    Raises InvalidInput if the file does not exist, and ProofError or StoreError if it is damaged.
    """
    with reading_archive(path) as source:
        yield ArchiveReader(part for _, part in read_parts(source, _PART))


def verify_archive(path: Path) -> ArchiveSummary:
    """Read and verify a whole archive. Raises as `opened_archive` does."""
    with opened_archive(path) as archive:
        blocks = archive.blocks()
        first = last = next(blocks, None)
        if first is None or last is None:
            raise ProofError(f"{path} has no blocks")
        transactions = len(first.receipts)
        for last in blocks:
            transactions += len(last.receipts)
    start, end = first.header, last.header
    return ArchiveSummary(archive.founding.chain, start.height, end.height, start.time_ms, end.time_ms, transactions)


def block_in(path: Path, height: Height) -> PastBlock:
    """Return one block of an archive. Raises as `opened_archive` does, or InvalidInput if the block is not in it."""
    with opened_archive(path) as archive:
        for block in archive.blocks():
            if block.header.height == height:
                return block
    raise InvalidInput(f"{path} has no block {height}")


def restore_archives(home: Home, paths: Sequence[Path]) -> Height:
    """Restore archives into a stopped node's stores, newest first. Return the lowest height that is now complete.

    After a crash, calling this again restores the rest. Raises as `opened_archive` does, ConfigError if the node is
    running, and InvalidInput if the archives leave a gap or belong to another chain.
    """
    with stopped_ledger(home) as ledger:
        require_sound_state(home)
        state = LmdbStateStore(home.state, home.founding.chain, home.map_size)
        try:
            for path in sorted(paths, key=_first_of, reverse=True):
                _take_back(path, ledger, state, home.founding.chain)
        finally:
            state.close()
        return Height(ledger.gone() + 1)


def _first_of(path: Path) -> Height:
    with opened_archive(path) as archive:
        return archive.first


def _take_back(path: Path, ledger: LedgerStore, state: LmdbStateStore, chain: ChainId) -> None:
    with opened_archive(path) as archive:
        if archive.founding.chain != chain:
            raise InvalidInput(
                f"{path} belongs to chain {archive.founding.chain.hex()}, but this home to chain {chain.hex()}"
            )
        parts = list(archive.replies())  # the node that wrote the archive also had it all in memory
    gone = ledger.gone()
    if archive.first > gone or not parts:
        return
    if parts[-1].blocks[-1].header.height < gone:
        raise InvalidInput(
            f"{path} ends with block {parts[-1].blocks[-1].header.height}, but this node also lacks the blocks from "
            f"there to {gone}: pass the archives in between too"
        )
    for part in reversed(parts):
        _take_part_back(part, ledger, state)


def _take_part_back(part: PastReply, ledger: LedgerStore, state: LmdbStateStore) -> None:
    """Restore the batches before the receipts, because receipts without their batches would never be archived again."""
    first, writes = part.blocks[0].header.height, list[LedgerWrite]()
    for block in part.blocks:
        header = block.header
        record = ledger.block(header.height)
        if record is None or record.header.hash != header.hash:
            raise UnusableStore(
                f"block {header.height} of this ledger differs from the archived one: the chain has forked"
            )
        if header.height <= ledger.gone():
            if len(block.batches) != len(header.batches):
                raise InvalidInput(f"the archive lacks the batches of block {header.height}: use another member's")
            writes += block_writes(ledger, header, block.batches)
    if first <= ledger.gone():
        ledger.apply([*writes, TakeBack(first)])
    with state.snapshot() as snapshot:
        back = [block for block in part.blocks if block.header.height <= snapshot.gone()]
        keys = [key for block in back for key in receipt_keys(block, snapshot)]
    if back:
        receipts = [executed for block in back for executed in block.receipts]
        state.take_back(first, receipts, keys, [(block.header.height, block.leaves) for block in back])

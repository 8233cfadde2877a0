"""Archives of old blocks as files: checked by anybody, read for an audit, and taken back into a stopped node."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from p2pledger.engine.archive import ArchivePart, ArchiveReader
from p2pledger.engine.ports import LedgerStore, LedgerWrite, TakeBack
from p2pledger.engine.statesync.install import batch_writes
from p2pledger.engine.statesync.pruned_blocks import receipt_keys
from p2pledger.messages import PastBlock, PastReply
from p2pledger.node.home.home import Home
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.node.maintenance.part_files import read_parts
from p2pledger.primitives.codec import Shape
from p2pledger.primitives.errors import InvalidInput, ProofError, UnusableStore
from p2pledger.primitives.ids import ChainId, Height, Millis
from p2pledger.storage.archives import reading_archive
from p2pledger.storage.state_store import LmdbStateStore

_PART: Shape[ArchivePart] = Shape(ArchivePart)


@dataclass(frozen=True, slots=True)
class ArchiveSummary:
    """What an archive has, all of it proven."""

    chain: ChainId
    first: Height
    last: Height
    since_ms: Millis
    until_ms: Millis
    transactions: int


@contextmanager
def opened_archive(path: Path) -> Iterator[ArchiveReader]:
    """Its blocks, each proven when it is read. Raises InvalidInput where there is no file, ProofError, StoreError."""
    with reading_archive(path) as source:
        yield ArchiveReader(part for _, part in read_parts(source, _PART))


def verify_archive(path: Path) -> ArchiveSummary:
    """Read all of it; raises as `opened_archive`."""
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
    """One of its blocks; raises as `opened_archive`, and InvalidInput where it has none of that height."""
    with opened_archive(path) as archive:
        for block in archive.blocks():
            if block.header.height == height:
                return block
    raise InvalidInput(f"{path} has no block {height}")


def take_back(home: Home, paths: Sequence[Path]) -> Height:
    """Put archived blocks back into the stores of a stopped node, the newest first; the first that is whole then.

    A crash on the way leaves some of them back, and doing it again does the rest. Raises as `opened_archive`,
    ConfigError for a node that runs, InvalidInput for archives that leave a gap, or of another chain.
    """
    with stopped_ledger(home) as ledger:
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
            raise InvalidInput(f"{path} is of chain {archive.founding.chain.hex()}, this home of {chain.hex()}")
        parts = list(archive.replies())  # an archive is as small as its writer's memory
    gone = ledger.gone()
    if archive.first > gone or not parts:
        return
    if parts[-1].blocks[-1].header.height < gone:
        raise InvalidInput(
            f"{path} ends with block {parts[-1].blocks[-1].header.height}, but what follows up to {gone} is not here "
            "either: give the archives in between, too"
        )
    for part in reversed(parts):
        _take_part_back(part, ledger, state)


def _take_part_back(part: PastReply, ledger: LedgerStore, state: LmdbStateStore) -> None:
    """Bodies first: receipts that are there without them would never go again."""
    first, writes = part.blocks[0].header.height, list[LedgerWrite]()
    for block in part.blocks:
        header = block.header
        record = ledger.block(header.height)
        if record is None or record.header.hash != header.hash:
            raise UnusableStore(f"block {header.height} of this ledger is not the archived one: the chain has forked")
        if header.height <= ledger.gone():
            for key, batch in zip(header.batches, block.batches, strict=True):
                writes += batch_writes(ledger, key, batch)
    if first <= ledger.gone():
        ledger.apply([*writes, TakeBack(first)])
    with state.snapshot() as snapshot:
        back = [block for block in part.blocks if block.header.height <= snapshot.gone()]
        keys = [key for block in back for key in receipt_keys(block, snapshot)]
    if back:
        receipts = [executed for block in back for executed in block.receipts]
        state.take_back(first, receipts, keys, [(block.header.height, block.leaves) for block in back])

"""Read committed blocks from the ledger store of a node that may be running."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import lmdb

from p2pledger.chain.batch import Batch, batch_id, parse_batch
from p2pledger.chain.block import Header
from p2pledger.node.storage.block_tables import OLD_CERTIFIED, OLD_HEADERS, BlockTables, committed_record, height_key
from p2pledger.node.storage.ledger import BLOCKS, BODIES, last_height
from p2pledger.node.storage.sizes import opened
from p2pledger.node.storage.write_ahead_log import reading_with_log
from p2pledger.primitives.ids import Height


class BlockReader:
    """A read-only view of a ledger store that another process may be writing to. Open it with `reading_blocks`."""

    def __init__(self, environment: lmdb.Environment) -> None:
        self._environment = environment
        self._blocks = environment.open_db(BLOCKS.encode(), create=False)
        self._bodies = environment.open_db(BODIES.encode(), create=False)
        self._tables: BlockTables | None = None
        with suppress(lmdb.NotFoundError):  # Only an earlier release has opened this store.
            old = [environment.open_db(name.encode(), create=False) for name in (OLD_HEADERS, OLD_CERTIFIED)]
            self._tables = BlockTables(self._blocks, *old)
        self._refresh()

    def _refresh(self) -> Height:
        """Read the blocks that are only in the write-ahead log, and return the last height."""
        with reading_with_log(self._environment) as (txn, logged):
            self._logged = logged.rows
            return last_height(txn, self._blocks, logged)

    def headers(self, from_ms: int, until_ms: int) -> Iterator[Header]:
        """Yield the headers with a block time from `from_ms` up to `until_ms`, in order. Raises UnusableStore."""
        height = self._first(from_ms)
        while (header := self._header(height)) is not None and header.time_ms < until_ms:
            yield header
            height += 1

    def reaches_back(self, from_ms: int, genesis: int) -> bool:
        """Return whether the store has all headers since `from_ms`. `genesis` is the height of the genesis.

        It may lack some because they were archived, or skipped when a snapshot was installed.
        """
        first = self._first(from_ms)
        return first <= genesis + 1 or self._header(first - 1) is not None

    def batches(self, header: Header) -> Iterator[Batch | None]:
        """Yield the batches of a block, with None for each one that was pruned or archived."""
        with self._environment.begin() as txn:
            found = [
                (name, txn.get(name, db=self._bodies) or self._logged.get((BODIES, name))) for name in header.batches
            ]
        for name, data in found:
            yield None if data is None or batch_id(data) != name else parse_batch(data)

    def _first(self, from_ms: int) -> int:
        """Return the first height with a block time of at least `from_ms`, by binary search."""
        low, high = 1, self._refresh() + 1
        while low < high:
            middle = (low + high) // 2
            header = self._header(middle)
            if header is None or header.time_ms < from_ms:  # A recovered chain has no blocks below its genesis.
                low = middle + 1
            else:
                high = middle
        return low

    def _header(self, height: int) -> Header | None:
        with self._environment.begin() as txn:
            value = txn.get(height_key(height), db=self._blocks) or self._logged.get((BLOCKS, height_key(height)))
            if value is not None:
                return committed_record(Height(height), value).header
            record = None if self._tables is None else self._tables.read(txn, height)
        return None if record is None else record.header


@contextmanager
def reading_blocks(path: Path) -> Iterator[BlockReader]:
    """Open a ledger store read-only. Raises ConfigError or StoreError."""
    with opened(path) as environment:
        yield BlockReader(environment)

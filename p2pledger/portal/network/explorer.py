"""Follow the chain, and index its blocks and transactions by hash, which the nodes do not.

The index is a temporary SQLite database. After each start it is rebuilt from the newest block backwards.
"""

import sqlite3
from collections import Counter
from collections.abc import Awaitable, Callable

import structlog
import trio
from cachetools import LRUCache

from p2pledger.portal.network.model import Activity, Block, BlockDetail, Blocks, Match, Transaction
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable

POLL_S = 1.0
BACKFILL_BLOCKS = 100
"""How many old blocks are indexed between two polls. The node that sends them also has to vote."""
RECENT_TRANSACTIONS = 10
_CACHED_BLOCKS = 2_048

log = structlog.get_logger()


class NotFound(Exception):
    """There is no such block or transaction. Unlike a node's error, the message is safe to show to the public."""


class Explorer:
    """Indexes and looks up the chain's blocks. Its methods raise NotFound, and whatever `fetch` raises."""

    def __init__(self, fetch: Callable[[int], Awaitable[BlockDetail]]) -> None:
        """Start with an empty index. `fetch` returns the block at a height, or the newest block for 0."""
        self._fetch = fetch
        self._visitors = trio.CapacityLimiter(2)
        self._cache = LRUCache[int, Block](_CACHED_BLOCKS)
        self._hashes = sqlite3.connect("")
        self._hashes.execute(
            "CREATE TABLE hashes (prefix BLOB, height INT, PRIMARY KEY (prefix, height)) WITHOUT ROWID"
        )
        self._tip = 0
        self._indexed = range(0)
        self._has_oldest = False
        self._transaction_count = 0
        self._kinds = Counter[str]()
        self._recent = list[Transaction]()

    async def follow(self) -> None:
        """Keep the index up to date until cancelled, and then discard it."""
        has_failed = False
        try:
            while True:
                try:
                    await self._update()
                    has_failed = False
                except (P2PLedgerError, sqlite3.Error) as error:
                    if not has_failed:
                        log.warning("blocks_not_indexed", reason=str(error))
                    has_failed = True
                await trio.sleep(POLL_S)
        finally:
            self._hashes.close()

    async def _update(self) -> None:
        newest = await self._fetch(0)
        self._tip = max(self._indexed.stop - 1, newest.block.height)
        if not self._indexed:
            self._indexed = range(self._tip, self._tip)
        for height in range(self._indexed.stop, self._tip + 1):
            self._add(newest if height == newest.block.height else await self._fetch(height))
        for height in range(self._indexed.start - 1, 0, -1)[: 0 if self._has_oldest else BACKFILL_BLOCKS]:
            try:
                self._add(await self._fetch(height))
            except Rejected as error:
                if error.code is not Code.E_NOT_FOUND:
                    raise
                self._has_oldest = True  # The nodes have archived the rest.
                break

    def _add(self, detail: BlockDetail) -> None:
        block, transactions = detail.block, detail.transactions or []
        rows = [(_prefix(one), block.height) for one in (block.hash, *(one.hash for one in transactions))]
        with self._hashes:
            self._hashes.executemany("INSERT OR IGNORE INTO hashes VALUES (?, ?)", rows)
        if block.height >= self._indexed.stop:
            self._remember(block)
        self._indexed = range(min(self._indexed.start, block.height), max(self._indexed.stop, block.height + 1))
        self._transaction_count += block.transaction_count
        self._kinds.update(block.kinds or {})
        recent = [*self._recent, *transactions[-RECENT_TRANSACTIONS:]]
        self._recent = sorted(recent, key=lambda one: (one.height, one.index), reverse=True)[:RECENT_TRANSACTIONS]

    def _remember(self, block: Block) -> None:
        self._cache[block.height] = block

    def activity(self) -> Activity:
        """Return the totals over the indexed blocks."""
        self._require_started()
        kinds = dict(self._kinds.most_common()) if self._kinds.total() == self._transaction_count else None
        return Activity(self._indexed[0], self._indexed[-1], self._transaction_count, kinds, self._recent)

    async def block(self, height: int) -> BlockDetail:
        """Return one block with its transactions."""
        try:
            async with self._visitors:
                detail = await self._fetch(height)
        except Rejected as error:
            if error.code is not Code.E_NOT_FOUND:
                raise
            why = "does not exist yet" if height > self._tip else "is archived"
            raise NotFound(f"block {height} {why}") from error
        self._remember(detail.block)
        return detail

    async def blocks(self, before: int | None, limit: int) -> Blocks:
        """Return up to `limit` blocks below a height, or the newest. A page ends early at an archived block."""
        self._require_started()
        found = list[Block]()
        for height in range(self._tip if before is None else min(self._tip, before - 1), 0, -1)[:limit]:
            try:
                found.append(self._cache.get(height) or (await self.block(height)).block)
            except NotFound:
                if not found:
                    raise
                break
        return Blocks(found, found[-1].height if found and found[-1].height > 1 else None)

    async def find(self, wanted: str) -> Match:
        """Find a block or a transaction by its hash, in lower-case hexadecimal."""
        indexed = self.activity()
        query = "SELECT height FROM hashes WHERE prefix = ? ORDER BY height"
        for (height,) in self._hashes.execute(query, (_prefix(wanted),)).fetchall():
            detail = await self.block(height)
            transaction = next((one for one in detail.transactions or () if one.hash == wanted), None)
            if transaction is not None or detail.block.hash == wanted:
                return Match(detail.block, transaction)
        what = "block" if indexed.kinds is None else "block or transaction"
        heights = f"{indexed.first_height} to {indexed.last_height}"
        raise NotFound(f"no {what} at heights {heights} has this hash")

    def _require_started(self) -> None:
        if not self._indexed:
            raise Unavailable("no node has sent a block yet")


def _prefix(digits: str) -> bytes:
    """Shorten a hash, to keep the index small. `find` compares the whole hash."""
    return bytes.fromhex(digits[:16])

"""The retention policy: which old blocks this node keeps in full. It is a local choice, not part of consensus.

Dropping a block removes its batches, receipts and events. Headers and the state remain, so proofs based on them still
work. Each step is archived first, then dropped from the state store, and finally from the ledger store. A crash in
between only leaves extra data behind, which the next start removes. Dropped blocks are then thinned: their headers are
packed, and only the certificates that proofs need are kept (`storage/header_packs.py`).
"""

from collections.abc import Callable, Iterator
from typing import Literal

from p2pledger.engine.events import Archive, EngineEffect, Write
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import LedgerStore, LetGo, Thin
from p2pledger.engine.timers import Timers
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import Height

STEP_HEIGHTS = 1_000
"""The number of blocks archived and dropped in one step. The ledger store drops them in one write, which
delays votes.
"""
LOOK_MS = 10_000
"""The interval between checks while there is nothing to drop, and the delay after a failed step."""
PACK_HEIGHTS = 256
"""The number of blocks that are thinned together. Reading one of their headers unpacks all of them."""
THIN_MS = 200
"""The pause between two packs, so that thinning the blocks that an earlier release archived does not delay votes."""


class Retention(Value, frozen=True):
    """The retention limits. Blocks beyond either limit are dropped, and None means no limit."""

    age_ms: int | None = None
    """The maximum age of a block. It is measured in block time, so a wrong local clock cannot drop anything."""
    bytes_max: int | None = None
    """The maximum disk space for batches and receipts."""
    grace_ms: int = 0
    """How far the oldest block may exceed `age_ms` before a step begins. It gathers blocks into fewer archives."""
    thin: Literal["auto", "always", "never"] = "auto"
    """Whether dropped blocks are also thinned. `auto` waits for protocol version 3: until then the operator may want to
    return to release 0.2.0, which cannot open a thinned store.
    """

    def thins(self, version: int) -> bool:
        """Tell whether to thin. A node without limits does not, although state sync may leave it bare headers."""
        has_limit = self.age_ms is not None or self.bytes_max is not None
        return has_limit and (self.thin == "always" or (self.thin == "auto" and version >= 3))


class RetentionEnforcer:
    """Archives and drops old blocks, one step at a time, until the retention limits are met."""

    def __init__(
        self, executor: Executor, ledger: LedgerStore, timers: Timers, shown: Callable[[], Height | None]
    ) -> None:
        """`shown` returns the checkpoint that we are serving for state sync, whose recent blocks must be kept."""
        self.retention = Retention()
        self._executor = executor
        self._ledger = ledger
        self._timers = timers
        self._shown = shown
        self._is_asked = False
        self._gone = ledger.gone()
        self._look_ms = 0
        self._thinned = ledger.thinned()
        self._thin_ms = 0

    def due(self) -> Iterator[EngineEffect]:
        """Start archiving the next run of old blocks, if the retention limits require it."""
        now = self._timers.monotonic_ms
        if self._thinned + PACK_HEIGHTS <= self._gone and now >= self._thin_ms:
            yield from self._thin()
        if self._is_asked or now < self._look_ms:
            return
        if self._executor.gone > self._gone:  # The node stopped between updating the two stores.
            yield self._let_go(self._executor.gone)
        first, last = Height(self._gone + 1), self._last()
        if last < first:
            self._look_ms = now + LOOK_MS
            return
        self._is_asked = True
        yield Archive(first, last)

    def done(self, upto: Height | None) -> Iterator[EngineEffect]:
        """Finish a step by dropping the archived blocks from the ledger. If `upto` is None, try again later."""
        self._is_asked = False
        if upto is None:
            self._look_ms = self._timers.monotonic_ms + LOOK_MS
        elif upto > self._gone:
            yield self._let_go(upto)

    def _thin(self) -> Iterator[EngineEffect]:
        """Thin the next run of dropped blocks."""
        upto = Height(self._thinned + PACK_HEIGHTS)
        if self.retention.thins(self._executor.last.version) and upto <= self._limit():
            self._thinned, self._thin_ms = upto, self._timers.monotonic_ms + THIN_MS
            self._timers.at("thin", self._thin_ms)
            yield Write(Thin(upto))

    def _let_go(self, upto: Height) -> Write:
        self._gone = upto
        return Write(LetGo(upto, sorted(self._executor.application.quoted(self._executor.state))))

    def _last(self) -> Height:
        """Return the last height of the next step. It is below the first height if nothing has to be dropped."""
        limit, retention = self._limit(), self.retention
        if retention.bytes_max is not None:
            held = self._ledger.batch_bytes() + self._executor.receipt_bytes
            if held > retention.bytes_max:
                return limit
        if retention.age_ms is None:
            return self._gone
        cutoff_ms = self._executor.last.time_ms - retention.age_ms
        if self._older_than(cutoff_ms - retention.grace_ms, min(limit, Height(self._gone + 1))) == self._gone:
            return self._gone
        return self._older_than(cutoff_ms, limit)

    def _limit(self) -> Height:
        """Return the highest height that may be dropped. Clients, block sync and state sync need the newest blocks."""
        offered = self._executor.provable()  # If the chain stops now, no newer checkpoint can be proven.
        newest = 0 if offered is None else min(offered.height, self._shown() or offered.height)
        return Height(min(self._gone + STEP_HEIGHTS, newest - limits.PRUNE_DISTANCE_HEIGHTS))

    def _older_than(self, time_ms: int, limit: Height) -> Height:
        """Find the highest block up to `limit` that is older than `time_ms`, by binary search on block times."""
        low, high = int(self._gone), int(limit)
        while low < high:
            middle = (low + high + 1) // 2
            record = self._ledger.block(Height(middle))
            assert record is not None, f"block {middle} is below the tip"
            low, high = (middle, high) if record.header.time_ms < time_ms else (low, middle - 1)
        return Height(low)


__getattr__ = names_of(__name__)

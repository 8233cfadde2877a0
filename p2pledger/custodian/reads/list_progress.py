"""Tell a gateway whether its reader's list is late because the chart is long, or because something is stuck.

A listing earns time by the records that it has read. A service whose store or node hangs thus asks for no time that
the chart does not explain, and the gateway turns to the failover replica.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from p2pledger.records.manifest import Manifest
from p2pledger.records.wire.search_wire import ListProgressReply

_RECORDS_PER_S = 1_000
"""Only whole seconds are earned, so that the reply tells no more about hidden records than the wait itself."""


@dataclass(slots=True, eq=False)
class _Listing:
    reader: bytes
    pid: bytes
    began_s: float
    records: int = 0


class ListProgress:
    """The listings that one vault is working on."""

    def __init__(self) -> None:
        self._running = frozenset[_Listing]()
        """It is replaced instead of changed, because threads read it."""

    @contextmanager
    def listing(self, reader: bytes, pid: bytes) -> Iterator[None]:
        """Note that the block lists a chart for this reader."""
        own = _Listing(reader, pid, trio.current_time())
        self._running |= {own}
        try:
            yield
        finally:
            self._running -= {own}

    def counted(self, chart: Iterable[Manifest]) -> Iterator[Manifest]:
        """Yield a chart's manifests, and credit their records to all listings of that chart. It is thread-safe."""
        records = 0
        for manifest in chart:
            records += len(manifest.entries)
            for one in self._running:
                if one.pid == manifest.pid:
                    one.records = max(one.records, records)
            yield manifest

    def of(self, reader: bytes, pid: bytes) -> ListProgressReply:
        """Return whether one of this reader's own listings is within the time that it has earned."""
        own = (one for one in self._running if (one.reader, one.pid) == (reader, pid))
        return ListProgressReply(any(trio.current_time() < one.began_s + one.records // _RECORDS_PER_S for one in own))

"""Tell an index in memory, such as that of patients' names, which batches it has yet to read."""

import threading
from collections.abc import Iterable

from p2pledger.records.charts_file import ChartsFile
from p2pledger.records.objects.arrivals import ArrivalLog
from p2pledger.records.objects.objects import ObjectStore


class BatchFeed:
    """One reader's way through a store. It lists the store once, and then follows its log. It is thread-safe."""

    def __init__(self, store: ObjectStore, log: ArrivalLog, charts_file: ChartsFile) -> None:
        self._store, self._log, self._charts_file = store, log, charts_file
        self._position = b""
        self._unread, self._read = set[bytes](), set[bytes]()
        self._lock = threading.Lock()

    def unread(self) -> list[bytes]:
        """Return the batches that were not marked as read. Some may not be in the store. Raises StoreError."""
        arrived = None if self._charts_file.exists() else self._log.since(self._position)
        position = self._log.end() if arrived is None else arrived.position
        self.offer(list(self._store.batches()) if arrived is None else arrived.batches)
        with self._lock:
            self._position = position
            return list(self._unread)

    def offer(self, batches: Iterable[bytes]) -> None:
        """Add these batches, unless they have been read."""
        with self._lock:
            self._unread.update(one for one in batches if one not in self._read)

    def mark_read(self, batch_id: bytes) -> None:
        """Stop returning a batch."""
        with self._lock:
            self._read.add(batch_id)
            self._unread.discard(batch_id)

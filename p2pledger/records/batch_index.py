"""Find a patient's record batches without listing or decrypting those of everybody else.

Only a manifest says whose its batch is. The index remembers that, in memory and in a file of the custodian's home, so
the storage learns nothing from it. The store's arrival log (`vault/arrivals.py`) tells it about new batches.
"""

import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import structlog

from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.vault.arrivals import LogsArrivals
from p2pledger.vault.objects import ObjectStore

RELIST_MIN_S, RELIST_MAX_S = 10.0, 600.0
"""How often all manifests are listed anyway, to find those that were put into a bucket without its arrival log."""
_LISTING_SHARE = 0.02
"""Within those bounds, the share of the time that goes into listing."""
DISTRUST_S = 3600.0
"""For how long each lookup lists all manifests, once a writer has bypassed the log."""
_log = structlog.get_logger()
_NOTE = re.compile(rb"^([0-9a-f]{32}):([0-9a-f]{32})$", re.MULTILINE)


class BatchIndex:
    """The batches of each patient in one store. It is thread-safe, and several processes can share its file."""

    def __init__(self, store: ObjectStore, notes: Path | None, *, follows_log: bool) -> None:
        """Index a store. Without `follows_log`, each lookup lists it."""
        self._store, self._notes = store, notes
        self._arrived = store.follow() if follows_log and isinstance(store, LogsArrivals) else lambda: None
        self._lock = threading.Lock()
        self._indexed: set[bytes] = set()
        self._by_owner: dict[bytes, list[bytes]] = {}
        self._waiting: set[bytes] = set()
        """The batches that were listed or announced, but whose manifests we have not read."""
        self._notes_read = 0
        self._relist_at_s = self._distrusted_until_s = float("-inf")

    def batches_of(self, pid: bytes, pid_of: Callable[[bytes], bytes]) -> list[bytes]:
        """Return a patient's batch ids in ascending order, including those that the store no longer has.

        `pid_of` decrypts the manifest of a batch that is not indexed yet. Raises StoreError, or Rejected if such a
        manifest is damaged, since it could be this patient's.
        """
        with self._lock:
            self._read_notes()
            self._find_new()
            for batch_id in sorted(self._waiting - self._indexed):
                self._index(batch_id, pid_of)
            self._waiting = self._waiting - self._indexed
            return sorted(self._by_owner.get(_whose(pid), ()))

    def _find_new(self) -> None:
        arrived, now_s = self._arrived(), time.monotonic()
        self._waiting.update(arrived or ())
        if arrived is not None and self._distrusted_until_s <= now_s < self._relist_at_s:
            return
        is_followed = arrived is not None and self._relist_at_s > float("-inf")
        self._relist_at_s = float("-inf")  # If the listing fails, the next lookup must repeat it.
        listed = set(self._store.batches())
        unexpected = listed - self._indexed - self._waiting
        self._waiting = listed.union(arrived or ())
        if is_followed and unexpected and not self._were_announced(unexpected):
            _log.warning("arrival_log_bypassed", batches=len(unexpected))
            self._distrusted_until_s = now_s + DISTRUST_S
        pause_s = (time.monotonic() - now_s) / _LISTING_SHARE
        self._relist_at_s = now_s + min(max(pause_s, RELIST_MIN_S), RELIST_MAX_S)

    def _were_announced(self, batch_ids: set[bytes]) -> bool:
        """Return whether these batches may have been logged during the listing."""
        since = self._arrived()
        self._waiting.update(self._store.batches() if since is None else since)
        return since is None or batch_ids.issubset(since)

    def _index(self, batch_id: bytes, pid_of: Callable[[bytes], bytes]) -> None:
        try:
            whose = _whose(pid_of(batch_id))
        except Rejected as error:
            if error.code is Code.E_NOT_FOUND:  # It was announced, but is not stored yet.
                return
            raise
        self._enter(batch_id, whose)
        if self._notes is not None:
            with suppress(OSError), self._notes.open("a") as file:
                file.write(f"{batch_id.hex()}:{whose.hex()}\n")

    def _enter(self, batch_id: bytes, whose: bytes) -> None:
        if batch_id not in self._indexed:
            self._indexed.add(batch_id)
            self._by_owner.setdefault(whose, []).append(batch_id)

    def _read_notes(self) -> None:
        """Read the lines that were added to the file. A line that is lost or damaged only costs a decryption."""
        if self._notes is None:
            return
        with suppress(OSError), self._notes.open("rb") as file:
            file.seek(self._notes_read)
            lines = file.read()
            self._notes_read += lines.rfind(b"\n") + 1
            for one in _NOTE.finditer(lines):
                self._enter(bytes.fromhex(one[1].decode()), bytes.fromhex(one[2].decode()))


def _whose(pid: bytes) -> bytes:
    """Return a hash of the pid, which identifies a batch's owner only to those who already know the pid."""
    return sha256(b"p2pl/chart/1" + pid)[:16]

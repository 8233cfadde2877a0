"""Find a patient's record batches without listing or decrypting those of everybody else.

Only a manifest says whose its batch is. The index keeps that in the custodian's database (`batch_rows.py`), so the
object store learns nothing from it. No transaction spans the two, and either can be restored without the other, so a
lookup never takes the rows on trust. They include a checkpoint in the store's arrival log
(`records/objects/arrivals.py`), and a lookup first indexes whatever has arrived since. If the log cannot tell, the rows
are compared with a listing.
"""

import math
import sys
import threading
import time
import weakref
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, TypeAlias

import structlog

from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.records.batch_feed import BatchFeed
from p2pledger.records.batch_rows import BatchRows, Checkpoint, MemoryTables, Tables, owner_of
from p2pledger.records.charts_file import ChartsFile
from p2pledger.records.objects.arrivals import ArrivalLog, Arrivals, LogsArrivals, NoLog
from p2pledger.records.objects.objects import ObjectStore

Progress: TypeAlias = Callable[[int, int], None]
"""Receives the number of batches done and the total number between two transactions. It may raise, to stop the work."""

LISTING_AGE_MS_MAX = 24 * 3_600_000
"""A lookup lists the store if no service has done so for this long, to find manifests that were copied into it."""
UNSHARED_LISTING_AGE_MS_MAX = 600_000
"""The same for an index in memory, which no service looks after."""
_LISTING_NOTED_EVERY_MS = 120_000
"""So that frequent listings which find nothing write nothing."""
ANNOUNCED_MS_MAX = 24 * 3_600_000
"""How long lookups keep trying a manifest that was announced but never stored."""
LAG_MAX = 8
"""A lookup moves the checkpoint only if it is this many entries behind, so that it rarely needs the write lock."""
MANIFESTS_AT_ONCE, KNOWN_AT_ONCE = 256, 5_000
"""The batches per transaction, if their manifests must be read and if their owners are known."""
_READERS = 8
_POLL_S = 0.25


def _silent(done: int, total: int) -> None:
    pass


@dataclass(frozen=True, slots=True)
class IndexSettings:
    """Where an index is kept, and what a lookup does while many batches are not indexed."""

    tables: Tables | None = None
    """None keeps the index in memory."""
    progress: Progress = _silent
    patience_s: float = math.inf
    """After this time, the lookup raises Unavailable. What it has indexed is kept."""


@dataclass(frozen=True, slots=True)
class _Step:
    """The work that takes the index from one checkpoint to the next."""

    start: Checkpoint | None
    position: bytes
    listed_ms: int
    unindexed: Sequence[bytes]
    owners: Mapping[bytes, bytes] = field(default_factory=dict)
    """The owners that are known without reading a manifest."""
    unlogged: Collection[bytes] = ()
    saves_checkpoint: bool = True


class BatchIndex:
    """The batches of each patient in one store. Any number of threads, processes and machines can share its tables.

    Its methods block. They raise StoreError, and Rejected while a manifest that was never indexed is damaged, since it
    could be any patient's.
    """

    def __init__(
        self,
        store: ObjectStore,
        pid_of: Callable[[bytes], bytes],
        charts_file: ChartsFile,
        settings: IndexSettings | None,
    ) -> None:
        """Index a store, using `pid_of` to read a batch's manifest. Without `settings`, each lookup lists the store."""
        self.charts_file = charts_file
        self._store, self._pid_of, self._settings = store, pid_of, settings or IndexSettings()
        self._tables = self._settings.tables or MemoryTables()
        self._is_shared = self._settings.tables is not None
        self._arrivals: ArrivalLog = store.arrivals if settings and isinstance(store, LogsArrivals) else NoLog()
        self._feeds: tuple[weakref.ref[BatchFeed], ...] = ()
        self._listing = threading.Lock()
        self._listings_begun = self._listings_finished = 0
        self._backlog: tuple[int, int] | None = None
        """The progress of a step that needs several transactions."""

    def batches_of(self, pid: bytes) -> list[bytes]:
        """Return a patient's batch ids in ascending order, including any that the store does not have.

        Raises Unavailable if the index is being built, and `IndexSettings.patience_s` has run out.
        """
        owner, listings, progress = owner_of(pid), self._listings_begun, self._until_impatient()
        with self._reading() as rows:
            checkpoint, found = rows.checkpoint(), rows.batches_of(owner)  # In this order, `found` cannot be older.
            is_empty = not found and rows.is_empty()  # In an empty vault, release 0.3.0 creates no file `charts`.
        if is_empty or self.charts_file.exists():
            with self._turn_to_list(progress):
                if self._listings_finished <= listings:  # Otherwise a whole listing was made while we waited.
                    self._list(progress)
        elif not self._catch_up(checkpoint, LAG_MAX, progress):
            return found
        with self._reading() as rows:
            return rows.batches_of(owner)

    def entered_for(self, pid: bytes) -> list[bytes]:
        """Like `batches_of`, but without catching up with the store, so that a writer never has to list it."""
        with self._reading() as rows:
            return rows.batches_of(owner_of(pid))

    def add(self, pids: Mapping[bytes, bytes]) -> None:
        """Enter batches, given the patient of each, before their manifests are stored.

        Lookups then find them even in a bucket without conditional writes, whose log can lose an entry.
        """
        self._add({batch_id: owner_of(pid) for batch_id, pid in pids.items()})

    def follow(self, progress: Progress = _silent) -> None:
        """Index what has arrived and move the checkpoint, so that lookups need not."""
        self._catch_up(self._checkpoint(), 0, progress)

    def compare(self, progress: Progress = _silent) -> int:
        """List the store, index the batches that the rows lack, and return the number of batches in the store."""
        with self._turn_to_list(progress):
            return self._list(progress)

    def reread(self, progress: Progress = _silent) -> None:
        """Index every manifest again, in case the file `charts` has named a wrong owner."""
        checkpoint, listed = self._checkpoint(), list(self._store.batches())
        self._take(_Step(checkpoint, b"", 0, listed, saves_checkpoint=False), progress)

    def retire_charts_file(self, progress: Progress = _silent) -> int:
        """Compare like `compare`, and delete the file `charts`, so that lookups stop listing the store."""
        if self.charts_file.exists():
            self.compare(progress)
            self.charts_file.delete()
        return self.compare(progress)  # An earlier release may have written just before the deletion.

    @property
    def tables(self) -> Tables:
        """The tables that have this index, and the vault's other ones."""
        return self._tables

    def feed(self) -> BatchFeed:
        """Return a new feed of the store's batches. It also receives what this index finds by listing."""
        feed = BatchFeed(self._store, self._arrivals, self.charts_file)
        self._feeds = (*self._feeds, weakref.ref(feed))
        return feed

    def _catch_up(self, checkpoint: Checkpoint | None, lag_max: int, progress: Progress) -> bool:
        """Index what has arrived since a checkpoint, and return whether any patient's row may have changed since."""
        if (arrived := self._arrived_since(checkpoint)) is None:
            with self._turn_to_list(progress):
                checkpoint = self._checkpoint()  # Somebody else may have listed the store meanwhile.
                if (arrived := self._arrived_since(checkpoint)) is None:
                    self._list(progress)
                    return True
            self._follow(checkpoint, arrived, lag_max, progress)
            return True
        return self._follow(checkpoint, arrived, lag_max, progress)

    def _arrived_since(self, checkpoint: Checkpoint | None) -> Arrivals | None:
        age_ms_max = LISTING_AGE_MS_MAX if self._is_shared else UNSHARED_LISTING_AGE_MS_MAX
        if checkpoint is None or abs(_now_ms() - checkpoint.listed_ms) > age_ms_max:
            return None
        return self._arrivals.since(checkpoint.position)

    def _follow(self, start: Checkpoint | None, arrived: Arrivals, lag_max: int, progress: Progress) -> bool:
        assert start is not None, "a log is followed from a checkpoint"
        candidates = {*arrived.batches, *dict(start.waiting)}
        if candidates:
            is_behind = len(arrived.batches) >= lag_max
            unindexed = self._unindexed(candidates)
            self._take(_Step(start, arrived.position, start.listed_ms, unindexed, saves_checkpoint=is_behind), progress)
        return bool(candidates)

    def _list(self, progress: Progress) -> int:
        """Compare the rows with a listing. Call this within `_turn_to_list`."""
        self._listings_begun += 1
        start, listed_ms = self._checkpoint(), _now_ms()
        if start is not None and abs(listed_ms - start.listed_ms) < _LISTING_NOTED_EVERY_MS:
            listed_ms = start.listed_ms
        arrived = None if start is None else self._arrivals.since(start.position)
        position = self._arrivals.end() if arrived is None else arrived.position
        expected = {*(arrived.batches if arrived else ()), *dict(start.waiting if start else ())}
        listed = list(self._store.batches())
        for feed in filter(None, (one() for one in self._feeds)):
            feed.offer(listed)
        unindexed = self._unindexed([*listed, *expected])
        unlogged = self._unlogged(set(unindexed) - expected, position) if arrived and self._is_shared else set()
        owners = self.charts_file.owners() if unindexed else {}
        self._take(_Step(start, position, listed_ms, unindexed, owners, unlogged), progress)
        self._listings_finished = self._listings_begun
        return len(listed)

    def _unlogged(self, unexpected: set[bytes], position: bytes) -> set[bytes]:
        """Return those of these batches that were not logged during the listing either."""
        meanwhile = self._arrivals.since(position) if unexpected else None
        unlogged = unexpected.difference(meanwhile.batches if meanwhile else ())
        if unlogged:
            log = _logger()
            log.warning("arrival_log_bypassed", batches=len(unlogged))
        return unlogged

    def _take(self, step: _Step, progress: Progress) -> None:
        """Index a step's batches, and then save its checkpoint. After a kill, only the rest is left to do."""
        failures, done = dict[bytes, Rejected](), 0
        try:
            for batches in _portions(step):
                if done:
                    self._backlog = done, len(step.unindexed)
                    progress(done, len(step.unindexed))
                failures |= self._index(batches, step)
                done += len(batches)
        finally:
            self._backlog = None
        if step.saves_checkpoint:
            self._save(step, failures)
        for error in failures.values():
            if error.code is not Code.E_NOT_FOUND:
                raise Rejected(
                    error.code, f"{error.detail}. It could belong to any chart: run 'p2pledger vault repair'"
                ) from error

    def _index(self, batches: Sequence[bytes], step: _Step) -> dict[bytes, Rejected]:
        """Enter batches in one transaction, and return the errors of the manifests that cannot be read."""

        def owner(batch_id: bytes) -> bytes | Rejected:
            if batch_id in step.unlogged:  # A database that is restored later must find it in the log.
                self._arrivals.announce(batch_id)
            try:
                return step.owners.get(batch_id) or owner_of(self._pid_of(batch_id))
            except Rejected as error:
                return error

        if len(batches) <= _READERS or batches[0] in step.owners:
            found = {one: owner(one) for one in batches}
        else:
            with ThreadPoolExecutor(_READERS) as readers:  # A bucket takes long to answer.
                found = dict(zip(batches, readers.map(owner, batches), strict=True))
        self._add({one: result for one, result in found.items() if isinstance(result, bytes)})
        return {one: result for one, result in found.items() if isinstance(result, Rejected)}

    def _save(self, step: _Step, failures: Mapping[bytes, Rejected]) -> None:
        reached = Checkpoint(step.position, step.listed_ms, _waiting(step.start, failures))
        if reached == step.start:
            return
        try:
            with self._tables.transaction() as stored:
                rows = BatchRows(stored)
                if rows.unindexed(one for one in step.unindexed if one not in failures):
                    raise Unavailable("the database was replaced while the vault was being indexed; try again")
                current = rows.checkpoint()
                if current == step.start:
                    rows.set_checkpoint(reached)
                elif current is not None:  # It may be a restored one, whose position we must not skip.
                    waiting = tuple(sorted(dict(reached.waiting + current.waiting).items()))
                    rows.set_checkpoint(Checkpoint(current.position, max(current.listed_ms, step.listed_ms), waiting))
        except StoreError as error:  # The rows are complete, so a full disk need not stop a reader.
            log = _logger()
            log.warning("vault_index_not_updated", reason=str(error))

    def _until_impatient(self) -> Progress:
        """Return the progress callback for a lookup that starts now."""
        deadline_s = time.monotonic() + self._settings.patience_s

        def progress(done: int, total: int) -> None:
            self._settings.progress(done, total)
            if time.monotonic() >= deadline_s:
                raise Unavailable(f"the vault is being indexed ({done:,} of {total:,} batches); try again later")

        return progress

    @contextmanager
    def _turn_to_list(self, progress: Progress) -> Iterator[None]:
        """Let one thread at a time list the store. Those that wait receive its progress."""
        while not self._listing.acquire(timeout=_POLL_S):
            if (backlog := self._backlog) is not None:
                progress(*backlog)
        try:
            yield
        finally:
            self._listing.release()

    @contextmanager
    def _reading(self) -> Iterator[BatchRows]:
        with self._tables.reading() as rows:
            yield BatchRows(rows)

    def _checkpoint(self) -> Checkpoint | None:
        with self._reading() as rows:
            return rows.checkpoint()

    def _unindexed(self, batches: Collection[bytes]) -> list[bytes]:
        with self._reading() as rows:
            return rows.unindexed(batches)

    def _add(self, owners: Mapping[bytes, bytes]) -> None:
        if owners:
            with self._tables.transaction() as stored:
                rows = BatchRows(stored)
                rows.checkpoint()  # This refuses a newer format.
                rows.add(owners)


def _portions(step: _Step) -> Iterator[Sequence[bytes]]:
    known = [one for one in step.unindexed if one in step.owners]
    unknown = [one for one in step.unindexed if one not in step.owners]
    for batches, size in ((known, KNOWN_AT_ONCE), (unknown, MANIFESTS_AT_ONCE)):
        yield from (batches[start : start + size] for start in range(0, len(batches), size))


def _waiting(start: Checkpoint | None, failures: Mapping[bytes, Rejected]) -> tuple[tuple[bytes, int], ...]:
    """Return the batches to try again: all damaged ones, and missing ones whose writer may still be at work."""
    now_ms, earlier = _now_ms(), dict(start.waiting if start else ())
    tried = ((one, earlier.get(one, now_ms)) for one in sorted(failures))
    return tuple(
        (one, since_ms)
        for one, since_ms in tried
        if failures[one].code is not Code.E_NOT_FOUND or now_ms - since_ms < ANNOUNCED_MS_MAX
    )


def _logger() -> Any:
    """Return a service's log, or stderr: structlog's default is stdout, where a command's data goes."""
    return (
        structlog.get_logger()
        if structlog.is_configured()
        else structlog.wrap_logger(structlog.PrintLogger(sys.stderr))
    )


def _now_ms() -> int:
    return int(time.time() * 1000)

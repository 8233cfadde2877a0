"""Keep this machine's copy of a shared database current (`service/database/local_copy.py`), and notice when it is not.

A machine that cannot reach the database cannot tell by itself whether the others can. So all machines note in the
bucket how far their copies go. One that finds a later state there stops using its own copy, and leaves the balancer.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import P2PLedgerError, StoreError
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.service.database.errors import StoreUnavailable, StoreUnreachable
from p2pledger.service.database.local_copy import Position

UPDATE_EVERY_S = 0.5
COMPARE_EVERY_S = 15.0
LAG_MS_MAX = 30_000
"""How much earlier than another machine this one may have lost the database. Two that lose it together differ less."""
_SERVING_MS = 60_000
"""For how long the machine that wrote the note counts as serving."""
_FIRST_COMPARISON_S = 3.0
"""How long a machine that starts during an outage waits for the bucket, which may be down too."""
_REPORT_EVERY_S = 10.0
_NOTE = "newest-copy"

log = structlog.get_logger()


class _Note(Record, frozen=True):
    """The newest state that any machine has seen."""

    head: bytes
    confirmed_ms: int
    written_ms: int
    """When a machine with a usable copy last wrote this."""


@dataclass
class CopyKeeper:
    """The task that looks after the copy. Without a bucket, there is only one machine."""

    tables: Tables
    bucket: BucketStore | None
    has_tried: bool = False
    is_database_up: bool = True
    _is_usable: bool = field(default=False, init=False)
    _is_another_serving: bool = field(default=False, init=False)
    _compared: trio.Event = field(default_factory=trio.Event, init=False)
    _failure: str = field(default="", init=False)
    _report_at_s: float = field(default=-math.inf, init=False)

    @property
    def is_ready(self) -> bool:
        """Whether the balancer should use this machine: it can serve reads, or no other machine can."""
        return self.has_tried and (self.is_database_up or self._is_usable or not self._is_another_serving)

    async def run(self) -> None:
        """Work until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._compare_always)
            while True:
                await self.update()
                await trio.sleep(UPDATE_EVERY_S)

    async def update(self) -> None:
        """Bring the copy up to date, or else keep it usable if it is not outdated."""
        try:
            await self._update_or_extend()
            self._failure = ""
        except P2PLedgerError as error:
            if self._failure != type(error).__name__:
                log.error("local_copy_not_updated", reason=str(error))
            self._failure = type(error).__name__
        self.has_tried = True

    async def _update_or_extend(self) -> None:
        copy = self.tables.copy
        try:
            await trio.to_thread.run_sync(self.tables.require_up)
            await trio.to_thread.run_sync(self._update_copy, self._progress())
        except StoreUnreachable as error:
            self._note_database(str(error))
            with suppress(StoreUnavailable):  # A server that commits nothing may still have newer rows to read.
                await trio.to_thread.run_sync(self._update_copy, lambda _: trio.from_thread.check_cancelled())
            with trio.move_on_after(0 if self.has_tried else _FIRST_COMPARISON_S):
                await self._compared.wait()
            await trio.to_thread.run_sync(copy.extend)
            self._is_usable = not await trio.to_thread.run_sync(copy.why_unusable)
        else:
            self._note_database("")

    def _update_copy(self, progress: Callable[[int], None]) -> None:
        self.tables.redo_log.recover()  # The copy must not get a withdrawn role back either.
        self.tables.copy.update(progress)

    def _note_database(self, failure: str) -> None:
        if failure and self.is_database_up:
            log.error("database_down", reason=failure)
        elif not failure and not self.is_database_up:
            log.info("database_back")
        self.is_database_up = not failure
        self.tables.note_server(is_down=bool(failure))

    def _progress(self) -> Callable[[int], None]:
        async def report(rows: int) -> None:
            await trio.lowlevel.checkpoint()  # The service must be able to stop while everything is being copied.
            self._note_database("")
            self.has_tried = True
            if trio.current_time() >= self._report_at_s:
                self._report_at_s = trio.current_time() + _REPORT_EVERY_S
                log.info("database_copying", rows=rows)

        return lambda rows: trio.from_thread.run(report, rows)

    def prepare_for_command(self) -> None:
        """Make the copy usable if the database is down, for a command that may run without any service. Blocks."""
        try:
            self.tables.require_up()
        except StoreUnreachable:
            self.tables.note_server(is_down=True)
            trio.run(self._compare_briefly)
            self.tables.copy.extend()

    async def _compare_briefly(self) -> None:
        with trio.move_on_after(_FIRST_COMPARISON_S), suppress(StoreError):
            await trio.to_thread.run_sync(self.compare, abandon_on_cancel=True)

    # The other machines

    async def _compare_always(self) -> None:
        is_failing = False
        while True:
            try:
                await trio.to_thread.run_sync(self.compare, abandon_on_cancel=True)
                is_failing = False
            except StoreError as error:
                if not is_failing:
                    log.warning("local_copy_not_compared", reason=str(error))
                is_failing = True
            self._compared.set()
            await trio.sleep(COMPARE_EVERY_S)

    def compare(self) -> None:
        """Compare the copy with the note in the bucket, and renew the note. Blocks, and raises StoreError."""
        if self.bucket is None:
            return
        copy, keys = self.tables.copy, self.tables.keys
        sealed, now_ms = self.bucket.read_note(_NOTE), self.tables.now_ms()
        note = None if sealed is None else decode(_Note, keys.open(sealed, b"note", self.bucket)[1], ROW_BYTES_MAX)
        self._is_another_serving = note is not None and now_ms - note.written_ms < _SERVING_MS
        own = copy.position()
        if own is not None and note is not None and _is_behind(own, note):
            copy.mark_outdated(own)
        elif own is not None and not copy.why_unusable():
            new = _Note(own.head.id, own.confirmed_ms, now_ms)
            if note is not None and note.confirmed_ms > own.confirmed_ms:
                new = _Note(note.head, note.confirmed_ms, now_ms)
            self.bucket.write_note(_NOTE, keys.seal(b"", encode(new), b"note"))


def _is_behind(own: Position, note: _Note) -> bool:
    return note.head != own.head.id and note.confirmed_ms - own.confirmed_ms > LAG_MS_MAX

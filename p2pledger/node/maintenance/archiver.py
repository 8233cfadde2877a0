"""Write blocks that are past the retention limit to archives, then remove their receipts from the state store.

The archiver works in small steps and pauses after each for as long as the step took, so that new blocks come first.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import structlog
import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.engine.archive import StoredOutcomes, archive_head, archived, keys_of
from p2pledger.engine.events import Archive, Archived
from p2pledger.engine.ports import LedgerStore, StateStore
from p2pledger.engine.retention import Retention
from p2pledger.home.config import Config
from p2pledger.node.driver import Driver
from p2pledger.node.maintenance.part_files import write_part
from p2pledger.node.storage.archives import NewArchive
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Height

GRACE_MS = DAY_MS // 4
"""Blocks are archived up to six hours late, so that a quiet chain gets four archives a day and not one per block."""

log = structlog.get_logger()


def retention_of(config: Config) -> Retention:
    """Return the retention policy in the settings."""
    kept = config.retention
    return Retention(kept.days * DAY_MS or None, kept.mib_max << 20 or None, GRACE_MS, kept.thin)


class ArchiveStep:
    """The job of writing one archive of old blocks.

    If no archive folder is configured, the job only collects the receipt keys to remove from the state store.
    """

    def __init__(self, founding: VerifiedGenesis, ledger: LedgerStore, state: StateStore, asked: Archive) -> None:
        self.upto: Height | None = None
        """The last block added so far."""
        self.is_over = False
        """Whether all blocks have been added."""
        self.keys: list[tuple[int, int]] = []
        self._founding = founding
        self._ledger = ledger
        self.first = asked.first
        self._snapshot = state.snapshot()
        outcomes = StoredOutcomes(founding.header.height, self._snapshot)
        self._parts = archived(ledger, outcomes, asked.first, asked.last)
        self._file: NewArchive | None = None

    def begin(self, folder: Path | None) -> None:
        """Start the archive, or end the step if its first block cannot be proven from the genesis yet.
        Raises OSError.
        """
        head = archive_head(self._founding, self._ledger, self.first)
        self.is_over = head is None
        if head is not None and folder is not None:
            self._file = NewArchive(folder, self.first)
            write_part(self._file.stream, head)

    def more(self) -> None:
        """Add the next few blocks to the archive, if any are left. Raises OSError."""
        part = next(self._parts, None)
        if part is None:
            self.is_over = True
            return
        self.keys += keys_of(part, self._snapshot)
        self.upto = part.blocks[-1].header.height
        if self._file is not None:
            write_part(self._file.stream, part)

    def keep(self) -> None:
        """Make the archive durable under its final name. Raises OSError or StoreError."""
        if self._file is not None and self.upto is not None:
            self._file.keep(self.upto)

    def write(self, folder: Path | None) -> None:
        """Do all of the above without pausing. Raises OSError or StoreError."""
        self.begin(folder)
        while not self.is_over:
            self.more()
        self.keep()

    def close(self) -> None:
        """Release the state snapshot, and delete the file unless `keep` has finished it."""
        self._snapshot.close()
        if self._file is not None:
            self._file.drop()


def archive_at_once(
    founding: VerifiedGenesis, ledger: LedgerStore, state: StateStore, asked: Archive, folder: Path | None
) -> Height | None:
    """Write one archive without pausing, and return its last height. Raises OSError or StoreError."""
    step = ArchiveStep(founding, ledger, state, asked)
    try:
        step.write(folder)
        if step.upto is not None:
            state.drop_receipts(step.upto, step.keys)
    finally:
        step.close()
    return step.upto


class Archiver:
    """The task that writes archives, one at a time, as the engine requests them."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        ledger: LedgerStore,
        state: StateStore,
        folder: Callable[[], Path | None],
        driver: Driver,
    ) -> None:
        """Create the task. `folder` returns None if the settings ask for no archives."""
        self.failure = ""
        """Why the last attempt to archive failed; empty if it did not."""
        self._founding, self._ledger, self._state = founding, ledger, state
        self._folder, self._driver = folder, driver
        self._disk = driver.environment.disk
        self._send, self._receive = trio.open_memory_channel[Archive](1)

    def ask(self, step: Archive) -> None:
        """Queue the engine's request to archive old blocks. The engine has at most one request outstanding."""
        self._send.send_nowait(step)

    async def run(self) -> None:
        """Serve requests until cancelled. Raises StoreError if the state store fails."""
        async for asked in self._receive:
            upto = await self._perform(asked)
            self._driver.post(Archived(upto))

    async def _perform(self, asked: Archive) -> Height | None:
        step = ArchiveStep(self._founding, self._ledger, self._state, asked)
        try:
            await self._write(step)
            if step.upto is None or self.failure:
                return None
            async with self._driver.state_writes:
                await self._disk(partial(self._state.drop_receipts, step.upto, step.keys))
        finally:
            with trio.CancelScope(shield=True):
                await self._disk(step.close)
        log.info("blocks_let_go", first=asked.first, last=step.upto)
        return step.upto

    async def _write(self, step: ArchiveStep) -> None:
        """Write the archive. A failure is logged and reported, but does not stop the node."""
        try:
            await self._disk(partial(step.begin, self._folder()))
            while not step.is_over:
                began_s = trio.current_time()
                await self._disk(step.more)
                await trio.sleep(trio.current_time() - began_s)
            await self._disk(step.keep)
            self._record_failure(
                "" if step.upto is not None else f"this node has no certificate that proves block {step.first} yet"
            )
        except (OSError, StoreError) as error:
            self._record_failure(str(error))

    def _record_failure(self, failure: str) -> None:
        if failure and failure != self.failure:
            log.warning("archive_failed", reason=failure)
        self.failure = failure

"""The background work that every machine does for itself, as opposed to the jobs that one does for all."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import structlog
import trio

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.access_log.staff_searches import StaffSearches
from p2pledger.custodian.audit_result import last_audit
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.old_files import import_old_files
from p2pledger.custodian.service.database import Tables, bucket_of
from p2pledger.custodian.staff.last_usable import LastUsableList
from p2pledger.custodian.staff.list_file import staff_files
from p2pledger.custodian.staff.spooled_staff import SpooledStaff
from p2pledger.custodian.two_machines.copy_keeper import CopyKeeper
from p2pledger.custodian.two_machines.machines import require_same_records
from p2pledger.custodian.two_machines.operator_files import OperatorFiles
from p2pledger.health.access.emergency_sequences import EmergencySequenceAnchor
from p2pledger.home.home import Home
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.store_ids import note_bucket
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.jobs import repeat

EVERY_S = 5.0
BUCKET_EVERY_S = 15.0
_REFUSAL_S = 2 * EVERY_S
"""For how long a refused write counts as an outage, whatever the probe says. The spool repeats its writes sooner."""

log = structlog.get_logger()


def emergency_store(home: Home, tables: Tables, can: Callable[[type[EmergencySequenceAnchor]], bool]) -> EmergencyStore:
    """Open a home's emergency summaries. `can` tells whether the chain has an operation. Raises ConfigError."""
    arguments = home.layout.emergency, home.founding.chain, home.card.organisation, home.office().box
    return EmergencyStore(*arguments, tables=tables, has_sequences=partial(can, EmergencySequenceAnchor))


def file_groups(home: Home, tables: Tables) -> list[OperatorFiles]:
    """Return the groups of files that a home's operator edits."""
    labels = LabelFiles(home.layout.labels, tables, tables.local)
    return [staff_files(home.layout.root / home.config.vault.staff, tables), labels.files]


def copy_keeper(home: Home, tables: Tables) -> CopyKeeper:
    """Return the keeper of a home's copy of its shared database. Raises ConfigError."""
    return CopyKeeper(tables, bucket_of(home))


@dataclass(frozen=True, slots=True)
class StoreFacts:
    """What the metrics say about the database and the spool."""

    is_database_up: bool = True
    spooled: int = 0
    audit: tuple[float, int] = (0.0, 0)
    """The result of `last_audit`."""
    is_bucket_up: bool = True


class Upkeep:
    """Imports old files, keeps the copy of the database, stores the operator's edits, and empties the spool."""

    def __init__(self, home: Home, tables: Tables, node: OwnNode) -> None:
        """Raises ConfigError."""
        self._home, self._tables, self._node = home, tables, node
        self.keeper = copy_keeper(home, tables) if tables.is_shared else None
        self.emergency = emergency_store(home, tables, node.epochs.can)
        self._spooled, self._audit = 0, (0.0, 0)
        self._is_bucket_up = True
        self._files = file_groups(home, tables)

    def facts(self) -> StoreFacts:
        """Return what was found last, without I/O."""
        is_up = self.keeper is None or (self.keeper.is_database_up and not self._tables.has_refused_within(_REFUSAL_S))
        return StoreFacts(is_up, self._spooled, self._audit, self._is_bucket_up)

    async def run(self) -> None:
        """Work until cancelled. Raises ConfigError if this machine must not use the database."""
        async with trio.open_nursery() as nursery:
            if self.keeper is not None:
                nursery.start_soon(self.keeper.run)
                for files in self._files:
                    nursery.start_soon(_repeat, "operator files", partial(trio.to_thread.run_sync, files.in_force))
            if (bucket := bucket_of(self._home)) is not None:
                nursery.start_soon(repeat, "bucket", BUCKET_EVERY_S, partial(self._probe_bucket, bucket))
            nursery.start_soon(_repeat, "redo log", self._keep_redo_log)
            nursery.start_soon(_repeat, "spool", partial(trio.to_thread.run_sync, self.empty_spool))
            nursery.start_soon(_repeat, "emergency openings", self._anchor_own)
            nursery.start_soon(_repeat, "metrics", partial(trio.to_thread.run_sync, self._measure))
            await _repeat("old files", partial(trio.to_thread.run_sync, self._prepare), until_done=True)

    async def _probe_bucket(self, bucket: BucketStore) -> None:
        try:
            await trio.to_thread.run_sync(bucket.probe, abandon_on_cancel=True)
        except StoreError:
            self._is_bucket_up = False
            raise
        self._is_bucket_up = True
        await trio.to_thread.run_sync(note_bucket, bucket, self._home.layout.bucket_ids, abandon_on_cancel=True)

    async def _keep_redo_log(self) -> None:
        for step in (self._tables.redo_log.flush, self._tables.redo_log.recover_fully):
            await trio.to_thread.run_sync(step, abandon_on_cancel=True)

    def _prepare(self) -> None:
        require_same_records(self._home, self._tables)
        import_old_files(self._home, self._tables)

    def empty_spool(self) -> None:
        """Store what was logged on this machine during an outage. Blocks, and raises StoreError."""
        SpooledStaff(self._tables).store_spooled()
        AccessScopes(self._tables).store_spooled()
        EmergencyReasons(self._tables).store_spooled()
        StaffSearches(self._tables).store_spooled()
        self.emergency.share_own()
        if not self._tables.is_on_copy:
            LastUsableList().try_saving(self._tables)

    async def _anchor_own(self) -> None:
        if self._tables.local.location.exists():
            await self.emergency.anchor_own(self._node.ledger)

    def _measure(self) -> None:
        self._spooled = spool.waiting(self._tables)
        self._audit = self._tables.read_despite_outage(partial(last_audit, self._tables))


async def _repeat(task: str, work: Callable[[], Awaitable[object]], *, until_done: bool = False) -> None:
    """Repeat some work. An outage of the database is not its failure: `CopyKeeper` reports that."""

    async def attempt() -> None:
        with suppress(StoreUnreachable):
            await work()
            if until_done:
                scope.cancel()

    with trio.CancelScope() as scope:
        await repeat(
            task,
            EVERY_S,
            attempt,
            lambda reason: log.error("upkeep_failed", task=task, reason=reason),
            fatal=(ConfigError,),
        )

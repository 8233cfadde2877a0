"""`doctor`'s check of the database in which a member's services keep their state."""

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.access_log import spool
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.erasure.store_places import has_objects
from p2pledger.custodian.service.database import bucket_of, custodian_of, open_tables
from p2pledger.custodian.two_machines.machines import require_same_records
from p2pledger.home.batch_sync import file_system_of
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.node.home.disk_space import SCARCE, free_bytes
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.store_ids import is_bare_mount_point
from p2pledger.records.objects.volumes import marked_volumes, missing_volume
from p2pledger.service.database.checks import StoreReport, examine, reason_and_remedy
from p2pledger.service.database.service_stores import service_stores

_NETWORK_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.glusterfs", "fuse.sshfs"})


async def check_store(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the database cannot be used, or if its server is set up so that data can be lost or read by others."""
    stores = service_stores(home)
    report = await trio.to_thread.run_sync(examine, stores, abandon_on_cancel=True)
    health = checkup_of(home.card.name, report)
    await trio.to_thread.run_sync(_check_volumes, health, home, abandon_on_cancel=True)
    if home.config.vault.store:
        await trio.to_thread.run_sync(_check_old_folders, health, home, abandon_on_cancel=True)
    if report.server is not None:
        health.summary["database"] = f"{report.database}, PostgreSQL {report.server.version}"
        if home.organisation_keys is not None:
            await trio.to_thread.run_sync(_check_this_machine, health, home, abandon_on_cancel=True)
    return health


async def check_bucket(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the vault's bucket accepts no write."""
    health = Checkup(home.card.name)
    try:
        if home.organisation_keys is not None and (bucket := bucket_of(home)) is not None:
            await trio.to_thread.run_sync(bucket.probe, abandon_on_cancel=True)
    except StoreError as error:
        health.fail(f"its bucket accepts no write: {error}", "check the S3 service, its quota, and your credentials")
    return health


async def check_file_systems(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if LMDB or SQLite files are on a network file system, where their locks and memory maps do not hold."""
    health = Checkup(home.card.name)
    for folder in (home.layout.root, home.state):
        path = await trio.to_thread.run_sync(folder.resolve, abandon_on_cancel=True)
        if (kind := file_system_of(path)) in _NETWORK_FILE_SYSTEMS:
            remedy = "stop the node and the services, and move it to a local disk or a block volume"
            health.fail(f"{folder} is on a network file system ({kind}), which can damage its stores", remedy)
            break
    return health


async def check_disk_space(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the disk of the services' database and spool is nearly full, unless the node reports on that disk."""
    health, root = Checkup(home.card.name), home.layout.root
    if home.organisation_keys is None or await trio.to_thread.run_sync(_is_on_nodes_disk, home, abandon_on_cancel=True):
        return health
    free_mib = await trio.to_thread.run_sync(free_bytes, root, abandon_on_cancel=True) >> 20
    if free_mib < SCARCE * home.config.node.free_mib_min:
        reason = f"the disk of {root} has {free_mib} MiB left; once it is full, emergency accesses cannot be journalled"
        health.fail(reason, "free up disk space, or enlarge the disk")
    return health


def _is_on_nodes_disk(home: Home) -> bool:
    has_node = not home.config.vault.own_node and exists(home.data)
    return has_node and home.data.stat().st_dev == home.layout.root.stat().st_dev


def _check_volumes(health: Checkup, home: Home) -> None:
    """Check that the vault and the copies have the volumes that they had before."""
    for folder in marked_volumes(home.layout.root, home.layout.vault_copies):
        has_moved = home.config.vault.store and is_bare_mount_point(folder)
        if not has_moved and (found := missing_volume(folder)):
            reason, _, remedy = found.partition("; ")
            health.fail(reason, remedy)


def _check_old_folders(health: Checkup, home: Home) -> None:
    """Check that no records were left behind when the vault moved to a bucket."""
    for folder in (home.layout.vault, home.layout.vault_copies):
        if has_objects(folder):
            health.fail(
                f"its vault is in {home.config.vault.store}, but {folder} still has records, which no erasure reaches",
                "check that the bucket has a copy of everything in that folder, and delete the folder",
            )


def _check_this_machine(health: Checkup, home: Home) -> None:
    """Check that this machine's keys and records belong to the shared database, and that it holds nothing back."""
    try:
        tables = open_tables(home, custodian_of(home))
        require_same_records(home, tables)
        if waiting := spool.waiting(tables):
            held = counted(waiting, "log entry or staff list", "log entries or staff lists")
            health.note(
                f"only this machine has {held} from an outage of the database",
                f"keep its vault service running, and keep {home.layout.spool}, which no backup has",
            )
    except (ConfigError, StoreError) as error:
        health.fail(*reason_and_remedy(error))


def checkup_of(member: str, report: StoreReport, prefix: str = "") -> Checkup:
    """Return the findings about a home's or a gateway's store in the form that `doctor` shows."""
    health = Checkup(member)
    for one in report.findings:
        (health.fail if one.is_fault else health.note)(prefix + one.reason, one.remedy)
    return health

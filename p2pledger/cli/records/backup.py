"""`p2pledger vault backup`: encrypted backup sets of the vault. Each has its own key, which an erasure can destroy."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, vault_of, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.erasures import recheck_now
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import Rejected, Unavailable

if TYPE_CHECKING:
    from p2pledger.custodian.backup.vault import Backups, BackupSet
    from p2pledger.records.objects.objects import ObjectStore

_SET = click.argument("set_id", metavar="SET", type=Hex(16))
_FROM = click.option(
    "--from",
    "folder",
    type=click.Path(path_type=Path),
    help="The folder that now holds the set's file, if it was moved. The home remembers this.",
)


@click.group(cls=CommandGroup)
def backup() -> None:
    """Create, check and restore encrypted backups of the vault."""


@backup.command("create")
@click.option("--to", "folder", required=True, type=click.Path(path_type=Path), help="The folder for the backup sets.")
@with_connection
def create(connection: Connection, folder: Path) -> None:
    """Write the whole vault to a new encrypted backup set, and verify it.

    The set's key stays in the home.

    'member backup' backs up the vault together with the node and the gateways.

    \b
    Example:
      p2pledger vault backup create --to /mnt/backup
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.two_machines.machines import note_backup_keys

    note_backup_keys(connection.home())
    one = backups_of(connection).make(_store(connection), folder, now_ms())
    connection.session.show({"set": one.set_id, "file": str(one.path), "batches": len(one.manifests)})


@backup.command("list")
@with_connection
def list_(connection: Connection) -> None:
    """List the backup sets whose keys are in the home, oldest first."""
    rows = [
        {
            "set": one.set_id,
            "made": moment(one.created_ms),
            "batches": len(one.manifests),
            "file": str(one.path),
            "is there": exists(one.path),
        }
        for one in backups_of(connection).sets()
    ]
    connection.session.show_all(rows, ["set", "made", "batches", "file", "is there"])


@backup.command("check")
@_SET
@_FROM
@with_connection
def check(connection: Connection, set_id: bytes, folder: Path | None) -> None:
    """Read the whole backup SET and check its integrity.

    Exits with status 5 if any byte has changed.
    """
    backups = backups_of(connection)
    files = backups.check(_found(backups, set_id, folder))
    connection.session.show({"set": set_id, "files": files, "whole": True})


@backup.command("restore")
@_SET
@_FROM
@with_connection
def restore(connection: Connection, set_id: bytes, folder: Path | None) -> None:
    """Restore the backup SET into the home's vault.

    Manifests in the set replace those in the vault. Records that were erased after the backup are then deleted
    again. If no node can tell which those are, run 'erase recheck' later.
    """
    from p2pledger.custodian.erasure.store_places import StorePlace

    backups = backups_of(connection)
    found = _found(backups, set_id, folder)
    StorePlace.own(connection.home()).begin_again()
    files = backups.restore(found, _store(connection))
    connection.session.show({"set": set_id, "files": files})
    say("if you have run 'record reseal' since this backup, run it again: the restore has undone it")
    try:
        done = recheck_now(connection)
    except (Unavailable, Rejected) as error:
        say(f"restored, but erased records may have come back: {error}. Next: run 'p2pledger erase recheck'")
        return
    say(f"restored, without erased records: {counted(done.deleted, 'object')} deleted again")
    for failure in done.failures:
        say(f"warning: {failure}")


def _found(backups: "Backups", set_id: bytes, folder: Path | None) -> "BackupSet":
    one = backups.set_of(set_id)
    return one if folder is None else backups.moved(one, folder)


def _store(connection: Connection) -> "ObjectStore":

    return vault_of(connection, connection.organisation()).store


def backups_of(connection: Connection) -> "Backups":
    """Open the store, in the home directory, of the keys that encrypt the vault's backup sets."""
    from p2pledger.custodian.backup.vault import Backups
    from p2pledger.home.layout import Layout

    return Backups(Layout(connection.session.home).vault_backups)

"""`p2pledger member backup`, `drill`, `restore` and `losses`: one backup for a member's node, vault and gateways."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.options import require
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.own_node import make_node_check_lines
from p2pledger.cli.common.progress import step_progress_bar
from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives.errors import InvalidInput, ProofError, StoreError
from p2pledger.sdk.connector import NODE_FORM

if TYPE_CHECKING:
    from p2pledger.custodian.backup.member import BackupFolder
    from p2pledger.service.database.folder import StoreFolder

_ITEMS_SHOWN = 10
_PATH = click.Path(file_okay=False, path_type=Path)
_KEYS = click.option(
    "--keys",
    type=_PATH,
    help="The folder for the keys of the vault's backups, which an erasure destroys. [default: FOLDER/keys]",
)
_WHICH = click.option("--backup", "name", metavar="TIME", help="Which backup in FOLDER to use. [default: the newest]")


@click.command()
@click.option(
    "--to", "folder", type=_PATH, metavar="FOLDER", help="The folder for all backups. [default: as in [backup]]"
)
@_KEYS
@click.option(
    "--gateway",
    "gateways",
    multiple=True,
    type=_PATH,
    help="A gateway's folder, besides that of [gateway]. Can be repeated.",
)
@click.option(
    "--keep",
    type=click.IntRange(1),
    help="Afterwards, delete all but this many backups and the newest complete one. [default: keep all]",
)
@click.option(
    "--mib-per-s", type=click.IntRange(1), default=50, show_default=True, help="Maximum speed for the stores."
)
@click.option("--if-configured", is_flag=True, help="Do nothing if config.toml has no [backup]. For schedules.")
@with_session
def backup(
    session: CommandContext,
    folder: Path | None,
    if_configured: bool,
    keys: Path | None,
    gateways: tuple[Path, ...],
    keep: int | None,
    mib_per_s: int,
) -> None:
    """Back up this member's node, vault, databases, archives and gateways while they run.

    Use the same folder every time. It contains the member's keys, so protect it as you protect them. If the
    backup lacks log lines or records, it is kept, but the exit status is 1.

    To back up only one part, use 'node backup' or 'vault backup create'.

    \b
    Example:
      p2pledger member backup --to /mnt/backup --keep 7
    """
    import os

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.backup.member import back_up, keep_newest
    from p2pledger.hospital.derived import own_gateway
    from p2pledger.node.home.backup import CopyRateLimiter

    home = session.load_home()
    if folder is None:
        settings = home.config.backup
        if if_configured and not settings.to:
            say("No backup was made, because config.toml has no [backup].")
            return
        require(settings.to, "--to", "backup.to")
        folder, keep = home.layout.root / settings.to, keep or settings.keep
        keys = keys or (home.layout.root / settings.keys if settings.keys else None)
    gateways = tuple(dict.fromkeys(one.resolve() for one in (own_gateway(home), *gateways) if one))
    os.nice(10)
    target, pace = _backup_folder(folder, keys), CopyRateLimiter(mib_per_s << 20)
    with step_progress_bar() as progress:
        made = back_up(home, target, [_gateway_stores(one) for one in gateways], now_ms(), pace, progress)
    if keep is not None:
        keep_newest(home, target, keep)
    shown = {"backup": made.folder.name, "height": made.height, "batches": made.batches, "keys": target.keys}
    databases = [str(one) for one in made.databases]
    session.show(shown | {"complete": not made.problems, "missing lines": made.missing_lines, "databases": databases})
    has_database = any(one.file == home.layout.office_tables for one in made.databases)
    if not has_database and (made.batches or home.config.vault.gateways):
        say("This home has no services' database. If yours is on a server, set store.url here, and back up again.")
    if not exists(made.folder / "home" / "keys" / "box.key"):
        say("The organisation's keys are not in this home, so the backup lacks them. No record opens without them.")
    if home.config.vault.gateways and not gateways:
        say("This member has gateways, and the backup lacks their keys and journals. Add --gateway FOLDER for each.")
    if made.problems:
        if made.missing_lines:
            make_node_check_lines(session)
        kept = [one.name for one in target.fallbacks()]
        older = f"The older backup {kept[-1]} is kept" if kept else "This folder has no complete backup"
        raise StoreError(
            f"the backup is incomplete: {'; '.join(made.problems)}. {older}. Back up again after the repair"
        )
    _say_what_next(target)


def _say_what_next(target: "BackupFolder") -> None:
    """Say how to rehearse a restore, and which keys must stay off tapes."""
    inside = target.root / "keys"
    options = [] if target.keys == inside else ["--keys", str(target.keys)]
    drill_command = shlex.join(["p2pledger", "member", "drill", str(target.root), *options])
    say(f"Backup verified. To rehearse a restore, run '{drill_command}'.")
    say(
        f"If you copy it to tape, leave out {target.keys}: an erasure must be able to destroy every copy of those "
        "keys. The vault cannot be restored without them, so that folder must be at another site (--keys)."
    )
    if options and is_dir(inside):
        say(f"warning: earlier backups kept their keys in {inside}. Leave that folder out of tapes too.")


@click.command()
@click.argument("folder", type=_PATH)
@_KEYS
@_WHICH
@click.option("--scratch", type=_PATH, help="Where to restore; it needs room for a whole backup. [default: TMPDIR]")
@click.option(
    "--node", "nodes", multiple=True, metavar=NODE_FORM, help="Ask this node whether the backup's keys are current."
)
@with_session
def drill(
    session: CommandContext,
    folder: Path,
    keys: Path | None,
    name: str | None,
    scratch: Path | None,
    nodes: tuple[str, ...],
) -> None:
    """Rehearse a restore: restore a backup in FOLDER into a scratch folder, open records, and delete it again.

    The drill starts no node, and does not touch the running member or its database server. It compares the backup's
    keys with those in the member's home if that is here, and with the chain if you give --node. The exit status is 5
    if the backup lacks log lines, records, a database or a current key.

    \b
    Example:
      p2pledger member drill /mnt/backup
    """
    from p2pledger.custodian.backup.restore_drill import Drill

    source = _backup_folder(folder, keys)
    chosen = source.chosen(name).name
    found = Drill(session, session.organisation_keys, nodes, step_progress_bar).run(source, chosen, scratch)
    shown = {"backup": chosen, "height": found.height, "batches": found.batches, "records opened": found.opened}
    session.show(shown | {"database rows": found.rows})
    if problems := found.problems:
        raise ProofError(f"this backup would not restore a working member: {'; '.join(problems)}. Back up again")
    say("The backup can be restored." if found.opened else "The backup can be restored. It has no records to open.")


@click.command()
@click.argument("folder", type=_PATH)
@_KEYS
@_WHICH
@with_session
def restore(session: CommandContext, folder: Path, keys: Path | None, name: str | None) -> None:
    """Restore a backup in FOLDER into a new, empty home, after the old machine was lost.

    If the keys of the vault's backups are lost too, everything but the vault is restored.

    \b
    Example:
      p2pledger member restore /mnt/backup --home /var/lib/p2pledger
    """
    from p2pledger.client.time_display import moment
    from p2pledger.custodian.backup import member as member_backup
    from p2pledger.custodian.backup.restore_losses import ALL_KINDS

    source, root = _backup_folder(folder, keys), session.home.absolute()
    has_vault = bool(source.chosen(name) and source.vault_sets())
    if keys is not None and not has_vault:
        raise InvalidInput(f"{member_backup.no_vault_keys(source)}. To restore the rest, leave out --keys")
    with step_progress_bar() as progress:
        member_backup.restore(source, name, root, progress)
    steps = [
        *member_backup.put_into_service(source, root, name),
        "Make sure that the old machine is permanently off. Two nodes with one key count as a Byzantine validator.",
        *member_backup.steps_to_vote(root),
        "When the node has caught up, start the vault service ('p2pledger vault serve').",
        "Run 'p2pledger vault repair --restore' to fetch newer records from your replicas, if you have any.",
        "Run 'p2pledger erase recheck', which repeats the erasures since the backup, and 'p2pledger access emergency "
        "anchor'.",
        "Run 'p2pledger member losses'. New patients are not enrolled until those on the chain are accounted for.",
        "If you import identifiers, run 'p2pledger identity import-identifiers' with today's whole table. Only then "
        "start the gateways.",
        "If this machine has another address, run 'p2pledger member publish'.",
        "Run 'p2pledger node lines status --wait', and wait until 'p2pledger doctor' passes. Until then, no other "
        "member may give up a disk.",
    ]
    session.show({"backup": source.chosen(name).name, "home": root, "vault restored": has_vault})
    if not has_vault:
        say(
            f"warning: the vault was NOT restored: {member_backup.no_vault_keys(source)}. In either case, delete "
            f"{root} and restore again. Otherwise only your replicas or your bucket have the records."
        )
    elif source.lacks_newest_key():
        say(f"warning: {member_backup.only_older_vault_keys(source)}. In either case, delete {root} and restore again.")
    say(f"Lost, if newer than {moment(member_backup.made_ms(source.chosen(name)))}:")
    say("\n".join(f"- {one.what}: {one.remedy}" for one in ALL_KINDS))
    done = "Restored." if has_vault else "Restored, except for the vault."
    say("\n".join([f"{done} Next:", *(f"{number}. {step}" for number, step in enumerate(steps, start=1))]))


@click.command()
@click.option("--accept", is_flag=True, help="Stop reporting these losses, except missing patients.")
@click.option(
    "--rolled-back", is_flag=True, help="Count this home as restored, after all of it was put back by other means."
)
@with_connection
def losses(connection: Connection, accept: bool, rolled_back: bool) -> None:
    """List what was lost since the backup from which this member was restored, and how to get it back.

    The exit status is 1 while something urgent is missing. Accept the losses when you have recovered what you can:
    backups and audits then stop asking for the records that are still missing, and the staff list counts as it is.

    \b
    Example:
      p2pledger member losses
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.backup import restore_losses as lost
    from p2pledger.custodian.backup.restore_comparison import compare, is_uncompared
    from p2pledger.service.database.restores import UNKNOWN_AGE

    home = connection.home()
    tables = lost.tables_of(home)
    if rolled_back:
        with tables.transaction() as rows:
            rows.add_backup_mark(UNKNOWN_AGE)
    if is_uncompared(tables):
        connection.ask(connection.organisation().account, lambda ledger: compare(ledger, home, tables))
    lost.compare_vault_if_restored(home, tables)
    restores, found = lost.open_restores(tables), lost.counted_losses(home, tables, now_ms())
    if not restores and not found:
        say("no restore has left anything to do")
        return
    if restores:
        say(f"This member has lost what it stored {lost.period_of(restores)}.")
    for one in (*found, *((lost.IDENTIFIERS, lost.STAFF_LIST, *lost.UNCOUNTED) if restores else ())):
        kind = "urgent" if one.is_urgent else "missing" if one.items else "possibly lost"
        _show_loss(connection.session, {"kind": kind, "what": one.what, "to do": one.remedy}, one.items)
    if accept:
        lost.accept_losses(home, tables)
        found = lost.counted_losses(home, tables, now_ms())
        say("Accepted. Only the missing patients are still reported." if found else "Accepted.")
    if any(one.is_urgent for one in found):
        raise click.exceptions.Exit(1)


def _show_loss(session: CommandContext, row: dict[str, str], items: Sequence[str]) -> None:
    if session.form != "table":
        session.show_line({**row, "items": list(items)}, [*row, "items"])
        return
    more = [f"and {len(items) - _ITEMS_SHOWN} more (--output json)"] if len(items) > _ITEMS_SHOWN else []
    click.echo()
    which = {"which": [*items[:_ITEMS_SHOWN], *more]} if items else {}
    session.show({row["kind"]: row["what"], **which, "to do": row["to do"]})


def _gateway_stores(folder: Path) -> "StoreFolder":
    from p2pledger.gateway.config import load_store_settings
    from p2pledger.gateway.store import gateway_stores

    return gateway_stores(folder, load_store_settings(folder))


def _backup_folder(folder: Path, keys: Path | None) -> "BackupFolder":
    from p2pledger.custodian.backup.member import BackupFolder

    return BackupFolder(folder.resolve(), (keys or folder / "keys").resolve())

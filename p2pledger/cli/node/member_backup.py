"""`p2pledger member backup`, `drill` and `restore`: one backup for a member's node, vault and gateways."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.output import CommandContext, say, with_session

if TYPE_CHECKING:
    from p2pledger.custodian.member_backup import BackupFolder

_PATH = click.Path(file_okay=False, path_type=Path)
_KEYS = click.option(
    "--keys",
    type=_PATH,
    help="The folder for the keys of the vault's backups, which an erasure destroys. [default: FOLDER/keys]",
)
_WHICH = click.option("--backup", "name", metavar="TIME", help="Which backup in FOLDER to use. [default: the newest]")


@click.command()
@click.option("--to", "folder", required=True, type=_PATH, metavar="FOLDER", help="The folder for all backups.")
@_KEYS
@click.option("--gateway", "gateways", multiple=True, type=_PATH, help="A gateway's folder. Can be repeated.")
@click.option(
    "--keep", type=click.IntRange(1), help="Afterwards, delete all but this many backups. [default: keep all]"
)
@click.option(
    "--mib-per-s", type=click.IntRange(1), default=50, show_default=True, help="Maximum speed for the stores."
)
@with_session
def backup(
    session: CommandContext,
    folder: Path,
    keys: Path | None,
    gateways: tuple[Path, ...],
    keep: int | None,
    mib_per_s: int,
) -> None:
    """Back up this member's node, vault, archives and gateways while they run.

    Use the same folder every time. It contains the member's keys, so protect it as you protect them.

    \b
    Example:
      p2pledger member backup --to /mnt/backup --keep 7
    """
    import os

    from p2pledger.cli.common.clock import now_ms
    from p2pledger.cli.node.resync import step_progress_bar
    from p2pledger.custodian.member_backup import back_up, keep_newest
    from p2pledger.node.home.backup import CopyRateLimiter

    os.nice(10)
    home, target, pace = session.load_home(), _backup_folder(folder, keys), CopyRateLimiter(mib_per_s << 20)
    with step_progress_bar() as progress:
        made = back_up(home, target, [one.resolve() for one in gateways], now_ms(), pace, progress)
    if keep is not None:
        keep_newest(home, target, keep)
    session.show({"backup": made.folder.name, "height": made.height, "batches": made.batches, "keys": target.keys})
    if not (made.folder / "home" / "keys" / "box.key").exists():
        say("The organisation's keys are not in this home, so the backup lacks them. No record opens without them.")
    say(
        f"Backup verified. If you copy it to tape, leave out {target.keys}: an erasure must be able to destroy "
        f"every copy of those keys. To rehearse a restore, run 'p2pledger member drill {folder}'."
    )


@click.command()
@click.argument("folder", type=_PATH)
@_KEYS
@_WHICH
@click.option("--scratch", type=_PATH, help="Where to restore; it needs room for a whole backup. [default: TMPDIR]")
@with_session
def drill(session: CommandContext, folder: Path, keys: Path | None, name: str | None, scratch: Path | None) -> None:
    """Rehearse a restore: restore a backup in FOLDER into a scratch folder, open records, and delete it again.

    The drill needs only the backup. It starts no node, and does not touch the running member.

    \b
    Example:
      p2pledger member drill /mnt/backup
    """
    import tempfile

    from p2pledger.cli.node.resync import step_progress_bar
    from p2pledger.custodian import member_backup
    from p2pledger.custodian.restore_drill import check_restored
    from p2pledger.storage.files import make_folder

    source = _backup_folder(folder, keys)
    chosen = source.chosen(name).name
    if scratch is not None:
        make_folder(scratch)
    with tempfile.TemporaryDirectory(prefix="drill-", dir=scratch) as root, step_progress_bar() as progress:
        member_backup.restore(source, chosen, Path(root), progress)
        found = check_restored(Path(root), session.organisation_keys, progress)
    session.show({"backup": chosen, "height": found.height, "batches": found.batches, "records opened": found.opened})
    say("The backup can be restored." if found.opened else "The backup can be restored. It has no records to open.")


@click.command()
@click.argument("folder", type=_PATH)
@_KEYS
@_WHICH
@with_session
def restore(session: CommandContext, folder: Path, keys: Path | None, name: str | None) -> None:
    """Restore a backup in FOLDER into a new, empty home, after the old machine was lost.

    \b
    Example:
      p2pledger member restore /mnt/backup --home /var/lib/p2pledger
    """
    from p2pledger.cli.node.resync import step_progress_bar
    from p2pledger.custodian import member_backup

    source, root = _backup_folder(folder, keys), session.home.absolute()
    with step_progress_bar() as progress:
        member_backup.restore(source, name, root, progress)
    steps = [
        *member_backup.put_into_service(source, root),
        "Make sure that the old machine is permanently off. Two nodes with one key count as a Byzantine validator.",
        "Run 'p2pledger start --accept-resign-risk' once. Never do this at more than f members at a time.",
        "When the node has caught up, run 'p2pledger erase recheck', and only then 'p2pledger vault serve'.",
        "Run 'p2pledger vault repair --restore' to fetch newer records from your replicas, if you have any.",
        "Run 'p2pledger chain threshold-key refresh', so that the node gets a new key share within minutes.",
    ]
    session.show({"backup": source.chosen(name).name, "home": root})
    say("\n".join(["Restored. Next:", *(f"{number}. {step}" for number, step in enumerate(steps, start=1))]))


def _backup_folder(folder: Path, keys: Path | None) -> "BackupFolder":
    from p2pledger.custodian.member_backup import BackupFolder

    return BackupFolder(folder.resolve(), (keys or folder / "keys").resolve())

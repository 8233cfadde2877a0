"""`p2pledger node backup`: copy the home of a running node."""

from pathlib import Path

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.own_node import make_node_check_lines
from p2pledger.cli.common.progress import step_progress_bar
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import StoreError


@click.command()
@click.option("--to", "folder", required=True, type=click.Path(path_type=Path), help="A new folder for the backup.")
@click.option(
    "--mib-per-s",
    type=click.IntRange(1),
    default=50,
    show_default=True,
    help="Maximum copy speed, in MiB per second.",
)
@click.option("--without-database", is_flag=True, help="Leave out the services' database, as while its server is down.")
@with_session
def backup(session: CommandContext, folder: Path, mib_per_s: int, without_database: bool) -> None:
    """Back up this home and its stores while the node runs, and verify the copy.

    The backup contains the home's keys, so protect it as you protect them. It has the vault service's
    database, also if that is on a server, but not the vault; 'member backup' backs up both. If the backup lacks log
    lines, it is kept, but the exit status is 1.

    \b
    Example:
      p2pledger node backup --to /mnt/backup/node-2027-01-31
    """
    import os

    from p2pledger.node.home.backup import CopyRateLimiter, copy_home, copy_node
    from p2pledger.node.home.last_backup import LastBackup, key_hashes, note_backup

    os.nice(10)
    home, copy = session.load_home(), copy_node if without_database else copy_home
    with step_progress_bar() as progress:
        made = copy(home, folder.absolute(), CopyRateLimiter(mib_per_s << 20), progress)
    proven = made.proven
    shown = {"folder": made.folder, "bytes": made.bytes, "height": proven.height, "keys of the state": proven.keys}
    session.show({**shown, "seconds": round(made.seconds, 1), "database": made.database and str(made.database)})
    if without_database:
        say("warning: the backup lacks the services' database, with the patients' identifiers and consent cards")
    problems = (f"it lacks {counted(proven.missing_lines, 'line')} of the patients' logs",) * bool(proven.missing_lines)
    note_backup(home.layout, LastBackup("node", str(made.folder), key_hashes(made.folder), problems))
    if problems:
        make_node_check_lines(session)
        raise StoreError(
            f"the backup is incomplete: {problems[0]}. Keep the older backups, and back up again when 'p2pledger node "
            "lines status' shows that the node has all lines"
        )
    say(
        "backup verified. It contains neither the threshold key shares, nor the vault, nor the keys of the vault's "
        "backups (vault-backups/); 'p2pledger member backup' also covers the vault. Before you start a node from it, "
        "read the manual on restoring a backup, so that the node does not sign conflicting votes"
    )

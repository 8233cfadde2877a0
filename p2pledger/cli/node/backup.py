"""`p2pledger node backup`: copy the home of a running node."""

from pathlib import Path

import click

from p2pledger.cli.common.output import CommandContext, say, with_session


@click.command()
@click.option("--to", "folder", required=True, type=click.Path(path_type=Path), help="A new folder for the copy.")
@click.option(
    "--mib-per-s",
    type=click.IntRange(1),
    default=50,
    show_default=True,
    help="Copy no faster than this.",
)
@with_session
def backup(session: CommandContext, folder: Path, mib_per_s: int) -> None:
    """Copy this home with its stores while the node runs, and prove that a node can go on from the copy.

    It holds the home's keys: keep it as you keep those. The vault has sets of its own ('vault backup create').
    """
    import os

    from p2pledger.cli.node.resync import progress_shown
    from p2pledger.node.home.backup import CopyPace, copy_home

    os.nice(10)
    with progress_shown() as progress:
        made = copy_home(session.load_home(), folder.absolute(), CopyPace(mib_per_s << 20), progress)
    proven = made.proven
    shown = {"folder": made.folder, "bytes": made.bytes, "height": proven.height, "keys of the state": proven.keys}
    session.show({**shown, "seconds": round(made.seconds, 1)})
    say("proven. It has neither shares of the joint key nor the vault, and votes only as docs/running.md says")

"""`p2pledger node sizes`: show what uses the disk space in a home."""

import click

from p2pledger.cli.common.output import CommandContext, with_session


@click.command()
@with_session
def sizes(session: CommandContext) -> None:
    """Show what uses the disk space in this home, largest first.

    The node may be running. A store reuses its free pages before it grows; 'node compact' returns them to the file
    system.
    """
    from p2pledger.node.home.sizes import home_sizes

    rows = [{"in": place, **size._asdict()} for place, size in home_sizes(session.load_home())]
    session.show_all(sorted(rows, key=lambda row: -row["bytes"]), ["in", "part", "bytes", "entries"])

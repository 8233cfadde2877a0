"""`p2pledger node sizes`: what fills the disk."""

import click

from p2pledger.cli.common.output import CommandContext, with_session


@click.command()
@with_session
def sizes(session: CommandContext) -> None:
    """Show what takes how many bytes in this home, the largest first, also while its node runs.

    Free pages are filled again before a store grows; 'compact' gives them back.
    """
    from p2pledger.node.home.sizes import home_sizes

    rows = [{"in": place, **size._asdict()} for place, size in home_sizes(session.load_home())]
    session.show_all(sorted(rows, key=lambda row: -row["bytes"]), ["in", "part", "bytes", "entries"])
